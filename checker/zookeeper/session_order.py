"""The input of the order search: each session's requests, and their effects on the state.

A *chain* is a sequence of requests in session order, and a *step* is one request in a chain. A
state is a sorted tuple of `(location, content)` pairs: registers with their values, or paths with
their znodes. Values are stored as `value_key(value)`, so that 1 differs from True.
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
from weaklink.harness.history.values import value_key

REGISTER_OPS = frozenset({"read", "write", "cas", "sync"})
READ_ONLY_OPS = READ_OPS | {"sync"}

LocatedValue = tuple[Hashable, Any]  # A register or a znode's path, and a value.
StoreSnapshot = tuple[tuple[Any, Any], ...]


class SessionStep(Struct, frozen=True, gc=False):
    """One request, with its preconditions and effects in the search.

    Attributes:
        is_required: Whether the request must appear in the order. False if it is indeterminate.
        expected: A value that the store must hold for the step to be taken.
        excluded: A value that the store must not hold.
        written: The values that it writes. The location is None for a create with an unknown path.
        update: The type and value of the update to apply to the tree.
        dependencies: `(chain, count)` pairs: the first `count` steps of that chain must come first.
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
        """Whether the request leaves the store unchanged: a read, a sync or a rejected write."""
        return self.update is None or self.request.is_failed

    @property
    def is_expiry(self) -> bool:
        """Whether the step stands for a possible expiry of a session, and not for a request."""
        return self.request.call_time == FOREVER


class SessionChains:
    """The requests that constrain the order, grouped into chains.

    Within a session, requests are ordered by sequence number if they have one. Otherwise they are
    in history order within a process, and in real-time order across processes. A request with an
    unknown session is ordered only within its process. With `real_time`, an update or sync also
    follows everything that returned before it was invoked; reads have no such constraint.

    Attributes:
        writers: For each location and value, the `(chain, index)` of the steps that write it.
        registers_only: Whether all requests are register operations. If not, registers are modeled
            as the znodes `/k<key>`.

    Raises:
        MalformedHistoryError: If a read has a malformed result.
    """

    def __init__(self, requests: Sequence[ZooKeeperCall], *, real_time: bool) -> None:
        """Arrange ZooKeeper requests into sequences (chains) that are in session order.

        A later search interleaves the chains to find a legal order of all requests. If `real_time`
        is true, an update or sync must also follow every request that returned before its
        invocation.
        """
        self.registers_only = all(req.f in REGISTER_OPS for req in requests)
        self.initial: StoreSnapshot = () if self.registers_only else INITIAL_ZNODES
        # Wrap a register's key in a tuple, because the location None means any location.
        all_steps = (
            _make_step(req, (value_key(req.key),) if self.registers_only else req.path)
            for req in requests
        )
        groups = group_by(filter(None, all_steps), _chain_key).values()
        chains = [sorted(steps, key=lambda step: step.request.seq or 0) for steps in groups]
        self.chains = _add_dependencies(chains + _make_expiry_chains(chains), real_time)
        self._next_required = [_next_required_steps(chain) for chain in self.chains]
        self.writers: dict[LocatedValue, list[tuple[int, int]]] = {}
        for chain_id, chain in enumerate(self.chains):
            for i, step in enumerate(chain):
                for written in step.written:
                    self.writers.setdefault(written, []).append((chain_id, i))

    def next_required(self, fronts: Sequence[int]) -> list[SessionStep]:
        """Return the next request with a definite outcome in each session's sequence.

        The search for a legal order must still place these requests. `fronts[i]` is how far the
        search has advanced in sequence i. Indeterminate requests are skipped, because the order
        need not include them.
        """
        return [
            step
            for required, i in zip(self._next_required, fronts, strict=True)
            if (step := required[i])
        ]

    def observed_value(self, step: SessionStep) -> LocatedValue | None:
        """Return the `(register or znode, value)` pair that a request certainly read.

        The result is None if the request did not certainly read a value. The result is also None if
        the value may come from a create whose path is unknown.
        """
        seen = step.expected
        return seen if seen and step.is_required and (None, seen[1]) not in self.writers else None

    def has_value(self, state: StoreSnapshot, expected: LocatedValue) -> bool:
        """Return whether a register or znode holds the expected value in `state`.

        `expected` is a `(location, value)` pair. A register or znode that does not exist holds
        None.
        """
        current = dict(state).get(expected[0])
        return bool(expected[1] == (current if self.registers_only else current and current.data))

    def apply_step(self, state: StoreSnapshot, step: SessionStep) -> StoreSnapshot | None:
        """Return the store's contents after a request, or None if its reply contradicts `state`."""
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
        # A malformed reply proves nothing, and the data was already compared by its key.
        if step.is_required and any(
            diff.kind not in (reply_diff.MALFORMED, reply_diff.DATA) for diff in differences
        ):
            return None
        return state if step.is_read_only else tuple(sorted(tree.znodes.items()))


