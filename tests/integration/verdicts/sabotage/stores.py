"""Correct in-memory stores, which together serve every workload that needs no znodes."""

from __future__ import annotations

from copy import copy
from typing import Any, Self

from msgspec import convert, to_builtins

from tests.support.generators import etcd_reports
from weaklink.harness.base.durations import SECOND
from weaklink.harness.history.op import Op, fail, ok
from weaklink.harness.importers.etcd_report import TxnOperation, TxnRequest


class Store:
    """A store with a `do_` method for each operation. Values are replaced, never modified."""

    def __init__(self) -> None:
        self.values: dict[Any, Any] = {}

    @classmethod
    def list_operations(cls) -> frozenset[str]:
        methods = (name for name in dir(cls) if name.startswith("do_"))
        return frozenset(name.removeprefix("do_").replace("_", "-") for name in methods)

    def copy(self) -> Self:
        other = copy(self)
        other.values = dict(self.values)
        return other

    def apply(self, op: Op) -> Op:
        completion: Op = getattr(self, f"do_{op.f.replace('-', '_')}")(op)
        return completion

    def append(self, key: Any, element: Any) -> int:
        """Append to a list, and return the element's offset."""
        self.values[key] = [*self.values.get(key, ()), element]
        return len(self.values[key]) - 1

    def delete(self, key: Any) -> None:
        self.values.pop(key, None)

    def increment(self, key: Any, amount: int = 1) -> int:
        total: int = self.values.get(key, 0) + amount
        self.values[key] = total
        return total

    def read_logs(self, offsets: dict[Any, int]) -> dict[Any, list[list[Any]]]:
        """Return the `[offset, message]` pairs of each log, from its offset on."""
        return {
            key: [list(pair) for pair in enumerate(self.values.get(key, [])[start:], start)]
            for key, start in offsets.items()
        }

    def transact(self, micro_ops: Any) -> list[Any]:
        results = []
        for f, key, value in micro_ops:
            if f == "append":
                self.append(key, value)
            elif f == "w":
                self.values[key] = value
            elif f == "d":
                self.delete(key)
            results.append([f, key, self.values.get(key) if f == "r" else value])
        return results


class KvStore(Store):
    def do_read(self, op: Op) -> Op:
        return ok(op, self.values.get(op.key))

    def do_write(self, op: Op) -> Op:
        self.values[op.key] = op.value
        return ok(op, op.value)

    def do_delete(self, op: Op) -> Op:
        self.delete(op.key)
        return ok(op, None)

    def do_cas(self, op: Op) -> Op:
        if self.values.get(op.key) != op.value[0]:
            return fail(op, "precondition-failed", observed=self.values.get(op.key))
        self.values[op.key] = op.value[1]
        return ok(op, op.value)

    def do_append(self, op: Op) -> Op:
        self.append(op.key, op.value)
        return ok(op, op.value)

    do_add = do_append

    def do_remove(self, op: Op) -> Op:
        self.values[op.key] = [item for item in self.values.get(op.key, ()) if item != op.value]
        return ok(op, op.value)

    def do_elements(self, op: Op) -> Op:
        return ok(op, self.values.get(op.key, []))

    def do_increment(self, op: Op) -> Op:
        return ok(op, self.increment(op.key, op.value))


class TxnStore(Store):
    def do_txn(self, op: Op) -> Op:
        return ok(op, self.transact(op.value))

    do_delete = KvStore.do_delete


class CounterStore(Store):
    def do_add(self, op: Op) -> Op:
        self.increment(op.key, op.value)
        return ok(op, op.value)

    def do_read(self, op: Op) -> Op:
        return ok(op, self.values.get(op.key, 0))


class BankStore(Store):
    def __init__(self) -> None:
        self.values = dict.fromkeys("01234567", 100)

    def do_transfer(self, op: Op) -> Op:
        self.increment(str(op.value["from"]), -op.value["amount"])
        self.increment(str(op.value["to"]), op.value["amount"])
        return ok(op, op.value)

    def do_read(self, op: Op) -> Op:
        return ok(op, dict(self.values))


class QueueStore(Store):
    def do_enqueue(self, op: Op) -> Op:
        self.append(op.key, op.value)
        return ok(op, op.value)

    def do_dequeue(self, op: Op) -> Op:
        first, *self.values[op.key] = self.values.get(op.key) or [None]
        return ok(op, first)

    def do_drain(self, op: Op) -> Op:
        return ok(op, self.values.pop(op.key, []))


class AckedQueueStore(Store):
    """Stores the time from which each message is available. A delivery hides it for a second."""

    def do_enqueue(self, op: Op) -> Op:
        self.values[op.key, op.value] = op.time
        return ok(op, op.value)

    def do_receive(self, op: Op) -> Op:
        for (key, value), available_at in self.values.items():
            if key == op.key and available_at <= op.time:
                self.values[key, value] = op.time + SECOND
                return ok(op, value)
        return ok(op, None)

    def do_ack(self, op: Op) -> Op:
        self.values.pop((op.key, op.value), None)
        return ok(op, op.value)

    def do_reject(self, op: Op) -> Op:
        if (op.key, op.value) in self.values:
            self.values[op.key, op.value] = op.time
        return ok(op, op.value)


