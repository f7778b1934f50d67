"""The waits from which a visit is composed, during which the clients run the workload."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.generator.script import Script, ScriptRunner
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import (
    NODES_INSPECTED,
    CountMessagesCommand,
    ListFilesCommand,
    RefreshRolesCommand,
)
from weaklink.harness.plan.schema import UNLIMITED_RATE
from weaklink.nemesis.episodes.effects import SNAPSHOTS_NEEDED, FileChanges
from weaklink.nemesis.episodes.load import ALL, ClientLoad
from weaklink.nemesis.episodes.observer import ServiceObserver

POLL_INTERVAL = 10 * MS
VOLLEY_INTERVAL = 30 * MS  # Unless the plan has a `rate`, which the volleys then keep on average.
BRIEF_VOLLEYS = 3  # As many requests as `BRIEF_RUN` has at the default rate.
BRIEF_RUN = 300 * MS
MAX_BURST_UPDATES = 1_200  # Enough for a system that takes a snapshot every 1,024 updates.


class Waits:
    """Scripts that let the clients run until something has happened.

    Args:
        runner: The runner of the scripts.
        observer: Receives the events of the workload.
        load: Decides which clients send requests.
        is_over: Returns whether the run must end as soon as it can.
        rate: The plan's `rate`. If it has one, the clients never exceed it for long.
    """

    def __init__(
        self,
        runner: ScriptRunner,
        observer: ServiceObserver,
        load: ClientLoad,
        is_over: Callable[[], bool],
        rate: float | None,
    ) -> None:
        self._runner = runner
        self._observer = observer
        self._load = load
        self._is_over = is_over
        self._rate = rate
        self._may_hurry = load.is_flexible and rate is None

    def until(self, condition: Callable[[], bool], timeout: Nanos) -> Script[bool]:
        """Wait until `condition` holds, and return whether it did in time."""
        deadline = self._runner.now + timeout
        while not condition() and self._is_before(deadline):
            yield gen.sleep(POLL_INTERVAL)
        return condition()

    def run_briefly(self) -> Script[None]:
        """Let the clients send a few dozen requests, as quickly as the system answers them."""
        if not self._may_hurry:
            yield gen.sleep(BRIEF_RUN)
            return
        deadline = self._runner.now + BRIEF_RUN
        for _ in range(BRIEF_VOLLEYS):
            self._send_volley()
            yield gen.sleep(POLL_INTERVAL)
            yield from self.until(self._has_room, deadline - self._runner.now)
        self._load.end_volleys()

    def run_volleys(self, duration: Nanos) -> Script[None]:
        """Send requests in groups, because at an even rate those to a quick server rarely race."""
        if self._rate == UNLIMITED_RATE or not self._load.is_flexible:
            yield gen.sleep(duration)
            return
        size = self._load.volley_size
        interval = round(size * SECOND / self._rate) if self._rate else VOLLEY_INTERVAL
        deadline = self._runner.now + duration
        while self._is_before(deadline):
            if self._has_room():
                self._send_volley()
            yield gen.sleep(interval)
        self._load.end_volleys()

    def for_split_write(self, nodes: Sequence[NodeId], timeout: Nanos) -> Script[None]:
        """Wait until most of `nodes` are writing across the boundary of a sector, or else any.

        A volley gives a system that writes in batches a long one. More requests than that would
        pile up in the logs, and lead to a snapshot that replaces the torn log after the restart.
        """
        changes = FileChanges()
        start = self._runner.now
        while self._is_before(start + timeout):
            yield from self._follow_files(changes, nodes)
            now = self._runner.now
            needed = len(nodes) // 2 + 1 if now < start + timeout // 3 else 1
            if len(changes.list_splitting_nodes(now)) >= needed:
                break
            if self._may_hurry and self._has_room():
                self._send_volley()
            yield gen.sleep(POLL_INTERVAL)
        self._load.end_volleys()

    def for_snapshot(
        self, nodes: Sequence[NodeId], nodes_out: Collection[NodeId], timeout: Nanos
    ) -> Script[bool]:
        """Send a burst until `nodes` have compacted their logs, and return whether any has."""
        changes = FileChanges()
        observer = self._observer
        observer.watch(nodes_out)
        deadline = self._runner.now + timeout
        if self._may_hurry:
            self._load.reserve(dict.fromkeys(nodes_out, ALL))
        while self._is_before(deadline) and observer.served_count < MAX_BURST_UPDATES:
            yield from self._follow_files(changes, nodes)
            if changes.snapshot_count >= SNAPSHOTS_NEEDED:
                break
            if self._may_hurry and self._has_room():
                self._send_volley()
            yield gen.sleep(POLL_INTERVAL)
        self._load.end_volleys()
        self._load.reserve({})
        return changes.snapshot_count > 0

    def count_messages(self) -> Script[dict[NodeId, int]]:
        """Return how many messages or packets each running node has handled so far."""
        answer = yield from self._runner.ask_driver(CountMessagesCommand(), NODES_INSPECTED)
        return dict(answer.observed)

    def for_current_roles(self) -> Script[None]:
        """Wait until the driver knows the nodes' roles, which it otherwise polls now and then."""
        yield from self._runner.ask_driver(RefreshRolesCommand(), NODES_INSPECTED)

    def _follow_files(self, changes: FileChanges, nodes: Sequence[NodeId]) -> Script[None]:
        answer = yield from self._runner.ask_driver(ListFilesCommand(tuple(nodes)), NODES_INSPECTED)
        changes.record(answer.time, answer.observed)

    def _send_volley(self) -> None:
        self._load.send_volley(self._load.volley_size)

    def _has_room(self) -> bool:
        """Return whether the system has answered most of the previous volley."""
        return self._observer.pending_count <= self._load.volley_size // 2

    def _is_before(self, deadline: Nanos) -> bool:
        return self._runner.now < deadline and not self._is_over()
