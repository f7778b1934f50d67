"""Check that a simulated system makes progress whenever its `LivenessRule` says that it must.

The semantics are in docs/generated/fault-tolerance.md. The check only observes: it sends no
request, and a violation does not end the run.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec import Struct

from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.text import join_with_conjunction
from weaklink.harness.clients.served import Outcome, classify_operation, classify_outcome
from weaklink.harness.drivers.sim.fault_target import SimCluster
from weaklink.harness.drivers.sim.simulator import StateMachineSimulator
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, ProcessId
from weaklink.harness.interfaces.liveness import ClusterHealth, LivenessRule
from weaklink.harness.interfaces.service_check import MIN_FAILURES
from weaklink.nemesis.actions import ADD_NODE, CLIENTS, REMOVE_NODE, DropLinks

HANG_FACTOR = 10  # A hung request takes this many times as long as any of its peers.


class _Stall(Struct):
    """Consecutive unserved operations of one type. `start` is when the first was invoked."""

    start: Nanos
    attempts: int = 0


class _Backlog(Struct, frozen=True):
    """A link or node that was busy without a break for `duration`, and when that was noticed."""

    resource: str
    duration: Nanos
    noticed_at: Nanos


class ClusterInspector:
    """Reads the health of a simulated cluster."""

    def __init__(self, cluster: SimCluster, sim: StateMachineSimulator) -> None:
        self._cluster = cluster
        self._sim = sim
        self._network = sim.network

    def pop_busy_periods(self) -> dict[str, Nanos]:
        """Return the longest busy period of each node and link since the last call, by its name."""
        periods = self._sim.busy_nodes.pop_longest(self._sim.now)
        if self._network.bandwidth:
            links = self._network.bandwidth.busy_periods.pop_longest(self._sim.now)
            for (source, target), duration in links.items():
                periods[f"the link from {source} to {target}"] = duration
        return periods

    def find_longest_delay(self) -> Nanos:
        """Return an upper bound on the time that one message or one sync takes now.

        This excludes the time in queues, for which see `pop_busy_periods`.
        """
        message_delay = self._network.latency + self._network.jitter
        for fault in self._network.active.values():
            if not isinstance(fault.action, DropLinks):
                message_delay += fault.action.delay + fault.action.jitter
        slowdown = max(node.disk.sync_delay for node in self._cluster.nodes.values())
        return max(message_delay, self._sim.fsync_time + slowdown)

    def read_health(self) -> ClusterHealth | None:
        """Return which nodes and links work, or None if something works only in part."""
        if self._cluster.node_faults.active:
            return None
        cut_links: set[tuple[NodeId, NodeId]] = set()
        for fault in self._network.active.values():
            if isinstance(fault.action, DropLinks):
                cut_links.update(fault.action.links)
            elif fault.action.loss:
                return None
        if any(CLIENTS in link for link in cut_links):
            return None
        running = {
            name: self._cluster.latest_machines[name]
            for name, node in self._cluster.nodes.items()
            if node.state_machine is not None and not node.paused
        }
        stopped = {
            name: machine
            for name, machine in self._cluster.latest_machines.items()
            if name not in running
        }
        return ClusterHealth(running, stopped, frozenset(cut_links))


class LivenessMonitor:
    """Watches the operations of one run, and the members at its end.

    Args:
        rule: The system's rule.
        inspector: Reads the cluster's current health.
        nodes: All nodes and managers.
        watches_operations: False if the operations are a recipe's, and not the system's. Those
            also fail in a healthy cluster, as when a barrier waits for a client that has crashed.
    """

    def __init__(
        self,
        rule: LivenessRule,
        inspector: ClusterInspector,
        nodes: Collection[NodeId],
        *,
        watches_operations: bool = True,
    ) -> None:
        self._rule = rule
        self._watches_operations = watches_operations
        self._inspector = inspector
        self._nodes = nodes
        self._stable_since: Nanos = 0
        self._delay: Nanos = 0  # The longest delay since the last fault action.
        self._backlog: _Backlog | None = None  # The latest one that the rule does not allow.
        self._pending: dict[ProcessId, tuple[Nanos, NodeId, bool]] = {}
        self._stalls: dict[str, _Stall] = {}
        self._served: list[tuple[Op, Nanos, Nanos]] = []  # With the start and the end of each.
        self._removed: set[NodeId] = set()
        self._findings: dict[FindingCode, Finding] = {}
        self._overload: Finding | None = None  # A missed time limit that a backlog may explain.
        self._longest_stall: Nanos = 0
        self._catch_up_time: Nanos | None = None

    def on_fault_action(self, now: Nanos) -> None:
        """Start a new stable period, once the messages and syncs of the last one have finished."""
        self._note_backlog(now)
        self._stable_since = max(self._stable_since, now + self._delay)
        self._delay = self._inspector.find_longest_delay()
        self._stalls.clear()

    def on_admin_request(self, op: Op, now: Nanos) -> None:
        """Note a request that changes the cluster, such as the removal of a member."""
        if op.f == REMOVE_NODE:
            self._removed.add(op.value)
        elif op.f == ADD_NODE:
            self._removed.discard(op.value)
        self.on_fault_action(now)

    def on_invocation(self, op: Op, home: NodeId, now: Nanos) -> None:
        """Note that a client whose default node is `home` has started an operation."""
        if op.f in (REMOVE_NODE, ADD_NODE):
            self.on_admin_request(op, now)
        self._pending[op.process] = (now, op.node or home, bool(op.node))

    def on_completion(self, op: Op, now: Nanos) -> None:
        """End or extend the stall of the operation's type."""
        invoked_at, node, is_pinned = self._pending.pop(op.process)
        self._note_backlog(now)
        outcome = classify_outcome(op)
        if not self._watches_operations or outcome is Outcome.NOT_SENT:
            return
        if not outcome.is_failure:
            self._stalls.pop(classify_operation(op), None)
            self._served.append((op, invoked_at, now))
            return
        if invoked_at < self._stable_since:
            return
        core = self._find_core()
        if not core:
            self._stalls.clear()
        elif node in core:
            self._extend_stall(classify_operation(op), invoked_at, core)
            if op.code == "timeout" and not is_pinned:
                self._check_timeout(op, invoked_at, now, core)

    def _check_timeout(
        self, op: Op, invoked_at: Nanos, now: Nanos, core: Collection[NodeId]
    ) -> None:
        """Report a request that a long-healed cluster never answered, despite all retries.

        An overloaded system also lets requests time out, so its peers must have been fast.
        """
        health = self._read_health()
        quiet = invoked_at - self._stable_since
        if (
            not (health and self._is_healed(health))
            or self._removed
            or quiet <= self._rule.time_limit
            or self._find_recent_backlog(invoked_at)
        ):
            return
        operation = classify_operation(op)
        latencies = []
        for other, start, end in reversed(self._served):
            if end < invoked_at:
                break
            if classify_operation(other) == operation:
                latencies.append(end - start)
        if latencies and max(latencies) * HANG_FACTOR < now - invoked_at:
            message = (
                f"a {operation} from {format_duration(invoked_at)} timed out while others were "
                f"served promptly, after {format_duration(quiet)} without faults"
            )
            self._report(FindingCode.REQUEST_HUNG, message, invoked_at, now, core)

    def _note_backlog(self, now: Nanos) -> None:
        """Remember a busy period that may have delayed a message for longer than `max_delay`.

        A message can wait twice: for its link, and then for its receiver.
        """
        periods = self._inspector.pop_busy_periods()
        if not periods:
            return
        resource = max(periods, key=periods.__getitem__)
        if self._inspector.find_longest_delay() + 2 * periods[resource] > self._rule.max_delay:
            self._backlog = _Backlog(resource, periods[resource], now)

    def _find_recent_backlog(self, time: Nanos) -> _Backlog | None:
        """Return the latest backlog, unless the system had to have recovered from it by `time`."""
        if self._backlog and time - self._backlog.noticed_at <= self._rule.time_limit:
            return self._backlog
        return None

    def _read_health(self) -> ClusterHealth | None:
        return None if self._delay > self._rule.max_delay else self._inspector.read_health()

    def _is_healed(self, health: ClusterHealth) -> bool:
        return len(health.running) == len(self._nodes) and not health.cut_links

    def _find_core(self) -> Collection[NodeId]:
        health = self._read_health()
        if health is None:
            return ()
        # The rule reads the nodes' states, so a bug could make it excuse a healed cluster.
        core = self._rule.find_core(health)
        if not core and self._is_healed(health):
            return [node for node in self._nodes if node not in self._removed]
        return core

    def _extend_stall(self, f: str, invoked_at: Nanos, core: Collection[NodeId]) -> None:
        stall = self._stalls.setdefault(f, _Stall(invoked_at))
        stall.attempts += 1
        if stall.attempts < MIN_FAILURES:
            return
        duration = invoked_at - stall.start
        is_longest = duration > self._longest_stall
        self._longest_stall = max(self._longest_stall, duration)
        is_first = FindingCode.CLUSTER_STALLED not in self._findings
        if duration > self._rule.time_limit and (is_longest or is_first):
            message = (
                f"no {f} was served for {format_duration(duration)} from "
                f"{format_duration(stall.start)}, although enough nodes were healthy and connected "
                f"({' '.join(sorted(core))})"
            )
            self._report(FindingCode.CLUSTER_STALLED, message, stall.start, invoked_at, core)

    def is_catching_up(self, workload_end: Nanos, now: Nanos) -> bool:
        """Return whether the run must continue, because a member is behind and still has time.

        After a backlog, the member gets more time, but at most twice the time limit.
        """
        self._note_backlog(now)
        health = self._read_health()
        if health is None or not self._is_healed(health):
            return False
        start = max(workload_end, self._stable_since)
        stragglers = self._rule.find_stragglers(health.running, self._removed)
        if not stragglers:
            self._catch_up_time = max(0, now - start)
            return False
        limit = self._rule.time_limit
        if now - start <= (2 * limit if self._find_recent_backlog(now) else limit):
            return True
        self._report_stragglers(stragglers, now)
        return False

    def _report_stragglers(self, stragglers: Mapping[NodeId, str], now: Nanos) -> None:
        problems = [f"{node} {problem}" for node, problem in sorted(stragglers.items())]
        duration = now - self._stable_since
        message = (
            f"{join_with_conjunction(problems, 'and')}, "
            f"after {format_duration(duration)} without faults"
        )
        self._report(FindingCode.MEMBER_NOT_BACK, message, self._stable_since, now, stragglers)

    def _report(
        self,
        code: FindingCode,
        message: str,
        start: Nanos,
        end: Nanos,
        nodes: Collection[NodeId],
    ) -> None:
        """Record a missed time limit: as a violation, or as an overload after a backlog."""
        limit = self._rule.time_limit
        if backlog := self._find_recent_backlog(end):
            self._overload = FindingCode.CLUSTER_OVERLOADED.finding(
                f"{message}; the cause may be overload, because {backlog.resource} was busy for "
                f"{format_duration(backlog.duration)} without a break",
                time_ns=start,
            )
            return
        self._findings[code] = code.finding(
            f"{message}; the system's timeouts allow {format_duration(limit)}",
            time_ns=start,
            duration_ns=end - start,
            limit_ns=limit,
            nodes=sorted(nodes),
        )

    def get_result(self) -> CheckResult | None:
        """Return the verdict, or None if nothing was violated but the run did not end healed."""
        data = {"limit_ns": self._rule.time_limit, "longest_stall_ns": self._longest_stall}
        if findings := tuple(self._findings.values()):
            return CheckResult(Verdict.INVALID, findings[0].message, data, findings=findings)
        if self._overload:
            return CheckResult.unknown(self._overload, data)
        if self._catch_up_time is None:
            return None
        return CheckResult(Verdict.VALID, data=data | {"catch_up_ns": self._catch_up_time})
