"""The reports of etcd's robustness tests: what is in them, and how they are read and written.

A report is a folder with `client-N/operations.json` and `client-N/watch.json`. Each is a sequence
of JSON objects, on one line each or indented. The format has grown since 2023 and newer versions
leave out what is zero, so nearly every field has a default. Unknown fields are ignored, except
among the options of a request: these may change what the right answer is.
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
from weaklink.harness.history.op import FAIL, OK, UNREADABLE

T = TypeVar("T")

FOLDER = "etcd-report"  # in the folder of a run
WORKLOAD = "etcd-robustness"  # whose runs have one
FOLLOW = "follow"  # the f of a watch in our histories
OPERATIONS, WATCHES = "operations.json", "watch.json"
PUT: Final = "put-operation"
DELETE: Final = "delete-operation"
RANGE: Final = "range-operation"
COMPACTED = "mvcc: required revision has been compacted"
FUTURE = "mvcc: required revision is a future revision"
LARGEST = 1 << 30  # bytes of one object: a watch has all its responses in one
_BLOCK = 1 << 20
_AHEAD = 1 << 14  # bytes that are read at least: the next operations are mostly needed next
_MOST_OPEN = 200  # files
_BEGINS = re.compile(rb"\n\{")  # within an indented object, no line begins with a brace

Number = Annotated[int, Meta(ge=-(1 << 63), le=(1 << 63) - 1)]


class _Part(Struct, frozen=True, gc=False, rename="pascal", omit_defaults=True):
    """A part of a report, whose fields have Go's names."""


class Value(_Part, frozen=True):
    """A value, or the hash of a long one."""

    value: str = ""
    hash: int = 0


class KeyValue(_Part, frozen=True):
    """A key as it was read. Older reports have no `version`, and a previous value has no `key`."""

    key: str = ""
    value: Value = Value()
    mod_revision: int = 0
    version: int = 0


class Range(_Part, frozen=True, forbid_unknown_fields=True):
    """A read of the key `start`, or of all from there to `end`; at `revision`, or else now."""

    start: str = ""
    end: str = ""
    limit: int = 0
    revision: Number = 0
    keys_only: bool = False


class Put(_Part, frozen=True, forbid_unknown_fields=True):
    """A write, which ties the key to a lease or to none."""

    key: str = ""
    value: Value = Value()
    lease: int = field(default=0, name="LeaseID")


class Delete(_Part, frozen=True, forbid_unknown_fields=True):
    """The removal of one key."""

    key: str = ""


class Step(_Part, frozen=True):
    """One operation within a transaction: `type` says which of the others counts."""

    type: Literal["put-operation", "delete-operation", "range-operation"]
    range: Range = Range()
    put: Put = Put()
    delete: Delete = Delete()


class Condition(_Part, frozen=True, forbid_unknown_fields=True):
    """That a key has this version, if one is given; else this revision, which is 0 for no key."""

    key: str = ""
    expected_revision: int = 0
    expected_version: int = 0


class Txn(_Part, frozen=True):
    """A transaction. A plain put or delete is one without conditions."""

    conditions: tuple[Condition, ...] | None = None
    success: tuple[Step, ...] | None = field(default=None, name="OperationsOnSuccess")
    failure: tuple[Step, ...] | None = field(default=None, name="OperationsOnFailure")

    def branch(self, failed: bool) -> tuple[Step, ...]:
        """The steps that are taken where a condition has failed, or where none has."""
        return (self.failure if failed else self.success) or ()


class Grant(_Part, frozen=True):
    """The request for a lease. Where it got no answer, the id is 0."""

    lease: int = field(default=0, name="LeaseID")


class Revoke(_Part, frozen=True):
    """The request to end a lease, and so to delete its keys."""

    lease: int = field(default=0, name="LeaseID")


class Compact(_Part, frozen=True):
    """The request to forget all revisions before this one."""

    revision: Number = 0


Request = Range | Txn | Grant | Revoke | Compact | None  # None: defragment, which changes nothing


class Input(_Part, frozen=True):
    """A request: `type` says which of the other fields has it."""

    type: Literal["range", "txn", "leaseGrant", "leaseRevoke", "compact", "defragment"]
    range: Range | None = None
    txn: Txn | None = None
    lease_grant: Grant | None = None
    lease_revoke: Revoke | None = None
    compact: Compact | None = None

    def __post_init__(self) -> None:
        if self.request is None and self.type != "defragment":
            raise ValueError(f"a request of type {self.type} does not say what it asks")

    @property
    def request(self) -> Request:
        """What was asked."""
        return self.txn or self.range or self.lease_grant or self.lease_revoke or self.compact


class Found(_Part, frozen=True):
    """The answer to a range or to a step: `count` is of all keys, also those beyond a limit."""

    kvs: tuple[KeyValue, ...] | None = field(default=None, name="KVs")
    count: int = 0
    deleted: int = 0


