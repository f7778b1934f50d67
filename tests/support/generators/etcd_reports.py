"""Reports of etcd by chance: a correct store, its clients, and a judge that tries every order.

Nothing here uses the checker's code. Reports are plain JSON values, as etcd's tests write them.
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
PUT, DELETE, RANGE = "put-operation", "delete-operation", "range-operation"
COMPACTED = {"ClientError": "mvcc: required revision has been compacted"}
FUTURE = {"ClientError": "mvcc: required revision is a future revision"}
LOST = {"Error": "context deadline exceeded"}


def step(kind: str, key: str, value: str = "", lease: int = 0) -> Json:
    return {
        "Type": kind,
        "Range": {"Start": key if kind == RANGE else "", "End": "", "Limit": 0},
        "Put": {"Key": key if kind == PUT else "", "Value": {"Value": value}, "LeaseID": lease},
        "Delete": {"Key": key if kind == DELETE else ""},
    }


def txn(*success: Json, when: Json | None = None, failure: Iterable[Json] = ()) -> Json:
    branches = {"OperationsOnSuccess": [*success], "OperationsOnFailure": [*failure] or None}
    return {"Type": "txn", "Range": None, "Txn": {"Conditions": when and [when], **branches}}


def put(key: str, value: str, lease: int = 0) -> Json:
    return txn(step(PUT, key, value, lease))


def delete(key: str) -> Json:
    return txn(step(DELETE, key))


def read(start: str, end: str = "", limit: int = 0, revision: int = 0) -> Json:
    asked = {"Start": start, "End": end, "Limit": limit, "Revision": revision}
    return {"Type": "range", "Range": asked, "Txn": None}


def grant(lease: int) -> Json:
    return {"Type": "leaseGrant", "LeaseGrant": {"LeaseID": lease}}


def revoke(lease: int) -> Json:
    return {"Type": "leaseRevoke", "LeaseRevoke": {"LeaseID": lease}}


def compact(revision: int) -> Json:
    return {"Type": "compact", "Compact": {"Revision": revision}}


class Entry(NamedTuple):
    value: str
    mod_revision: int
    version: int
    lease: int

    def seen(self) -> Json:
        value = {"Value": self.value}
        return {"Value": value, "ModRevision": self.mod_revision, "Version": self.version}


class Store:
    """A correct etcd that keeps a copy of all keys for every revision."""

    def __init__(self) -> None:
        self.states: list[dict[str, Entry]] = [{}, {}]
        self.leases: frozenset[int] = frozenset()
        self.compacted = -1

    def copy(self) -> Store:
        other = Store()
        other.states, other.leases, other.compacted = self.states[:], self.leases, self.compacted
        return other

    def do(self, request: Json) -> Json:
        keys, out = dict(self.states[-1]), {}
        if request["Type"] == "range":
            revision = request["Range"]["Revision"] or len(self.states) - 1
            if not self.compacted <= revision < len(self.states):
                return dict(COMPACTED if revision < self.compacted else FUTURE)
            out = {"Range": _found(self.states[revision], request["Range"])}
        elif request["Type"] == "compact":
            revision = request["Compact"]["Revision"]
            if not self.compacted < revision < len(self.states):
                return dict(COMPACTED if revision <= self.compacted else FUTURE)
            self.compacted = revision
            return {"Compact": {}, "Revision": -1}
        elif request["Type"] == "leaseGrant":
            self.leases |= {request["LeaseGrant"]["LeaseID"]}
        elif request["Type"] == "leaseRevoke":
            lease = request["LeaseRevoke"]["LeaseID"]
            self.leases -= {lease}
            keys = {key: entry for key, entry in keys.items() if entry.lease != lease}
        elif done := self._transact(keys, request["Txn"]):
            out = {"Txn": done}
        else:
            return {"Error": "etcdserver: requested lease not found"}
        if keys != self.states[-1]:
            self.states.append(keys)
        return out | {"Revision": len(self.states) - 1}

    def _transact(self, keys: dict[str, Entry], asked: Json) -> Json | None:
        none = Entry("", 0, 0, 0)
        fails = any(
            keys.get(one["Key"], none).version != one["ExpectedVersion"]
            if one.get("ExpectedVersion")
            else keys.get(one["Key"], none).mod_revision != one.get("ExpectedRevision", 0)
            for one in asked["Conditions"] or ()
        )
        results = []
        for one in asked["OperationsOnFailure" if fails else "OperationsOnSuccess"] or ():
            result: Json = {"KVs": None, "Count": 0, "Deleted": 0}
            if one["Type"] == RANGE:
                result |= _found(keys, one["Range"])
            elif one["Type"] == DELETE:
                result["Deleted"] = int(keys.pop(one["Delete"]["Key"], None) is not None)
            else:
                key, value, lease = one["Put"].values()
                if lease and lease not in self.leases:
                    return None
                version = keys.get(key, none).version + 1
                keys[key] = Entry(value["Value"], len(self.states), version, lease)
            results.append(result)
        return {"Failure": fails, "Results": results}

    def events(self, asked: Json, revision: int) -> list[Json]:
        """What a watch is to be told of a revision."""
        old, new = self.states[revision - 1], self.states[revision]
        return [
            {
                "Type": PUT if key in new else DELETE,
                "Key": key,
                "Value": {"Value": new[key].value if key in new else ""},
                "Revision": revision,
                "IsCreate": key not in old,
                "PrevValue": old[key].seen() if key in old and asked["WithPrevKV"] else None,
            }
            for key in sorted({*old, *new})
            if old.get(key) != new.get(key)
            and (key.startswith(asked["Key"]) if asked["WithPrefix"] else key == asked["Key"])
        ]

    def watch(self, key: str = "", first: int = 1, last: int = 0, previous: bool = True) -> Json:
        """A watch of a key, or of all, with a response for each revision."""
        asked = {"Key": key, "Revision": first, "WithPrefix": not key, "WithPrevKV": previous}
        responses = [
            {"Events": events, "IsProgressNotify": False, "Revision": revision, "Time": 1}
            for revision in range(first, last or len(self.states))
            if (events := self.events(asked, revision))
        ]
        return {"Request": asked, "Responses": responses}


def _found(keys: dict[str, Entry], asked: Json) -> Json:
    start, end = asked["Start"], asked["End"]
    names = sorted(key for key in keys if (start <= key < end if end else key == start))
    kvs = [{"Key": key, **keys[key].seen()} for key in names[: asked["Limit"] or None]]
    return {"KVs": kvs, "Count": len(names)}


def progress(revision: int) -> Json:
    return {"Events": None, "IsProgressNotify": True, "Revision": revision, "Time": 1}


def operations(
    store: Store, rng: Random, count: int, keys: str, lost: float, values: int = 0
) -> Iterator[Json]:
    """What eight clients saw, after a first read. A share gets no answer: half of these take
    effect, some of them long after the error. `values`: so many are written again and again."""
    late: list[Json] = []
    for number in range(count + 1):
        if late and rng.random() < 0.3:
            store.do(late.pop(rng.randrange(len(late))))
        value = str(rng.randrange(values) if values else number)
        request = _request(store, rng, keys, value, number) if number else read("a", "z")
        if number and rng.random() < lost:
            late += [request] * (rng.random() < 0.5)
            out = dict(LOST)
        else:
            out = store.do(request)
        call, returned = 10 * number + 40 - rng.randrange(30), 10 * number + 40 + rng.randrange(30)
        yield {
            "ClientId": number % 8,
            "Input": request,
            "Call": call,
            "Output": out,
            "Return": returned,
        }


def _request(store: Store, rng: Random, keys: str, value: str, number: int) -> Json:
    draw, key = rng.random(), rng.choice(keys)
    older = max(1, len(store.states) - rng.randrange(4))
    lease = min(store.leases, default=0)

    def one(key: str) -> Json:
        kind = rng.choice((PUT, PUT, DELETE, RANGE))
        return step(kind, key, *((value, rng.choice((0, lease))) if kind == PUT else ()))

    if draw < 0.3:
        revision = rng.choice((0, 0, older))
        return rng.choice((read(key, "", 0, revision), read("a", "z", rng.randrange(3), revision)))
    if draw < 0.4:
        return revoke(lease) if lease else grant(number)
    if draw < 0.47:
        return compact(older)
    if draw < 0.75:
        return txn(one(key))
    if draw < 0.85:
        return txn(*map(one, rng.sample(keys, 2)))
    entry = store.states[min(older, len(store.states) - 1)].get(key, Entry("", 0, 0, 0))
    name, expected = rng.choice((("Revision", entry.mod_revision), ("Version", entry.version)))
    when = {"Key": key, f"Expected{name}": expected}
    return txn(one(key), when=when, failure=[one(rng.choice(keys))])


def small(seed: int) -> tuple[list[Json], list[Json]]:
    """The operations and watches of a small report; two in three have something changed."""
    rng, store = Random(seed), Store()
    lost, values = rng.choice((0, 0.3, 0.6)), rng.choice((0, 2))
    ops = [*operations(store, rng, rng.randrange(3, 11), rng.choice(("ab", "abc")), lost, values)]
    watches = []
    for _ in range(rng.randrange(3)):
        first = rng.choice((1, rng.randrange(1, len(store.states))))
        last = rng.choice((len(store.states), rng.randint(first + 1, len(store.states))))
        watch = store.watch(rng.choice(("", "", "a")), first, last, rng.random() < 0.5)
        watch["Responses"] += [progress(last - 1)] * rng.randrange(2)
        watch["Request"]["Revision"] *= rng.random() < 0.8
        watches.append(watch)
    ops = deepcopy(ops)
    for _ in range(rng.randrange(3)):
        _change(rng, ops, watches)
    return ops, watches


def _change(rng: Random, ops: list[Json], watches: list[Json]) -> None:
    draw, op = rng.random(), rng.choice(ops[1:] or ops)
    responses = rng.choice(watches)["Responses"] if watches else []
    if draw < 0.15 and len(ops) > 2:
        ops.remove(op)
    elif draw < 0.4:
        shift = rng.randrange(-60, 60)
        op["Call"], op["Return"] = op["Call"] + shift, op["Return"] + shift
    elif draw < 0.5 and responses:
        taken = responses.pop(rng.randrange(len(responses)))
        for _ in range(rng.randrange(3)):
            responses.insert(rng.randint(0, len(responses)), deepcopy(taken))
    elif (
        draw < 0.6
        and "ClientError" not in op["Output"]
        and op["Input"]["Type"] in ("range", "compact")
    ):
        op["Output"] = (
            dict(rng.choice((COMPACTED, FUTURE))) if _revision_asked(op) else op["Output"]
        )
    elif leaves := [
        *_leaves(responses if draw < 0.75 and responses else [op["Output"], op["Input"]])
    ]:
        holder, name = rng.choice(leaves)
        old = holder[name]
        if isinstance(old, bool | str):
            holder[name] = not old if isinstance(old, bool) else str(rng.randrange(3))
        else:
            holder[name] = max(int(name != "Count"), old + rng.choice((-1, 1)))


def _revision_asked(op: Json) -> int:
    return int((op["Input"].get("Range") or op["Input"]["Compact"])["Revision"])


def _leaves(value: Any) -> Iterator[tuple[Json, str]]:
    """The fields that may be changed."""
    names = "Revision ModRevision Version Count Deleted Failure IsCreate Value LeaseID".split()
    for name, part in value.items() if isinstance(value, dict) else enumerate(value):
        if isinstance(part, dict | list):
            yield from _leaves(part)
        elif name in names and part not in ("", -1):
            yield value, name


def is_possible(ops: list[Json], watches: list[Json]) -> bool:
    """Whether some order of the answered operations and of any others explains everything."""
    tried: set[str] = set()

    def goes_on(store: Store, left: frozenset[int]) -> bool:
        if (state := repr((store.states, store.leases, store.compacted, sorted(left)))) in tried:
            return False
        tried.add(state)
        due = [ops[i]["Return"] for i in left if "Error" not in ops[i]["Output"]]
        if not due and all(_is_told(store, watch) for watch in watches):
            return True
        for i in left:
            if not due or ops[i]["Call"] <= min(due):
                after, said = store.copy(), ops[i]["Output"]
                is_right = after.do(ops[i]["Input"]) == said or "Error" in said
                if is_right and goes_on(after, left - {i}):
                    return True
        return False

    return goes_on(Store(), frozenset(range(len(ops))))


def _is_told(store: Store, watch: Json) -> bool:
    asked = watch["Request"]
    due, reached = asked["Revision"], 0
    for response in watch["Responses"]:
        events = response["Events"] or []
        upto = events[-1]["Revision"] if events else response["Revision"]
        due = due or (events[0]["Revision"] if events else upto + 1)
        if not reached <= upto < len(store.states):
            return False
        if events != [one for at in range(due, upto + 1) for one in store.events(asked, at)]:
            return False
        due, reached = max(due, upto + 1), upto
    return True


def write(folder: Path, ops: Iterable[Json], watches: Iterable[Json], indent: bool = False) -> Path:
    """A report's folder; the watches are taken after all operations."""
    files: dict[tuple[int, str], Any] = {}
    for name, objects in (("operations.json", ops), ("watch.json", watches)):
        for number, one in enumerate(objects):
            client = one.get("ClientId", number)
            if (client, name) not in files:
                (folder / f"client-{client}").mkdir(parents=True, exist_ok=True)
                files[client, name] = (folder / f"client-{client}" / name).open("wb")
            text = json.dumps(one, indent=2).encode() if indent else msgspec.json.encode(one)
            files[client, name].write(text + b"\n")
    for file in files.values():
        file.close()
    return folder


def large(folder: Path, count: int, lost: float = 0.01, watches: int = 3) -> Path:
    """A valid report of ten keys, with so many watches of everything: etcd has one a member."""
    store = Store()
    ops = operations(store, Random(1), count - 1, "abcdefghij", lost)
    return write(folder, ops, (store.watch(previous=False) for _ in range(watches)))
