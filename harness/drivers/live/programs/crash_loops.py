"""Tell a crash loop from the exits that faults explain, for nodes with `restart: always`.

The rules are defined under "Crash loops" in docs/reference/checkers.md. All times are in seconds.
"""

from __future__ import annotations

import math
from collections import Counter

from weaklink.harness.history.node_state import NodeId

MAX_UNEXPLAINED_EXITS = 2  # One more is a crash loop.
# A crash loop is a violation, so a database that is merely slow to restart must not cause one.
MIN_FAULT_AFTERMATH_S = 10.0
# At the end of a run, a node is watched if its last process exited sooner than this.
SHORT_LIFETIME_S = 10.0
SHORT_EXPLAINED_LIFETIME_S = 5.0
STABILITY_MARGIN_S = 3.0  # It is watched for that lifetime plus this, which includes the restart.


class CrashLoopDetector:
    """Counts the exits of each node that no fault explains.

    Attributes:
        aftermath_s: A fault explains the exit of a process that starts this soon after it.
    """

    def __init__(self, recovery_time_s: float = 0) -> None:
        self.aftermath_s = max(recovery_time_s, MIN_FAULT_AFTERMATH_S)
        self._last_fault_s = -math.inf
        self._last_stall_s = -math.inf
        self._started_s: dict[NodeId, float] = {}
        self._unexplained_exits: Counter[NodeId] = Counter()
        self._exits_during_stalls: Counter[NodeId] = Counter()  # With no other fault.
        self._stable_at_s: dict[NodeId, float] = {}
        self.found_loop = False

    def record_fault(self, now_s: float) -> None:
        """Note that a fault other than `stall` began, ended or is active."""
        self._last_fault_s = now_s

    def record_stall(self, now_s: float) -> None:
        """Note that a `stall` fault began, ended or is active."""
        self._last_stall_s = now_s

    def record_start(self, node: NodeId, now_s: float) -> None:
        """Note that a node's process has started."""
        self._started_s[node] = now_s

    def record_clean_exit(self, node: NodeId) -> None:
        """Note that a node exited with status 0, which is not a crash."""
        self._started_s.pop(node, None)

    def record_exit(self, node: NodeId, now_s: float) -> bool:
        """Note that a node exited unexpectedly, and return whether that completes a crash loop.

        The result is true at most once for each node. A second report of one exit is ignored.
        """
        started_s = self._started_s.pop(node, None)
        if started_s is None:
            return False
        lifetime_s = now_s - started_s
        is_explained = started_s < self._last_fault_s + self.aftermath_s
        if lifetime_s < (SHORT_EXPLAINED_LIFETIME_S if is_explained else SHORT_LIFETIME_S):
            self._stable_at_s[node] = now_s + lifetime_s + STABILITY_MARGIN_S
        if is_explained:
            return False
        if started_s < self._last_stall_s + self.aftermath_s:
            self._exits_during_stalls[node] += 1
            return False
        self._unexplained_exits[node] += 1
        is_loop = self._unexplained_exits[node] == MAX_UNEXPLAINED_EXITS + 1
        self.found_loop |= is_loop
        return is_loop

    def count_doubtful_loops(self) -> dict[NodeId, int]:
        """Return the number of exits of each node that is in a crash loop unless stalls explain it.

        Stalls are meant to expose races, which often end in an exit. But a correct program may also
        exit when a stall makes it miss a deadline, so neither verdict would be certain.
        """
        counts = {}
        for node, during_stalls in self._exits_during_stalls.items():
            unexplained = self._unexplained_exits[node]
            if unexplained <= MAX_UNEXPLAINED_EXITS < unexplained + during_stalls:
                counts[node] = unexplained + during_stalls
        return counts

    def is_undecided(self, now_s: float) -> bool:
        """Return whether a node exited so recently that it may be in a crash loop."""
        return not self.found_loop and any(now_s < at for at in self._stable_at_s.values())
