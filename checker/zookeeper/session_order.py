"""Each session's requests in their order (a chain), and what each does to a state of the search.

A state is a sorted tuple of places with what they hold: registers with their values, or paths with
their znodes. Values in it are names (op_queries.name_of), so that 1 is not True.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import (
    MalformedHistoryError,
    group_by,
    index_max_before,
    is_list,
    value_key,
)
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.zookeeper import reply_diff
from weaklink.checker.zookeeper.request import (
    READ,
    READ_OPS,
    TREE_ERRORS,
    ZooKeeperCall,
    format_request,
)
from weaklink.checker.zookeeper.tree_model import (
    INITIAL_ZNODES,
    ZnodeTreeModel,
    create_flags,
    creates_ephemeral,
    list_sub_ops,
)
from weaklink.harness.history import formatting

REGISTER_OPS = frozenset({"read", "write", "cas", "sync"})
READ_ONLY_OPS = READ_OPS | {"sync"}

LocatedValue = tuple[Hashable, Any]  # a place (a register, or a znode's path) and a value there
StoreSnapshot = tuple[tuple[Any, Any], ...]


class SessionStep(Struct, frozen=True, gc=False):
    """One request as the search sees it. `is_required` says that it certainly has a place in the order.

    It can only be taken where the value is the one that it `expected`, and not the one that it
    `excluded`. `written` are the values that it writes, at the place None for a create whose path
    nobody knows. `update` is what a tree is to do. `dependencies` says of other chains how many of their
    links must come before it.
    """

    request: ZooKeeperCall
    is_required: bool
    expected: LocatedValue | None = None
    excluded: LocatedValue | None = None
    written: Sequence[LocatedValue] = ()
    update: tuple[str, Any] | None = None
    dependencies: Sequence[tuple[int, int]] = ()

    @property
    def is_read_only(self) -> bool:
        """Whether it never changes anything."""
        return self.update is None or self.request.is_failed


class SessionChains:
    """The requests that tell something, in `chains`. Raises Unfit.

    Within a session, requests with a number (seq) are in the order of these, those without one of
    the same process in the order of the file, and others in real time. A request whose session
    nobody was told belongs to its process alone. With `real_time`, whatever had returned before an
    update (or a sync) was called comes before it; nothing is asked of reads there.

    `writers` has, by place and value, the links (chain, link) that write it. `registers_only` says that
    there are only registers; else these are the znodes /k<key>.
    """

    def __init__(self, requests: Sequence[ZooKeeperCall], *, real_time: bool) -> None:
        self.registers_only = all(req.f in REGISTER_OPS for req in requests)
        self.initial: StoreSnapshot = () if self.registers_only else INITIAL_ZNODES
        # A register's place is a tuple, since the place None stands for any.
        all_steps = (
            _make_step(req, (value_key(req.key),) if self.registers_only else req.path)
            for req in requests
        )
        groups = group_by(filter(None, all_steps), _chain_key).values()
        chains = [sorted(steps, key=lambda step: step.request.seq or 0) for steps in groups]
        self.chains = _add_dependencies(chains + _make_expiry_chains(chains), real_time)
        self._next_required = [_next_required_steps(chain) for chain in self.chains]
        self.writers: dict[LocatedValue, list[tuple[int, int]]] = {}
        for c, chain in enumerate(self.chains):
            for i, step in enumerate(chain):
                for written in step.written:
                    self.writers.setdefault(written, []).append((c, i))

    def next_required(self, fronts: Sequence[int]) -> list[SessionStep]:
        """Of each chain, the first link from its front on that must have a place."""
        return [
            step
            for required, i in zip(self._next_required, fronts, strict=True)
            if (step := required[i])
        ]

    def observed_value(self, step: SessionStep) -> LocatedValue | None:
        """The value that a link has certainly seen, unless that may be written at any place."""
        seen = step.expected
        return seen if seen and step.is_required and (None, seen[1]) not in self.writers else None

    def has_value(self, state: StoreSnapshot, expected: LocatedValue) -> bool:
        """Whether a place has this value. One that is not there has None."""
        current = dict(state).get(expected[0])
        return bool(expected[1] == (current if self.registers_only else current and current.data))

    def apply_step(self, state: StoreSnapshot, step: SessionStep) -> StoreSnapshot | None:
        """The state after a link; None if it cannot have gone like that."""
        req = step.request
        if step.expected and not self.has_value(state, step.expected):
            return None
        if step.excluded and self.has_value(state, step.excluded):
            return None
        if req.f in REGISTER_OPS and step.is_read_only:
            return state
        if self.registers_only:
            values = dict([*state, *step.written])
            return tuple(sorted((item for item in values.items() if item[1] is not None), key=repr))
        tree = ZnodeTreeModel(state)
        if step.update is None:
            differences = reply_diff.diff_read(req, req.path or "", tree)
        else:
            outcome = tree.apply(*step.update, 0, session_key(req), None)
            if outcome.code and not step.is_required:
                return None
            differences = reply_diff.diff_update(req, *step.update, outcome)
        # An answer of another form says nothing, and data was compared by its name.
        if step.is_required and any(
            diff.kind not in (reply_diff.MALFORMED, reply_diff.DATA) for diff in differences
        ):
            return None
        return state if step.is_read_only else tuple(sorted(tree.znodes.items()))


def session_key(req: ZooKeeperCall) -> Hashable:
    """The name of a request's session; where none was told, its process."""
    return req.session if req.session is not None else ("process", req.invoke.process)


