"""A brute-force oracle for ordered sequential consistency, and histories to test it on.

The histories come from a small service that either provides the guarantee or violates it in one of
several ways. This module is independent of the checker.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from random import Random
from typing import Any, ClassVar

from msgspec import UNSET, Struct

from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op

NO_RETURN = 10**9


class ZkOracleOp(Struct):
    """An operation in the oracle's format. `outcome` is ok, fail, info or open."""

    f: str
    value: Any
    key: Any
    process: int
    session: str | None
    seq: int | None
    call: int
    ret: int = NO_RETURN
    outcome: str = "open"
    result: Any = None
    error: Any = None
    history_index: int = 0
    has_session_info: bool = False  # Whether the completion included the session.

    @property
    def client(self) -> Hashable:
        return self.session if self.session is not None else self.process

    @property
    def is_read(self) -> bool:
        return self.f in ("read", "exists", "getData", "getChildren") or (
            self.f == "cas" and self.outcome == "fail"
        )


# --- brute-force search


def has_legal_order(all_ops: Sequence[ZkOracleOp], model: Any, real_time: bool) -> bool:
    """Return whether all definite and some indeterminate operations have a legal order.

    The order must preserve each client's order. With `real_time`, an operation other than a read
    must also follow every operation that returned before it was called.
    """
    ops = [op for op in all_ops if _is_informative(op)]
    if model is TreeOracleModel:
        ops += _possible_expirations(all_ops)
    precedence = [[_must_precede(a, b, real_time) for b in ops] for a in ops]
    return _search(ops, precedence, [], model.initial, model)


def _is_informative(op: ZkOracleOp) -> bool:
    if op.outcome == "fail":
        return op.error in INFORMATIVE_ERRORS or isinstance(op.error, list)
    return op.outcome == "ok" or not (op.is_read or op.f == "sync")


INFORMATIVE_ERRORS = ("precondition-failed", "no-node", "node-exists", "bad-version", "not-empty",
           "no-children-for-ephemerals")  # fmt: skip


def _possible_expirations(ops: Sequence[ZkOracleOp]) -> Iterator[ZkOracleOp]:
    """Yield an optional expiry for each session that may own an ephemeral znode.

    A known session expires after all its definite operations. If the session is unknown, an expiry
    may happen at any time, once per ephemeral create.
    """
    for client in {op.client: None for op in ops}:
        creates = [
            op
            for op in ops
            if op.client == client and op.outcome != "fail" and _creates_ephemeral(op)
        ]
        if creates and isinstance(client, str):
            yield ZkOracleOp("expire", None, None, -1, client, NO_RETURN, 0)
        elif creates:
            yield from (
                ZkOracleOp("expire", None, None, creates[0].process, None, None, 0) for _ in creates
            )


def _creates_ephemeral(op: ZkOracleOp) -> bool:
    if op.f == "multi":
        return any(sub_op[0] == "create" and "e" in sub_op[3] for sub_op in op.value)
    return op.f == "create" and len(op.value) > 2 and "e" in op.value[2]


def _must_precede(a: ZkOracleOp, b: ZkOracleOp, real_time: bool) -> bool:
    if a.client == b.client and "expire" not in (a.f, b.f):
        if a.seq is not None and b.seq is not None:
            return a.seq < b.seq
        if a.seq is None and b.seq is None and a.process == b.process:
            return a.history_index < b.history_index
        return a.ret < b.call
    if b.f == "expire":
        return a.client == b.client and b.seq is not None and a.outcome in ("ok", "fail")
    if a.f == "expire":
        return False
    return real_time and not b.is_read and a.ret < b.call


def _search(
    ops: Sequence[ZkOracleOp], precedence: Any, order: list[int], state: Any, model: Any
) -> bool:
    remaining = [i for i in range(len(ops)) if i not in order]
    required = [i for i in remaining if ops[i].outcome in ("ok", "fail")]
    if not required:
        return True
    for i in remaining:
        if any(precedence[j][i] for j in required) or any(precedence[i][j] for j in order):
            continue
        next_state = model.step(state, ops[i])
        if next_state is not None and _search(ops, precedence, [*order, i], next_state, model):
            return True
    return False


# --- two models


