"""The catalog of faults: one `FaultType` for each, which says what the fault does.

Other code asks a type a question, and keeps no list of names:

    if fault.type.node_effect in (NodeEffect.DELAYED, NodeEffect.PAUSED): ...

`get_fault_type` finds the type of an entry of a plan, and `find_recorded_type` that of an operation
in a history. The catalog imports no fault, so checkers and reports can read it cheaply.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from enum import Enum, auto
from functools import lru_cache
from typing import Any

from msgspec import Struct
from msgspec.structs import replace


class FaultScope(Enum):
    """What a fault acts on."""

    LINKS = auto()
    NODES = auto()  # All of its targets at once.
    NODES_IN_TURN = auto()  # All of its targets, one after the other.
    CLUSTER = auto()  # It may choose among its targets, or have none.

    @property
    def is_per_node(self) -> bool:
        """Whether the fault must reach each of its targets."""
        return self in (FaultScope.NODES, FaultScope.NODES_IN_TURN)


class NodeEffect(Enum):
    """What happens to the nodes that a fault hits."""

    NONE = auto()
    DELAYED = auto()  # They run, but their threads, timers or writes may fall behind.
    ISOLATED = auto()
    PAUSED = auto()
    DOWN = auto()
    RESTARTED = auto()  # They restart when the fault starts or ends, and run in between.
    ABSENT = auto()  # They are no longer members.
    UNKNOWN = auto()

    @property
    def takes_node_out(self) -> bool:
        """Whether the other nodes must do without it while the fault lasts."""
        return self in (NodeEffect.ISOLATED, NodeEffect.PAUSED, NodeEffect.DOWN, NodeEffect.ABSENT)


class DataEffect(Enum):
    """What happens to the data that the nodes have stored."""

    NONE = auto()
    LOSES_UNSYNCED = auto()
    DAMAGES = auto()  # A node restarts with damaged files.
    ERASES = auto()  # A node loses everything, but only after it has left the cluster.
    ERASES_SILENTLY = auto()  # A node loses synced data, and stays a member.
    ROLLS_BACK = auto()  # The whole cluster returns to an earlier state, on purpose.
    UNKNOWN = auto()


class FaultDuration(Enum):
    """For how long a fault disturbs the system."""

    INSTANT = auto()  # It is over once it has been applied.
    UNTIL_HEALED = auto()  # If it is never healed, it lasts to the end of the run.
    REVERSIBLE = auto()  # Until it is healed. If it never is, it was a permanent change.
    LASTING = auto()  # Only while it is applied or undone. In between, the system must work.

    @property
    def needs_heal(self) -> bool:
        """Whether a fault that is never healed stays active."""
        return self is FaultDuration.UNTIL_HEALED


class AdminRequest(Enum):
    """What a fault asks the system to do when it starts."""

    NONE = auto()
    TASK = auto()  # The fault's report has a reason only if the task has failed.
    CHANGE = auto()  # Of members, leader or shards. It is also skipped if it would be unsafe.


class HostNeed(Enum):
    """What a machine must offer to inject a fault into a live program."""

    LINK_CONTROL = auto()  # Relays, or else network namespaces with nftables.
    RELAYS = auto()
    CLOCK_SHIMS = auto()
    WRITE_TRACKING = auto()  # FUSE, or else seccomp.


class Tolerance(Enum):
    """Which systems are expected to tolerate a fault, so that `fuzz` generates it."""

    STANDARD = auto()  # All that do not say otherwise.
    DECLARED = auto()  # Those that declare it. For a program, the plan can.
    SPECIAL = auto()  # A plan cannot declare it.


class RequiredEvidence(Struct, frozen=True):
    """What shows that a fault had an effect.

    Attributes:
        counters: The driver's counters, of which at least one must be nonzero. `unused` counts
            links that the program never uses, and `synced` counts files that had nothing to lose
            because the program had synced them.
        if_missing: Completes the sentence "the fault was applied but ...".
    """

    counters: tuple[str, ...]
    if_missing: str


class FaultType(Struct, frozen=True, kw_only=True):
    """What one fault does. No field has a default, so a new fault answers every question.

    Attributes:
        name: Its name in plans, and in the declarations of systems.
        kind: Its name in the reports of a history. The faults of one kind share their `stop_op`.
        factory: The function that defines it, which is imported when a plan uses it. It is "" if
            the catalog offers no fault of this name to plans.
        start_op: The nemesis operation that starts it.
        stop_op: The nemesis operation that heals it.
        scope: What it acts on.
        node_effect: What happens to its nodes.
        data_effect: What happens to their data.
        duration: For how long it disturbs the system.
        request: What it asks the system to do.
        is_background: Whether it may last for a whole run, while every node keeps serving.
        disturbs_if_skipped: Whether it may have acted although it reports that it was not applied,
            as when a removal times out.
        evidence: What shows that it had an effect, or None if it is confirmed when it starts.
        needs: What a machine must offer to inject it into a live program.
        tolerance: Which systems are expected to tolerate it.
        limits: The fields of `FaultLimit` that apply to it, apart from those that apply to all.
        caveat: If many correct systems do not claim to tolerate it, completes "the plan ...".
        color: The color of its kind in plots.
    """

    name: str
    kind: str
    factory: str
    start_op: str
    stop_op: str
    scope: FaultScope
    node_effect: NodeEffect
    data_effect: DataEffect
    duration: FaultDuration
    request: AdminRequest
    is_background: bool
    disturbs_if_skipped: bool
    evidence: RequiredEvidence | None
    needs: frozenset[HostNeed]
    tolerance: Tolerance
    limits: tuple[str, ...]
    caveat: str
    color: str

    @property
    def moves_clocks(self) -> bool:
        """Whether it changes the wall clocks of its nodes."""
        return self.kind == "clock"

    @property
    def acts_on_disks(self) -> bool:
        """Whether it needs control of its nodes' disks or files."""
        return self.kind == "disk"


