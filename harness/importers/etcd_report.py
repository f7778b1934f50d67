"""Read and write the reports of etcd's robustness tests.

A report is a directory with `client-N/operations.json` and `client-N/watch.json`. Each file is a
sequence of JSON objects, either one per line or indented. The format has grown since 2023, and
newer versions omit zero values, so nearly every field has a default. Unknown fields are ignored,
except in the options of a request, where they could change the correct response.
"""

from __future__ import annotations

import os
import re
from array import array
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Annotated, Any, Final, Literal, Protocol, TypeVar

import msgspec
from msgspec import Meta, Raw, Struct, field

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import FAIL, JSON_DECODE_ERRORS, OK

T = TypeVar("T")

REPORT_DIR = "etcd-report"  # A subdirectory of the run directory.
WORKLOAD_NAME = "etcd-robustness"  # The workload that writes a report.
WATCH_F = "follow"  # The `f` of a watch in Weaklink's histories.
OPERATIONS_FILE = "operations.json"
WATCHES_FILE = "watch.json"
PUT: Final = "put-operation"
DELETE: Final = "delete-operation"
RANGE: Final = "range-operation"
COMPACTED_ERROR = "mvcc: required revision has been compacted"
FUTURE_REVISION_ERROR = "mvcc: required revision is a future revision"
MAX_OBJECT_BYTES = 1 << 30  # Large, because one object holds all responses of a watch.
_BLOCK_BYTES = 1 << 20
# Operations are usually read in order.
_READ_AHEAD_BYTES = 1 << 14
_MAX_OPEN_FILES = 200
_OBJECT_START = re.compile(rb"\n\{")  # Within an indented object, no line starts with a brace.

Int64 = Annotated[int, Meta(ge=-(1 << 63), le=(1 << 63) - 1)]


class _ReportStruct(Struct, frozen=True, gc=False, rename="pascal", omit_defaults=True):
    """The base class of report structs, whose JSON field names follow Go's convention."""


class ValueOrHash(_ReportStruct, frozen=True):
    """A value, or the hash of a long one."""

    value: str = ""
    hash: int = 0


class EtcdKeyValue(_ReportStruct, frozen=True):
    """A key-value pair. Older reports have no `version`, and a previous value has no `key`."""

    key: str = ""
    value: ValueOrHash = ValueOrHash()
    mod_revision: int = 0
    version: int = 0


class RangeRequest(_ReportStruct, frozen=True, forbid_unknown_fields=True):
    """A read of the key `start`, or of the range up to `end`. Revision 0 means the latest."""

    start: str = ""
    end: str = ""
    limit: int = 0
    revision: Int64 = 0
    keys_only: bool = False


class PutRequest(_ReportStruct, frozen=True, forbid_unknown_fields=True):
    """A write of one key, attached to a lease unless `lease` is 0."""

    key: str = ""
    value: ValueOrHash = ValueOrHash()
    lease: int = field(default=0, name="LeaseID")


class DeleteRequest(_ReportStruct, frozen=True, forbid_unknown_fields=True):
    """A deletion of one key."""

    key: str = ""


class TxnOperation(_ReportStruct, frozen=True):
    """One operation of a transaction. `type` selects the field that applies."""

    type: Literal["put-operation", "delete-operation", "range-operation"]
    range: RangeRequest = RangeRequest()
    put: PutRequest = PutRequest()
    delete: DeleteRequest = DeleteRequest()


class TxnCondition(_ReportStruct, frozen=True, forbid_unknown_fields=True):
    """A condition on a key's version if that is nonzero, or else on its revision.

    An expected revision of 0 means that the key does not exist.
    """

    key: str = ""
    expected_revision: int = 0
    expected_version: int = 0


class TxnRequest(_ReportStruct, frozen=True):
    """A transaction. A plain put or delete is one without conditions."""

    conditions: tuple[TxnCondition, ...] | None = None
    success: tuple[TxnOperation, ...] | None = field(default=None, name="OperationsOnSuccess")
    failure: tuple[TxnOperation, ...] | None = field(default=None, name="OperationsOnFailure")

    def branch(self, failed: bool) -> tuple[TxnOperation, ...]:
        """Return the operations of the failure branch if `failed`, else of the success branch."""
        return (self.failure if failed else self.success) or ()


class LeaseGrantRequest(_ReportStruct, frozen=True):
    """A request for a lease. The lease ID is 0 if there was no response."""

    lease: int = field(default=0, name="LeaseID")


class LeaseRevokeRequest(_ReportStruct, frozen=True):
    """A request to revoke a lease, which deletes its keys."""

    lease: int = field(default=0, name="LeaseID")


class CompactRequest(_ReportStruct, frozen=True):
    """A request to discard all revisions before `revision`."""

    revision: Int64 = 0