class RegisterOracleModel:
    """A model whose state maps keys to values."""

    initial: ClassVar[Any] = {}

    @staticmethod
    def apply(state: dict[Any, Any], op: ZkOracleOp) -> tuple[Any, Any, dict[Any, Any]]:
        """Return (result, error, next state)."""
        current = state.get(op.key)
        if op.f == "write":
            return op.value, None, {**state, op.key: op.value}
        if op.f == "cas":
            if current != op.value[0]:
                return None, ("precondition-failed", current), state
            return op.value, None, {**state, op.key: op.value[1]}
        return (current if op.f == "read" else None), None, state

    @classmethod
    def step(cls, state: dict[Any, Any], op: ZkOracleOp) -> dict[Any, Any] | None:
        if op.outcome == "fail":
            return state if state.get(op.key) == op.result else None
        result, error, next_state = cls.apply(state, op)
        if error is not None:
            return None
        return next_state if op.outcome != "ok" or op.f != "read" or result == op.result else None


class TreeOracleModel:
    """A model whose state maps paths to [data, version, cversion, owner]."""

    initial: ClassVar[Any] = {"/": [None, 0, 0, None]}

    @classmethod
    def apply(cls, state: dict[str, Any], op: ZkOracleOp) -> tuple[Any, Any, dict[str, Any]]:
        tree = {path: list(znode) for path, znode in state.items()}
        owner = op.client
        if op.f in ("close", "expire"):
            for path in [p for p, z in tree.items() if z[3] == owner and z[3] is not None]:
                tree[_parent_path(path)][2] += 1
                del tree[path]
            return None, None, tree
        if op.f == "multi":
            results = []
            for i, (f, *value) in enumerate(op.value):
                result = cls._apply_to_tree(tree, f, value, owner)
                if isinstance(result, str):
                    return None, [result, f"operation {i}"], state
                results.append(result)
            return results, None, tree
        value = op.value if isinstance(op.value, list) else [op.value]
        result = cls._apply_to_tree(tree, op.f, value, owner)
        if isinstance(result, str):
            return None, result, state
        return result, None, tree

    @classmethod
    def _create(cls, tree: dict[str, Any], value: list[Any], owner: Hashable) -> Any:
        path = value[0]
        flags = value[2] if len(value) > 2 else ""
        if _parent_path(path) not in tree:
            return "no-node"
        if tree[_parent_path(path)][3] is not None:
            return "no-children-for-ephemerals"
        if "s" in flags:
            parent = cls._stat(tree, _parent_path(path))
            creations = (parent["cversion"] + parent["numChildren"]) // 2
            path += f"{creations:010d}"
        if path in tree:
            return "node-exists"
        tree[path] = [value[1], 0, 0, owner if "e" in flags else None]
        tree[_parent_path(path)][2] += 1
        return [path, cls._stat(tree, path)]

    @classmethod
    def _apply_to_tree(cls, tree: dict[str, Any], f: str, value: list[Any], owner: Hashable) -> Any:
        if f == "sync":
            return None
        path = value[0]
        if f == "create":
            return cls._create(tree, value, owner)
        if path not in tree:
            return None if f == "exists" else "no-node"
        children = sorted(
            p.rpartition("/")[2] for p in tree if p != "/" and _parent_path(p) == path
        )
        if f in ("setData", "delete", "check") and value[-1] not in (-1, tree[path][1]):
            return "bad-version"
        if f == "delete":
            if children:
                return "not-empty"
            del tree[path]
            tree[_parent_path(path)][2] += 1
            return None
        if f == "setData":
            tree[path][0] = value[1]
            tree[path][1] += 1
        if f == "check":
            return None
        stat = cls._stat(tree, path)
        results = {"getData": tree[path][0], "getChildren": children}
        return [results[f], stat] if f in results else stat

    @staticmethod
    def _stat(tree: dict[str, Any], path: str) -> dict[str, Any]:
        _, version, cversion, owner = tree[path]
        children = sum(p != "/" and _parent_path(p) == path for p in tree)
        reported_owner = owner if owner is None or isinstance(owner, str) else 1
        numbers = {"version": version, "cversion": cversion, "numChildren": children}
        return {**numbers, "ephemeralOwner": reported_owner}

    @classmethod
    def step(cls, state: dict[str, Any], op: ZkOracleOp) -> dict[str, Any] | None:
        result, error, next_state = cls.apply(state, op)
        if op.outcome == "fail":
            return state if error == op.error else None
        if error is not None:
            return None
        return next_state if op.outcome != "ok" or _results_match(op.result, result) else None