# Network faults

PARTITION = FaultType(
    name="partition",
    kind="partition",
    factory="weaklink.nemesis.faults.network:partition_fault",
    start_op="start-partition",
    stop_op="stop-partition",
    scope=FaultScope.LINKS,
    node_effect=NodeEffect.ISOLATED,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=RequiredEvidence(("dropped", "unused"), "dropped no message"),
    needs=frozenset({HostNeed.LINK_CONTROL}),
    tolerance=Tolerance.STANDARD,
    limits=(),
    caveat="",
    color="#E9DCA0",
)
PACKET = FaultType(
    name="packet",
    kind="packet",
    factory="weaklink.nemesis.faults.network:packet_fault",
    start_op="start-packet",
    stop_op="stop-packet",
    scope=FaultScope.LINKS,
    node_effect=NodeEffect.NONE,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=True,
    disturbs_if_skipped=False,
    evidence=RequiredEvidence(
        ("delayed", "lost", "duplicated", "reordered", "unused"),
        "did not delay, drop, duplicate or reorder any message",
    ),
    needs=frozenset({HostNeed.LINK_CONTROL}),
    tolerance=Tolerance.STANDARD,
    limits=(),
    caveat="",
    color="#D1E8A0",
)
RESET = FaultType(
    name="reset",
    kind="reset",
    factory="weaklink.nemesis.faults.connection_reset:reset_fault",
    start_op="start-reset",
    stop_op="stop-reset",
    scope=FaultScope.LINKS,
    node_effect=NodeEffect.NONE,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=RequiredEvidence(("connections",), "found no open connection"),
    needs=frozenset({HostNeed.RELAYS}),
    tolerance=Tolerance.DECLARED,
    limits=(),
    caveat="",
    color="#F2CE8F",
)

# Process faults

