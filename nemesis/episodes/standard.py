"""The standard test: the episodes that `nemesis: standard` stands for."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos, format_duration
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import NO_FAULT, ComponentSpec
from weaklink.nemesis.episodes.visits import list_tested_services
from weaklink.nemesis.targets import ONE_OF, OTHERS, RANKS, SOME_OTHERS, TOGETHER, TargetName
from weaklink.nemesis.tolerance import NO_LIMIT, FaultLimit

ONE_CLIENT = "one-client"
CRASH = "crash"
POWER_FAILURE = "power-failure"  # To exclude this episode is to exclude all that cut the power.
DEFAULT_CLIENT_TIMEOUT = SECOND
DEFAULT_CLOCK_STEP = 30 * SECOND  # It outlasts the leases of most systems.


class StandardEpisode(Struct, frozen=True):
    """An episode of the standard test.

    Attributes:
        name: Its name in plans and reports.
        faults: Its faults, without which it is left out.
        preparations: Faults that precede them to widen a race, unless the plan excludes them.
        prepared_faults: What then replaces `faults`, if anything.
        min_nodes: The fewest nodes on which it makes sense.
        min_replicas: The same for the nodes of the first service.
        resembles: The episodes whose exclusion also excludes it, because it has their faults.
        is_optional: Whether only a user's program gets it, without declaring its faults.
    """

    name: str
    faults: tuple[ComponentSpec, ...]
    preparations: tuple[ComponentSpec, ...] = ()
    prepared_faults: tuple[ComponentSpec, ...] = ()
    min_nodes: int = 1
    min_replicas: int = 1
    resembles: tuple[str, ...] = ()
    is_optional: bool = False

    @property
    def all_steps(self) -> list[ComponentSpec]:
        """Its preparations, and the faults that follow them."""
        return [*self.preparations, *(self.prepared_faults or self.faults)]


def _fault(name: str, duration: str = "", **options: Any) -> ComponentSpec:
    return ComponentSpec(name, {**options, "duration": duration} if duration else options)


def _heal(*labels: str, **options: Any) -> ComponentSpec:
    return _fault(NO_FAULT, heals=list(labels), **options)


# They return in reverse order, so the first majority includes the visited node.
_KILL_OTHERS = (_fault("kill", "0s", targets=SOME_OTHERS), _fault("kill", "100ms", targets=OTHERS))


def count_nodes(system: System) -> int:
    """Return how many nodes are under test, in all services."""
    services = list_tested_services(system)
    return sum(len(system.services[name]) for name in services) or len(system.nodes)


def list_replicas(system: System) -> Sequence[NodeId]:
    """Return the nodes of the first service, which gets the episodes that have one visit."""
    services = list_tested_services(system)
    return system.services[services[0]] if services else system.nodes


def select_all_nodes(system: System) -> str | dict[str, list[str]]:
    """Return the target for all nodes under test. `all` means only the clients' service."""
    services = list_tested_services(system)
    return {TOGETHER: services} if services else "all"