def _results_match(actual: Any, expected: Any) -> bool:
    """Compare results, accepting any owner for an ephemeral of an unknown session."""
    if isinstance(actual, dict) and isinstance(expected, dict) and expected["ephemeralOwner"] == 1:
        return actual["ephemeralOwner"] is not None and _results_match(
            {**actual, "ephemeralOwner": None}, {**expected, "ephemeralOwner": None}
        )
    if isinstance(actual, list) and isinstance(expected, list) and len(actual) == len(expected):
        return all(map(_results_match, actual, expected))
    return bool(actual == expected)


def _parent_path(path: str) -> str:
    return path.rpartition("/")[0] or "/"


# --- random histories


class OrderedFakeService:
    """A service whose sessions read from monotonic positions in one log.

    Each operation misbehaves with probability `bug_probability`.
    """

    def __init__(self, model: Any, rng: Random, bug_probability: float) -> None:
        self.model = model
        self.rng = rng
        self.bug_probability = bug_probability
        self.states = [model.initial]
        self.read_positions: dict[Hashable, int] = {}

    def execute(self, op: ZkOracleOp) -> tuple[Any, Any]:
        """Execute an operation, and return (result, error)."""
        is_buggy = self.rng.random() < self.bug_probability
        low = self.read_positions.get(op.client, 0)
        high = len(self.states) - 1
        if op.f in ("sync", "expire") or not (op.is_read or op.f == "cas"):
            result, error, next_state = self.model.apply(self.states[-1], op)
            if op.f != "sync" and not is_buggy:
                self.states.append(next_state)
            if op.f != "sync" or not is_buggy:
                self.read_positions[op.client] = len(self.states) - 1
            return result, error
        if op.f == "cas":
            result, error, next_state = self.model.apply(self.states[-1], op)
            if error is None:
                self.states.append(next_state)
                self.read_positions[op.client] = len(self.states) - 1
            return result, error
        self.read_positions[op.client] = self.rng.randint(0 if is_buggy else low, high)
        result, error, _ = self.model.apply(self.states[self.read_positions[op.client]], op)
        return result, error


def random_history(rng: Random, tree: bool) -> tuple[list[ZkOracleOp], History]:
    """Generate up to 8 operations from up to 4 threads, with time ties and optional sessions."""
    model = TreeOracleModel if tree else RegisterOracleModel
    bug_probability = rng.choice((0, 0.6, 1, 1) if tree else (0, 0.3, 0.6, 1))
    service = OrderedFakeService(model, rng, bug_probability)
    has_sessions = rng.random() < 0.6
    requests = _random_tree_ops(rng) if tree else _random_register_ops(rng)
    thread_count = rng.randint(1, 4)
    count = rng.choice((2, 3, 4, 5, 6, 7, 8, 8))
    events: list[Op] = []
    ops: list[ZkOracleOp] = []
    pending: dict[int, ZkOracleOp] = {}
    queues: dict[Hashable, list[ZkOracleOp]] = {}
    seqs: dict[str, int] = {}
    session_ids = [f"0x{rng.randint(1, 2)}" for _ in range(thread_count)]
    process_generation = 0
    now = 0

    def execute_through(op: ZkOracleOp) -> None:
        """Execute the session's queued operations up to and including `op`."""
        queue = queues[op.client]
        while op in queue:
            next_op = queue.pop(0 if rng.random() >= bug_probability else -1)
            next_op.result, next_op.error = service.execute(next_op)

    while len(ops) < count or (pending and rng.random() < 0.9):
        now += rng.choice((0, 0, 1, 2))
        thread = rng.randrange(thread_count)
        op = pending.get(thread)
        if op is None:
            if len(ops) == count:
                continue
            f, value, key = next(requests)
            if f == "close" and not has_sessions:
                continue
            session = session_ids[thread] if has_sessions else None
            seq = None
            if session is not None:
                seq = seqs[session] = seqs.get(session, 0) + 1
            op = ZkOracleOp(
                f,
                value,
                key,
                thread + process_generation * thread_count,
                session,
                seq,
                now,
                history_index=len(events),
            )
            pending[thread] = op
            ops.append(op)
            queues.setdefault(op.client, []).append(op)
            op_key = UNSET if key is None else key
            events.append(Op(-1, now, op.process, "invoke", f, value, UNSET, op_key))
            continue
        roll = rng.random()
        if roll < 0.3:
            execute_through(op)
            continue
        _complete_op(op, now, rng, execute_through, queues, bug_probability)
        events.append(_build_completion(op, now, rng))
        del pending[thread]
        if op.outcome == "info":
            process_generation += 1
    _forget_unknown_outcomes(ops, list(pending.values()))
    return ops, History(events)


