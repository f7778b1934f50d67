"""Determine from a history when a server could reach the leader that expired a session."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from typing import NamedTuple

from weaklink.checker.base.op_queries import call_zxid, group_by, index_max_before
from weaklink.checker.zookeeper.committed_log import CommittedEntry
from weaklink.checker.zookeeper.request import READ, ZooKeeperCall
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.history import History
from weaklink.harness.history.nemesis_pairing import find_package_name
from weaklink.nemesis.catalog import BUMP_CLOCK
from weaklink.nemesis.recorded.intervals import (
    find_fault_intervals,
    is_disturbing,
    nemesis_events,
    parse_role_report,
)


class _Disturbance(NamedTuple):
    """A period in which a fault was applied, active or healed. No `nodes` means any node."""

    kind: str
    package: str
    nodes: tuple[str, ...]
    start: Nanos
    end: Nanos


class LeaderContact:
    """The faults, leaders and members of a run.

    In each method, the leader is the node that proposed the log entry `expiry`. If no node reported
    that it led that term, it may be any node. Times are in nanoseconds.
    """

    def __init__(self, index: ZooKeeperHistoryIndex) -> None:
        self._disturbances = list(_find_disturbances(index.history))
        self._max_delays = _find_max_delays(index.history)
        self._leaders = _find_leaders(index.history)
        self._configs = [entry for entry in index.log.entries if entry.type == "config"]
        round_trips = (req for req in index.with_zxid if req.kind != READ)
        self._last_round_trip = {
            node: index_max_before(requests, lambda req: req.call_time)
            for node, requests in group_by(round_trips, lambda req: req.node).items()
        }

    def is_before_faults(self, time: Nanos) -> bool:
        """Return whether no fault at all had begun by `time`."""
        return all(time < fault.start for fault in self._disturbances)

    def find_last_clock_jump(self, expiry: CommittedEntry, before: Nanos) -> Nanos:
        """Return the end of the last change to the leader's clock that began `before`, or -1."""
        faults = self._list_faults(None, before, expiry)
        return max((fault.end for fault in faults if fault.kind == BUMP_CLOCK.kind), default=-1)

    def find_link_delay(self, read: ZooKeeperCall, until: Nanos, expiry: CommittedEntry) -> Nanos:
        """Return how much faults may delay a message between the server of `read` and the leader.

        The result holds from the invocation of `read` to `until`.
        """
        longest = sum(self._max_delays.values())  # A delayed message may outlast its fault.
        packages = {
            fault.package
            for fault in self._list_faults(read.node, until, expiry)
            if fault.end + longest >= read.call_time
        }
        return sum(self._max_delays.get(package, 0) for package in packages)

    def could_reach_leader(self, read: ZooKeeperCall, until: Nanos, expiry: CommittedEntry) -> bool:
        """Return whether the server of `read` could reach the leader from then to `until`.

        The server must have followed that leader as a member. A fault on either node interrupts
        the contact, unless it has a `FaultReport.max_link_delay`. The time to recover is unknown,
        so the interruption lasts until a later write or sync has passed through the server.
        """
        if call_zxid(read) >> 32 != expiry.term or not self._stayed_member(read, expiry):
            return False
        interruptions = [
            fault
            for fault in self._list_faults(read.node, until, expiry)
            if fault.package not in self._max_delays
        ]
        if not interruptions:
            return True
        if read.node not in self._last_round_trip:
            return False
        round_trip = self._last_round_trip[read.node](read)
        healed_at = max(fault.end for fault in interruptions)
        return round_trip is not None and round_trip.call_time > healed_at

    def _stayed_member(self, read: ZooKeeperCall, expiry: CommittedEntry) -> bool:
        """Return whether the server of `read` was a member from its zxid until `expiry`."""
        count = bisect_left(self._configs, expiry.position, key=lambda entry: entry.position)
        for config in reversed(self._configs[:count]):
            match config.value:
                case {"members": [*members]} if read.node in members:
                    if config.position <= call_zxid(read):
                        return True
                case _:
                    return False
        return read.node is not None

    def _list_faults(
        self, server: str | None, until: Nanos, expiry: CommittedEntry
    ) -> list[_Disturbance]:
        """Return the disturbances of `server` or the leader that began by `until`."""
        leader = self._leaders.get(expiry.term)
        return [
            fault
            for fault in self._disturbances
            if fault.start <= until
            and (leader is None or not fault.nodes or {server, leader} & set(fault.nodes))
        ]


def _find_disturbances(history: History) -> Iterator[_Disturbance]:
    for fault in find_fault_intervals(history):
        if fault.type is not BUMP_CLOCK:  # The clock runs normally between the bump and its reset.
            yield _Disturbance(
                fault.kind, fault.package or fault.kind, fault.nodes, fault.start, fault.effect_end
            )
    for event in nemesis_events(history):
        if is_disturbing(event):
            end = history.end_time if event.completed_at is None else event.completed_at
            yield _Disturbance(
                event.kind, event.package or event.kind, event.nodes, event.invoked_at, end
            )


def _find_max_delays(history: History) -> dict[str, Nanos]:
    """Return the `FaultReport.max_link_delay` of each nemesis package that always has one."""
    delays: dict[str, Nanos] = {}
    unbounded = set()
    for line in history.fault_positions:
        event = history.ops[line]
        package = find_package_name(event)
        match event.value:
            case {"max_link_delay": int(delay)}:
                delays[package] = max(delay, delays.get(package, 0))
            case {"state": "installed"}:
                unbounded.add(package)
    return {package: delay for package, delay in delays.items() if package not in unbounded}


def _find_leaders(history: History) -> dict[int, str]:
    """Return the leader of each term, according to the nodes' own reports."""
    leaders = {}
    for op in history.observations("role"):
        match parse_role_report(op):
            case ("leader", term, _):
                leaders[term] = str(op.node)
    return leaders
