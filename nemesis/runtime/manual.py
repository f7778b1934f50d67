"""Faults that a test injects by calling methods. `Cluster` and `Simulation` share them."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from itertools import combinations, count, product
from types import TracebackType

from weaklink.harness.base.durations import parse_duration
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import FaultError, WeaklinkError, suggest_spelling
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import (
    Action,
    ActionResult,
    DirectedLink,
    DropLinks,
    HealLinks,
    KillNode,
    PauseNode,
    ResumeNode,
    ShapeLinks,
    StartNode,
)
from weaklink.nemesis.runtime.target_resolution import explain_no_match
from weaklink.nemesis.targets import TargetName, name_nodes, parse_name

Side = str | Sequence[str]  # One side of a network fault.
# How long to wait for a restarted node while other faults may keep it from becoming ready.
DEGRADED_READY_TIMEOUT_S = 5.0
NO_EFFECT_HINT = (
    "Send a request that uses these links while the fault is active. If no traffic is expected, "
    "pass require_effect=False"
)


class InjectedFault:
    """A fault that has been injected. Leaving its `with` block heals it.

    Attributes:
        description: The call that injected the fault, such as "kill(api)".
        started: When the fault was injected, in seconds.
        ended: When it was healed, or None while it is active.
        evidence: What the fault affected. For `kill` and `pause`, the number of nodes, such as
            `{"killed": 2}`. For a network fault, the counts of packets or requests, such as
            `{"dropped": 3}`, which are set when it is healed.
    """

    def __init__(
        self, description: str, started: float, heal: Callable[[InjectedFault], None]
    ) -> None:
        self.description = description
        self.started = started
        self._heal = heal
        self.ended: float | None = None
        self.evidence: dict[str, int] = {}

    def heal(self) -> None:
        """Remove the fault, unless it is already healed. Killed nodes are started again.

        Raises:
            FaultError: If a network fault affected no traffic.
            InfrastructureError: If a killed node does not become ready again.
        """
        __tracebackhide__ = True
        if self.ended is None:
            self._heal(self)

    def __enter__(self) -> InjectedFault:
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Heal the fault. If the block raised, an error from healing becomes a note."""
        __tracebackhide__ = True
        if isinstance(exc, KeyboardInterrupt):  # Ctrl-C must not wait for a restart.
            return
        try:
            self.heal()
        except WeaklinkError as error:
            if exc is None:
                raise
            exc.add_note(str(error))

    def __str__(self) -> str:
        end = ", still active" if self.ended is None else f" to {self.ended:.3f} s"
        counts = ", ".join(f"{number} {effect}" for effect, number in self.evidence.items())
        summary = f"{self.description} from {self.started:.3f} s{end}"
        return f"{summary}: {counts}" if counts else summary