KILL = FaultType(
    name="kill",
    kind="kill",
    factory="weaklink.nemesis.faults.membership:kill_fault",
    start_op="kill",
    stop_op="start",
    scope=FaultScope.NODES,
    node_effect=NodeEffect.DOWN,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=None,
    needs=frozenset(),
    tolerance=Tolerance.STANDARD,
    limits=(),
    caveat="",
    color="#E9A4A0",
)
WIPE = replace(
    KILL, name="wipe", factory="", data_effect=DataEffect.ERASES, tolerance=Tolerance.DECLARED
)
SILENT_WIPE = replace(WIPE, name="silent-wipe", data_effect=DataEffect.ERASES_SILENTLY)
PAUSE = FaultType(
    name="pause",
    kind="pause",
    factory="weaklink.nemesis.faults.process:pause_fault",
    start_op="pause",
    stop_op="resume",
    scope=FaultScope.NODES,
    node_effect=NodeEffect.PAUSED,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=None,
    needs=frozenset(),
    tolerance=Tolerance.STANDARD,
    limits=(),
    caveat="",
    color="#A0B1E9",
)
STALL = FaultType(
    name="stall",
    kind="stall",
    factory="weaklink.nemesis.faults.stall:stall_fault",
    start_op="start-stall",
    stop_op="stop-stall",
    scope=FaultScope.NODES,
    node_effect=NodeEffect.DELAYED,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=True,
    disturbs_if_skipped=False,
    evidence=RequiredEvidence(
        ("stalls",), "stalled no thread: lower its `one_in`, or let it last longer"
    ),
    needs=frozenset(),
    tolerance=Tolerance.SPECIAL,
    limits=(),
    caveat="",
    color="#C5D0F2",
)

# An operator's actions

RESTART = FaultType(
    name="restart",
    kind="restart",
    factory="weaklink.nemesis.faults.rolling_restart:restart_fault",
    start_op="restart",
    stop_op="restarted",
    scope=FaultScope.NODES_IN_TURN,
    node_effect=NodeEffect.DOWN,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=None,
    needs=frozenset(),
    tolerance=Tolerance.STANDARD,
    limits=(),
    caveat="",
    color="#E9B9A0",
)
UPGRADE = FaultType(
    name="upgrade",
    kind="upgrade",
    factory="weaklink.nemesis.faults.rolling_restart:upgrade_fault",
    start_op="upgrade",
    stop_op="roll-back",
    scope=FaultScope.NODES_IN_TURN,
    node_effect=NodeEffect.RESTARTED,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.LASTING,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=True,
    evidence=None,
    needs=frozenset(),
    tolerance=Tolerance.SPECIAL,
    limits=(),
    caveat="",
    color="#A0E9B4",
)
REPLACE = FaultType(
    name="replace",
    kind="replace",
    factory="weaklink.nemesis.faults.replace_node:replace_fault",
    start_op="replace",
    stop_op="replaced",
    scope=FaultScope.NODES_IN_TURN,
    node_effect=NodeEffect.DOWN,
    data_effect=DataEffect.ERASES,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=None,
    needs=frozenset(),
    tolerance=Tolerance.DECLARED,
    limits=(),
    caveat="",
    color="#D9A0E9",
)
RESTORE = FaultType(
    name="restore",
    kind="restore",
    factory="weaklink.nemesis.faults.backup_restore:restore_fault",
    start_op="backup",
    stop_op="restore",
    scope=FaultScope.CLUSTER,
    node_effect=NodeEffect.RESTARTED,
    data_effect=DataEffect.ROLLS_BACK,
    duration=FaultDuration.LASTING,
    request=AdminRequest.TASK,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=RequiredEvidence(("restored",), "restored no node"),
    needs=frozenset(),
    tolerance=Tolerance.SPECIAL,
    limits=(),
    caveat="",
    color="#C8C2B4",
)
EXEC = FaultType(
    name="exec",
    kind="exec",
    factory="weaklink.nemesis.faults.exec_command:exec_fault",
    start_op="exec",
    stop_op="await-exec",
    scope=FaultScope.CLUSTER,
    node_effect=NodeEffect.NONE,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=None,
    needs=frozenset(),
    tolerance=Tolerance.SPECIAL,
    limits=(),
    caveat="",
    color="#BFD9E9",
)
MEMBERSHIP = FaultType(
    name="membership",
    kind="membership",
    factory="weaklink.nemesis.faults.membership:membership_fault",
    start_op="shrink",
    stop_op="grow",
    scope=FaultScope.CLUSTER,
    node_effect=NodeEffect.ABSENT,
    data_effect=DataEffect.ERASES,
    duration=FaultDuration.REVERSIBLE,
    request=AdminRequest.CHANGE,
    is_background=False,
    disturbs_if_skipped=True,
    evidence=None,
    needs=frozenset(),
    tolerance=Tolerance.DECLARED,
    limits=(),
    caveat="",
    color="#ACA0E9",
)
TRANSFER = FaultType(
    name="transfer",
    kind="transfer",
    factory="weaklink.nemesis.faults.leadership:transfer_fault",
    start_op="start-transfer",
    stop_op="stop-transfer",
    scope=FaultScope.CLUSTER,
    node_effect=NodeEffect.NONE,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.INSTANT,
    request=AdminRequest.CHANGE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=None,
    needs=frozenset(),
    tolerance=Tolerance.DECLARED,
    limits=(),
    caveat="",
    color="#C9C2F0",
)
MAINTENANCE = FaultType(
    name="maintenance",
    kind="maintenance",
    factory="weaklink.nemesis.faults.maintenance:maintenance_fault",
    start_op="start-maintenance",
    stop_op="stop-maintenance",
    scope=FaultScope.CLUSTER,
    node_effect=NodeEffect.NONE,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.INSTANT,
    request=AdminRequest.TASK,
    is_background=True,
    disturbs_if_skipped=False,
    evidence=None,
    needs=frozenset(),
    tolerance=Tolerance.DECLARED,
    limits=(),
    caveat="",
    color="#CFE0A8",
)
MOVE_SHARDS = FaultType(
    name="move-shards",
    kind="move-shards",
    factory="weaklink.nemesis.faults.membership:move_shards_fault",
    start_op="start-move",
    stop_op="stop-move",
    scope=FaultScope.CLUSTER,
    node_effect=NodeEffect.NONE,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.CHANGE,
    is_background=False,
    disturbs_if_skipped=True,
    evidence=None,
    needs=frozenset(),
    tolerance=Tolerance.SPECIAL,
    limits=(),
    caveat="",
    color="#E9C3A0",
)