def _chain_key(step: SessionStep) -> Hashable:
    req = step.request
    return session_key(req), req.invoke.process if req.session is None or req.seq is None else None


def _make_step(req: ZooKeeperCall, location: Hashable) -> SessionStep | None:
    """The request as a link; None if it tells nothing, or has certainly not taken effect."""
    is_required = not req.is_indeterminate
    if req.f == "cas" and req.is_failed and req.code == "precondition-failed":
        if req.observed_value is UNSET:
            return SessionStep(req, is_required, excluded=(location, value_key(req.value[0])))
        return SessionStep(req, is_required, (location, value_key(req.observed_value)))
    if req.is_failed and (req.code not in TREE_ERRORS or req.f in REGISTER_OPS or req.f == "close"):
        return None
    if req.f in READ_ONLY_OPS:
        return _make_read_step(req, location) if is_required else None
    if req.f == "close":
        return SessionStep(req, is_required, update=("closeSession", session_key(req)))
    if req.f in ("write", "cas"):
        new = location, value_key(req.update[1][1])
        old = (location, value_key(req.value[0])) if req.f == "cas" else None
        return SessionStep(req, is_required, old, written=[new], update=("put", new))
    sub_ops = [
        (f, args[0], value_key(args[1]), *args[2:]) if f in ("create", "setData") else (f, *args)
        for f, args in list_sub_ops(req.f, req.value)
    ]
    update = req.f, sub_ops if req.f == "multi" else sub_ops[0][1:]
    written = [
        (
            reply_diff.created_path(result)
            if f == "create" and "s" in create_flags(args)
            else args[0],
            args[1],
        )
        for f, args, result in reply_diff.zip_sub_op_results(
            *update, req.result if is_required else None
        )
        if f in ("create", "setData") and not req.is_failed
    ]
    return SessionStep(req, is_required, written=written, update=update)


def _make_read_step(req: ZooKeeperCall, location: Hashable) -> SessionStep:
    if req.is_failed or req.f in ("exists", "sync"):
        return SessionStep(req, True)
    if req.f == "read":
        return SessionStep(req, True, (location, value_key(req.result)))
    if not is_list(req.result, 2) or (req.f == "getChildren" and not is_list(req.result[0])):
        raise MalformedHistoryError(
            f"operation {req.invoke_line}: {format_request(req)}: no such answer ({formatting.format_value(req.result)})"
        )
    return SessionStep(
        req, True, (location, value_key(req.result[0])) if req.f == "getData" else None
    )


def _make_expiry_chains(chains: Sequence[Sequence[SessionStep]]) -> list[list[SessionStep]]:
    """A session that made ephemerals may end without being asked to: once; or as often as it made
    some, where nobody was told which session it was. Each end is a close that is called last."""
    updates = (step.request for steps in chains for step in steps if not step.is_read_only)
    expiries = []
    for owner, creates in group_by(
        (req for req in updates if creates_ephemeral(*req.update)), session_key
    ).items():
        last = replace(creates[0].invoke, time=FOREVER)
        close = replace(creates[0], invoke=last, completion=None, f="close", call_time=FOREVER)
        expiry = SessionStep(close, False, update=("closeSession", owner))
        expiries.append([expiry] * (len(creates) if close.session is None else 1))
    return expiries


def _add_dependencies(
    chains: Sequence[Sequence[SessionStep]], real_time: bool
) -> list[list[SessionStep]]:
    """The links, each with what must come before it: all that had returned before its call, in the
    chains that it waits for. An end waits for its own session alone, if that is known."""
    rank = {
        step.request.invoke_line: i
        for steps in chains
        for i, step in enumerate(steps, 1)
        if step.is_required
    }
    last_returned = [
        index_max_before(
            (step.request for step in steps if step.is_required), lambda req: rank[req.invoke_line]
        )
        for steps in chains
    ]
    by_session = group_by(range(len(chains)), lambda c: session_key(chains[c][0].request))

    def with_dependencies(step: SessionStep, chain_id: int) -> SessionStep:
        req = step.request
        others: Sequence[int] = [c for c in by_session[session_key(req)] if c != chain_id]
        if req.call_time == FOREVER:
            others = () if req.session is None else others
        elif real_time and req.kind != READ:
            others = range(len(chains))
        dependencies = [
            (c, rank[last.invoke_line]) for c in others if (last := last_returned[c](req))
        ]
        return replace(step, dependencies=dependencies)

    return [[with_dependencies(step, c) for step in steps] for c, steps in enumerate(chains)]


def _next_required_steps(chain: Sequence[SessionStep]) -> list[SessionStep | None]:
    """For each place in a chain and its end, the next link that must have a place in the order."""
    required: list[SessionStep | None] = [None]
    for step in reversed(chain):
        required.append(step if step.is_required else required[-1])
    return required[::-1]