def _list_core_episodes(system: System, targets: Sequence[TargetName]) -> Iterator[StandardEpisode]:
    """Yield the episodes that visit each of `targets`, and those that hit all nodes."""
    timeout = DEFAULT_CLIENT_TIMEOUT
    if isinstance(system, ExternalSystem):
        timeout = system.client_settings.timeout
    # A node that forwards a request gives up a little before its client does.
    lag = {"delay": _format(0.9 * timeout), "clients": False}
    all_nodes = select_all_nodes(system)
    first = {"targets": str(targets[0])}

    # What is wrong without concurrency, or without faults, is the easiest to debug.
    yield StandardEpisode(ONE_CLIENT, (_fault(NO_FAULT, "300ms", concurrency=1),))
    yield StandardEpisode("no-faults", (_fault(NO_FAULT, "600ms"),))
    # An old leader runs beside a new one, and its clients stay with it.
    yield StandardEpisode("isolate", (_fault("partition", "1500ms"),), min_nodes=2)
    # It returns while its clients still wait for updates that the others have replaced, and while
    # it is close enough to catch up without a snapshot. The latency leaves requests at every stage.
    steps: tuple[ComponentSpec, ...] = (
        _fault("partition", "50ms", label="brief"),
        _heal("brief", duration="300ms"),
    )
    latency = _fault("slow", "200ms", delay="40ms", clients=False)
    yield StandardEpisode("isolate-briefly", steps, (latency,), min_nodes=2)
    # It wakes up with requests waiting, just after it was replaced.
    yield StandardEpisode("pause", (_fault("pause", "300ms"),))
    # It is late but not replaced, so it gets requests and their retries.
    hesitation = _fault("pause", "300ms", failovers=0.7, **first)
    yield StandardEpisode("late-leader", (hesitation,), min_replicas=2, resembles=("pause",))
    # It is replaced, and hears of that while its own messages are still on their way.
    slow_speech = _fault(
        "slow", "2s", failovers=2.5, delay_failovers=1.5, direction="outbound", **first, **lag
    )
    yield StandardEpisode(
        "unheard-leader", (slow_speech,), min_replicas=2, resembles=("slow-replica",)
    )
    # Replies come too late, so that requests are repeated although they took effect.
    slow_inbound = _fault("slow", _format(timeout), direction="inbound", **lag)
    yield StandardEpisode("slow-replica", (slow_inbound,), min_nodes=2)
    # It dies with updates that no other node has.
    slow_outbound = _fault("slow", "300ms", direction="outbound", **lag)
    preparations = (slow_outbound,) if count_nodes(system) > 1 else ()
    yield StandardEpisode(CRASH, (_fault("kill", "200ms"),), preparations)
    # It recovers from a damaged log, and what the others sent it in the meantime is lost.
    tear = _fault("torn-write", "1500ms", awaits="snapshot")
    yield StandardEpisode("torn-write", (tear,), (_await_split_write(),))
    # It is behind, perhaps with a longer log, and is part of the first majority to return.
    yield StandardEpisode(
        "stale-candidate", (_fault("partition", "1ms"), *_KILL_OTHERS), min_nodes=2
    )
    # The same, but it restarts before the others, so that it is the first to stand for election.
    steps = (
        _fault("partition", "1ms", label="stale", **first),
        _fault("kill", "0s", targets=SOME_OTHERS),
        _fault("kill", "0s", targets=OTHERS),
        _fault("kill", "0s", label="candidate"),
        _heal("stale", "candidate", duration="100ms", failovers=0.1),
    )
    yield StandardEpisode(
        "stale-restart", steps, min_replicas=3, resembles=("stale-candidate", "crash-all")
    )
    # No node has more than what it has synced, and the others' disks stall. It returns last.
    slow_disks = (
        _fault("slow-disk", "100ms", delay="50ms"),
        _fault("slow-disk", "400ms", delay="2s", targets=OTHERS),
    )
    power_cuts = (_fault("lose-unsynced", "0s"), _fault("lose-unsynced", "100ms", targets=OTHERS))
    yield StandardEpisode(POWER_FAILURE, power_cuts, slow_disks)
    yield _make_torn_write_all(system, targets[0])
    # No node has more than what it has handed to the operating system.
    yield StandardEpisode("crash-all", (_fault("kill", "100ms", targets=all_nodes),), min_nodes=2)
    restart = _fault("restart", targets=all_nodes, node_interval="200ms")
    yield StandardEpisode("rolling-restart", (restart,))


def _await_split_write(**options: Any) -> ComponentSpec:
    """Return a slow disk that lasts for enough syncs of single records to fill a sector."""
    return _fault("slow-disk", "1500ms", delay="150ms", awaits="split-write", **options)