# Clock faults

BUMP_CLOCK = FaultType(
    name="bump-clock",
    kind="clock",
    factory="weaklink.nemesis.faults.clock:bump_clock_fault",
    start_op="bump-clock",
    stop_op="reset-clock",
    scope=FaultScope.NODES,
    node_effect=NodeEffect.DELAYED,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=True,
    disturbs_if_skipped=False,
    evidence=RequiredEvidence(("moved_ms",), "moved no clock"),
    needs=frozenset({HostNeed.CLOCK_SHIMS}),
    tolerance=Tolerance.DECLARED,
    limits=("max_clock_step",),
    caveat="moves clocks",
    color="#A0E9E3",
)
STROBE_CLOCK = FaultType(
    name="strobe-clock",
    kind="clock",
    factory="weaklink.nemesis.faults.clock:strobe_clock_fault",
    start_op="strobe-clock",
    stop_op="reset-clock",
    scope=FaultScope.NODES,
    node_effect=NodeEffect.DELAYED,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=True,
    disturbs_if_skipped=False,
    evidence=RequiredEvidence(("moved_ms",), "moved no clock"),
    needs=frozenset({HostNeed.CLOCK_SHIMS}),
    tolerance=Tolerance.DECLARED,
    limits=("max_clock_step",),
    caveat="moves clocks",
    color="#A0E9E3",
)

# Disk faults