def _build_completion(op: ZkOracleOp, now: int, rng: Random) -> Op:
    """Return the event that completes `op`. Sometimes, both lose their sequence number."""
    fields: dict[str, Any] = {}
    if op.session is not None:
        op.has_session_info = True
        fields["session"] = op.session
        if rng.random() < 0.1:
            op.seq = None
        else:
            fields["seq"] = op.seq
    if op.f == "cas" and op.outcome == "fail":
        fields["observed"] = op.result
    error = UNSET if op.outcome == "ok" else op.error
    value = {"ok": op.result, "fail": None, "info": op.value}[op.outcome]
    key = UNSET if op.key is None else op.key
    return Op(-1, now, op.process, op.outcome, op.f, value, error, key, **fields)


def _forget_unknown_outcomes(ops: list[ZkOracleOp], pending: list[ZkOracleOp]) -> None:
    """Remove from the operations what their history does not show."""
    for op in pending:
        op.session = None
        op.seq = None
    for op in ops:
        if op.outcome == "info":
            op.ret = NO_RETURN


def _complete_op(
    op: ZkOracleOp, now: int, rng: Random, execute_through: Any, queues: Any, bug_probability: float
) -> None:
    roll = rng.random()
    if roll < 0.12:
        op.outcome = "info"
        op.error = "timeout"
        if rng.random() < 0.5 and op in queues[op.client]:
            queues[op.client].remove(op)
        return
    op.ret = now
    if roll < 0.16 and op in queues[op.client]:
        queues[op.client].remove(op)
        op.outcome = "fail"
        op.error = "unavailable"
        return
    execute_through(op)
    op.outcome = "ok" if op.error is None else "fail"
    if isinstance(op.error, tuple):
        op.error, op.result = op.error
    if op.outcome == "ok" and op.f == "read" and rng.random() < bug_probability / 2:
        op.result = rng.choice((None, 1, 2, 3))
    elif op.outcome == "ok" and op.f in CORRUPTIBLE_OPS and rng.random() < bug_probability / 1.5:
        op.result = _corrupt_result(op.result, rng)


CORRUPTIBLE_OPS = ("exists", "getData", "getChildren", "setData", "create", "multi")


def _corrupt_result(result: Any, rng: Random) -> Any:
    """Return a different result that could be correct in another state."""
    if isinstance(result, list):
        first = rng.choice((1, 2, 3)) if isinstance(result[0], int) else result[0]
        return [first, _corrupt_result(result[1], rng)]
    if isinstance(result, dict):
        name = rng.choice(("version", "cversion", "numChildren"))
        return {**result, name: rng.choice((0, 1, 2))}
    return result


def _random_register_ops(rng: Random) -> Iterator[tuple[str, Any, Any]]:
    repeats_values = rng.random() < 0.5
    value = 0
    while True:
        value = rng.randint(1, 3) if repeats_values else value + 1
        f = rng.choice(("read", "read", "read", "write", "write", "cas", "sync"))
        key = None if f == "sync" else rng.randint(1, 2)
        old = rng.choice((None, *range(1, value + 1)))
        yield f, {"write": value, "cas": [old, value]}.get(f), key


PATHS = ("/a", "/a", "/b", "/a/x")


def _random_tree_ops(rng: Random) -> Iterator[tuple[str, Any, Any]]:
    other_ops = ("create",) * 4 + ("setData", "delete", "multi", "close", "sync")
    reads = ("exists", "getData", "getChildren")
    repeats_values = rng.random() < 0.3
    value = 0
    while True:
        value = rng.randint(1, 3) if repeats_values else value + 1
        f = rng.choice(reads if rng.random() < 0.45 else other_ops)
        path = rng.choice(PATHS)
        if f in reads:
            yield f, rng.choice((path, "/") if f == "getChildren" else (path,)), None
        elif f == "multi":
            yield f, [_random_update(rng, value), _random_update(rng, value + 100)], None
        elif f in ("close", "sync"):
            yield f, None, None
        else:
            yield f, _random_update(rng, value, f)[1:], None


def _random_update(rng: Random, value: int, f: str | None = None) -> list[Any]:
    f = f or rng.choice(("create", "create", "setData", "delete", "check"))
    path = rng.choice(PATHS)
    version = rng.choice((-1, -1, 0, 1))
    if f == "create":
        flags = rng.choice(("", "", "e", "s", "es"))
        return [f, rng.choice(("/q-", "/a/q-")) if "s" in flags else path, value, flags]
    return [f, path, value, version] if f == "setData" else [f, path, version]
