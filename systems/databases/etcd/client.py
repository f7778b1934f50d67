"""The client of etcd, which uses the JSON gateway.

These are the default requests. spellings.py has the alternatives.

Registers, stored at "k<key>":

- read: a range request. `read_mode: strong` is etcd's default. With `serializable`, the contacted
  node responds from its local state, which may be stale.
- write: a put.
- delete: a DeleteRange request for the one key.
- cas (old, new): a transaction that compares the value, or checks that the key is absent if `old`
  is None. On a mismatch it reads the key, and fails with `precondition-failed` and the observed
  value.

`position` is the key's mod_revision, which orders operations by the store's revision.

Sets: add puts one key per element under "s<key>/", remove deletes it, and elements reads that
prefix.

Transactions, on the same keys as registers:

- txn: one etcd transaction with all the reads and writes. etcd cannot append, so the client first
  reads the lists that it will extend. As in Jepsen's test, the transaction then requires that their
  revisions have not changed, and otherwise fails with `busy`.

Locks, at "lock/<key>" in the lock service (v3lock):

- lock: grants a lease of `lease` seconds, which the client keeps alive, and waits for the lock
  until the operation times out. The result is {"token": the revision at which it was granted}.
- unlock: deletes the holder's key. The service's Unlock call does the same, but does not report
  whether the key still existed. If it did not, the operation fails with `unavailable`. Ordinary
  operations in the critical section do not check that the lock is still held.
- write-locked: writes [token, value] in a transaction that checks that the client still holds the
  lock with this token. Otherwise it fails with `refused`.

In the `etcd-robustness` workload, values are requests and responses in the format of etcd's
robustness reports (harness/importers/etcd_report.py):

- range, transact, grant, revoke, compact: one request each. A "revision compacted" error is a valid
  response, so the operation is ok.
- follow: watches for WATCH_DURATION_S, or until the connection breaks, and returns the responses.

A request is never retried or sent to another node. docs/databases.md lists the outcome of
each error.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from base64 import b64decode
from collections.abc import Mapping, Sequence
from typing import Any

import httpx
from msgspec import convert, json, to_builtins
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.clients.http_transport import NodeHttpConnection
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.clients.stored_values import decode_stored_value, sort_elements
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.harness.importers import etcd_report as report
from weaklink.harness.interfaces.external_system import format_client_error
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.etcd import spellings as forms
from weaklink.systems.databases.etcd.gateway import (
    EtcdServerError,
    Message,
    decode_base64,
    encode_base64,
    encode_prefix,
    header_revision,
    open_stream,
    post_json,
)
from weaklink.systems.databases.etcd.options import EtcdOptions
from weaklink.systems.databases.spellings import OperationSpellings, SpellingChooser

READ_OPERATIONS = frozenset({"read", "elements", "range", report.WATCH_F})
WATCH_DURATION_S = 0.3  # How long each watch stays open.
LONG_LEASE_TTL_S = 7200  # Long enough that a lease ends only when it is revoked.
ENDLESS_LEASE_TTL_S = 10**9  # For leases that are never revoked.
FIRST_PAGE_SIZE = 10
STEP_PATHS = {  # The endpoints that perform one step of a transaction.
    "request_range": "kv/range",
    "request_put": "kv/put",
    "request_delete_range": "kv/deleterange",
    "request_txn": "kv/txn",
}

# Server errors that mean that a request had no effect, and their tags. "Database space exceeded"
# is not one: etcd also reports it for a put that it has applied.
DEFINITE_ERRORS = {
    # `processInternalRaftRequestOnce` in v3_server.go returns it before it proposes the request.
    "etcdserver: too many requests": "busy",
    # `checkTxnRequest` in v3rpc/key.go returns it before the server sees the request.
    "etcdserver: too many operations in txn request": "refused",
    # `Txn` in txn/txn.go checks the leases and revisions of all steps before it executes any.
    "etcdserver: requested lease not found": "refused",
    report.COMPACTED_ERROR: "busy",
    # `Lock` in concurrency/mutex.go has found that the waiter's key is gone.
    "mutex: session is expired": "refused",
}


class EtcdClient:
    """A client of one etcd node. Each operation is performed by the method of the same name."""

    def __init__(
        self, options: EtcdOptions, spellings: SpellingChooser, address: NodeAddress
    ) -> None:
        self._options = options
        self._spellings = spellings
        self._address = address
        self._http = NodeHttpConnection(address)
        self._held_locks: dict[Any, tuple[str, str, int]] = {}  # Lock -> (key, lease, token).
        self._keepalive_tasks: dict[Any, asyncio.Task[None]] = {}

    async def invoke(self, op: Op) -> Op:
        """Perform an operation on etcd, and return its ok, fail or info completion.

        An error gives `fail` if the operation is a read or certainly had no effect, and `info`
        otherwise. See docs/databases.md.
        """
        handler = getattr(self, f"_{op.f.replace('-', '_')}")
        only_reads = is_read(op, READ_OPERATIONS)
        choices = self._spellings.start_operation(op)
        try:
            completion: Op = await handler(op, choices)
        except (httpx.ConnectError, httpx.ConnectTimeout) as error:
            completion = fail(op, ["unavailable", format_client_error(error)])
        except httpx.HTTPError as error:
            complete = fail if only_reads else info
            completion = complete(op, ["connection-lost", format_client_error(error)])
        except EtcdServerError as server_error:
            code = next(
                (
                    error_code
                    for text, error_code in DEFINITE_ERRORS.items()
                    if text in str(server_error)
                ),
                None,
            )
            complete = fail if only_reads or code else info
            completion = complete(op, [code or "unavailable", str(server_error)])
        return replace(choices.record(completion), node=self._address.name)

    async def close(self) -> None:
        """Close the connection, and stop renewing leases so that they expire."""
        for task in self._keepalive_tasks.values():
            task.cancel()
        self._http.close()

    # Registers and sets

    async def _read(self, op: Op, choices: OperationSpellings) -> Op:
        """Read the register `op.key`, and record its last-modified revision as the position."""
        key = forms.encode_register_key(op.key, choices)
        (response,) = await self._get([forms.make_get(key, choices)], choices)
        value, revision = _find_value_and_revision(response, key)
        return ok(op, value, position=revision)

    async def _write(self, op: Op, choices: OperationSpellings) -> Op:
        key = forms.encode_register_key(op.key, choices)
        value = forms.encode_register_value(op.key, op.value, choices)
        return await self._update(op, await self._make_put(key, value, choices), choices)

    async def _delete(self, op: Op, choices: OperationSpellings) -> Op:
        key = forms.encode_register_key(op.key, choices)
        return await self._update(op, forms.make_delete(key, choices), choices)

    async def _cas(self, op: Op, choices: OperationSpellings) -> Op:
        """Compare and set a register in one etcd transaction.

        On a mismatch, the operation fails and records the value that it found.
        """
        old, new = op.value
        key = forms.encode_register_key(op.key, choices)
        expected = None if old is None else forms.encode_register_value(op.key, old, choices)
        put = await self._make_put(key, forms.encode_register_value(op.key, new, choices), choices)
        get = {"request_range": forms.make_get(key, choices)}

        async def put_if(condition: Message) -> Message:
            request = {"compare": [condition], "success": [put], "failure": [get]}
            return await self._execute({"request_txn": request}, choices)

        compare = choices.choose(forms.CAS).payload
        if compare is None:
            # This read decides the outcome of a mismatch, so it is linearizable in any `read_mode`.
            found = await self._execute(get, choices)
            while True:
                kv = _find_key(found, key)
                if (kv.get("value", "") if kv else None) != expected:
                    break
                response = await put_if(_compare_revision(key, int(kv.get("mod_revision", 0))))
                if response.get("succeeded"):
                    return ok(op, op.value, position=header_revision(response))
                found = response["responses"][0]["response_range"]
        else:
            response = await put_if(compare(key, expected))
            if response.get("succeeded"):
                return ok(op, op.value, position=header_revision(response))
            found = response["responses"][0]["response_range"]
        value, revision = _find_value_and_revision(found, key)
        return fail(op, "precondition-failed", observed=value, position=revision)

    async def _add(self, op: Op, choices: OperationSpellings) -> Op:
        value = encode_base64(json.encode(op.value))
        put = await self._make_put(_encode_element_key(op), value, choices)
        return await self._update(op, put, choices)

    async def _remove(self, op: Op, choices: OperationSpellings) -> Op:
        return await self._update(op, forms.make_delete(_encode_element_key(op), choices), choices)

    async def _elements(self, op: Op, choices: OperationSpellings) -> Op:
        """Read all elements of the set `op.key` at one revision."""
        prefix = encode_prefix(f"s{op.key}/")
        make_ranges = choices.choose(forms.ELEMENTS).payload
        if make_ranges is None:
            responses = await self._get_pages(prefix, choices)
        else:
            responses = await self._get(make_ranges(prefix, choices.rng), choices)
        kvs = [kv for response in responses for kv in response.get("kvs", ())]
        return ok(op, sort_elements(map(_decode_value, kvs)))

    async def _get_pages(self, keys: Message, choices: OperationSpellings) -> list[Message]:
        """Read a range as Kubernetes does: all pages at the revision of the first one."""
        serializable = self._options.has_serializable_reads
        request = {**keys, "limit": FIRST_PAGE_SIZE, "serializable": serializable}
        page = await self._execute({"request_range": request}, choices)
        pages = [page]
        request |= {"revision": header_revision(page), "limit": int(page.get("count", 0)) // 2}
        while page.get("more"):
            request["key"] = forms.encode_successor(page["kvs"][-1]["key"])
            page = await self._execute({"request_range": request}, choices)
            pages.append(page)
        return pages

    async def _get(self, ranges: Sequence[Message], choices: OperationSpellings) -> list[Message]:
        """Read some ranges atomically, with the configured consistency. Return their responses."""
        steps = await self._make_read_only_steps(ranges, choices)
        if len(steps) == 1:
            return [await self._execute(steps[0], choices)]
        response = await self._execute({"request_txn": {"success": steps}}, choices)
        return [response["responses"][index]["response_range"] for index in range(len(steps))]

    async def _make_read_only_steps(
        self, ranges: Sequence[Message], choices: OperationSpellings
    ) -> list[Message]:
        """Return the steps of an operation that only reads, and may do so at a fixed revision."""
        options: Message = {"serializable": self._options.has_serializable_reads}
        if choices.choose(forms.REVISION) is forms.READ_AT_REVISION:
            current = await self._post("kv/range", {"key": forms.ABSENT_KEY, **options})
            options["revision"] = header_revision(current)
        return [{"request_range": keys | options} for keys in ranges]

    async def _make_put(self, key: str, value: str, choices: OperationSpellings) -> Message:
        put = {"key": key, "value": value}
        if make_request := choices.choose(forms.PUT).payload:
            return make_request(put)
        lease = await self._post("lease/grant", {"TTL": ENDLESS_LEASE_TTL_S})
        return {"request_put": {**put, "lease": lease["ID"]}}

    async def _update(self, op: Op, step: Message, choices: OperationSpellings) -> Op:
        response = await self._execute(step, choices)
        return ok(op, op.value, position=header_revision(response))

    async def _execute(self, step: Message, choices: OperationSpellings) -> Message:
        """Perform a step of a transaction alone, or inside other transactions.

        Returns:
            The step's own response, with the header of the whole request.
        """
        request, depth = choices.choose(forms.REQUEST).payload(step, choices.rng)
        ((kind, body),) = request.items()
        response = await self._post(STEP_PATHS[kind], body)
        header = response["header"]
        for _ in range(depth):
            (response,) = response["responses"][0].values()
        return {**response, "header": header}

    # Transactions

    async def _txn(self, op: Op, choices: OperationSpellings) -> Op:
        """Perform a list of reads, writes, deletes and appends atomically."""
        stored_keys = {key: forms.encode_register_key(key, choices) for _, key, _ in op.value}
        lists = {key: stored_keys[key] for f, key, _ in op.value if f == "append"}
        current = {}
        guards = []
        if lists:
            request = {"success": self._make_reads(lists, choices)}
            response = await self._execute({"request_txn": request}, choices)
            for key, (value, revision) in _parse_reads(lists, response).items():
                current[key] = value
                guards.append(_compare_revision(lists[key], revision))
            await asyncio.sleep(self._options.statement_pause / SECOND)

        # etcd allows one put per key, so it gets only the last value. The reads precede the puts.
        read_keys = {key: stored_keys[key] for f, key, _ in op.value if f == "r"}
        _, written = _apply_micro_ops(op.value, current)
        if written:
            steps = self._make_reads(read_keys, choices)
        else:
            gets = [forms.make_get(key, choices) for key in read_keys.values()]
            steps = await self._make_read_only_steps(gets, choices)
        for key, value in written.items():
            if value is None:
                steps.append(forms.make_delete(stored_keys[key], choices))
            else:
                stored_value = forms.encode_register_value(key, value, choices)
                steps.append(await self._make_put(stored_keys[key], stored_value, choices))
        request = {"compare": guards, "success": steps}
        response = await self._execute({"request_txn": request}, choices)
        if not response.get("succeeded"):
            return fail(op, ["busy", "another transaction changed one of the lists"])
        for key, (value, _) in _parse_reads(read_keys, response).items():
            current[key] = value
        results, _ = _apply_micro_ops(op.value, current)
        return ok(op, results)

    def _make_reads(self, keys: Mapping[Any, str], choices: OperationSpellings) -> list[Message]:
        # This affects only read-only transactions.
        options = {"serializable": self._options.has_serializable_reads}
        return [{"request_range": forms.make_get(key, choices) | options} for key in keys.values()]

    # Operations of the `etcd-robustness` workload

    async def _range(self, op: Op, choices: OperationSpellings) -> Op:
        """Perform the range read that `op.value` describes in etcd's robustness report format."""
        query = convert(op.value["Range"], report.RangeRequest)
        request = _range_request(query) | {"serializable": self._options.has_serializable_reads}
        try:
            response = await self._execute({"request_range": request}, choices)
        except EtcdServerError as error:
            return _ok_if_compacted(op, error)
        return _ok_with_output(op, response, range=_parse_range_result(response))

    async def _transact(self, op: Op, choices: OperationSpellings) -> Op:
        """Perform the transaction that `op.value` describes in etcd's robustness report format."""
        txn = convert(op.value["Txn"], report.TxnRequest)
        request = {
            "compare": [_compare_request(condition) for condition in txn.conditions or ()],
            "success": [_step_request(step) for step in txn.branch(False)],
            "failure": [_step_request(step) for step in txn.branch(True)],
        }
        if self._options.has_serializable_reads:  # This affects only read-only transactions.
            for step in (*request["success"], *request["failure"]):
                step.get("request_range", {})["serializable"] = True

        response = await self._execute({"request_txn": request}, choices)
        results = tuple(
            _parse_range_result(*item.values()) for item in response.get("responses", ())
        )
        return _ok_with_output(
            op, response, txn=report.TxnResponse(not response.get("succeeded"), results)
        )

    async def _grant(self, op: Op, choices: OperationSpellings) -> Op:
        """Create the lease whose ID is in `op.value`, with a TTL that outlasts the run."""
        request = {"ID": op.value["LeaseGrant"]["LeaseID"], "TTL": LONG_LEASE_TTL_S}
        return _ok_with_output(
            op, await self._post("lease/grant", request), lease_grant=report.LeaseGrantRequest()
        )

    async def _revoke(self, op: Op, choices: OperationSpellings) -> Op:
        """Revoke the lease whose ID is in `op.value`, which deletes the keys attached to it."""
        response = await self._post("lease/revoke", {"ID": op.value["LeaseRevoke"]["LeaseID"]})
        return _ok_with_output(op, response, lease_revoke=report.LeaseRevokeRequest())

    async def _compact(self, op: Op, choices: OperationSpellings) -> Op:
        """Make etcd discard its history before the revision in `op.value`."""
        request = {"revision": op.value["Compact"]["Revision"]}
        try:
            response = await self._post("kv/compaction", request)
        except EtcdServerError as error:
            return _ok_if_compacted(op, error)
        response["header"]["revision"] = -1  # As in etcd's reports; it is not linearizable.
        return _ok_with_output(op, response, compact=report.CompactRequest())

    async def _follow(self, op: Op, choices: OperationSpellings) -> Op:
        """Watch a key or prefix for WATCH_DURATION_S, and return the responses."""
        watch = convert(op.value, report.WatchRequest)
        started_at = time.monotonic_ns()
        create: Message = {"key": encode_base64(watch.key), "start_revision": watch.revision}
        create |= {"prev_kv": watch.with_prev_kv}
        if watch.with_prefix:
            create |= encode_prefix(watch.key)
        body = json.encode({"create_request": create})
        if watch.with_progress_notify:
            body += json.encode({"progress_request": {}})

        lines: list[tuple[bytes, int]] = []
        reader, writer = await open_stream(self._address, "watch", body)
        # OSError includes the TimeoutError that ends the watch.
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
            async with asyncio.timeout(WATCH_DURATION_S):
                await reader.readuntil(b"\r\n\r\n")
                while True:
                    lines.append((await reader.readuntil(b"\n"), time.monotonic_ns() - started_at))

        results = [(json.decode(line).get("result"), elapsed) for line, elapsed in lines]
        if not (results and results[0][0]):  # The first message confirms the watch.
            raise EtcdServerError("the watch was not created")
        return ok(
            op,
            [
                to_builtins(_parse_watch_response(result, elapsed))
                for result, elapsed in results[1:]
                if result
            ],
        )

    # Locks

    async def _lock(self, op: Op, choices: OperationSpellings) -> Op:
        """Acquire the lock `op.key` under a new lease, and complete with its fencing token."""
        grant = await self._post("lease/grant", {"TTL": str(self._options.lease)})
        lease = grant["ID"]
        keepalive = asyncio.create_task(self._keep_lease_alive(lease))
        try:
            request = {"name": encode_base64(f"lock/{op.key}"), "lease": lease}
            locked = await self._post("lock/lock", request)
            if self._options.confirm_locks:
                owner = await self._post("kv/range", {"key": locked["key"]})
                if not owner.get("kvs"):
                    keepalive.cancel()
                    return fail(op, ["refused", "the lease expired before the lock was confirmed"])
        except BaseException:
            keepalive.cancel()  # The waiter's key stays in the queue until its lease expires.
            raise
        token = header_revision(locked)
        self._held_locks[op.key] = (locked["key"], lease, token)
        self._keepalive_tasks[op.key] = keepalive
        return ok(op, {"token": token}, position=token, session=lease)

    async def _unlock(self, op: Op, choices: OperationSpellings) -> Op:
        """Release the lock `op.key`. The operation fails if the client no longer holds the lock."""
        if op.key not in self._held_locks:
            return fail(op, ["refused", "the client does not hold this lock"])
        key, lease, _ = self._held_locks.pop(op.key)
        self._keepalive_tasks.pop(op.key).cancel()
        response = await self._post("kv/deleterange", {"key": key})
        if response.get("deleted") != "1":
            return fail(
                op,
                ["unavailable", "the lock was lost when its lease expired"],
                session=lease,
                served=True,
            )
        return ok(op, None, position=header_revision(response), session=lease)

    async def _write_locked(self, op: Op, choices: OperationSpellings) -> Op:
        """Write a `[token, value]` pair only if the client still holds the lock with that token."""
        token, _ = op.value
        lock_key = next(
            (key for key, _, held_token in self._held_locks.values() if held_token == token), None
        )
        if lock_key is None:
            return fail(op, ["refused", "the client does not hold this lock"])
        # The key is named after its lease, so it is never created a second time.
        compare = {"key": lock_key, "target": "CREATE", "result": "GREATER", "create_revision": 0}
        key = forms.encode_register_key(op.key, choices)
        value = forms.encode_register_value(op.key, op.value, choices)
        request = {"compare": [compare], "success": [await self._make_put(key, value, choices)]}
        response = await self._execute({"request_txn": request}, choices)
        if not response.get("succeeded"):
            return fail(op, ["refused", "the lock was lost when its lease expired"], served=True)
        return ok(op, op.value, position=header_revision(response))

    async def _keep_lease_alive(self, lease: str) -> None:
        """Renew a lease three times per TTL until cancelled, ignoring errors."""
        while True:
            await asyncio.sleep(self._options.lease / 3)
            with contextlib.suppress(Exception):  # The next attempt may succeed.
                async with asyncio.timeout(self._options.lease):
                    await self._post("lease/keepalive", {"ID": lease})

    async def _post(self, path: str, request: Mapping[str, Any]) -> dict[str, Any]:
        return await post_json(self._http, path, request)


