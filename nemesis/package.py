"""Nemesis packages, which combine a fault with its schedule, and their composition."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from random import Random
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.apps.intercept.steps import STEP_TRIGGER_PREFIX
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import OptionCode, OptionError, convert_options, options_type
from weaklink.harness.contracts.nemesis import (
    TRIGGER_NODE,
    Action,
    ActionPlan,
    ActionResult,
    AwaitCommand,
    ClusterView,
    ConnectionFault,
    DirectedLink,
    DropLinks,
    HealLinks,
    Nemesis,
    RunAdminOp,
    ShapeLinks,
    StartCommand,
    StartNode,
    find_fault_kind,
)
from weaklink.harness.generator import FOREVER
from weaklink.harness.generator.base import IgnoresEvents
from weaklink.harness.generator.threads import PackageThread
from weaklink.harness.generator.timing import TimeLimit
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, NEMESIS, Op
from weaklink.harness.injection.triggers import PROGRAM_VERBS, ScheduleOptions, trigger_verb
from weaklink.nemesis import target
from weaklink.nemesis.final_heals import FinalHeals
from weaklink.nemesis.leadership import TRANSFER
from weaklink.nemesis.membership import BEGIN_MOVE
from weaklink.nemesis.options import FaultDefinition, FaultOptions

# The faults that use only these actions neither touch a node nor ask the cluster for a change.
_NodelessAction = DropLinks | ShapeLinks | ConnectionFault | HealLinks | StartCommand | AwaitCommand


class NemesisPackage(Struct, frozen=True):
    """A fault with its schedule, built from one entry of a plan's `nemesis` list.

    `generator` emits the ops that start and stop the fault. `final_generator` heals it at the end
    of the run.
    """

    name: str
    nemesis: Nemesis
    generator: Any
    final_generator: Any


# Returns the ops of one injection, given its start op, duration and stop op.
FaultCycle = Callable[[Op, Nanos, Op], Iterable[Any]]


def default_fault_cycle(start_op: Op, duration: Nanos, stop_op: Op) -> Iterable[Any]:
    """Return the ops that start a fault, and stop it `duration` after the start completes."""
    return start_op, gen.sleep(duration), stop_op


def build_package(
    factory: Callable[[Any], FaultDefinition],
    entry: Mapping[str, Any],
    rng: Random,
    interval: Nanos,
    name: str,
) -> NemesisPackage:
    """Build and schedule a built-in fault.

    Args:
        factory: The fault's entry in `nemesis.REGISTRY`.
        entry: The fault's options, as the plan has them.
        rng: The source of the schedule's randomness.
        interval: The plan's `nemesis_interval`.
        name: The name of this fault in the history.

    Raises:
        OptionErrors: If options are invalid.
        OptionError: If the schedule does not suit the fault.
    """
    options_class = options_type(factory)
    assert options_class is not None and issubclass(options_class, FaultOptions)
    options = convert_options(options_class, entry)
    schedule = options.effective_schedule()
    targets = options.effective_targets()
    return schedule_fault(factory(options), schedule, targets, rng, interval, name)


def schedule_fault(
    fault: FaultDefinition,
    schedule: ScheduleOptions,
    targets: Any,
    rng: Random,
    interval: Nanos,
    name: str,
) -> NemesisPackage:
    """Combine `fault` with a generator that starts and stops it according to `schedule`.

    Args:
        fault: The nemesis, and the names of its start and stop operations. The nemesis may define
            `fault_cycle`, which returns the operations of one injection, and `default_duration`,
            which applies if the plan gives none.
        schedule: When to inject the fault, and for how long.
        targets: The plan's `targets` option. Each injection picks one of its alternatives.
        rng: The source of the schedule's randomness.
        interval: The mean time between injections, unless `schedule` sets one.
        name: The name of this fault in the history.

    Raises:
        OptionError: If the schedule lacks an option that this fault needs.
    """
    cycle: FaultCycle = getattr(fault.nemesis, "fault_cycle", default_fault_cycle)
    default_duration: Nanos | None = getattr(fault.nemesis, "default_duration", None)
    max_duration = FOREVER if default_duration is None else default_duration
    start_ops = (
        _make_nemesis_op(fault.start_f, {"package": name, "targets": alternative})
        for alternative in target.cycle_targets(targets, rng)
    )
    stop_op = _make_nemesis_op(fault.stop_f, {"package": name})
    if schedule.trigger is UNSET and target.has_trigger_node(targets):
        raise OptionError(
            ("targets",), f"{TRIGGER_NODE} requires a `trigger`", OptionCode.MISSING_KEY
        )
    if schedule.trigger is not UNSET:
        duration = _require_duration(schedule, default_duration, "trigger")
        ops = _schedule_on_trigger(start_ops, stop_op, schedule, duration, rng, cycle)
    elif schedule.start_time is not None:
        duration = schedule.duration or max_duration
        every = schedule.every or None
        if every and every <= _require_duration(schedule, default_duration, "every"):
            raise OptionError(("every",), "must be longer than `duration`", OptionCode.OUT_OF_RANGE)
        ops = _schedule_at_fixed_times(
            start_ops, stop_op, schedule.start_time, duration, every, cycle
        )
    else:
        mean_gap = schedule.interval or interval
        ops = _schedule_randomly(start_ops, stop_op, mean_gap, rng, max_duration, cycle)
    generator = gen.to_generator(ops)
    if schedule.until:
        limited = TimeLimit(generator, schedule.until, deadline=schedule.until)
        generator = gen.concat(limited, stop_op)
    return NemesisPackage(name, fault.nemesis, PackageThread(generator, name), stop_op)


def _make_nemesis_op(f: str, value: Mapping[str, Any]) -> Op:
    return Op(-1, -1, NEMESIS, INFO, f, value)


def _require_duration(schedule: ScheduleOptions, default: Nanos | None, needed_by: str) -> Nanos:
    """Return the fault's `duration` option, or else `default`."""
    duration = schedule.duration or default
    if duration is None:
        message = "requires `duration`, how long the fault lasts"
        if needed_by == "every":
            message += "; for random times and durations, use `interval` instead"
        raise OptionError((needed_by,), message, OptionCode.MISSING_KEY)
    return duration