class FaultInjector(ABC):
    """The methods that inject faults. Each injects its fault at once, and returns it.

    Attributes:
        faults: All faults that have been injected, in order.
    """

    def __init__(self) -> None:
        self.faults: list[InjectedFault] = []
        self._tags = (f"fault-{number}" for number in count(1))

    @property
    @abstractmethod
    def now(self) -> float:
        """The time since the start, in seconds."""

    @abstractmethod
    def _nodes_by_name(self) -> Mapping[str, Sequence[NodeId]]:
        """Return the nodes that each service, node or client stands for."""

    def _list_symbolic_names(self) -> Sequence[str]:
        """Return the roles and counts that `_select_nodes` can resolve."""
        return ()

    def _select_nodes(self, groups: Sequence[Sequence[TargetName]]) -> list[tuple[NodeId, ...]]:
        """Return the nodes of each group, or [] if a name matches none."""
        return [tuple(dict.fromkeys(name.word for name in group)) for group in groups]

    @abstractmethod
    def _apply(self, actions: Sequence[Action]) -> Sequence[ActionResult]:
        """Apply actions of one type, and return their results. Wait for started nodes."""

    def kill(self, *targets: str) -> InjectedFault:
        """Kill nodes with SIGKILL. Healing starts them again, and waits until they are ready.

        Args:
            *targets: Names of services or nodes. A service stands for all its nodes. A `Cluster`
                also accepts roles and counts, such as "leader" or "db.majority".

        Returns:
            The active fault, which is a context manager.

        Raises:
            FaultError: If a name is unknown, or a node is already down.
        """
        __tracebackhide__ = True
        description = describe_call("kill", targets)
        nodes = self._resolve(description, targets)
        fault = self._inject(description, {KillNode(node): StartNode(node) for node in nodes})
        fault.evidence = {"killed": len(nodes)}  # Each kill has been confirmed.
        return fault

    def pause(self, *targets: str) -> InjectedFault:
        """Suspend nodes, as SIGSTOP does. Their connections stay open. Healing resumes them.

        Args:
            *targets: Names of services or nodes. A service stands for all its nodes. A `Cluster`
                also accepts roles and counts, such as "leader" or "db.majority".

        Returns:
            The active fault, which is a context manager.

        Raises:
            FaultError: If a name is unknown, or a node is down or already paused.
        """
        __tracebackhide__ = True
        description = describe_call("pause", targets)
        nodes = self._resolve(description, targets)
        fault = self._inject(description, {PauseNode(node): ResumeNode(node) for node in nodes})
        fault.evidence = {"paused": len(nodes)}
        return fault

    def partition(self, *sides: Side, require_effect: bool = True) -> InjectedFault:
        """Drop all traffic between the given sides, in both directions.

        Args:
            *sides: Each is a name as for `kill`, or a list of names. A single side is
                separated from everything else, including the clients.
            require_effect: Whether healing raises FaultError if no traffic was dropped.

        Returns:
            The active fault, which is a context manager.

        Raises:
            FaultError: If a name is unknown, or this machine cannot inject the fault.
        """
        __tracebackhide__ = True
        description = describe_call("partition", sides)
        tag = next(self._tags)
        action = DropLinks(tag, self._links_between(description, sides))
        return self._inject(description, {action: HealLinks(tag)}, require_effect=require_effect)

    def delay(self, *sides: Side, by: str | float, require_effect: bool = True) -> InjectedFault:
        """Delay all traffic between the given sides, in both directions.

        Args:
            *sides: As for `partition`.
            by: The delay in each direction, such as "200ms", or a number of seconds.
            require_effect: Whether healing raises FaultError if no traffic was delayed.

        Returns:
            The active fault, which is a context manager.

        Raises:
            FaultError: If a name is unknown, or this machine cannot inject the fault.
            ValueError: If `by` is not a duration.
        """
        __tracebackhide__ = True
        description = describe_call("delay", [*sides, f"by={by}"])
        tag = next(self._tags)
        if (delay := parse_duration(by)) <= 0:
            raise FaultError(f"{description}: the delay must be positive")
        action = ShapeLinks(tag, self._links_between(description, sides), delay=delay)
        return self._inject(description, {action: HealLinks(tag)}, require_effect=require_effect)

    def heal(self) -> None:
        """Heal all active faults, the latest first.

        Raises:
            WeaklinkError: The first error from `InjectedFault.heal`, after all faults are healed.
        """
        __tracebackhide__ = True
        errors = []
        for fault in reversed(self.faults):
            try:
                fault.heal()
            except WeaklinkError as error:
                errors.append(error)
        if errors:
            raise errors[0]

    def _format_faults(self) -> list[str]:
        return [f"  fault: {fault}" for fault in self.faults]

    def _inject(
        self,
        description: str,
        undo_by_action: Mapping[Action, Action],
        require_effect: bool = False,
    ) -> InjectedFault:
        """Apply all the keys of `undo_by_action`, or none of them. Its values heal the fault."""
        __tracebackhide__ = True
        started = self.now
        undo = list(undo_by_action.values())
        results = self._apply(list(undo_by_action))
        if reasons := [result.reason for result in results if not result.applied]:
            self._apply(
                [step for step, result in zip(undo, results, strict=True) if result.applied]
            )
            raise FaultError(f"cannot inject {description}: {'; '.join(reasons)}")

        def heal(fault: InjectedFault) -> None:
            __tracebackhide__ = True
            fault.ended = self.now
            for step, result in zip(undo, self._apply(undo), strict=True):
                # A paused node that has since been killed needs no resuming.
                if not (result.applied or isinstance(step, ResumeNode)):
                    raise FaultError(f"cannot heal {description}: {result.reason}")
                if isinstance(step, HealLinks):
                    fault.evidence.update(
                        {name: count for name, count in result.evidence.items() if count}
                    )
            if require_effect and "bypassed" in fault.evidence:
                message = f"{description} missed connections that nodes made past the TCP relays"
                raise FaultError(message, code=ErrorCode.FAULT_WITHOUT_EFFECT)
            if require_effect and not fault.evidence:
                message = f"{description} had no effect, because it affected no traffic"
                raise FaultError(message, code=ErrorCode.FAULT_WITHOUT_EFFECT, hint=NO_EFFECT_HINT)

        self.faults.append(InjectedFault(description, started, heal))
        return self.faults[-1]

    def _resolve(self, description: str, side: Side) -> list[NodeId]:
        """Return the nodes that a name or a list of names stands for, without duplicates."""
        __tracebackhide__ = True
        return list(self._resolve_sides(description, [side])[0])

    def _resolve_sides(self, description: str, sides: Sequence[Side]) -> list[tuple[NodeId, ...]]:
        __tracebackhide__ = True
        groups = list(map(partial(self._parse_side, description), sides))
        selected = self._select_nodes(groups)
        if not selected:
            names = [name for group in groups for name in group]
            raise FaultError(f"{description}: {explain_no_match(names)}")
        return selected

    def _parse_side(self, description: str, side: Side) -> list[TargetName]:
        __tracebackhide__ = True
        known = {name: name_nodes(nodes) for name, nodes in self._nodes_by_name().items()}
        for name in self._list_symbolic_names():
            known.setdefault(name, (parse_name(name),))
        names = [side] if isinstance(side, str) else side
        if not names:
            raise FaultError(f"{description}: expected at least one name")
        for name in names:
            if not isinstance(name, str) or name not in known:
                hint = suggest_spelling(str(name), known) if known else "nothing has been started"
                raise FaultError(f"{description}: unknown name {name!r}; {hint}")
        return [parsed for name in names for parsed in known[name]]

    def _links_between(self, description: str, sides: Sequence[Side]) -> tuple[DirectedLink, ...]:
        """Return the links between different sides, or between a single side and the rest."""
        __tracebackhide__ = True
        if not sides:
            raise FaultError(f"{description}: expected at least one name")
        groups: list[Collection[NodeId]] = list(self._resolve_sides(description, sides))
        if len(groups) == 1:
            everything = {node for nodes in self._nodes_by_name().values() for node in nodes}
            groups.append(everything.difference(groups[0]))

        links = set()
        for first_group, second_group in combinations(groups, 2):
            for first, second in product(first_group, second_group):
                if first != second:
                    links |= {(first, second), (second, first)}
        if not links:
            raise FaultError(f"{description}: there is no link between these nodes")
        return tuple(sorted(links))


def describe_call(method: str, arguments: Sequence[Side]) -> str:
    """Format a call for messages.

    >>> describe_call("partition", ["n1", ["n2", "n3"]])
    'partition(n1, [n2, n3])'
    """
    return f"{method}({', '.join(str(argument) for argument in arguments)})".replace("'", "")
