"""Wait for replicas that are behind at the end of a live run. All times are in seconds."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from weaklink.harness.analysis.replica_lag import MAX_CATCH_UP_TIME
from weaklink.harness.base.durations import SECOND
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.interfaces.state_machine import find_diverged_nodes

MAX_CATCH_UP_S = MAX_CATCH_UP_TIME / SECOND


class CatchUpTracker:
    """Tells a replica that is working off a backlog from one that has settled on other data.

    A dump is opaque, so the only sign of a backlog is that the replica's state keeps changing.

    Args:
        states: The first state that each node reported.
        now_s: The current time.
        quiet_s: How long replicas that differ must stay unchanged to count as settled.
        allowed_lag_s: How long they may differ in any case, even if none changes.
    """

    def __init__(
        self,
        states: Mapping[NodeId, NodeState],
        now_s: float,
        quiet_s: float,
        allowed_lag_s: float = 0,
    ) -> None:
        self._states = dict(states)
        self._quiet_s = quiet_s
        self._allowed_lag_s = allowed_lag_s
        self._started_s = now_s
        self._polled_s = now_s
        self._changed_s: dict[NodeId, float] = {}

    def list_awaited_nodes(self) -> list[NodeId]:
        """Return the nodes to query again. The list is empty when the wait is over."""
        last_change_s = max(self._changed_s.values(), default=self._started_s)
        deadline_s = min(last_change_s + self._quiet_s, self._started_s + MAX_CATCH_UP_S)
        deadline_s = max(deadline_s, self._started_s + self._allowed_lag_s)
        return find_diverged_nodes(self._states) if self._polled_s < deadline_s else []

    def record(self, states: Mapping[NodeId, NodeState | None], now_s: float) -> None:
        """Record the states of one more query. None means that a node did not report its state."""
        self._polled_s = now_s
        for node, state in states.items():
            if state is None:  # Its earlier state may be outdated, and so proves nothing.
                del self._states[node]
                continue
            if state.digest != self._states[node].digest:
                self._changed_s[node] = now_s
            self._states[node] = state

    def get_final_states(self) -> dict[NodeId, NodeState]:
        """Return the latest states, marking those that differ but have not settled."""
        states = dict(self._states)
        for node in self._changed_s.keys() & find_diverged_nodes(states):
            if self._polled_s < self._changed_s[node] + self._quiet_s:
                states[node] = replace(states[node], is_changing=True)
        return states

    def measure_catch_ups(self) -> dict[NodeId, float]:
        """Return how long each node that was behind took to agree with its peers."""
        agreeing = self._states.keys() - find_diverged_nodes(self._states)
        return {
            node: changed_s - self._started_s
            for node, changed_s in self._changed_s.items()
            if node in agreeing
        }