# None represents defragmentation, which changes no data.
RequestBody = (
    RangeRequest | TxnRequest | LeaseGrantRequest | LeaseRevokeRequest | CompactRequest | None
)


class EtcdRequest(_ReportStruct, frozen=True):
    """A request. `type` selects the field that holds its body."""

    type: Literal["range", "txn", "leaseGrant", "leaseRevoke", "compact", "defragment"]
    range: RangeRequest | None = None
    txn: TxnRequest | None = None
    lease_grant: LeaseGrantRequest | None = None
    lease_revoke: LeaseRevokeRequest | None = None
    compact: CompactRequest | None = None

    def __post_init__(self) -> None:
        """Raise ValueError if a request other than defragmentation has no body."""
        if self.request is None and self.type != "defragment":
            raise ValueError(f"a request of type {self.type} has no body")

    @property
    def request(self) -> RequestBody:
        """The body of the request, or None for defragmentation."""
        return self.txn or self.range or self.lease_grant or self.lease_revoke or self.compact


class RangeResponse(_ReportStruct, frozen=True):
    """The result of a range or a transaction operation. `count` ignores the request's limit."""

    kvs: tuple[EtcdKeyValue, ...] | None = field(default=None, name="KVs")
    count: int = 0
    deleted: int = 0


class TxnResponse(_ReportStruct, frozen=True):
    """The response to a transaction: whether a condition failed, and each operation's result."""

    failure: bool = False
    results: tuple[RangeResponse, ...] | None = None


class EtcdResponse(_ReportStruct, frozen=True):
    """The response to a request.

    Attributes:
        revision: The store's revision after the request.
        client_error: Set if the request was rejected.
        error: Set if the outcome is indeterminate. Some reports also have rejections here.
        persisted: Whether the request took effect although its response was lost.
        partial_response: The name of `persisted` in older reports.
    """

    txn: TxnResponse | None = None
    range: RangeResponse | None = None
    lease_grant: LeaseGrantRequest | None = None
    lease_revoke: LeaseRevokeRequest | None = None
    compact: CompactRequest | None = None
    revision: Int64 = 0
    client_error: str = ""
    error: str = ""
    persisted: bool = False
    persisted_revision: Int64 = 0
    partial_response: bool = False
    member: str | int = field(default="", name="member-id")

    @property
    def rejection(self) -> str:
        """The error with which etcd definitely rejected the request, or an empty string."""
        if self.client_error or self.persisted or self.partial_response:
            return self.client_error
        is_definite = COMPACTED_ERROR in self.error or FUTURE_REVISION_ERROR in self.error
        return self.error if is_definite else ""


class EtcdOperation(_ReportStruct, frozen=True, kw_only=True):
    """A request and its response, with the call and return times in nanoseconds."""

    client_id: int = 0
    input: EtcdRequest
    call: Int64 = 0
    output: EtcdResponse
    returned: Int64 = field(default=0, name="Return")


class EtcdWatchEvent(_ReportStruct, frozen=True):
    """A change that a watch delivered. The oldest reports have no `is_create`."""

    type: Literal["put-operation", "delete-operation"]
    key: str = ""
    value: ValueOrHash = ValueOrHash()
    revision: Int64 = 0
    is_create: bool | None = None
    prev_value: EtcdKeyValue | None = None


class WatchResponse(_ReportStruct, frozen=True):
    """A batch of events, or a notification that all events up to `revision` were sent."""

    events: tuple[EtcdWatchEvent, ...] | None = None
    is_progress_notify: bool = False
    revision: Int64 = 0
    time: int = 0
    error: str = ""


class WatchRequest(_ReportStruct, frozen=True):
    """A watch on a key or prefix, starting at `revision`. Revision 0 means the current one."""

    key: str = ""
    revision: Int64 = 0
    with_prefix: bool = False
    with_progress_notify: bool = False
    with_prev_kv: bool = field(default=False, name="WithPrevKV")

    def covers_key(self, key: str) -> bool:
        """Return whether this watch includes changes to `key`."""
        return key.startswith(self.key) if self.with_prefix else key == self.key


class _WatchRecord(_ReportStruct, frozen=True):
    request: WatchRequest
    responses: list[Raw] | None = None


class ReportLocation(Struct, frozen=True):
    """The file, line and client of an operation or a watch."""

    file: str
    line: int
    client: str


class _JsonObjectSource(Protocol):
    """An indexed sequence of encoded JSON objects and their locations."""

    def __len__(self) -> int: ...

    def read_json(self, index: int) -> bytes:
        """Return the encoded JSON of the operation or watch at `index`."""
        ...

    def locate(self, index: int) -> ReportLocation:
        """Return the file, line and client of the operation or watch at `index`."""
        ...


