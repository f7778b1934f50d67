"""The facts that a driver records when a node exits or does not start, and the verdict on them.

The driver only describes each exit. An `ExitJudge`, which is `checker.run.exits.judge_exit`, says
what it means. The facts are saved with the run, so `weaklink check` can judge them again.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import Enum, StrEnum, auto

from msgspec import Struct

from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.history.node_state import NodeId


class Occasion(StrEnum):
    """What the driver was doing when it learned of an exit.

    A process that exits while it starts is reported twice: as RUNNING, and then by that start.
    """

    RUNNING = "running"  # It was watching the process.
    STOPPING = "stopping"  # A fault was stopping the node, which died of another signal.
    START = "start"  # A fault was starting the node.
    RESTART = "restart"  # It was restarting the node after an earlier exit.
    RETRY = "retry"  # It was starting the node in a healthy cluster, after the final reads.


class Membership(StrEnum):
    """A node's place in its cluster."""

    FULL = "full"
    LEAVING = "leaving"  # From the request for its removal until it starts to join again.
    JOINING = "joining"


class RestartPolicy(StrEnum):
    """What the plan says about restarting a node after an exit."""

    UNAVAILABLE = "unavailable"  # This kind of system has no such option.
    UNSET = "unset"
    ALWAYS = "always"
    EXHAUSTED = "exhausted"  # It has a policy, whose limits exclude this exit.


class DiskTrouble(StrEnum):
    """An injected disk fault that has reached a process. The values are kinds of `NodeFaults`."""

    NONE = ""
    FULL = "full"  # The disk rejected a write, and is still full.
    FAILING = "failing"  # A call failed, and the I/O error is active or the failure recent.


class PeerFacts(Struct, frozen=True, kw_only=True):
    """Which other nodes a node could reach.

    Attributes:
        replicas: The nodes of its service, including itself.
        unreachable: The nodes with ports that were down or paused, and those whose links to it had
            a fault. Nodes of a damaged minority do not count, because they may never return.
        may_lack_any: Whether any other node was down or paused, or any link had a fault.
        has_unknown_links: Whether a fault was active whose links are not known.
    """

    replicas: tuple[NodeId, ...] = ()
    unreachable: tuple[NodeId, ...] = ()
    may_lack_any: bool = False
    has_unknown_links: bool = False


class ProcessAge(Struct, frozen=True, kw_only=True):
    """How long a process had lived, and how recent the faults were when it exited.

    Attributes:
        lifetime: The time since its start.
        since_fault: The time since a fault that could disturb it was active, or None if none was.
        since_stall: The same for `stall` faults, which `since_fault` leaves out.
        recovery_time: How long the plan lets the system recover from a fault.
    """

    lifetime: Nanos
    since_fault: Nanos | None = None
    since_stall: Nanos | None = None
    recovery_time: Nanos = 0


class NodeExit(Struct, frozen=True, kw_only=True, tag="exit"):
    """A report that a node exited, or did not start. No default excuses anything.

    Attributes:
        node: The node's name.
        start: How often the node had been started. Reports of one process have the same number.
        time: When it happened, on the history's clock.
        occasion: What the driver was doing.
        error: What happened, with the exit status and the end of the log.
        is_down: False if the node has been started again meanwhile.
        is_external: Whether the node is a server of an `ExternalSystem`.
        is_starting: Whether it had been restarted, and did not accept connections yet.
        is_damaged: Whether a fault has corrupted its files.
        disk: The disk fault that had reached the process.
        port_conflict: Which of its ports another program has taken, or "".
        may_be_signaled: Whether a fault may have sent it a signal, as a command of `exec` can.
        is_fault_target: Whether a fault has killed one of its processes, and will restart it.
        may_be_job: Whether it is the first process of a node without ports, on a platform that
            does not tell nodes from jobs.
        membership: Its place in the cluster.
        restart_policy: What the plan says about restarting it.
        peers: Which other nodes it could reach.
        age: How long it had lived. None during the cluster's first start.
    """

    node: NodeId
    start: int
    time: Nanos
    occasion: Occasion
    error: ErrorInfo
    is_down: bool = True
    is_external: bool = False
    is_starting: bool = False
    is_damaged: bool = False
    disk: DiskTrouble = DiskTrouble.NONE
    port_conflict: str = ""
    may_be_signaled: bool = False
    is_fault_target: bool = False
    may_be_job: bool = False
    membership: Membership = Membership.FULL
    restart_policy: RestartPolicy = RestartPolicy.UNAVAILABLE
    peers: PeerFacts = PeerFacts()
    age: ProcessAge | None = None

    @property
    def has_exited(self) -> bool:
        """Whether the node's process ended by itself. Otherwise, its start failed in some way."""
        return self.error.code in (ErrorCode.NODE_CRASHED, ErrorCode.NODE_START_FAILED)

    @property
    def status(self) -> int | None:
        """The exit code of the node's process, the negated number of its signal, or None."""
        return self.error.fields.get("exit_status") if self.has_exited else None


class DriverFailure(Struct, frozen=True, tag="failure"):
    """A failure that is no exit, and needs no judge, such as a node that does not answer."""

    error: ErrorInfo
    blames_node: bool


class ExitRecord(Struct, frozen=True, kw_only=True):
    """Everything from which a run's `node-crashes` check and its gaps about exits follow.

    Attributes:
        events: The exits and the other failures, in order.
        starts: How often each node had been started when the run ended.
        removed: The nodes whose removal from the cluster was confirmed by then.
        damaged: The nodes whose files were corrupted then.
    """

    events: tuple[NodeExit | DriverFailure, ...] = ()
    starts: dict[NodeId, int] = {}
    removed: tuple[NodeId, ...] = ()
    damaged: tuple[NodeId, ...] = ()

    @property
    def exits(self) -> list[NodeExit]:
        """The exits among the events."""
        return [event for event in self.events if isinstance(event, NodeExit)]


class ExitResult(StrEnum):
    """What an exit means for the run."""

    INVALID = "invalid"
    UNKNOWN = "unknown"
    GAP = "gap"  # The run is unknown, but it goes on, and all its checks apply.
    ALLOWED = "allowed"
    REFUSED = "refused"  # The node does not start on its faulty disk, which is allowed too.


class Restart(Enum):
    """When the driver starts a node again."""

    NEVER = auto()
    SOON = auto()  # As a service manager would.
    AFTER_DISK_FAULT = auto()
    WHEN_HEALTHY = auto()  # After the final reads, if all other nodes are healthy then.


class ExitVerdict(Struct, frozen=True, kw_only=True):
    """The judgment of one exit.

    Attributes:
        exit: The facts.
        rule: The name of the rule that decided.
        result: What the exit means for the run.
        restart: What the driver does about it.
        error: What to report, if the result is INVALID or UNKNOWN.
        gap: What to report, if the result is GAP.
        note: What to tell the user about an exit that is allowed.
        watch: How long the run must go on, to show whether the restarted node stays up.
        completes_loop: Whether the exit shows a crash loop, so that no node needs watching.
    """

    exit: NodeExit
    rule: str
    result: ExitResult
    restart: Restart = Restart.NEVER
    error: ErrorInfo | None = None
    gap: Gap | None = None
    note: RunNote | None = None
    watch: Nanos = 0
    completes_loop: bool = False


# Takes an exit, and the verdicts on the run's earlier exits.
ExitJudge = Callable[[NodeExit, Sequence[ExitVerdict]], ExitVerdict]
