"""Network faults: partitions, and delayed, lost, duplicated or reordered packets."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from random import Random
from typing import Any, ClassVar

from msgspec import UNSET, UnsetType

from weaklink.harness.base.durations import MS, Nanos, format_duration
from weaklink.harness.base.options import Duration, OptionCode, OptionError, Probability
from weaklink.harness.history.op import Op
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import (
    CLIENTS,
    CUT,
    DELAY,
    Action,
    ActionResult,
    ClusterView,
    DirectedLink,
    DropLinks,
    HealLinks,
    ShapeLinks,
)
from weaklink.nemesis.faults import fault_report
from weaklink.nemesis.faults.links import (
    LinkResolver,
    SelectedLinks,
    describe_directed_links,
    explain_no_links,
)
from weaklink.nemesis.faults.options import FaultDefinition, FaultOptions
from weaklink.nemesis.runtime.link_selector import LinkDirection, LinkTargets, NodeGroups, NodePairs
from weaklink.nemesis.runtime.triggers import LINK_DELAY, FailoverMultiple
from weaklink.nemesis.targets import PairsTarget, Target, decode_target


class LinkNemesis:
    """A fault that is one action on the links that `resolver` selects."""

    kind: str
    required_operations: frozenset[str] = frozenset()

    def __init__(self, resolver: LinkResolver) -> None:
        self.resolver = resolver
        self._is_active = False
        self._target: Target | None = None
        self._selected = SelectedLinks()
        self._skip_reason = ""

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Return the action that starts or heals the fault, or none if it does not apply."""
        tag = fault_report.get_package_name(op)
        if op.f.startswith("stop"):
            return [HealLinks(tag)] if self._is_active else []
        if self._is_active:
            self._skip_reason = f"the previous {self.kind} fault is still active"
            return []
        self._target = decode_target(op.value)
        self._selected = self.resolver.resolve(self._target, view, rng)
        if not self._selected.links:
            self._skip_reason = explain_no_links(self._target, view)
            return []
        return [self._make_action(tag, self._selected.links)]

    def _make_action(self, tag: str, links: tuple[DirectedLink, ...]) -> Action:
        """Return the action that starts this fault on `links`, and that `tag` heals later."""
        raise NotImplementedError

    def _describe(self, selected: SelectedLinks) -> str:
        return selected.description

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Return the history entry that completes the network fault operation `op`.

        `results` are the outcomes of the operation's `actions`. If the operation started the fault,
        the entry names the affected links. If the operation healed the fault, the entry counts the
        affected messages.
        """
        applied = any(result.applied for result in results)
        if op.f.startswith("stop"):
            if applied:
                self._is_active = False
            targets = self._selected.nodes if results else ()
            return fault_report.complete_stop(op, self.kind, results, targets=targets)

        if applied:
            self._is_active = True
        return fault_report.complete_start(
            op,
            self.kind,
            results,
            targets=self._selected.nodes,
            description=self._describe(self._selected),
            skip_reason=self._skip_reason,
            blocked=self._selected.grudge,
            groups=self._selected.groups,
            max_link_delay=_find_max_link_delay(actions),
        )


def _find_max_link_delay(actions: Sequence[Action]) -> Nanos | None:
    """Return the longest delay that a fault adds between nodes, or None if there is no bound."""
    match actions:
        case [DropLinks() | ShapeLinks() as fault] if all(CLIENTS in link for link in fault.links):
            return 0
        case [ShapeLinks() as shape] if not shape.loss and not shape.reorder:
            return shape.delay + shape.jitter
    return None


class PartitionNemesis(LinkNemesis):
    """Drops all messages on the selected links."""

    kind = "partition"
    required_actions: frozenset[type] = frozenset({DropLinks, HealLinks})
    disturbs = frozenset({CUT})

    def _make_action(self, tag: str, links: tuple[DirectedLink, ...]) -> Action:
        return DropLinks(tag, links)


class PacketNemesis(LinkNemesis):
    """Applies `effects`, which are keyword arguments of `ShapeLinks`, to the selected links."""

    kind = "packet"
    required_actions: frozenset[type] = frozenset({ShapeLinks, HealLinks})

    def __init__(self, resolver: LinkResolver, effects: Mapping[str, Any]) -> None:
        super().__init__(resolver)
        self._planned_effects = effects
        self._effects = dict(effects)
        effect_names = {
            DELAY if name == "jitter" else name for name, amount in effects.items() if amount
        }
        self.disturbs = frozenset(effect_names)

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Return the action that starts or heals the fault, with any delay that `op` asks for."""
        self._effects = dict(self._planned_effects)
        if LINK_DELAY in op.value:
            self._effects["delay"] = op.value[LINK_DELAY]
        return super().plan_actions(op, view, rng)

    def _make_action(self, tag: str, links: tuple[DirectedLink, ...]) -> Action:
        return ShapeLinks(tag, links, **self._effects)

    def _describe(self, selected: SelectedLinks) -> str:
        scope = selected.description
        if isinstance(self._target, PairsTarget):  # Show that a round trip has the effects twice.
            scope = describe_directed_links(selected.links)
        return f"{scope}: {describe_effects(self._effects)}"


