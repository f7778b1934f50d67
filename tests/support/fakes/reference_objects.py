"""Sequential reference implementations, independent of the models, and histories of them."""

from __future__ import annotations

import random
from collections.abc import Callable
from copy import deepcopy
from typing import Any, Protocol

from msgspec import UNSET
from msgspec.structs import replace

from weaklink import MODELS, SemaphoreModel
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op

KEYS = ("x", "y", "z")


class OperationRejectedError(Exception):
    """A rejected operation, with its error code and any state that it observed."""

    def __init__(self, code: str, observed: Any = UNSET) -> None:
        super().__init__(code)
        self.code = code
        self.observed = observed


class ReferenceObject(Protocol):
    """A correct, single-copy object.

    `random_op` generates (f, value, key) for a process. `apply` executes it, and returns the result
    or raises OperationRejectedError. `corrupt_result` turns a correct result into one that is
    probably wrong.
    """

    def random_op(self, rng: random.Random, process: int) -> tuple[str, Any, Any]: ...
    def apply(self, process: int, f: str, value: Any, key: Any) -> Any: ...
    def corrupt_result(self, rng: random.Random, f: str, result: Any) -> Any: ...


class ReferenceVersionedRegister:
    def __init__(self, rng: random.Random) -> None:
        self.value = None
        self.version = 0
        self.result_format = rng.choice(("version", "pair", "nothing", "any"))
        self.rng = rng

    def random_op(self, rng: random.Random, process: int) -> tuple[str, Any, Any]:
        f = rng.choice(("read", "get", "write", "put", "cas", "cas"))
        if f == "cas":
            return f, [max(0, self.version + rng.choice((0, 0, -1, 1))), rng.randrange(3)], UNSET
        return f, None if f in ("read", "get") else rng.randrange(3), UNSET

    def apply(self, process: int, f: str, value: Any, key: Any) -> Any:
        if f in ("read", "get"):
            return [self.value, self.version]
        if f == "cas" and value[0] != self.version:
            observed = self.rng.choice((UNSET, self.version, [self.value, self.version]))
            raise OperationRejectedError(
                self.rng.choice(("bad-version", "precondition-failed")), observed
            )
        self.value = value[1] if f == "cas" else value
        self.version += 1
        result_format = (
            self.rng.choice(("version", "pair", "nothing"))
            if self.result_format == "any"
            else self.result_format
        )
        results = {"version": self.version, "pair": [self.value, self.version], "nothing": None}
        return results[result_format]

    def corrupt_result(self, rng: random.Random, f: str, result: Any) -> Any:
        if isinstance(result, list):
            value = rng.choice((result[0], None, 0, 1, 2))
            return [value, max(0, result[1] + rng.choice((-1, 0, 1)))]
        return None if result is None else result + rng.choice((-1, 1))


class ReferenceStringRegister:
    """One key of a string store that supports append."""

    def __init__(self, rng: random.Random) -> None:
        self.text = ""

    def random_op(self, rng: random.Random, process: int) -> tuple[str, Any, Any]:
        f = rng.choice(("get", "read", "put", "append", "append", "cas", "delete"))
        if f == "cas":
            return f, [rng.choice((self.text, self.text, "a", "")), rng.choice("ab")], UNSET
        return f, None if f in ("get", "read", "delete") else rng.choice("ab"), UNSET

    def apply(self, process: int, f: str, value: Any, key: Any) -> Any:
        if f in ("get", "read"):
            return self.text
        if f == "cas":
            if self.text != value[0]:
                raise OperationRejectedError("precondition-failed", self.text)
            self.text = value[1]
        if f in ("put", "append", "delete"):
            self.text = {"put": value, "append": f"{self.text}{value}", "delete": ""}[f]
        return value

    def corrupt_result(self, rng: random.Random, f: str, result: Any) -> Any:
        return rng.choice(("", "a", "b", "ab", "aa")) if f in ("get", "read") else result


class ReferenceFetchAppendRegister(ReferenceStringRegister):
    """One key of a string store whose append returns the previous string."""

    def apply(self, process: int, f: str, value: Any, key: Any) -> Any:
        previous = self.text
        result = super().apply(process, f, value, key)
        return previous if f == "append" else result

    def corrupt_result(self, rng: random.Random, f: str, result: Any) -> Any:
        return super().corrupt_result(rng, "get" if f == "append" else f, result)