class Done(_Part, frozen=True):
    """The answer to a transaction: whether a condition failed, and the result of each step."""

    failure: bool = False
    results: tuple[Found, ...] | None = None


class Output(_Part, frozen=True):
    """An answer, with the store's `revision` after the request. `client_error` is a refusal. With
    `error` nobody knows whether the request took effect. With `persisted` it did, but the answer is
    lost; older reports call that `partial_response`."""

    txn: Done | None = None
    range: Found | None = None
    lease_grant: Grant | None = None
    lease_revoke: Revoke | None = None
    compact: Compact | None = None
    revision: Number = 0
    client_error: str = ""
    error: str = ""
    persisted: bool = False
    persisted_revision: Number = 0
    partial_response: bool = False
    member: str | int = field(default="", name="MemberID")


class Operation(_Part, frozen=True, kw_only=True):
    """A request and its answer, with the times (ns) of both."""

    client_id: int = 0
    input: Input
    call: Number = 0
    output: Output
    returned: Number = field(default=0, name="Return")


class Event(_Part, frozen=True):
    """A change that a watch was told of. The oldest reports have no `is_create`."""

    type: Literal["put-operation", "delete-operation"]
    key: str = ""
    value: Value = Value()
    revision: Number = 0
    is_create: bool | None = None
    prev_value: KeyValue | None = None


class Response(_Part, frozen=True):
    """Events, or the notice that all events up to `revision` have been sent."""

    events: tuple[Event, ...] | None = None
    is_progress_notify: bool = False
    revision: Number = 0
    time: int = 0
    error: str = ""


class Watched(_Part, frozen=True):
    """What a watch asked for: a key or a prefix, from `revision` on, or else from now."""

    key: str = ""
    revision: Number = 0
    with_prefix: bool = False
    with_progress_notify: bool = False
    with_prev_kv: bool = field(default=False, name="WithPrevKV")

    def covers(self, key: str) -> bool:
        """Whether changes of this key are asked for."""
        return key.startswith(self.key) if self.with_prefix else key == self.key


class _Watch(_Part, frozen=True):
    request: Watched
    responses: list[Raw] | None = None


class Place(Struct, frozen=True):
    """Where an operation or a watch is written down, and whose it is."""

    file: str
    line: int
    client: str


class _Objects(Protocol):
    """Objects of JSON, each with its place."""

    def __len__(self) -> int: ...

    def text(self, number: int) -> bytes: ...

    def place(self, number: int) -> Place: ...


class Report:
    """The operations and watches of all clients, by number. Each is decoded when it is asked for:
    a million would not fit into memory. Raises UserError for one that cannot be read."""

    def __init__(self, operations: _Objects, watches: _Objects) -> None:
        self.operations, self.watches = operations, watches

    def operation(self, number: int) -> Operation:
        """The operation of this number."""
        return _decoded(_OPERATION, self.operations.text(number), self.operations, number)

    def watch(self, number: int) -> tuple[Watched, Iterator[Response]]:
        """What the watch of this number asked for, and its responses."""
        watch = _decoded(_WATCH, self.watches.text(number), self.watches, number)
        texts = watch.responses or ()
        return watch.request, (_decoded(_RESPONSE, text, self.watches, number) for text in texts)


_OPERATION = msgspec.json.Decoder(Operation)
_WATCH = msgspec.json.Decoder(_Watch)
_RESPONSE = msgspec.json.Decoder(Response)


def is_report(path: Path) -> bool:
    """Whether this is the folder of a report."""
    return any(_files(path, OPERATIONS) or _files(path, WATCHES))


@contextmanager
def opened(folder: Path) -> Iterator[Report]:
    """The report in a folder. Nothing else in there is read, such as the members' data. Raises
    UserError."""
    with closing(_Files(folder, OPERATIONS)) as ops, closing(_Files(folder, WATCHES)) as watches:
        yield Report(ops, watches)


def of_history(history: History) -> Report:
    """The report of a run of the workload `etcd-robustness`."""
    return Report(*_split(history))


def write(history: History, folder: Path) -> None:
    """Write the report of such a run, with a client for each process. Raises OSError."""
    for name, lines in zip((OPERATIONS, WATCHES), _split(history), strict=True):
        for number, call in enumerate(lines.calls):
            client = folder / f"client-{call.invoke.process}"
            client.mkdir(parents=True, exist_ok=True)
            with (client / name).open("ab") as file:
                file.write(lines.text(number) + b"\n")


def _decoded(decoder: msgspec.json.Decoder[T], text: bytes | Raw, of: _Objects, number: int) -> T:
    try:
        return decoder.decode(text)
    except UNREADABLE as error:
        place = of.place(number)
        raise UserError(
            f"{place.file}:{place.line}: {error}", code=ErrorCode.INVALID_HISTORY
        ) from None