SLOW_DISK = FaultType(
    name="slow-disk",
    kind="disk",
    factory="weaklink.nemesis.faults.disk:slow_disk_fault",
    start_op="slow-disk",
    stop_op="heal-disk",
    scope=FaultScope.NODES,
    node_effect=NodeEffect.DELAYED,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=True,
    disturbs_if_skipped=False,
    evidence=RequiredEvidence(("slowed",), "slowed no sync"),
    needs=frozenset({HostNeed.WRITE_TRACKING}),
    tolerance=Tolerance.DECLARED,
    limits=(),
    caveat="",
    color="#99F2E2",
)
FILL_DISK = FaultType(
    name="fill-disk",
    kind="disk",
    factory="weaklink.nemesis.faults.disk:fill_disk_fault",
    start_op="fill-disk",
    stop_op="heal-disk",
    scope=FaultScope.NODES,
    node_effect=NodeEffect.DELAYED,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=RequiredEvidence(("refused",), "rejected no write"),
    needs=frozenset({HostNeed.WRITE_TRACKING}),
    tolerance=Tolerance.DECLARED,
    limits=(),
    caveat="",
    color="#99F2E2",
)
IO_ERROR = FaultType(
    name="io-error",
    kind="disk",
    factory="weaklink.nemesis.faults.disk:io_error_fault",
    start_op="io-error",
    stop_op="heal-disk",
    scope=FaultScope.NODES,
    node_effect=NodeEffect.DELAYED,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=RequiredEvidence(("failed",), "failed no call: check its `files` and `call`"),
    needs=frozenset({HostNeed.WRITE_TRACKING}),
    tolerance=Tolerance.DECLARED,
    limits=("files",),
    caveat="injects I/O errors",
    color="#99F2E2",
)
LOSE_UNSYNCED = FaultType(
    name="lose-unsynced",
    kind="disk",
    factory="weaklink.nemesis.faults.disk:lose_unsynced_fault",
    start_op="lose-unsynced",
    stop_op="heal-disk",
    scope=FaultScope.NODES,
    node_effect=NodeEffect.DOWN,
    data_effect=DataEffect.LOSES_UNSYNCED,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=RequiredEvidence(
        ("lost", "synced", "undone"), "lost no record: all data was synced before every kill"
    ),
    needs=frozenset({HostNeed.WRITE_TRACKING}),
    tolerance=Tolerance.DECLARED,
    limits=(),
    caveat="drops unsynced writes",
    color="#99F2E2",
)
TORN_WRITE = FaultType(
    name="torn-write",
    kind="disk",
    factory="weaklink.nemesis.faults.disk:torn_write_fault",
    start_op="torn-write",
    stop_op="heal-disk",
    scope=FaultScope.NODES,
    node_effect=NodeEffect.DOWN,
    data_effect=DataEffect.LOSES_UNSYNCED,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=RequiredEvidence(
        ("torn", "synced"), "tore no record: all data was synced before every kill"
    ),
    needs=frozenset({HostNeed.WRITE_TRACKING}),
    tolerance=Tolerance.DECLARED,
    limits=(),
    caveat="tears writes",
    color="#99F2E2",
)
CORRUPT = FaultType(
    name="corrupt",
    kind="disk",
    factory="weaklink.nemesis.faults.disk:corrupt_fault",
    start_op="corrupt",
    stop_op="heal-disk",
    scope=FaultScope.NODES,
    node_effect=NodeEffect.DOWN,
    data_effect=DataEffect.ERASES,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=True,
    evidence=RequiredEvidence(("damaged",), "damaged no record"),
    needs=frozenset(),
    tolerance=Tolerance.SPECIAL,
    limits=(),
    caveat="damages files",
    color="#99F2E2",
)
CORRUPT_LAST = replace(
    CORRUPT, name="corrupt-last", factory="", data_effect=DataEffect.ERASES_SILENTLY
)
CORRUPT_FILE = FaultType(
    name="corrupt-file",
    kind="disk",
    factory="weaklink.nemesis.faults.file_corruption:corrupt_file_fault",
    start_op="corrupt-file",
    stop_op="heal-disk",
    scope=FaultScope.NODES,
    node_effect=NodeEffect.DOWN,
    data_effect=DataEffect.DAMAGES,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=RequiredEvidence(
        ("damaged",), "damaged no file: check its `files`, and that `{data}` has data"
    ),
    needs=frozenset(),
    tolerance=Tolerance.DECLARED,
    limits=("files", "modes"),
    caveat="damages files",
    color="#99F2E2",
)