class ReferenceKvStore:
    """A key-value store with transactions, and with reads and writes of several keys."""

    def __init__(self, rng: random.Random, *, registers_only: bool = False) -> None:
        self.values: dict[str, Any] = {}
        self.operations = ("r", "r", "w", "w", "cas") + (
            () if registers_only else ("increment", "delete")
        )
        self.keys = KEYS[: rng.randint(1, 3)]
        self.single_key_ratio = rng.choice((0.0, 0.5, 1.0))

    def random_op(self, rng: random.Random, process: int) -> tuple[str, Any, Any]:
        if rng.random() < self.single_key_ratio:
            f = rng.choice(self.operations)
            f = {"r": rng.choice(("read", "get")), "w": "write"}.get(f, f)
            return f, self._random_argument(rng, f, key := rng.choice(self.keys)), key
        keys = rng.sample(self.keys, rng.randint(1, len(self.keys)))
        if rng.random() < 0.2:
            f = rng.choice(("read", "write"))
            return f, {key: self._random_argument(rng, f, key) for key in keys}, UNSET
        accesses = [
            (rng.choice(self.operations), key) for key in keys + keys[:1] * rng.randint(0, 1)
        ]
        return "txn", [[f, key, self._random_argument(rng, f, key)] for f, key in accesses], UNSET

    def _random_argument(self, rng: random.Random, f: str, key: str) -> Any:
        if f == "cas":
            return [rng.choice((self.values.get(key), 1)), rng.randrange(3)]
        return None if f in ("r", "read", "get", "delete") else rng.randint(1, 2)

    def apply(self, process: int, f: str, value: Any, key: Any) -> Any:
        if key is not UNSET:
            return self._apply_to_key(f, key, value)
        if f != "txn":
            return {k: self._apply_to_key(f, k, v) for k, v in value.items()}
        before = dict(self.values)
        try:
            return [[micro_f, k, self._apply_to_key(micro_f, k, v)] for micro_f, k, v in value]
        except OperationRejectedError:
            self.values = before
            raise

    def _apply_to_key(self, f: str, key: str, value: Any) -> Any:
        if f in ("r", "read", "get"):
            return self.values.get(key)
        if f == "cas":
            if self.values.get(key) != value[0]:
                raise OperationRejectedError("precondition-failed", self.values.get(key))
            self.values[key] = value[1]
        elif f == "delete":
            self.values.pop(key, None)
        else:
            base = self.values.get(key) or 0 if f == "increment" else 0
            self.values[key] = value + base
        return self.values[key] if f == "increment" else value

    def corrupt_result(self, rng: random.Random, f: str, result: Any) -> Any:
        if f == "txn":
            reading_ops = ("r", "increment")
            return [
                [
                    micro_f,
                    key,
                    self.corrupt_result(rng, "read", value) if micro_f in reading_ops else value,
                ]
                for micro_f, key, value in result
            ]
        if isinstance(result, dict):
            return {key: self.corrupt_result(rng, f, value) for key, value in result.items()}
        return rng.choice((None, 0, 1, 2)) if f in ("read", "get") else result


class ReferenceIdGenerator:
    def __init__(self, rng: random.Random) -> None:
        self.last_id = 0

    def random_op(self, rng: random.Random, process: int) -> tuple[str, Any, Any]:
        return "generate", None, UNSET

    def apply(self, process: int, f: str, value: Any, key: Any) -> Any:
        self.last_id += 1
        return self.last_id

    def corrupt_result(self, rng: random.Random, f: str, result: Any) -> Any:
        return rng.choice((max(1, result - 1), result, f"{result}", bool(result)))


class ReferenceLock:
    """A lock with optional fencing tokens.

    The owner may hold it up to `max_holds` times. If `expires` is set, it is released at
    random, like an expiring lease.
    """

    def __init__(
        self,
        rng: random.Random,
        *,
        has_tokens: bool = False,
        max_holds: int = 1,
        expires: bool = False,
    ) -> None:
        self.rng = rng
        self.has_tokens = has_tokens
        self.max_holds = max_holds
        self.expires = expires
        self.owner: int | None = None
        self.hold_count = self.token = 0
        self.token_by_process: dict[int, int] = {}

    def random_op(self, rng: random.Random, process: int) -> tuple[str, Any, Any]:
        f = "release" if self.owner == process and rng.random() < 0.6 else "acquire"
        f = rng.choice(("acquire", "release")) if rng.random() < 0.2 else f
        with_token = self.has_tokens and f == "release" and rng.random() < 0.7
        return f, self.token_by_process.get(process) if with_token else None, UNSET

    def apply(self, process: int, f: str, value: Any, key: Any) -> Any:
        if self.expires and self.rng.random() < 0.3:
            self.owner = None
            self.hold_count = 0
        if f == "acquire":
            if self.owner not in (None, process) or self.hold_count == self.max_holds:
                raise OperationRejectedError("busy")
            self.owner = process
            self.hold_count = self.hold_count + 1
            self.token += self.rng.randint(1, 3) if self.hold_count == 1 else 0
            self.token_by_process[process] = self.token
            return self.token if self.has_tokens and self.rng.random() < 0.9 else None
        if self.owner != process or value not in (None, self.token):
            raise OperationRejectedError("busy")
        self.hold_count -= 1
        self.owner = process if self.hold_count else None
        return None

    def corrupt_result(self, rng: random.Random, f: str, result: Any) -> Any:
        return max(0, result + rng.choice((-2, -1, 1))) if type(result) is int else result


