"""Admin requests to the chain manager, and their effect on the cluster layout.

    remove-node   node name: remove the node from its chain, and do not use it as a spare
    add-node      node name: make the node a spare again, and restore the chain's target length
    begin-move    [first slot, last slot, chain]: done once a migration of these slots has started
    move-range    the same arguments: done once the chain owns all slots and no migration is active

`CraqAdminClient` repeats a request until it is done. The manager records the requested change in
the layout first, so that a successor can complete it.

Two rules keep a late copy of a request from undoing a later operation:

- A request changes only the layout version that it names, like a compare-and-set.
- An operation is done only after it has written a layout, even if it had nothing to change. That
  write disables all requests of earlier operations, including those that timed out. A deposed
  manager cannot write, so it cannot report success from its outdated layout.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.clients.coroutine import CoroutineClient, ReceivedReply, SendAndWait, Sleep
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, ok
from weaklink.harness.interfaces.state_machine import ClientStateMachine, Effect, Message
from weaklink.systems.craq.cluster_config import NUM_SLOTS, ClusterLayout, SlotMigration
from weaklink.systems.craq.message import CraqAdminReply, CraqAdminRequest

ADMIN_REPLY_TIMEOUT = 200 * MS  # After this, the client tries the next manager.
ADMIN_POLL_INTERVAL = 40 * MS


class AdminDecision(Struct, frozen=True):
    """The manager's decision on an admin request.

    Attributes:
        done: Whether the requested change is complete.
        next_layout: The layout to publish, or None if it does not change.
        error: The reason for rejecting the request, or "".
        value: The result for the client: the chain members, or a description of the migration.
    """

    done: bool = False
    next_layout: ClusterLayout | None = None
    error: str = ""
    value: Any = None


def decide_admin_request(
    layout: ClusterLayout, initial_layout: ClusterLayout, f: str, value: Any
) -> AdminDecision:
    """Decide the chain manager's next step for the admin operation named `f`.

    Args:
        layout: The current cluster layout.
        initial_layout: The first layout, which provides the original chain lengths.
        f: "remove-node", "add-node", "begin-move" or "move-range".
        value: A node's name or, for a move, `[first slot, last slot, target chain]`.
    """
    decision = (
        _ADMIN_HANDLERS[f](layout, initial_layout, value)
        if f in _ADMIN_HANDLERS
        else AdminDecision(error=f"unknown admin operation {f}")
    )
    return replace(decision, value=list(layout.members())) if f.endswith("-node") else decision


def fence_admin_decision(
    decision: AdminDecision, layout: ClusterLayout, client: str, request: CraqAdminRequest
) -> AdminDecision:
    """Apply the module docstring's rules for late requests to a decision.

    Args:
        decision: The result of `decide_admin_request`.
        layout: The current cluster layout.
        client: The sender of the request.
        request: The request.

    Returns:
        The decision that the manager must execute.
    """
    if decision.done and layout.last_admin_ops.get(client) == request.id:
        return decision
    if request.layout_version != layout.version:
        return AdminDecision()
    next_layout = decision.next_layout
    if decision.done:
        next_layout = replace(layout, version=layout.version + 1)
    if next_layout is None:
        return decision
    next_layout = replace(next_layout, last_admin_ops=layout.last_admin_ops | {client: request.id})
    return replace(decision, done=False, next_layout=next_layout)


def _remove_node(
    layout: ClusterLayout, initial_layout: ClusterLayout, node: NodeId
) -> AdminDecision:
    """Decide the next step of removing `node`: mark it as removed, then wait for its eviction.

    The request is rejected if `node` is the last usable node of its chain.
    """
    chain_id = layout.chain_id_for_node(node)
    if node in layout.removed:
        return AdminDecision(done=chain_id is None)
    target_lengths = list(layout.target_lengths)
    if chain_id is not None:
        config = layout.chains[chain_id]
        if not set(config.nodes) - {node, config.joining, *layout.removed}:
            return AdminDecision(error=f"{node} is the last usable node of its chain")
        target_lengths[chain_id] -= 1
    removed = (*layout.removed, node)
    return AdminDecision(
        next_layout=replace(
            layout,
            version=layout.version + 1,
            target_lengths=tuple(target_lengths),
            removed=removed,
        )
    )


def _add_node(layout: ClusterLayout, initial_layout: ClusterLayout, node: NodeId) -> AdminDecision:
    """Decide the chain manager's next step for a request to add a removed node back.

    The first step makes `node` a spare. If an earlier removal shortened a chain, that chain's
    target length grows by one, up to its length in `initial_layout`. Later calls report whether the
    node has finished joining.
    """
    chain_id = layout.chain_id_for_node(node)
    if node not in layout.removed:
        if chain_id is not None:
            return AdminDecision(done=layout.chains[chain_id].joining != node)
        needs_spare = any(map(layout.is_under_replicated, range(len(layout.chains))))
        return AdminDecision(done=not needs_spare)
    target_lengths = list(layout.target_lengths)
    shrunk = [
        index
        for index, initial_length in enumerate(initial_layout.target_lengths)
        if target_lengths[index] < initial_length
    ]
    if chain_id is not None and chain_id not in shrunk and not layout.is_under_replicated(chain_id):
        return AdminDecision()  # Another node has taken its place, so it must leave first.
    if shrunk:  # Otherwise, the node was a spare when it was removed.
        target_lengths[chain_id if chain_id in shrunk else shrunk[0]] += 1
    removed = tuple(other for other in layout.removed if other != node)
    return AdminDecision(
        next_layout=replace(
            layout,
            version=layout.version + 1,
            target_lengths=tuple(target_lengths),
            removed=removed,
        )
    )


def _begin_move(layout: ClusterLayout, initial_layout: ClusterLayout, value: Any) -> AdminDecision:
    """Decide the chain manager's next step for a request to start moving hash slots.

    `value` is `[first slot, last slot, target chain]`. The request is done as soon as the migration
    has started.

    A migration has only one source chain. It therefore covers only the first consecutive slots in
    the range that belong to one other chain.
    """
    if error := _validate_slot_range(layout, value):
        return AdminDecision(error=error)
    low, high, target = value
    migration = layout.migration
    if migration is not None:
        is_requested = (
            migration.target == target
            and low <= migration.first_slot
            and migration.end_slot <= high + 1
        )
        if is_requested:
            return AdminDecision(done=True, value=_describe_migration(migration))
        return AdminDecision()
    slots = [slot for slot in range(low, high + 1) if layout.slot_owner(slot) != target]
    if not slots:
        return AdminDecision(done=True, value=[])
    start = end = slots[0]
    while end <= high and layout.slot_owner(end) == layout.slot_owner(start):
        end += 1
    next_layout = layout.with_migration_started(start, end, target)
    return AdminDecision(next_layout=next_layout, value=_describe_migration(next_layout.migration))


def _describe_migration(migration: SlotMigration | None) -> list[int]:
    """Return `[first slot, last slot, source chain, target chain]`."""
    assert migration is not None
    return [migration.first_slot, migration.end_slot - 1, migration.source, migration.target]


def _move_range(layout: ClusterLayout, initial_layout: ClusterLayout, value: Any) -> AdminDecision:
    """Decide the next step of moving hash slots to another chain, until it owns them all.

    `value` is `[first slot, last slot, target chain]`.
    """
    decision = _begin_move(layout, initial_layout, value)
    return AdminDecision() if layout.migration is not None and not decision.error else decision


def _validate_slot_range(layout: ClusterLayout, value: Any) -> str:
    """Return an error message, or "" if `value` is a valid `[first slot, last slot, chain]`."""
    try:
        low, high, target = value
        is_valid = 0 <= low <= high < NUM_SLOTS and 0 <= target < len(layout.chains)
    except (TypeError, ValueError):
        is_valid = False
    valid_ranges = f"slots 0 to {NUM_SLOTS - 1}, chains 0 to {len(layout.chains) - 1}"
    if is_valid:
        return ""
    return f"expected [first slot, last slot, chain], {valid_ranges}, got {value!r}"


_ADMIN_HANDLERS: dict[str, Callable[[ClusterLayout, ClusterLayout, Any], AdminDecision]] = {
    "remove-node": _remove_node,
    "add-node": _add_node,
    "begin-move": _begin_move,
    "move-range": _move_range,
}
CRAQ_ADMIN_OPERATIONS = frozenset(_ADMIN_HANDLERS)
# These require more than one chain.
MIGRATION_OPERATIONS = frozenset({"begin-move", "move-range"})


class CraqAdminClient:
    """A coroutine client that repeats an admin request until the manager reports completion.

    The operation's result is the value in the final reply. If that is empty, as after a finished
    migration, it is the most recent non-empty value.
    """

    def __init__(self, managers: Sequence[NodeId]) -> None:
        self._managers = tuple(managers)
        self._manager_index = 0
        self._operation_id = 0

    def run(self, op: Op, now: Nanos) -> Generator[SendAndWait | Sleep, ReceivedReply | None, Op]:
        """Send `op` to the managers until it is done or rejected (see clients/coroutine.py)."""
        self._operation_id += 1
        layout_version = 0
        started_value = None
        while True:
            manager = self._managers[self._manager_index]
            request = CraqAdminRequest(self._operation_id, op.f, op.value, layout_version)
            reply = yield SendAndWait(manager, request, ADMIN_REPLY_TIMEOUT)
            if reply is None:
                self._skip_manager()
                continue
            response: CraqAdminReply = reply.message
            if not response.is_leader or response.layout_version < layout_version:
                self._skip_manager()
            elif response.error:
                return fail(op, ["refused", response.error])
            elif response.done:
                return ok(op, response.value or started_value or response.value, node=reply.source)
            elif response.value:
                started_value = response.value
            if response.layout_version > layout_version:
                layout_version = response.layout_version
            else:
                yield Sleep(ADMIN_POLL_INTERVAL)

    def _skip_manager(self) -> None:
        self._manager_index = (self._manager_index + 1) % len(self._managers)


class CraqAdminRouter:
    """A client that routes each operation to either the data client or the admin client.

    Only one operation is active at a time, so both clients can share one timer.
    """

    def __init__(self, client: ClientStateMachine, admin_client: CoroutineClient) -> None:
        self._client = client
        self._admin_client = admin_client
        self._active = client

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Start `op`: on the admin client for an admin operation, or else on the data client."""
        self._active = self._admin_client if op.f in CRAQ_ADMIN_OPERATIONS else self._client
        return self._active.invoke(op, now)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Pass a message to the client (data or admin) that is running the current operation.

        Late replies to the idle client are dropped.
        """
        is_admin_reply = isinstance(message, CraqAdminReply)
        if is_admin_reply != (self._active is self._admin_client):
            return ()
        return self._active.receive(source, message, now)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Pass a timer event to the client (data or admin) that runs the current operation."""
        return self._active.on_timer(name, now)