# Faults whose factories apps/ registers. Their histories can be checked without it.

HTTP = FaultType(
    name="http",
    kind="http",
    factory="",
    start_op="start-http",
    stop_op="stop-http",
    scope=FaultScope.LINKS,
    node_effect=NodeEffect.NONE,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=RequiredEvidence(
        ("requests",),
        "affected no request (only decoded HTTP with its links, method and path is recognized)",
    ),
    needs=frozenset({HostNeed.RELAYS}),
    tolerance=Tolerance.SPECIAL,
    limits=(),
    caveat="",
    color="#F2CE8F",
)
STEP = FaultType(
    name="step",
    kind="step",
    factory="",
    start_op="start-step",
    stop_op="stop-step",
    scope=FaultScope.CLUSTER,
    node_effect=NodeEffect.UNKNOWN,
    data_effect=DataEffect.NONE,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=None,
    needs=frozenset({HostNeed.RELAYS}),
    tolerance=Tolerance.SPECIAL,
    limits=(),
    caveat="",
    color="#F2CE8F",
)

# Faults that Weaklink does not define

# A user's function; see faults/custom.py.
CUSTOM = FaultType(
    name="fault",
    kind="fault",
    factory="",
    start_op="start-fault",
    stop_op="stop-fault",
    scope=FaultScope.CLUSTER,
    node_effect=NodeEffect.UNKNOWN,
    data_effect=DataEffect.UNKNOWN,
    duration=FaultDuration.REVERSIBLE,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=None,
    needs=frozenset(),
    tolerance=Tolerance.SPECIAL,
    limits=(),
    caveat="",
    color="#E9A0D8",
)
# Any other operation in a history of another tool; see recorded/imported.py.
IMPORTED = FaultType(
    name="nemesis",
    kind="nemesis",
    factory="",
    start_op="",
    stop_op="",
    scope=FaultScope.CLUSTER,
    node_effect=NodeEffect.UNKNOWN,
    data_effect=DataEffect.UNKNOWN,
    duration=FaultDuration.UNTIL_HEALED,
    request=AdminRequest.NONE,
    is_background=False,
    disturbs_if_skipped=False,
    evidence=None,
    needs=frozenset(),
    tolerance=Tolerance.SPECIAL,
    limits=(),
    caveat="",
    color="#E9DCA0",
)

# The order decides which faults `fuzz` draws with a given seed.
FAULT_TYPES: dict[str, FaultType] = {
    fault.name: fault
    for fault in (
        PARTITION,
        KILL,
        PAUSE,
        PACKET,
        RESTART,
        RESET,
        MEMBERSHIP,
        REPLACE,
        WIPE,
        TRANSFER,
        MAINTENANCE,
        MOVE_SHARDS,
        UPGRADE,
        RESTORE,
        EXEC,
        STALL,
        BUMP_CLOCK,
        STROBE_CLOCK,
        SLOW_DISK,
        FILL_DISK,
        LOSE_UNSYNCED,
        TORN_WRITE,
        IO_ERROR,
        CORRUPT,
        CORRUPT_LAST,
        CORRUPT_FILE,
        SILENT_WIPE,
        HTTP,
        STEP,
    )
}
# Other names that a plan may use for a fault. Reports repeat the name that the plan used.
FAULT_ALIASES = {"slow": PACKET.name}
# The options that change what a fault does. The first that is set selects the type.
# Systems declare it, but the fault keeps its own operations.
_TYPES_BY_OPTION = {
    KILL.name: {"silent_wipe": SILENT_WIPE, "wipe": WIPE},
    CORRUPT.name: {"last": CORRUPT_LAST, "silent_wipe": SILENT_WIPE},
}


def list_fault_names(predicate: Callable[[FaultType], bool]) -> tuple[str, ...]:
    """Return the names of the types that satisfy `predicate`, in the order of the catalog.

    >>> list_fault_names(lambda fault: fault.data_effect is DataEffect.LOSES_UNSYNCED)
    ('lose-unsynced', 'torn-write')
    """
    return tuple(name for name, fault in FAULT_TYPES.items() if predicate(fault))