def _schedule_on_trigger(
    start_ops: Iterator[Op],
    stop_op: Op,
    schedule: ScheduleOptions,
    duration: Nanos,
    rng: Random,
    cycle: FaultCycle,
) -> Iterator[Any]:
    """Yield the steps that inject a fault whenever a triggering event occurs.

    Events that occur while the fault is active are ignored. The operation that starts the fault
    records the event and its time.

    Args:
        start_ops: Supplies the operation that starts each injection.
        stop_op: The operation that heals the fault.
        schedule: The fault's options, which name the triggering events.
        duration: How long each injection lasts.
        rng: The source of randomness.
        cycle: Returns the steps of one injection, given `(start op, duration, stop op)`.
    """
    triggers = schedule.trigger_names()
    not_before = schedule.not_before

    def get_trigger(event: Op) -> str:
        return str(event.value[0] if event.f == "role" else event.value)

    def is_trigger(event: Op) -> bool:
        return get_trigger(event) in triggers and event.time >= (not_before or 0)

    def inject(start_op: Op, event: Op) -> Iterable[Any]:
        trigger = get_trigger(event)
        node = str(event.node)
        description = event.observed or (
            f"becomes {trigger}" if event.f == "role" else f"says {trigger}"
        )
        targets = target.bind_trigger_node(start_op.value["targets"], node)
        trigger_fields = {
            "targets": targets,
            "trigger": f"{node} {description}",
            "trigger_time": event.time,
        }
        # Wait at least a nanosecond, so that the same fault at a fixed time also follows the
        # trigger. A simulated program is suspended until its fault is injected, so it must not wait
        # for a timer.
        is_program = trigger_verb(trigger) in PROGRAM_VERBS or trigger.startswith(
            STEP_TRIGGER_PREFIX
        )
        min_delay = 0 if is_program else 1
        delay = schedule.trigger_delay or min_delay
        start_op = replace(start_op, value=start_op.value | trigger_fields)
        return gen.sleep(delay), *cycle(start_op, duration, stop_op)

    for start_op in start_ops:
        if schedule.interval:
            yield gen.sleep(round(schedule.interval * rng.uniform(0.5, 1.5)))
        yield gen.when(is_trigger, partial(inject, start_op))
        if not_before is not UNSET:
            return