def _apply_micro_ops(
    micro_ops: Sequence[Sequence[Any]], initial: Mapping[Any, Any]
) -> tuple[list[list[Any]], dict[Any, Any]]:
    """Return a transaction's completed steps, and the last value of each key that it writes.

    The last value of a deleted key is None.
    """
    results = []
    written: dict[Any, Any] = {}
    for f, key, value in micro_ops:
        current = written.get(key, initial.get(key))
        if f == "append":
            is_damaged = not isinstance(current, list | None)
            written[key] = [current, value] if is_damaged else [*(current or ()), value]
        elif f == "w":
            written[key] = value
        elif f == "d":
            written[key] = None
        results.append([f, key, current if f == "r" else value])
    return results, written


def _parse_reads(keys: Mapping[Any, str], response: Message) -> dict[Any, tuple[Any, int]]:
    """Return the value and revision of each key, from a transaction that first read `keys`."""
    return {
        key: _find_value_and_revision(response["responses"][index]["response_range"], stored_key)
        for index, (key, stored_key) in enumerate(keys.items())
    }


def _compare_revision(key: str, revision: int) -> Message:
    return {"key": key, "target": "MOD", "mod_revision": revision}


def _range_request(query: report.RangeRequest) -> dict[str, Any]:
    """Convert a range query to the JSON body that etcd's HTTP API expects."""
    keys = {"key": encode_base64(query.start), "range_end": encode_base64(query.end)}
    return keys | {"limit": query.limit, "revision": query.revision, "keys_only": query.keys_only}