class EtcdReport:
    """The operations and watches of all clients, by index.

    They are decoded on demand, because a million of them would not fit in memory. The methods raise
    UserError if decoding fails.
    """

    def __init__(self, operations: _JsonObjectSource, watches: _JsonObjectSource) -> None:
        self.operations = operations
        self.watches = watches

    def read_operation(self, index: int) -> EtcdOperation:
        """Decode the operation at `index`."""
        return _decode_object(
            _OPERATION_DECODER, self.operations.read_json(index), self.operations, index
        )

    def read_watch(self, index: int) -> tuple[WatchRequest, Iterator[WatchResponse]]:
        """Decode the watch at `index` into its request and an iterator over its responses."""
        watch = _decode_object(_WATCH_DECODER, self.watches.read_json(index), self.watches, index)
        texts = watch.responses or ()
        return watch.request, (
            _decode_object(_RESPONSE_DECODER, text, self.watches, index) for text in texts
        )


_OPERATION_DECODER = msgspec.json.Decoder(EtcdOperation)
_WATCH_DECODER = msgspec.json.Decoder(_WatchRecord)
_RESPONSE_DECODER = msgspec.json.Decoder(WatchResponse)


def is_etcd_report(path: Path) -> bool:
    """Return whether `path` is the directory of an etcd robustness report."""
    return any(_find_client_files(path, OPERATIONS_FILE) or _find_client_files(path, WATCHES_FILE))


@contextmanager
def open_report(directory: Path) -> Iterator[EtcdReport]:
    """Open the report in a directory, ignoring other files such as the members' data.

    Raises:
        UserError: If the report cannot be read.
    """
    with (
        closing(_FileObjectSource(directory, OPERATIONS_FILE)) as ops,
        closing(_FileObjectSource(directory, WATCHES_FILE)) as watches,
    ):
        yield EtcdReport(ops, watches)


def report_from_history(history: History) -> EtcdReport:
    """Convert the history of an `etcd-robustness` run to a report."""
    return EtcdReport(*_split_operations_and_watches(history))


def write_report(history: History, directory: Path) -> None:
    """Write an `etcd-robustness` history as a report, with one client per process."""
    for name, source in zip(
        (OPERATIONS_FILE, WATCHES_FILE), _split_operations_and_watches(history), strict=True
    ):
        for index, call in enumerate(source.calls):
            client_dir = directory / f"client-{call.invoke.process}"
            client_dir.mkdir(parents=True, exist_ok=True)
            with (client_dir / name).open("ab") as file:
                file.write(source.read_json(index) + b"\n")


def _decode_object(
    decoder: msgspec.json.Decoder[T], text: bytes | Raw, source: _JsonObjectSource, index: int
) -> T:
    """Decode JSON `text`, or raise UserError with the file and line of `source[index]`."""
    try:
        return decoder.decode(text)
    except JSON_DECODE_ERRORS as error:
        location = source.locate(index)
        raise UserError(
            f"{location.file}:{location.line}: {error}", code=ErrorCode.INVALID_HISTORY
        ) from None


def _find_client_files(directory: Path, name: str) -> list[Path]:
    """Return each client's file with this name, ordered by client number."""
    return sorted(directory.glob(f"client-*/{name}"), key=lambda path: (len(str(path)), path))


