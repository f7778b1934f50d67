"""Random etcd robustness reports, a reference store, and a brute-force oracle.

This module is independent of the checker. Reports are plain JSON values in the format that etcd's
robustness tests write.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from copy import deepcopy
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import msgspec

Json = dict[str, Any]
PUT = "put-operation"
DELETE = "delete-operation"
RANGE = "range-operation"
COMPACTED_ERROR = {"ClientError": "mvcc: required revision has been compacted"}
FUTURE_REVISION_ERROR = {"ClientError": "mvcc: required revision is a future revision"}
TIMEOUT_ERROR = {"Error": "context deadline exceeded"}


def txn_op(kind: str, key: str, value: str = "", lease: int = 0) -> Json:
    return {
        "Type": kind,
        "Range": {"Start": key if kind == RANGE else "", "End": "", "Limit": 0},
        "Put": {"Key": key if kind == PUT else "", "Value": {"Value": value}, "LeaseID": lease},
        "Delete": {"Key": key if kind == DELETE else ""},
    }


def txn_request(
    *success: Json, condition: Json | None = None, failure: Iterable[Json] = ()
) -> Json:
    branches = {"OperationsOnSuccess": list(success), "OperationsOnFailure": list(failure) or None}
    return {
        "Type": "txn",
        "Range": None,
        "Txn": {"Conditions": condition and [condition], **branches},
    }


def put_request(key: str, value: str, lease: int = 0) -> Json:
    return txn_request(txn_op(PUT, key, value, lease))


def delete_request(key: str) -> Json:
    return txn_request(txn_op(DELETE, key))


def range_request(start: str, end: str = "", limit: int = 0, revision: int = 0) -> Json:
    options = {"Start": start, "End": end, "Limit": limit, "Revision": revision}
    return {"Type": "range", "Range": options, "Txn": None}


def grant_request(lease: int) -> Json:
    return {"Type": "leaseGrant", "LeaseGrant": {"LeaseID": lease}}


def revoke_request(lease: int) -> Json:
    return {"Type": "leaseRevoke", "LeaseRevoke": {"LeaseID": lease}}


def compact_request(revision: int) -> Json:
    return {"Type": "compact", "Compact": {"Revision": revision}}


class EtcdKeyValue(NamedTuple):
    value: str
    mod_revision: int
    version: int
    lease: int

    def to_json(self) -> Json:
        value = {"Value": self.value}
        return {"Value": value, "ModRevision": self.mod_revision, "Version": self.version}


class ReferenceEtcd:
    """A correct etcd store that keeps a copy of all keys at every revision."""

    def __init__(self) -> None:
        self.states: list[dict[str, EtcdKeyValue]] = [{}, {}]
        self.leases: frozenset[int] = frozenset()
        self.compacted = -1

    def copy(self) -> ReferenceEtcd:
        other = ReferenceEtcd()
        other.states = self.states[:]
        other.leases = self.leases
        other.compacted = self.compacted
        return other

    def apply(self, request: Json) -> Json:
        keys = dict(self.states[-1])
        response = {}
        if request["Type"] == "range":
            revision = request["Range"]["Revision"] or len(self.states) - 1
            if not self.compacted <= revision < len(self.states):
                return dict(COMPACTED_ERROR if revision < self.compacted else FUTURE_REVISION_ERROR)
            response = {"Range": _range_result(self.states[revision], request["Range"])}
        elif request["Type"] == "compact":
            revision = request["Compact"]["Revision"]
            if not self.compacted < revision < len(self.states):
                return dict(
                    COMPACTED_ERROR if revision <= self.compacted else FUTURE_REVISION_ERROR
                )
            self.compacted = revision
            return {"Compact": {}, "Revision": -1}
        elif request["Type"] == "leaseGrant":
            self.leases |= {request["LeaseGrant"]["LeaseID"]}
        elif request["Type"] == "leaseRevoke":
            lease = request["LeaseRevoke"]["LeaseID"]
            self.leases -= {lease}
            keys = {key: entry for key, entry in keys.items() if entry.lease != lease}
        elif txn_result := self._apply_txn(keys, request["Txn"]):
            response = {"Txn": txn_result}
        else:
            return {"Error": "etcdserver: requested lease not found"}
        if keys != self.states[-1]:
            self.states.append(keys)
        return response | {"Revision": len(self.states) - 1}

    def _apply_txn(self, keys: dict[str, EtcdKeyValue], request: Json) -> Json | None:
        missing = EtcdKeyValue("", 0, 0, 0)
        has_failed = any(
            keys.get(item["Key"], missing).version != item["ExpectedVersion"]
            if item.get("ExpectedVersion")
            else keys.get(item["Key"], missing).mod_revision != item.get("ExpectedRevision", 0)
            for item in request["Conditions"] or ()
        )
        results = []
        for item in request["OperationsOnFailure" if has_failed else "OperationsOnSuccess"] or ():
            result: Json = {"KVs": None, "Count": 0, "Deleted": 0}
            if item["Type"] == RANGE:
                result |= _range_result(keys, item["Range"])
            elif item["Type"] == DELETE:
                result["Deleted"] = int(keys.pop(item["Delete"]["Key"], None) is not None)
            else:
                key, value, lease = item["Put"].values()
                if lease and lease not in self.leases:
                    return None
                version = keys.get(key, missing).version + 1
                keys[key] = EtcdKeyValue(value["Value"], len(self.states), version, lease)
            results.append(result)
        return {"Failure": has_failed, "Results": results}

    def watch_events(self, request: Json, revision: int) -> list[Json]:
        """Return the events that a watch should receive for one revision."""
        old = self.states[revision - 1]
        new = self.states[revision]
        return [
            {
                "Type": PUT if key in new else DELETE,
                "Key": key,
                "Value": {"Value": new[key].value if key in new else ""},
                "Revision": revision,
                "IsCreate": key not in old,
                "PrevValue": old[key].to_json() if key in old and request["WithPrevKV"] else None,
            }
            for key in sorted({*old, *new})
            if old.get(key) != new.get(key)
            and (key.startswith(request["Key"]) if request["WithPrefix"] else key == request["Key"])
        ]

    def make_watch(
        self,
        key: str = "",
        first_revision: int = 1,
        end_revision: int = 0,
        with_prev_kv: bool = True,
    ) -> Json:
        """Build a watch of `key` ("" for all keys), with one response per matching revision."""
        request = {
            "Key": key,
            "Revision": first_revision,
            "WithPrefix": not key,
            "WithPrevKV": with_prev_kv,
        }
        responses = [
            {"Events": events, "IsProgressNotify": False, "Revision": revision, "Time": 1}
            for revision in range(first_revision, end_revision or len(self.states))
            if (events := self.watch_events(request, revision))
        ]
        return {"Request": request, "Responses": responses}


def _range_result(keys: dict[str, EtcdKeyValue], request: Json) -> Json:
    start = request["Start"]
    end = request["End"]
    names = sorted(key for key in keys if (start <= key < end if end else key == start))
    kvs = [{"Key": key, **keys[key].to_json()} for key in names[: request["Limit"] or None]]
    return {"KVs": kvs, "Count": len(names)}


def progress_notification(revision: int) -> Json:
    return {"Events": None, "IsProgressNotify": True, "Revision": revision, "Time": 1}


def generate_operations(
    store: ReferenceEtcd,
    rng: Random,
    count: int,
    keys: str,
    loss_probability: float,
    values: int = 0,
) -> Iterator[Json]:
    """Yield an initial read and `count` random operations from eight clients.

    Responses are lost with `loss_probability`. Half of those operations still take effect, some
    long after the timeout. If `values` is nonzero, writes reuse that many distinct values.
    """
    delayed_requests: list[Json] = []
    for number in range(count + 1):
        if delayed_requests and rng.random() < 0.3:
            store.apply(delayed_requests.pop(rng.randrange(len(delayed_requests))))
        value = str(rng.randrange(values) if values else number)
        request = (
            _random_request(store, rng, keys, value, number) if number else range_request("a", "z")
        )
        if number and rng.random() < loss_probability:
            if rng.random() < 0.5:
                delayed_requests.append(request)
            response = dict(TIMEOUT_ERROR)
        else:
            response = store.apply(request)
        call = 10 * number + 40 - rng.randrange(30)
        returned = 10 * number + 40 + rng.randrange(30)
        yield {
            "ClientId": number % 8,
            "Input": request,
            "Call": call,
            "Output": response,
            "Return": returned,
        }


def _random_request(store: ReferenceEtcd, rng: Random, keys: str, value: str, number: int) -> Json:
    roll = rng.random()
    key = rng.choice(keys)
    past_revision = max(1, len(store.states) - rng.randrange(4))
    lease = min(store.leases, default=0)

    def random_txn_op(key: str) -> Json:
        kind = rng.choice((PUT, PUT, DELETE, RANGE))
        return txn_op(kind, key, *((value, rng.choice((0, lease))) if kind == PUT else ()))

    if roll < 0.3:
        revision = rng.choice((0, 0, past_revision))
        return rng.choice(
            (
                range_request(key, "", 0, revision),
                range_request("a", "z", rng.randrange(3), revision),
            )
        )
    if roll < 0.4:
        return revoke_request(lease) if lease else grant_request(number)
    if roll < 0.47:
        return compact_request(past_revision)
    if roll < 0.75:
        return txn_request(random_txn_op(key))
    if roll < 0.85:
        return txn_request(*map(random_txn_op, rng.sample(keys, 2)))
    entry = store.states[min(past_revision, len(store.states) - 1)].get(
        key, EtcdKeyValue("", 0, 0, 0)
    )
    name, expected = rng.choice((("Revision", entry.mod_revision), ("Version", entry.version)))
    condition = {"Key": key, f"Expected{name}": expected}
    return txn_request(
        random_txn_op(key), condition=condition, failure=[random_txn_op(rng.choice(keys))]
    )


def generate_small_report(seed: int) -> tuple[list[Json], list[Json]]:
    """Return the operations and watches of a small report, corrupted two times in three."""
    rng = Random(seed)
    store = ReferenceEtcd()
    lost = rng.choice((0, 0.3, 0.6))
    values = rng.choice((0, 2))
    ops = list(
        generate_operations(
            store, rng, rng.randrange(3, 11), rng.choice(("ab", "abc")), lost, values
        )
    )
    watches = []
    for _ in range(rng.randrange(3)):
        first = rng.choice((1, rng.randrange(1, len(store.states))))
        last = rng.choice((len(store.states), rng.randint(first + 1, len(store.states))))
        watch = store.make_watch(rng.choice(("", "", "a")), first, last, rng.random() < 0.5)
        watch["Responses"] += [progress_notification(last - 1)] * rng.randrange(2)
        if rng.random() >= 0.8:
            watch["Request"]["Revision"] = 0
        watches.append(watch)
    ops = deepcopy(ops)
    for _ in range(rng.randrange(3)):
        _corrupt_report(rng, ops, watches)
    return ops, watches


def _corrupt_report(rng: Random, ops: list[Json], watches: list[Json]) -> None:
    roll = rng.random()
    op = rng.choice(ops[1:] or ops)
    responses = rng.choice(watches)["Responses"] if watches else []
    if roll < 0.15 and len(ops) > 2:
        ops.remove(op)
    elif roll < 0.4:
        shift = rng.randrange(-60, 60)
        op["Call"] += shift
        op["Return"] += shift
    elif roll < 0.5 and responses:
        removed = responses.pop(rng.randrange(len(responses)))
        for _ in range(rng.randrange(3)):
            responses.insert(rng.randint(0, len(responses)), deepcopy(removed))
    elif (
        roll < 0.6
        and "ClientError" not in op["Output"]
        and op["Input"]["Type"] in ("range", "compact")
    ):
        op["Output"] = (
            dict(rng.choice((COMPACTED_ERROR, FUTURE_REVISION_ERROR)))
            if _requested_revision(op)
            else op["Output"]
        )
    elif leaves := list(
        _mutable_fields(responses if roll < 0.75 and responses else [op["Output"], op["Input"]])
    ):
        container, name = rng.choice(leaves)
        old = container[name]
        if isinstance(old, bool | str):
            container[name] = not old if isinstance(old, bool) else str(rng.randrange(3))
        else:
            container[name] = max(int(name != "Count"), old + rng.choice((-1, 1)))


def _requested_revision(op: Json) -> int:
    return int((op["Input"].get("Range") or op["Input"]["Compact"])["Revision"])


def _mutable_fields(value: Any) -> Iterator[tuple[Json, str]]:
    """Yield (container, name) for each field that may be corrupted."""
    names = "Revision ModRevision Version Count Deleted Failure IsCreate Value LeaseID".split()
    for name, child in value.items() if isinstance(value, dict) else enumerate(value):
        if isinstance(child, dict | list):
            yield from _mutable_fields(child)
        elif name in names and child not in ("", -1):
            yield value, name


def is_valid_by_brute_force(ops: list[Json], watches: list[Json]) -> bool:
    """Return whether some linearization explains all responses and watch events.

    It must contain every operation that has a response, and may contain any of the others.
    """
    visited: set[str] = set()

    def search(store: ReferenceEtcd, remaining: frozenset[int]) -> bool:
        if (
            state := repr((store.states, store.leases, store.compacted, sorted(remaining)))
        ) in visited:
            return False
        visited.add(state)
        return_times = [ops[i]["Return"] for i in remaining if "Error" not in ops[i]["Output"]]
        if not return_times and all(_is_watch_valid(store, watch) for watch in watches):
            return True
        for i in remaining:
            if not return_times or ops[i]["Call"] <= min(return_times):
                next_store = store.copy()
                response = ops[i]["Output"]
                matches = next_store.apply(ops[i]["Input"]) == response or "Error" in response
                if matches and search(next_store, remaining - {i}):
                    return True
        return False

    return search(ReferenceEtcd(), frozenset(range(len(ops))))


def _is_watch_valid(store: ReferenceEtcd, watch: Json) -> bool:
    request = watch["Request"]
    next_revision = request["Revision"]
    last_revision = 0
    for response in watch["Responses"]:
        events = response["Events"] or []
        end_revision = events[-1]["Revision"] if events else response["Revision"]
        next_revision = next_revision or (events[0]["Revision"] if events else end_revision + 1)
        if not last_revision <= end_revision < len(store.states):
            return False
        if response["IsProgressNotify"] and end_revision + 1 < request["Revision"]:
            return False  # Resuming here would deliver events from before the start.
        if events != [
            event
            for revision in range(next_revision, end_revision + 1)
            for event in store.watch_events(request, revision)
        ]:
            return False
        next_revision = max(next_revision, end_revision + 1)
        last_revision = end_revision
    return True


def write_report(
    directory: Path, ops: Iterable[Json], watches: Iterable[Json], indent: bool = False
) -> Path:
    """Write a report directory. `ops` is fully consumed before `watches`."""
    files: dict[tuple[int, str], Any] = {}
    for name, objects in (("operations.json", ops), ("watch.json", watches)):
        for number, record in enumerate(objects):
            client = record.get("ClientId", number)
            if (client, name) not in files:
                (directory / f"client-{client}").mkdir(parents=True, exist_ok=True)
                files[client, name] = (directory / f"client-{client}" / name).open("wb")
            text = json.dumps(record, indent=2).encode() if indent else msgspec.json.encode(record)
            files[client, name].write(text + b"\n")
    for file in files.values():
        file.close()
    return directory


def write_large_report(
    directory: Path, count: int, loss_probability: float = 0.01, watches: int = 3
) -> Path:
    """Write a valid report with ten keys and `watches` watches of all keys.

    etcd's tests open one such watch per cluster member.
    """
    store = ReferenceEtcd()
    ops = generate_operations(store, Random(1), count - 1, "abcdefghij", loss_probability)
    return write_report(
        directory, ops, (store.make_watch(with_prev_kv=False) for _ in range(watches))
    )