def _make_torn_write_all(system: System, leader: TargetName) -> StandardEpisode:
    """Return the episode in which no node can repair another's log.

    Each reads its own log a second time, before a snapshot replaces it.
    """
    all_nodes = select_all_nodes(system)
    crashes = (_fault("torn-write", "0s", targets=all_nodes), _fault("kill", "0s"))
    episode = StandardEpisode("torn-write-all", crashes, (_await_split_write(targets=all_nodes),))
    if len(system.nodes) < 3 or list_tested_services(system):
        return episode
    # Followers write in step, so all their writes can be torn at once. The leader stays down
    # in between, and returns with as few of them as possible, so that no intact log makes up.
    preparations = (
        _fault("slow-disk", "0s", delay="50ms", targets=str(leader), label="slow-leader"),
        _await_split_write(targets=OTHERS, label="slow"),
    )
    crashes_of_followers = (
        _fault("torn-write", "0s", targets=OTHERS, label="torn"),
        _fault("torn-write", "0s", label="leader"),
        _heal("slow-leader", "slow", "torn", duration="50ms"),
        _fault("kill", "0s", targets=SOME_OTHERS),
        _fault("kill", "0s", targets=OTHERS, label="witnesses"),
        _heal("witnesses", "leader", duration="100ms"),
    )
    return replace(episode, preparations=preparations, prepared_faults=crashes_of_followers)


def _list_failing_disks(system: System) -> Iterator[StandardEpisode]:
    """Yield the episodes in which no node can store anything, and all then restart.

    A node may exit or refuse requests until then, so only what it has acknowledged matters.
    """
    for call in ("write", "sync"):
        steps = (
            _fault(
                "io-error", "400ms", call=call, targets=select_all_nodes(system), label="errors"
            ),
            _heal("errors", duration="0s"),
            _fault("kill", "0s"),
        )
        yield StandardEpisode(f"failed-{call}", steps, resembles=("crash-all",), is_optional=True)