STANDARD_FAULTS = list_fault_names(lambda fault: fault.tolerance is Tolerance.STANDARD)
# The faults that a program or a database can declare.
PROGRAM_FAULTS = list_fault_names(lambda fault: fault.tolerance is not Tolerance.SPECIAL)


def get_fault_type(name: str, options: Mapping[str, Any] | None = None) -> FaultType:
    """Return the type of a plan's entry, or of a declared fault. Other names are `CUSTOM`.

    >>> get_fault_type("kill", {"wipe": True}).data_effect.name, get_fault_type("slow").name
    ('ERASES', 'packet')
    >>> get_fault_type("mine:flood") is CUSTOM
    True
    """
    for option, fault in _TYPES_BY_OPTION.get(name, {}).items():
        if options and options.get(option):
            return fault
    return FAULT_TYPES.get(FAULT_ALIASES.get(name, name), CUSTOM)


def get_declared_name(name: str, options: Mapping[str, Any]) -> str:
    """Return the name under which a system declares whether it tolerates a plan's fault.

    >>> get_declared_name("slow", {}), get_declared_name("kill", {"silent_wipe": True})
    ('packet', 'silent-wipe')
    """
    fault = get_fault_type(name, options)
    return name if fault is CUSTOM else fault.name


@lru_cache(maxsize=1024)
def find_recorded_type(f: str, package: str = "") -> FaultType:
    """Return the type of the fault that a history's operation `f` starts or ends.

    The name of its nemesis `package` decides between types that share the operation. A history
    does not record a fault's options, so a `kill` with a wipe is a `KILL`.

    >>> find_recorded_type("shrink").name, find_recorded_type("heal-disk", "torn-write-2").name
    ('membership', 'torn-write')
    >>> find_recorded_type("kill-db") is IMPORTED
    True
    """
    candidates = (FAULT_TYPES.get(_remove_number(package), CUSTOM), CUSTOM, *FAULT_TYPES.values())
    return next((fault for fault in candidates if f in (fault.start_op, fault.stop_op)), IMPORTED)


def get_fault_name(kind: str, f: str, package: str) -> str:
    """Return the plan's word for a fault, given its kind, start operation and package name.

    >>> get_fault_name("packet", "packet", "slow-2"), get_fault_name("disk", "slow-disk", "")
    ('slow', 'slow-disk')
    >>> get_fault_name(CUSTOM.kind, "start-fault", "kill_two-3")
    'kill_two'
    """
    if kind == CUSTOM.kind and package:
        return _remove_number(package)
    alias = package.partition("-")[0]
    if FAULT_ALIASES.get(alias) == kind:
        return alias
    known = find_fault_kind(f)
    return f if known and f in known.start_ops and len(known.start_ops) > 1 else kind


def _remove_number(package: str) -> str:
    """Return the name of a nemesis package, without the number that makes it unique."""
    return re.sub(r"-\d+$", "", package)


class FaultKind(Struct, frozen=True):
    """The operations of a history that belong together: each end heals every start.

    Attributes:
        name: The `kind` of the faults.
        start_ops: The nemesis operations that start one of them.
        end_ops: The nemesis operations that end it.
    """

    name: str
    start_ops: tuple[str, ...]
    end_ops: tuple[str, ...]


@lru_cache(maxsize=256)
def find_fault_kind(f: str) -> FaultKind | None:
    """Return the kind of fault that the nemesis operation `f` starts or ends, if any.

    >>> find_fault_kind("reset-clock").start_ops
    ('bump-clock', 'strobe-clock')
    """
    fault = find_recorded_type(f)
    if fault is IMPORTED:
        return None
    start_ops = [other.start_op for other in FAULT_TYPES.values() if other.kind == fault.kind]
    return FaultKind(fault.kind, tuple(sorted({fault.start_op, *start_ops})), (fault.stop_op,))
