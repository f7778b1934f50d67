"""Record the backlogs of a simulated run that may explain why the system was late."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import to_builtins

from weaklink.harness.analysis.backlogs import BACKLOG_F, BACKLOG_INTERVAL, Backlog
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.clients.served import classify_outcome
from weaklink.harness.drivers.sim.simulator import StateMachineSimulator
from weaklink.harness.history.op import Op, observation

# A request that was not served may have met several waits of this length, or its node may have
# missed a heartbeat.
_SHORT_BACKLOG = 25 * MS
_LONG_BACKLOG = 1 * SECOND  # A replica falls behind, even if all requests are served.


class BacklogRecorder:
    """Turns the busy periods of the nodes and links into events of the history."""

    def __init__(self, sim: StateMachineSimulator) -> None:
        self._sim = sim
        self._next_event_at: Nanos = 0

    def find_event(self, completion: Op) -> Op | None:
        """Return the event to record before a client's completion, if there is one."""
        now = self._sim.now
        if now < self._next_event_at:
            return None
        backlog = max(self._list_backlogs(now), key=lambda other: other.duration, default=None)
        threshold = _SHORT_BACKLOG if classify_outcome(completion).is_failure else _LONG_BACKLOG
        if backlog is None or backlog.duration < threshold:
            return None
        self._next_event_at = now + BACKLOG_INTERVAL
        return observation(BACKLOG_F, to_builtins(backlog))

    def _list_backlogs(self, now: Nanos) -> Iterator[Backlog]:
        for node, duration in self._sim.busy_nodes.find_recent(now).items():
            yield Backlog(node, duration)
        if bandwidth := self._sim.network.bandwidth:
            for (source, target), duration in bandwidth.busy_periods.find_recent(now).items():
                yield Backlog(f"the link from {source} to {target}", duration)
