"""The standard test: the episodes that `nemesis: standard` stands for."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import MS, SECOND, Nanos, format_duration
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import NO_FAULT, ComponentSpec
from weaklink.nemesis.episodes.visits import list_default_targets, list_tested_services
from weaklink.nemesis.targets import ONE_OF, OTHERS, SOME_OTHERS, TOGETHER, TargetName
from weaklink.nemesis.tolerance import NO_LIMIT, FaultLimit

ONE_CLIENT = "one-client"
POWER_FAILURE = "power-failure"  # To exclude this episode is to exclude all that cut the power.
DEFAULT_CLIENT_TIMEOUT = SECOND
DEFAULT_CLOCK_STEP = 30 * SECOND  # It outlasts the leases of most systems.


class StandardEpisode(Struct, frozen=True):
    """An episode of the standard test.

    Attributes:
        name: Its name in plans and reports.
        faults: Its faults, without which it is left out.
        preparations: Faults that precede them, if they can be injected, to widen a race.
        min_nodes: The fewest nodes on which it makes sense.
        min_replicas: The same for the nodes of the first service.
    """

    name: str
    faults: tuple[ComponentSpec, ...]
    preparations: tuple[ComponentSpec, ...] = ()
    min_nodes: int = 1
    min_replicas: int = 1


def _fault(name: str, duration: str = "", **options: Any) -> ComponentSpec:
    return ComponentSpec(name, {**options, "duration": duration} if duration else options)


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


def _list_core_episodes(system: System) -> Iterator[StandardEpisode]:
    """Yield the episodes that visit each node or role, and those that hit all nodes."""
    timeout = DEFAULT_CLIENT_TIMEOUT
    if isinstance(system, ExternalSystem):
        timeout = system.client_settings.timeout
    # A node that forwards a request gives up a little before its client does.
    lag = {"delay": _format(0.9 * timeout), "clients": False}
    all_nodes = select_all_nodes(system)

    # What is wrong without concurrency, or without faults, is the easiest to debug.
    yield StandardEpisode(ONE_CLIENT, (_fault(NO_FAULT, "500ms", concurrency=1),))
    yield StandardEpisode("no-faults", (_fault(NO_FAULT, "1s"),))
    # An old leader runs beside a new one, and its clients stay with it.
    yield StandardEpisode("isolate", (_fault("partition", "2s"),), min_nodes=2)
    # It returns while its clients still wait for updates that the others have replaced, and while
    # it is close enough to catch up without a snapshot. The latency leaves requests at every stage.
    brief_partition = _fault("partition", "50ms")
    latency = _fault("slow", "300ms", delay="40ms", clients=False)
    yield StandardEpisode("isolate-briefly", (brief_partition,), (latency,), min_nodes=2)
    # It wakes up with requests waiting, just after it was replaced.
    yield StandardEpisode("pause", (_fault("pause", "500ms"),))
    # Replies come too late, so that requests are repeated although they took effect.
    slow_inbound = _fault("slow", _format(1.2 * timeout), direction="inbound", **lag)
    yield StandardEpisode("slow-replica", (slow_inbound,), min_nodes=2)
    # It dies with updates that no other node has.
    slow_outbound = _fault("slow", "500ms", direction="outbound", **lag)
    preparations = (slow_outbound,) if count_nodes(system) > 1 else ()
    yield StandardEpisode("crash", (_fault("kill", "200ms"),), preparations)
    # It recovers from a damaged log, and has much to catch up on.
    slow_disk = _fault("slow-disk", "700ms", delay="300ms")
    yield StandardEpisode("torn-write", (_fault("torn-write", "2s"),), (slow_disk,))
    # It is behind, perhaps with a longer log, and is part of the first majority to return.
    yield StandardEpisode(
        "stale-candidate", (_fault("partition", "1ms"), *_KILL_OTHERS), min_nodes=2
    )
    # No node has more than what it has synced, and the others' disks stall. It returns last.
    slow_disks = (
        _fault("slow-disk", "200ms", delay="50ms"),
        _fault("slow-disk", "500ms", delay="2s", targets=OTHERS),
    )
    power_cuts = (_fault("lose-unsynced", "0s"), _fault("lose-unsynced", "100ms", targets=OTHERS))
    yield StandardEpisode(POWER_FAILURE, power_cuts, slow_disks)
    # No node can repair another's log, and each reads its own again before a snapshot replaces it.
    all_slow = _fault("slow-disk", "700ms", delay="300ms", targets=all_nodes)
    crashes = (_fault("torn-write", "100ms", targets=all_nodes), _fault("kill", "100ms"))
    yield StandardEpisode("torn-write-all", crashes, (all_slow,))
    # No node has more than what it has handed to the operating system.
    yield StandardEpisode("crash-all", (_fault("kill", "200ms", targets=all_nodes),), min_nodes=2)
    restart = _fault("restart", targets=all_nodes, node_interval="500ms")
    yield StandardEpisode("rolling-restart", (restart,))


def _list_further_episodes(system: System) -> Iterator[StandardEpisode]:
    """Yield an episode for each other fault that a system may declare. Most have one visit."""
    targets = list_default_targets(system)
    first = {"targets": str(targets[0])}
    prefix = f"{targets[0].service}." if targets[0].service else ""
    limits = system.capabilities.tolerated_faults

    def single(name: str, fault: ComponentSpec, min_replicas: int = 1) -> StandardEpisode:
        return StandardEpisode(name, (fault,), min_replicas=min_replicas)

    # The others have compacted what it lacks, and it is part of the first majority to return.
    long_partition = _fault("partition", "6s", **first)
    yield StandardEpisode("far-behind", (long_partition, *_KILL_OTHERS), min_replicas=2)
    # A leader that keeps a follower may take that for a quorum.
    minority: Any = f"{prefix}minority"
    if [name.word for name in targets[:2]] == ["leader", "follower"]:
        minority = {TOGETHER: [str(name) for name in targets[:2]]}
    yield single("isolate-minority", _fault("partition", "2s", targets=minority), 5)
    cut = _select_partial_cuts(system, targets)
    yield single("partial-partition", _fault("partition", "2s", **cut), 3)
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

    Followers may never talk to each other. Without roles there are therefore two visits, which
    together cut a link of every node.
    """
    if list(map(str, targets[:2])) == ["leader", "follower"]:
        return {"links": [["leader", "follower"]]}
    replicas = list_replicas(system)
    inner = list(replicas[1:-1])
    cuts = [{end: inner} | {node: [end] for node in inner} for end in (replicas[0], replicas[-1])]
    return {"targets": {ONE_OF: cuts}}


def _select_files(limit: FaultLimit) -> dict[str, str]:
    return {"files": limit.files[0]} if limit.files else {}


def _format(duration: float) -> str:
    rounded: Nanos = max(1, round(duration / MS)) * MS
    return format_duration(rounded).replace(" ", "")


def list_standard_episodes(system: System) -> list[StandardEpisode]:
    """Return all episodes in order, including those that the system does not tolerate."""
    return [*_list_core_episodes(system), *_list_further_episodes(system)]