def _compare_request(condition: report.TxnCondition) -> dict[str, Any]:
    """Convert a transaction's condition to an entry of `compare` for etcd's HTTP API."""
    key = encode_base64(condition.key)
    if condition.expected_version:
        return {"key": key, "target": "VERSION", "version": condition.expected_version}
    return {"key": key, "target": "MOD", "mod_revision": condition.expected_revision}


def _step_request(step: report.TxnOperation) -> dict[str, Any]:
    """Convert a put, delete or range in a transaction to the JSON that etcd's HTTP API expects."""
    if step.type == report.PUT:
        put = {"key": encode_base64(step.put.key), "value": encode_base64(step.put.value.value)}
        return {"request_put": put | {"lease": step.put.lease}}
    if step.type == report.DELETE:
        return {"request_delete_range": {"key": encode_base64(step.delete.key)}}
    return {"request_range": _range_request(step.range)}


def _ok_with_output(op: Op, response: Mapping[str, Any], **fields: Any) -> Op:
    """Return `op` completed as ok, with a result in etcd's robustness report format.

    The revision and the member ID come from the header of etcd's JSON `response`. `fields` are the
    other fields of the `EtcdResponse`.
    """
    member = f"{int(response['header']['member_id']):x}"
    return ok(
        op,
        to_builtins(
            report.EtcdResponse(revision=header_revision(response), member=member, **fields)
        ),
    )