def _list_further_episodes(
    system: System, targets: Sequence[TargetName]
) -> Iterator[StandardEpisode]:
    """Yield an episode for each other fault that a system may declare. Most have one visit."""
    first = {"targets": str(targets[0])}
    prefix = f"{targets[0].service}." if targets[0].service else ""
    limits = system.capabilities.tolerated_faults

    def single(name: str, fault: ComponentSpec, min_replicas: int = 1) -> StandardEpisode:
        return StandardEpisode(name, (fault,), min_replicas=min_replicas)

    # The others have compacted what it lacks, and it is part of the first majority to return. The
    # rest of that majority then gives way to nodes that are behind, so that it has to lead.
    steps: tuple[ComponentSpec, ...] = (
        _fault("partition", "5s", awaits="snapshot", label="behind", **first),
        _fault("kill", "0s", targets=SOME_OTHERS, label="bystanders"),
        _fault("kill", "0s", targets=OTHERS, label="donors"),
        _heal("behind", "donors", duration="100ms"),
        _fault("kill", "0s", targets=OTHERS),
        _heal("bystanders", duration="100ms"),
    )
    yield StandardEpisode("far-behind", steps, min_replicas=2)
    # What coordinates the replicas restarts while one of them is out.
    if coordinators := select_other_services(system):
        steps = (
            _fault("partition", "100ms", **first),
            _fault("kill", "0s", targets=coordinators, label="coordinators"),
            _heal("coordinators", duration="500ms"),
        )
        yield StandardEpisode(
            "two-services", steps, min_replicas=2, resembles=("isolate", "crash", "crash-all")
        )
    # A leader that keeps a follower may take that for a quorum.
    minority: Any = f"{prefix}minority"
    if [name.word for name in targets[:2]] in (["leader", "follower"], list(RANKS[:2])):
        minority = {TOGETHER: [str(name) for name in targets[:2]]}
    yield single("isolate-minority", _fault("partition", "2s", targets=minority), 5)
    cut = _select_partial_cuts(system, targets)
    yield single("partial-partition", _fault("partition", "1s", failovers=2.5, **cut), 3)
    if not isinstance(system, ExternalSystem):  # TCP would hide all of this from a program.
        effects = {"loss": 0.1, "duplicate": 0.3, "reorder": 0.3, "delay": "20ms", "jitter": "20ms"}
        yield single(
            "lossy-links", _fault("packet", "2s", targets="all", clients=False, **effects), 2
        )
    yield single("reset", _fault("reset", **first))

    # A lease that is measured on the wall clock outlasts the failover.
    step = _format(limits.get("bump-clock", NO_LIMIT).max_clock_step or DEFAULT_CLOCK_STEP)
    step_back = _fault("bump-clock", "100ms", delta=f"-{step}", **first)
    isolation = (_fault("partition", "1s"),) if count_nodes(system) > 1 else ()
    yield StandardEpisode("clock-back", (step_back, *isolation))
    step = _format(limits.get("strobe-clock", NO_LIMIT).max_clock_step or 200 * MS)
    yield single("clock-strobe", _fault("strobe-clock", delta=step, **first))

    yield single("transfer", _fault("transfer", targets=f"{prefix}follower"), 2)
    if isinstance(system, ExternalSystem) and system.capabilities.maintenance_tasks:
        task = system.capabilities.maintenance_tasks[0]
        yield single("maintenance", _fault("maintenance", task=task, **first))
    yield single("move-shards", _fault("move-shards"))
    yield single("membership", _fault("membership", **first), 3)
    yield single("replace", _fault("replace", **first), 3)
    yield single("wipe", _fault("kill", wipe=True, **first), 3)
    yield single("silent-wipe", _fault("kill", silent_wipe=True, **first), 3)

    yield single("full-disk", _fault("fill-disk", **first))
    # A node that ignores a failed sync loses the data only when it restarts.
    io_error = _fault("io-error", **first, **_select_files(limits.get("io-error", NO_LIMIT)))
    yield single("io-error", io_error)
    yield single("corrupt", _fault("corrupt", **first), 3)
    # The damage may last, so this comes last.
    limit = limits.get("corrupt-file", NO_LIMIT)
    mode = {"mode": limit.modes[0]} if limit.modes else {}
    damage = _fault("corrupt-file", targets=f"{prefix}one", **_select_files(limit), **mode)
    yield single("corrupt-file", damage, 3)


def _select_partial_cuts(system: System, targets: Sequence[TargetName]) -> dict[str, Any]:
    """Return the options with which some nodes lose each other, while another reaches them all.

    Followers may never talk to each other. If the leader is unknown, there are therefore two
    visits, which together cut a link of every node.
    """
    ends = list(map(str, targets[:2]))
    if ends in (["leader", "follower"], list(RANKS[:2])):
        return {"links": [ends]}
    if ends == ["leader"]:  # The system does not report its followers.
        return {"links": [["leader", RANKS[1]]]}
    replicas = list_replicas(system)
    inner = list(replicas[1:-1])
    cuts = [{end: inner} | {node: [end] for node in inner} for end in (replicas[0], replicas[-1])]
    return {"targets": {ONE_OF: cuts}}


def select_other_services(system: System) -> str | dict[str, list[str]]:
    """Return the target for the managers or the other services of a system, or ""."""
    if others := list_tested_services(system)[1:]:
        return {TOGETHER: others}
    return "manager" if system.managers and "manager" in system.roles else ""


def _select_files(limit: FaultLimit) -> dict[str, str]:
    return {"files": limit.files[0]} if limit.files else {}


def _format(duration: float) -> str:
    rounded: Nanos = max(1, round(duration / MS)) * MS
    return format_duration(rounded).replace(" ", "")


def list_standard_episodes(system: System, targets: Sequence[TargetName]) -> list[StandardEpisode]:
    """Return all episodes in order, including those that the system does not tolerate.

    `targets` are the roles, ranks or nodes that an episode visits unless it names its own.
    """
    return [
        *_list_core_episodes(system, targets),
        *_list_failing_disks(system),
        *_list_further_episodes(system, targets),
    ]