def describe_effects(effects: Mapping[str, Any]) -> str:
    """Describe packet effects for a report, such as "delay 50 ms ± 10 ms, loss 10%"."""
    parts = []
    delay = effects.get("delay", 0)
    jitter = effects.get("jitter", 0)
    if jitter:
        parts.append(f"delay {format_duration(delay)} ± {format_duration(jitter)}")
    elif delay:
        parts.append(f"delay {format_duration(delay)}")
    parts += [
        f"{name} {effects[name]:.0%}"
        for name in ("loss", "duplicate", "reorder")
        if effects.get(name)
    ]
    if effects.get("late"):
        parts.append(f"up to {format_duration(effects['late'])} late")
    return ", ".join(parts)


class LinkFaultOptions(FaultOptions):
    """Options of a fault that affects network links.

    Attributes:
        targets: The nodes whose links are affected, as for other faults; a shape
            (`majorities-ring`, `bridge`, `one-way`); or a mapping from each node to the senders
            whose messages to it are affected.
        groups: Instead of `targets`: affect the links between different groups, such as
            `[[n1, n2, clients], [n3]]` or `[[leader, follower], [others]]`. Nodes and clients that
            are in no group are not affected.
        links: Instead of `targets`: affect the links between these pairs of nodes, roles, services
            or `clients`.
        direction: Affect only the messages to (`inbound`) or from (`outbound`) the targets, the
            first group, or the first end of each link.
        clients: Whether the links between the targets and the clients are affected too. The
            default is true, except for `partition`, shapes and mappings.
    """

    SELECTS_LINKS: ClassVar[bool] = True

    # These are the fields of `LinkSelector`. A struct cannot inherit fields from two classes.
    targets: LinkTargets | UnsetType = UNSET
    groups: NodeGroups | UnsetType = UNSET
    links: NodePairs | UnsetType = UNSET
    direction: LinkDirection | UnsetType = UNSET
    clients: bool | UnsetType = UNSET

    def create_resolver(self) -> LinkResolver:
        """Return the resolver of the links that this fault affects."""
        return LinkResolver(self.direction, self.clients)


class PartitionOptions(LinkFaultOptions):
    """Partition the network."""

    def create_resolver(self) -> LinkResolver:
        """Return a resolver that cuts the targets off together."""
        return LinkResolver(self.direction, self.clients, isolates_targets=True)


def partition_fault(options: PartitionOptions) -> FaultDefinition:
    """Define the `partition` fault, which cuts network links."""
    nemesis = PartitionNemesis(options.create_resolver())
    return FaultDefinition(nemesis, catalog.PARTITION)


class PacketOptions(LinkFaultOptions):
    """Delay, drop, duplicate or reorder messages. The default is a delay of 50 ms ± 10 ms.

    Attributes:
        delay: The mean additional latency.
        delay_failovers: In an episode without schedules, replaces `delay` with this multiple of the
            time that a failover has taken, once there has been one.
        jitter: The maximum random deviation from `delay`.
        loss: The probability that a message is dropped.
        duplicate: The probability that a message is delivered twice.
        duplicate_delay: The maximum time between a message and its duplicate.
        reorder: The probability that later messages may overtake a message.
    """

    delay: Duration | UnsetType = UNSET
    delay_failovers: FailoverMultiple | UnsetType = UNSET
    jitter: Duration | UnsetType = UNSET
    loss: Probability | UnsetType = UNSET
    duplicate: Probability | UnsetType = UNSET
    duplicate_delay: Duration | UnsetType = UNSET
    reorder: Probability | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each invalid or conflicting option of a packet fault."""
        yield from super().find_errors()
        if self.duplicate_delay is not UNSET and not self.duplicate:
            yield OptionError(("duplicate_delay",), "requires `duplicate`", OptionCode.MISSING_KEY)
        if self.delay_failovers and not (self.delay and self.is_paced):
            message = "requires `delay`, and an episode without schedules"
            yield OptionError(("delay_failovers",), message, OptionCode.MISSING_KEY)
        shape = self.link_shape()
        if not any(shape.values()):
            key = next(iter(shape))
            message = (
                "the fault has no effect, because all its values are zero. For a baseline, remove "
                "the faults from that cell of the plan's `matrix`, as in "
                f"`include: {{nemesis.0.{key}: 0, nemesis: []}}`"
            )
            yield OptionError((key,), message)
        if 0 < (self.delay or 0) + (self.jitter or 0) < MS:
            name = "delay" if self.delay else "jitter"
            yield OptionError((name,), "expected at least 1ms", OptionCode.OUT_OF_RANGE)

    def link_shape(self) -> dict[str, float]:
        """Return the configured packet effects, as keyword arguments for `ShapeLinks`.

        If none is configured, return a delay of 50 ms with 10 ms of jitter.
        """
        fields = {
            "delay": self.delay,
            "jitter": self.jitter,
            "late": self.duplicate_delay,
            "loss": self.loss,
            "duplicate": self.duplicate,
            "reorder": self.reorder,
        }
        given = {name: value for name, value in fields.items() if value is not UNSET}
        return given or {"delay": 50 * MS, "jitter": 10 * MS}


def packet_fault(options: PacketOptions) -> FaultDefinition:
    """Define the `packet` fault, which delays, drops, duplicates or reorders messages."""
    nemesis = PacketNemesis(options.create_resolver(), options.link_shape())
    return FaultDefinition(nemesis, catalog.PACKET)