def _ok_if_compacted(op: Op, error: EtcdServerError) -> Op:
    """Complete `op` as ok if etcd's `error` says that the revision was compacted.

    That error is a valid answer, and is recorded in the completion's value. Any other `error` is
    raised.
    """
    if report.COMPACTED_ERROR not in str(error):
        raise error
    return ok(op, to_builtins(report.EtcdResponse(client_error=report.COMPACTED_ERROR)))


def _parse_range_result(response: Mapping[str, Any]) -> report.RangeResponse:
    """Convert the JSON result of a range, put or delete to etcd's robustness report format."""
    kvs = tuple(map(_parse_key_value, response.get("kvs", ())))
    return report.RangeResponse(
        kvs or None, int(response.get("count", 0)), int(response.get("deleted", 0))
    )


def _parse_key_value(kv: Mapping[str, Any]) -> report.EtcdKeyValue:
    """Convert a key-value pair from etcd's JSON API to etcd's robustness report format."""
    value = report.ValueOrHash(decode_base64(kv.get("value", "")))
    numbers = (int(kv.get(name, 0)) for name in ("mod_revision", "version"))
    return report.EtcdKeyValue(decode_base64(kv["key"]), value, *numbers)


def _parse_watch_response(result: Mapping[str, Any], elapsed: int) -> report.WatchResponse:
    """Parse one message of an etcd watch, which arrived `elapsed` nanoseconds after its start."""
    events = []
    for event in result.get("events", ()):
        kv = _parse_key_value(event["kv"])
        is_put = event.get("type") != "DELETE"
        is_create = is_put and event["kv"]["create_revision"] == event["kv"]["mod_revision"]
        prev_kv = _parse_key_value(event["prev_kv"]) if "prev_kv" in event else None
        fields = kv.key, kv.value, kv.mod_revision, is_create, prev_kv
        events.append(report.EtcdWatchEvent(report.PUT if is_put else report.DELETE, *fields))

    if "compact_revision" in result:
        error = report.COMPACTED_ERROR
    elif "canceled" in result:
        error = "canceled"
    else:
        error = ""
    revision = int(result["header"].get("revision", 0))
    is_progress_notification = not (events or error)
    return report.WatchResponse(tuple(events), is_progress_notification, revision, elapsed, error)


def _decode_value(kv: Mapping[str, Any]) -> Any:
    if "value" not in kv:  # The gateway omits an empty value, which no client writes.
        return ""
    return decode_stored_value(b64decode(kv["value"]))


def _encode_element_key(op: Op) -> str:
    return encode_base64(f"s{op.key}/{op.value}")


def _find_key(response: Message, key: str) -> Message:
    """Return the entry of `key` in the response to a range, or an empty one if it is absent."""
    return next((kv for kv in response.get("kvs", ()) if kv["key"] == key), {})


def _find_value_and_revision(response: Message, key: str) -> tuple[Any, int]:
    """Return the value and the mod_revision of `key`, or `(None, 0)` if it is absent."""
    kv = _find_key(response, key)
    return (_decode_value(kv), int(kv["mod_revision"])) if kv else (None, 0)