class _FileObjectSource:
    """The JSON objects in one file of each client. Only their offsets are kept in memory."""

    def __init__(self, directory: Path, name: str) -> None:
        self._paths = _find_client_files(directory, name)
        self._descriptors: dict[int, int] = {}  # By file index.
        # The most recently read block of each file, as (offset, data).
        self._read_ahead: dict[int, tuple[int, bytes]] = {}
        self._first_indices: list[int] = []  # The index of each file's first object.
        self._starts = array("q")
        self._ends = array("q")
        for file_index, path in enumerate(self._paths):
            self._first_indices.append(len(self._starts))
            if not path.is_file():  # Reading a pipe could block.
                raise UserError(f"{path}: not a file", code=ErrorCode.INVALID_HISTORY)
            starts: list[int] = []
            size = 0
            last_byte = b"\n"
            for block in self._iter_blocks(file_index):
                # Treat the first content as an object, even if it is malformed.
                if not starts and block.strip():
                    starts.append(size + len(block) - len(block.lstrip()))
                candidates = (
                    size + match.start() for match in _OBJECT_START.finditer(last_byte + block)
                )
                starts += [start for start in candidates if start > starts[0]]
                size = size + len(block)
                last_byte = block[-1:]
            self._starts.extend(starts)
            self._ends.extend([*starts, size][1:])

    def __len__(self) -> int:
        return len(self._starts)

    def read_json(self, index: int) -> bytes:
        """Read the JSON object at `index` from the client file that contains it."""
        file_index = bisect_right(self._first_indices, index) - 1
        start = self._starts[index]
        size = self._ends[index] - start
        if size > MAX_OBJECT_BYTES:
            raise UserError(
                f"{self._paths[file_index]}: a JSON object is larger than "
                f"{MAX_OBJECT_BYTES >> 20:,} MB",
                code=ErrorCode.INVALID_HISTORY,
            )
        offset, buffer = self._read_ahead.get(file_index, (0, b""))
        if not offset <= start <= offset + len(buffer) - size:
            if size > _READ_AHEAD_BYTES:
                return self._read(file_index, start, size)
            offset = start
            buffer = self._read(file_index, start, _READ_AHEAD_BYTES)
            self._read_ahead[file_index] = offset, buffer
        return buffer[start - offset : start - offset + size]

    def locate(self, index: int) -> ReportLocation:
        """Return the file, line and client of the JSON object at `index`."""
        file_index = bisect_right(self._first_indices, index) - 1
        lines = sum(
            block.count(b"\n") for block in self._iter_blocks(file_index, self._starts[index])
        )
        path = self._paths[file_index]
        return ReportLocation(str(path), lines + 1, path.parent.name.removeprefix("client-"))

    def close(self) -> None:
        """Close all open files, and discard the read-ahead buffers."""
        self._read_ahead.clear()
        while self._descriptors:
            os.close(self._descriptors.popitem()[1])

    def _iter_blocks(self, file_index: int, end: int = 1 << 62) -> Iterator[bytes]:
        """Yield the contents of a client's file in blocks, up to the byte offset `end`."""
        offset = 0
        while block := self._read(file_index, offset, min(_BLOCK_BYTES, end - offset)):
            offset += len(block)
            yield block

    def _read(self, file_index: int, start: int, size: int) -> bytes:
        """Read `size` bytes at the offset `start` of a client's file, opening it if necessary."""
        try:
            if file_index not in self._descriptors:
                if len(self._descriptors) == _MAX_OPEN_FILES:
                    self.close()
                self._descriptors[file_index] = os.open(self._paths[file_index], os.O_RDONLY)
            return os.pread(self._descriptors[file_index], size, start)
        except OSError as error:
            raise UserError(
                f"{self._paths[file_index]}: {error.strerror or error}",
                code=ErrorCode.INVALID_HISTORY,
            ) from None


class _HistoryObjectSource:
    """Presents the operations of a history as the JSON objects of a report.

    The values of an invocation and its completion become Input and Output, or Request and Responses
    for a watch. In the history, the times of watch responses are relative to the invocation.
    """

    def __init__(self, calls: Sequence[Call]) -> None:
        self.calls = calls

    def __len__(self) -> int:
        return len(self.calls)

    def read_json(self, index: int) -> bytes:
        """Encode the history's call at `index` as an operation or watch of an etcd report."""
        invocation = self.calls[index].invoke
        completion = self.calls[index].completion
        if invocation.f == WATCH_F:
            received = completion.value if completion and completion.type == OK else ()
            responses = [
                response | {"Time": invocation.time + response["Time"]} for response in received
            ]
            return msgspec.json.encode({"Request": invocation.value, "Responses": responses})
        output: Any = {"Error": "no answer"}
        if completion is not None:
            output = completion.value if completion.type == OK else {"Error": str(completion.error)}
        times = {
            "Call": invocation.time,
            "Return": completion.time if completion else invocation.time + 1,
        }
        line = {
            "ClientId": invocation.process,
            "Input": invocation.value,
            "Output": output,
            **times,
        }
        return msgspec.json.encode(line)

    def locate(self, index: int) -> ReportLocation:
        """Return the line in history.jsonl and the client of the call at `index`."""
        invocation = self.calls[index].invoke
        completion = self.calls[index].completion
        node_suffix = f" through {completion.node}" if completion and completion.node else ""
        return ReportLocation(
            "history.jsonl",
            (completion or invocation).index + 1,
            f"{invocation.process}{node_suffix}",
        )


def _split_operations_and_watches(
    history: History,
) -> tuple[_HistoryObjectSource, _HistoryObjectSource]:
    """Return a history's `(key-value operations, watches)`, each as JSON objects of an etcd report.

    Failed operations are omitted, because a report cannot represent a definite failure.
    """
    calls = [call for call in history.calls if not call.completion or call.completion.type != FAIL]
    return (
        _HistoryObjectSource([call for call in calls if call.invoke.f != WATCH_F]),
        _HistoryObjectSource([call for call in calls if call.invoke.f == WATCH_F]),
    )