class ReferenceSemaphore:
    def __init__(self, rng: random.Random, permits: int) -> None:
        self.permits = permits
        self.acquired = 0

    def random_op(self, rng: random.Random, process: int) -> tuple[str, Any, Any]:
        return rng.choice(("acquire", "acquire", "release")), rng.choice((None, 1, 2)), UNSET

    def apply(self, process: int, f: str, value: Any, key: Any) -> Any:
        count = value or 1
        after = self.acquired + (count if f == "acquire" else -count)
        if not 0 <= after <= self.permits:
            raise OperationRejectedError("busy")
        self.acquired = after
        return value

    def corrupt_result(self, rng: random.Random, f: str, result: Any) -> Any:
        return result


def generate_history(rng: random.Random, reference: ReferenceObject, max_ops: int = 8) -> History:
    """Generate a history of up to `max_ops` operations on `reference`.

    Histories may contain equal timestamps and lost responses. Some also contain anomalies: a wrong
    result, or a success reported for an operation that was rejected or not applied.
    """
    loss_probability = rng.choice((0.0, 0.1, 0.4))
    corruption_probability = rng.choice((0.0, 0.15, 0.4, 0.6))
    queues: dict[int, list[Op]] = {}
    intervals = _random_intervals(rng, rng.randint(1, max_ops), rng.randint(1, 4), loss_probability)
    linearization_points = sorted(
        (rng.uniform(call, ret), i) for i, (_, call, ret, _) in enumerate(intervals)
    )
    for _, i in linearization_points:
        process, call, ret, is_lost = intervals[i]
        f, value, key = reference.random_op(rng, process)
        invocation = Op(-1, call, process, INVOKE, f, value, key=key)
        queue = queues.setdefault(process % 100, [])
        queue.append(invocation)
        completion = _complete_op(
            rng, reference, invocation, ret, is_lost, rng.random() < corruption_probability
        )
        queue += [] if is_lost and rng.random() < 0.3 else [completion]
    ops: list[Op] = []
    while any(queues.values()):
        earliest = min(queue[0].time for queue in queues.values() if queue)
        candidates = [p for p in sorted(queues) if queues[p] and queues[p][0].time == earliest]
        ops.append(queues[rng.choice(candidates)].pop(0))
    return History([replace(op, index=i) for i, op in enumerate(ops)])


def _random_intervals(
    rng: random.Random, count: int, processes: int, loss_probability: float
) -> list[tuple[int, int, int, bool]]:
    """Return (process, call time, return time, response is lost) for each operation.

    A process whose response is lost is replaced by a new process.
    """
    width = rng.choice((3, 6, 12, 25))
    process_ids = dict(enumerate(range(processes)))
    free_at = {p: rng.randint(0, width // 2) for p in range(processes)}
    intervals = []
    for _ in range(count):
        p = rng.randrange(processes)
        call = free_at[p] + rng.choice((0, 0, 1, 2))
        free_at[p] = call + rng.choice((0, 1, 2, width // 2))
        is_lost = rng.random() < loss_probability
        intervals.append((process_ids[p], call, free_at[p], is_lost))
        if is_lost:
            process_ids[p] += 100
    return intervals


def _complete_op(
    rng: random.Random,
    reference: ReferenceObject,
    invocation: Op,
    ret: int,
    is_lost: bool,
    is_corrupted: bool,
) -> Op:
    """Apply an operation and return its completion, possibly lost or corrupted."""
    before = deepcopy({name: value for name, value in vars(reference).items() if name != "rng"})
    try:
        result = reference.apply(
            int(invocation.process), invocation.f, invocation.value, invocation.key
        )
    except OperationRejectedError as error:
        completion = replace(
            invocation, time=ret, type=FAIL, error=error.code, observed=error.observed
        )
        completion = replace(invocation, time=ret, type=OK) if is_corrupted else completion
    else:
        if is_corrupted and rng.random() < 0.5:
            vars(reference).update(before)
        elif is_corrupted:
            result = reference.corrupt_result(rng, invocation.f, result)
        completion = replace(invocation, time=ret, type=OK, value=result)
    if not is_lost:
        return completion
    if rng.random() < 0.4:
        vars(reference).update(before)  # The operation never took effect.
    return replace(invocation, time=ret, type=INFO, error="timeout")


REFERENCE_OBJECTS: dict[str, Callable[[random.Random], ReferenceObject]] = {
    "versioned-register": ReferenceVersionedRegister,
    "kv-append": ReferenceStringRegister,
    "kv-fetch-append": ReferenceFetchAppendRegister,
    "multi-register": lambda rng: ReferenceKvStore(rng, registers_only=True),
    "multi-kv": ReferenceKvStore,
    "unique-ids": ReferenceIdGenerator,
    "mutex": ReferenceLock,
    "owner-mutex": ReferenceLock,
    "reentrant-mutex": lambda rng: ReferenceLock(rng, max_holds=99),
    "fenced-lock": lambda rng: ReferenceLock(rng, has_tokens=True),
    "leased-lock": lambda rng: ReferenceLock(rng, has_tokens=True, expires=True),
    "semaphore": lambda rng: ReferenceSemaphore(rng, 3),
}


def make_model(name: str) -> Any:
    """Return the model that corresponds to `REFERENCE_OBJECTS[name]`."""
    return SemaphoreModel(3) if name == "semaphore" else MODELS[name]()