def _files(folder: Path, name: str) -> list[Path]:
    """The files of this name, in the order of their clients' numbers."""
    return sorted(folder.glob(f"client-*/{name}"), key=lambda path: (len(str(path)), path))


class _Files:
    """The objects in all files of one name. Only where each begins is kept in memory."""

    def __init__(self, folder: Path, name: str) -> None:
        self._paths = _files(folder, name)
        self._open: dict[int, int] = {}  # descriptors, by the number of the file
        self._ahead: dict[int, tuple[int, bytes]] = {}  # what was read last of each, from where
        self._firsts: list[int] = []  # the number of each file's first object
        self._begins, self._ends = array("q"), array("q")
        for file, path in enumerate(self._paths):
            self._firsts.append(len(self._begins))
            if not path.is_file():  # a pipe would make us wait
                raise UserError(f"{path}: not a file", code=ErrorCode.INVALID_HISTORY)
            begins: list[int] = []
            size, last = 0, b"\n"
            for block in self._blocks(file):
                if not begins and block.strip():  # whatever comes first is meant to be an object
                    begins.append(size + len(block) - len(block.lstrip()))
                found = (size + match.start() for match in _BEGINS.finditer(last + block))
                begins += [begin for begin in found if begin > begins[0]]
                size, last = size + len(block), block[-1:]
            self._begins.extend(begins)
            self._ends.extend([*begins, size][1:])

    def __len__(self) -> int:
        return len(self._begins)

    def text(self, number: int) -> bytes:
        file, begin = bisect_right(self._firsts, number) - 1, self._begins[number]
        size = self._ends[number] - begin
        if size > LARGEST:
            raise UserError(
                f"{self._paths[file]}: an object is over {LARGEST >> 20:,} MB long",
                code=ErrorCode.INVALID_HISTORY,
            )
        at, ahead = self._ahead.get(file, (0, b""))
        if not at <= begin <= at + len(ahead) - size:
            if size > _AHEAD:
                return self._read(file, begin, size)
            at, ahead = self._ahead[file] = begin, self._read(file, begin, _AHEAD)
        return ahead[begin - at : begin - at + size]

    def place(self, number: int) -> Place:
        file = bisect_right(self._firsts, number) - 1
        lines = sum(block.count(b"\n") for block in self._blocks(file, self._begins[number]))
        path = self._paths[file]
        return Place(str(path), lines + 1, path.parent.name.removeprefix("client-"))

    def close(self) -> None:
        self._ahead.clear()
        while self._open:
            os.close(self._open.popitem()[1])

    def _blocks(self, file: int, end: int = 1 << 62) -> Iterator[bytes]:
        at = 0
        while block := self._read(file, at, min(_BLOCK, end - at)):
            at += len(block)
            yield block

    def _read(self, file: int, begin: int, size: int) -> bytes:
        try:
            if file not in self._open:
                if len(self._open) == _MOST_OPEN:
                    self.close()
                self._open[file] = os.open(self._paths[file], os.O_RDONLY)
            return os.pread(self._open[file], size, begin)
        except OSError as error:
            raise UserError(
                f"{self._paths[file]}: {error.strerror or error}", code=ErrorCode.INVALID_HISTORY
            ) from None


class _Calls:
    """Operations of a history as objects of a report. Their values are Input and Output, and those
    of a watch Request and Responses, whose times count from its call."""

    def __init__(self, calls: Sequence[Call]) -> None:
        self.calls = calls

    def __len__(self) -> int:
        return len(self.calls)

    def text(self, number: int) -> bytes:
        asked, done = self.calls[number].invoke, self.calls[number].completion
        if asked.f == FOLLOW:
            got = done.value if done and done.type == OK else ()
            responses = [one | {"Time": asked.time + one["Time"]} for one in got]
            return msgspec.json.encode({"Request": asked.value, "Responses": responses})
        output: Any = {"Error": "no answer"}
        if done is not None:
            output = done.value if done.type == OK else {"Error": str(done.error)}
        times = {"Call": asked.time, "Return": done.time if done else asked.time + 1}
        line = {"ClientId": asked.process, "Input": asked.value, "Output": output, **times}
        return msgspec.json.encode(line)

    def place(self, number: int) -> Place:
        asked, done = self.calls[number].invoke, self.calls[number].completion
        through = f" through {done.node}" if done and done.node else ""
        return Place("history.jsonl", (done or asked).index + 1, f"{asked.process}{through}")


def _split(history: History) -> tuple[_Calls, _Calls]:
    """Operations and watches. What certainly did not happen is left out: a report has no way to
    say so."""
    calls = [call for call in history.calls if not call.completion or call.completion.type != FAIL]
    return (
        _Calls([call for call in calls if call.invoke.f != FOLLOW]),
        _Calls([call for call in calls if call.invoke.f == FOLLOW]),
    )