class _RepeatedInjection(IgnoresEvents, frozen=True):
    """An injection that is due at the time `at`. It is polled once the previous one has ended."""

    at: Nanos
    start_op: Op
    make_cycle: Callable[[Op], Iterable[Any]]

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Wait until the injection is due, or record in its start op how late it is."""
        start_op = self.start_op
        if ctx.time > self.at:
            start_op = replace(start_op, value=start_op.value | {"delay": ctx.time - self.at})
        return gen.concat(gen.until(self.at), *self.make_cycle(start_op)).op(ctx)


def _schedule_at_fixed_times(
    start_ops: Iterator[Op],
    stop_op: Op,
    at: Nanos,
    duration: Nanos,
    every: Nanos | None,
    cycle: FaultCycle,
) -> Iterator[Any]:
    """Yield the steps that inject a fault at time `at`, and optionally repeat it."""
    yield from (gen.until(at), *cycle(next(start_ops), duration, stop_op))
    while every is not None:
        at += every
        yield _RepeatedInjection(at, next(start_ops), lambda op: cycle(op, duration, stop_op))


def _schedule_randomly(
    start_ops: Iterator[Op],
    stop_op: Op,
    mean_gap: Nanos,
    rng: Random,
    max_duration: Nanos,
    cycle: FaultCycle,
) -> Iterator[Any]:
    """Yield the steps that inject a fault again and again, at random intervals."""
    for start_op in start_ops:
        gap, duration = (round(mean_gap * rng.uniform(0.5, 1.5)) for _ in range(2))
        yield from (gen.sleep(gap), *cycle(start_op, min(duration, max_duration), stop_op))


def find_isolated_nodes(
    nodes: Sequence[NodeId], dropped_links: Collection[DirectedLink]
) -> frozenset[NodeId]:
    """Return the nodes that cannot exchange messages with a majority, counting themselves.

    >>> find_isolated_nodes(["n1", "n2", "n3"], [("n1", "n2"), ("n1", "n3")])
    frozenset({'n1'})
    """

    def count_reachable(node: NodeId) -> int:
        return sum(
            (node, peer) not in dropped_links and (peer, node) not in dropped_links
            for peer in nodes
        )

    majority = len(nodes) // 2 + 1
    return frozenset(node for node in nodes if count_reachable(node) < majority)


class CompositeNemesis:
    """Combines several nemeses, and routes each op to the package that it names.

    Each package sees the nodes that any package has isolated or corrupted.
    """

    def __init__(self, nemeses: Mapping[str, Nemesis]) -> None:
        self._nemeses = nemeses
        self.required_actions = frozenset(
            action for nemesis in nemeses.values() for action in nemesis.required_actions
        )
        self.required_operations = frozenset(
            f for nemesis in nemeses.values() for f in nemesis.required_operations
        )
        link_effects: list[frozenset[str]] = [
            getattr(nemesis, "disturbs", frozenset()) for nemesis in nemeses.values()
        ]
        self.disturbs: frozenset[str] = frozenset().union(*link_effects)
        self._dropped_links: dict[str, Sequence[DirectedLink]] = {}  # Active partitions, by tag.
        self._planned_cuts: dict[str, Sequence[DirectedLink]] = {}  # Being applied, by package.

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionPlan:
        """Return the actions for `op`, as planned by the nemesis that `op` names.

        If `op` targets one service, that nemesis sees only the service's nodes.
        """
        service, local_target = target.split_service(op.value.get("targets"))
        if service:
            view = view.for_service(service)
            op = replace(op, value={**op.value, "targets": local_target})
        partitions = (*self._dropped_links.values(), *self._planned_cuts.values())
        links = {link for partition in partitions for link in partition}
        corrupted = frozenset[NodeId]().union(
            *(getattr(nemesis, "corrupted_nodes", ()) for nemesis in self._nemeses.values())
        )
        view = replace(view, isolated=find_isolated_nodes(view.nodes, links), corrupted=corrupted)
        planned = self._nemeses[op.value["package"]].plan_actions(op, view, rng)
        if isinstance(planned, Sequence):
            cuts = (action for action in planned if isinstance(action, DropLinks))
            self._planned_cuts[op.value["package"]] = [link for cut in cuts for link in cut.links]
        return planned

    def are_related(self, first: Op, second: Op) -> bool:
        """Return whether one of two operations must complete before the other one is planned."""
        for op, other in ((first, second), (second, first)):
            if op.f == "restore":  # It needs all nodes to stay down until they have the backup.
                actions = self._nemeses[other.value["package"]].required_actions
                is_nodeless = all(issubclass(action, _NodelessAction) for action in actions)
                return not actions or not is_nodeless  # Custom faults list none.
        subject = self._find_admin_subject(first)
        return subject is not None and subject == self._find_admin_subject(second)

    def _find_admin_subject(self, op: Op) -> str | None:
        """Return what `op` asks the cluster to change, if anything."""
        nemesis = self._nemeses[op.value["package"]]
        kind = find_fault_kind(op.f)
        # A fault that stops nodes does so on time, and replaces the members when it heals.
        stops_nodes = StartNode in nemesis.required_actions and kind and op.f in kind.start_ops
        if stops_nodes or not nemesis.required_operations:
            return None
        if TRANSFER in nemesis.required_operations:
            return "leader"
        return "shards" if BEGIN_MOVE in nemesis.required_operations else "members"

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Return the completion of the fault operation `op`, given its actions' results.

        The work is delegated to the nemesis that owns `op`. This method also keeps track of which
        network links are cut.
        """
        self._planned_cuts.pop(op.value["package"], None)
        for action, result in zip(actions, results, strict=True):
            if isinstance(action, DropLinks) and result.applied:
                self._dropped_links[action.tag] = action.links
            elif isinstance(action, HealLinks) and result.applied:
                self._dropped_links.pop(action.tag, None)
        return self._nemeses[op.value["package"]].complete_op(op, actions, results)


def _heal_order(package: NemesisPackage) -> tuple[bool, bool]:
    """Return the sort key that orders the healing of faults at the end of a run.

    Faults that need an admin operation, such as adding a member back, are healed last. As a
    tiebreaker, faults that restart nodes are healed first.
    """
    actions = package.nemesis.required_actions
    return RunAdminOp in actions, StartNode not in actions


def compose_packages(packages: Sequence[NemesisPackage]) -> NemesisPackage:
    """Combine packages with distinct names into one, in which they run concurrently.

    Faults that need the system's cooperation to heal are healed last, when no other fault can block
    them. Nodes are restarted before members are added back.
    """
    heal_order = sorted(packages, key=_heal_order)
    nemeses = {package.name: package.nemesis for package in packages}
    assert len(nemeses) == len(packages), "package names must be unique"
    return NemesisPackage(
        "+".join(nemeses),
        CompositeNemesis(nemeses),
        gen.any(*[package.generator for package in packages]),
        FinalHeals(
            tuple(package.final_generator for package in heal_order),
            frozenset(
                name for name, nemesis in nemeses.items() if RunAdminOp in nemesis.required_actions
            ),
        ),
    )