class LogStore(Store):
    def do_send(self, op: Op) -> Op:
        ((_, key, message),) = op.value
        return ok(op, [["send", key, [self.append(key, message), message]]])

    def do_assign(self, op: Op) -> Op:
        offsets = self.values.get(("offsets", op.process), {})
        self.values["offsets", op.process] = {key: offsets.get(key, 0) for key in op.value}
        return ok(op, op.value)

    def do_poll(self, op: Op) -> Op:
        logs = self.read_logs(self.values.get(("offsets", op.process), {}))
        self.values["offsets", op.process] = {key: len(self.values.get(key, ())) for key in logs}
        return ok(op, [["poll", logs]])


class LockStore(KvStore):
    def do_acquire(self, op: Op) -> Op:
        if op.key in self.values:
            return fail(op, "busy")
        self.values[op.key] = op.process
        return ok(op, self.increment("token"))

    def do_release(self, op: Op) -> Op:
        if self.values.get(op.key) == op.process:
            del self.values[op.key]
        return ok(op, op.value)

    def do_lock(self, op: Op) -> Op:
        acquired = self.do_acquire(op)
        return ok(op, {"token": acquired.value}) if acquired.type == "ok" else acquired

    do_unlock = do_release


class MaelstromStore(Store):
    """Answers Maelstrom's requests. A `read` without a key returns the elements."""

    def do_rpc(self, op: Op) -> Op:
        request = op.value
        if request["type"] == "cas" and self.values.get(request["key"]) != request["from"]:
            return fail(op, [22, "the value differs"])
        fields = self.update(request) or self.query(request)
        return ok(op, {"type": f"{request['type']}_ok", **fields})

    def update(self, request: dict[str, Any]) -> dict[str, Any]:
        match request:
            case {"type": "generate"}:
                return {"id": self.increment("id")}
            case {"type": "txn", "txn": micro_ops}:
                return {"txn": self.transact(micro_ops)}
            case {"type": "send", "key": key, "msg": message}:
                return {"offset": self.append(key, message)}
            case {"type": "commit_offsets", "offsets": offsets}:
                self.values["committed"] = self.values.get("committed", {}) | offsets
            case {"type": "write", "value": value} | {"type": "cas", "to": value}:
                self.values[request["key"]] = value
            case {"message": element} | {"element": element} | {"delta": element}:
                self.append("elements", element)
        return {}

    def query(self, request: dict[str, Any]) -> dict[str, Any]:
        match request:
            case {"type": "echo", "echo": text}:
                return {"echo": text}
            case {"type": "read", "key": key}:
                return {"value": self.values.get(key)}
            case {"type": "read"}:
                return dict.fromkeys(("value", "messages"), self.values.get("elements", []))
            case {"type": "poll", "offsets": offsets}:
                return {"msgs": self.read_logs(offsets)}
            case {"type": "list_committed_offsets"}:
                return {"offsets": self.values.get("committed", {})}
        return {}


class MaelstromCounterStore(MaelstromStore):
    def query(self, request: dict[str, Any]) -> dict[str, Any]:
        return {"value": sum(self.values.get("elements", ()))}


class EtcdStore(Store):
    """Adapts `ReferenceEtcd`, which needs the fields that the workload omits if they are zero."""

    def __init__(self) -> None:
        super().__init__()
        self.etcd = etcd_reports.ReferenceEtcd()

    def copy(self) -> Self:
        other = super().copy()
        other.etcd = self.etcd.copy()
        return other

    def do_range(self, op: Op) -> Op:
        request = etcd_reports.range_request("")
        request["Range"] |= op.value["Range"]
        return ok(op, self.etcd.apply(request))

    def do_transact(self, op: Op) -> Op:
        txn = convert(op.value["Txn"], TxnRequest)
        request = etcd_reports.txn_request(
            *map(_convert_etcd_step, txn.branch(False)),
            condition=to_builtins(txn.conditions[0]) if txn.conditions else None,
            failure=map(_convert_etcd_step, txn.branch(True)),
        )
        response = self.etcd.apply(request)
        if "Error" in response:
            return fail(op, ["refused", response["Error"]])
        return ok(op, response)

    def do_grant(self, op: Op) -> Op:
        return ok(op, self.etcd.apply(op.value))

    do_revoke = do_compact = do_grant

    def do_follow(self, op: Op) -> Op:
        request = {"Key": "", "WithPrefix": False, "WithPrevKV": False, **op.value}
        responses = [
            {"Events": events, "Revision": revision, "Time": 1}
            for revision in range(request["Revision"], len(self.etcd.states))
            if (events := self.etcd.watch_events(request, revision))
        ]
        return ok(op, responses)


def _convert_etcd_step(step: TxnOperation) -> dict[str, Any]:
    key = step.range.start or step.put.key or step.delete.key
    return etcd_reports.txn_op(step.type, key, step.put.value.value, step.put.lease)