def session_key(req: ZooKeeperCall) -> Hashable:
    """Return a key for a request's session, or for its process if the session is unknown."""
    return req.session if req.session is not None else ("process", req.invoke.process)


def _chain_key(step: SessionStep) -> Hashable:
    """Return a key that is equal for requests whose relative order is known.

    Requests with sequence numbers are ordered within their session, so the key identifies the
    session. For other requests, the key identifies both the session and the client process.
    """
    req = step.request
    return session_key(req), req.invoke.process if req.session is None or req.seq is None else None


def _make_step(req: ZooKeeperCall, location: Hashable) -> SessionStep | None:
    """Convert a ZooKeeper request to a step of the search for a legal order.

    The step says which value the request must find, and what the request writes. `location` is the
    register or znode that the request accesses. The result is None if the request neither observed
    nor changed anything.
    """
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
    written = []
    results = reply_diff.zip_sub_op_results(*update, req.result if is_required else None)
    for f, args, result in results:
        if f in ("create", "setData") and not req.is_failed:
            path, data = args[:2]
            if f == "create" and "s" in create_flags(args):  # The server chooses the name.
                path = reply_diff.created_path(result)
            written.append((path, data))
    return SessionStep(req, is_required, written=written, update=update)


def _make_read_step(req: ZooKeeperCall, location: Hashable) -> SessionStep:
    """Convert a read or sync request to a step of the search for a legal order.

    If the reply has a value, the step requires the register or znode `location` to hold that value.

    Raises:
        MalformedHistoryError: If the reply is malformed.
    """
    if req.is_failed or req.f in ("exists", "sync"):
        return SessionStep(req, True)
    if req.f == "read":
        return SessionStep(req, True, (location, value_key(req.result)))
    if not is_list(req.result, 2) or (req.f == "getChildren" and not is_list(req.result[0])):
        raise MalformedHistoryError(
            f"operation {req.invoke_line}: {format_request(req)}: malformed reply "
            f"({formatting.format_value(req.result)})"
        )
    return SessionStep(
        req, True, (location, value_key(req.result[0])) if req.f == "getData" else None
    )


def _make_expiry_chains(chains: Sequence[Sequence[SessionStep]]) -> list[list[SessionStep]]:
    """Return artificial requests that stand for possible session expirations.

    The search for a legal order of requests may use an expiration to explain why an ephemeral znode
    vanished. The result has one list for each session in `chains` that creates ephemeral znodes.

    A known session may expire once. If the session is unknown, it may expire once for each
    ephemeral create. An expiration is modeled as a close request that is invoked after all other
    requests.
    """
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
    """Return `chains` with ordering constraints between the chains added to each step.

    A chain is a sequence of requests in session order, and one session may have several chains. The
    constraints are:

    - A request follows the requests of its session that returned before its invocation.
    - With `real_time`, an update or sync follows all requests that returned before its invocation.
    - A session's expiry follows only the requests of that session, if the session is known.
    """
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
    by_session = group_by(
        range(len(chains)), lambda chain_id: session_key(chains[chain_id][0].request)
    )

    def with_dependencies(step: SessionStep, chain_id: int) -> SessionStep:
        req = step.request
        others: Sequence[int] = [
            other for other in by_session[session_key(req)] if other != chain_id
        ]
        if step.is_expiry:
            others = () if req.session is None else others
        elif real_time and req.kind != READ:
            others = range(len(chains))
        dependencies = [
            (other, rank[last.invoke_line])
            for other in others
            if (last := last_returned[other](req))
        ]
        return replace(step, dependencies=dependencies)

    return [
        [with_dependencies(step, chain_id) for step in steps]
        for chain_id, steps in enumerate(chains)
    ]


def _next_required_steps(chain: Sequence[SessionStep]) -> list[SessionStep | None]:
    """Return a list whose item i is the first request in `chain[i:]` with a definite outcome.

    The item is None if there is none. The list has `len(chain) + 1` items.
    """
    required: list[SessionStep | None] = [None]
    for step in reversed(chain):
        required.append(step if step.is_required else required[-1])
    return required[::-1]
