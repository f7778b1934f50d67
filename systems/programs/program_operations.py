"""Run the steps with which a plan forms and operates a program's cluster."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from typing import Any

from msgspec import json

from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.base.json_path import PathNotFoundError, parse_body, select_path
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath
from weaklink.harness.clients.request_rendering import (
    PLACEHOLDER_PATTERN,
    check_placeholders,
    format_text,
    pair_with_paths,
    render_text,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import ClusterContext
from weaklink.harness.interfaces.external_system import format_client_error
from weaklink.harness.interfaces.system import check_node
from weaklink.systems.programs.cluster_steps import (
    CONTACT,
    LEADER,
    TARGET,
    ClusterStep,
    ClusterSteps,
    list_steps,
)
from weaklink.systems.programs.placeholders import (
    REDEFINABLE_NAMES,
    NodePlaceholders,
    PlaceholderValues,
)
from weaklink.systems.programs.program_options import ProgramOptions

# An operation is identified by the path of its option.
FORM = ("form",)
JOIN = ("join",)
EACH_START = ("on_each_start",)
POST_START = ("post_start",)
FIND = ("membership", "find")
LEAVE = ("membership", "leave")
BEFORE_START = ("membership", "before_start")
AFTER_START = ("membership", "after_start")
TRANSFER = ("transfer",)

_SENT_TO_CONTACT = (FIND, LEAVE, BEFORE_START, TRANSFER)  # Other requests go to the target.
_ABOUT_CLUSTER = (FORM, POST_START)  # All nodes share the values that these capture.
_RUN_ONCE = (FORM, JOIN, POST_START)
_RESUMED = (*_RUN_ONCE, BEFORE_START, AFTER_START)  # A retry skips the steps that have succeeded.
_ALL_NODES = ""  # The owner of shared values.

# Sends a step to a node, and returns the response's body or the command's output.
StepSender = Callable[
    [ClusterStep, NodeId, PlaceholderValues, ClusterContext | None], Awaitable[str]
]


class StepFailedError(Exception):
    """A step did not succeed."""


class StepRefusedError(StepFailedError):
    """A node answered a request with an error."""


class _NotFoundError(StepFailedError):
    """A step's output lacks what its `match` or `capture` looks for."""


class ProgramOperations:
    """The cluster operations of one program, and the values that they have captured.

    Args:
        options: The program's description.
        nodes: The names of its nodes.
        placeholders: The placeholders of its nodes.
        send: Performs one step.
        get_values: Returns the mapping in which to keep each node's captured values.
    """

    def __init__(
        self,
        options: ProgramOptions,
        nodes: Sequence[NodeId],
        placeholders: NodePlaceholders,
        send: StepSender,
        get_values: Callable[[], dict[str, Any]],
    ) -> None:
        self._options = options
        self._nodes = nodes
        self._placeholders = placeholders
        self._send = send
        self._get_values = get_values
        self._written = _collect_operations(options)
        self._steps = {path: list_steps(option) for path, option in self._written.items()}
        if options.membership and options.membership.after_start is None:
            self._steps[AFTER_START] = self._steps[JOIN]
        self._finished_steps = defaultdict[tuple[OptionPath, NodeId], int](int)
        self._mismatches: dict[OptionPath, str] = {}
        self._setup_node: NodeId = ""  # The node that accepted the latest request of `post_start`.
        self.captured_names = self._list_captured_names(self._steps)
        self.shared_names = self._list_captured_names(_ABOUT_CLUSTER)

    def _list_captured_names(self, operations: Collection[OptionPath]) -> list[str]:
        steps = (step for operation in operations for step in self._steps.get(operation, ()))
        return [name for step in steps for name in step.list_captured_names()]

    def list_host_commands(self) -> list[Sequence[str | int]]:
        """Return the commands that run on a node's host."""
        return [step.command for steps in self._steps.values() for step in steps if step.node]

    def locate_steps(self) -> dict[OptionPath, ClusterStep]:
        """Return the steps that are written as mappings, by the paths of their options."""
        steps: dict[OptionPath, ClusterStep] = {}
        for operation, option in self._written.items():
            written: list[tuple[OptionPath, object]] = pair_with_paths(operation, option)
            steps |= {path: step for path, step in written if isinstance(step, ClusterStep)}
        return steps

    def asks_target_to_leave(self) -> bool:
        """Return whether a removal sends a request to its target. A command needs only its host."""
        return any(step.node == TARGET and not step.command for step in self._steps.get(LEAVE, ()))

    def names_leader(self, operation: OptionPath) -> bool:
        """Return whether a step of an operation goes to the leader, or has its placeholders."""
        steps = self._steps[operation]
        names = {*_list_placeholders(steps), *(step.node for step in steps)}
        return any(name.partition("_")[0] == LEADER for name in names - set(self.captured_names))

    def find_errors(self, names: Collection[str], nodes: Sequence[NodeId]) -> Iterator[OptionError]:
        """Yield the errors in the steps. `names` are the placeholders of a node's command."""
        known = [*names, *self.captured_names]
        leader_names = [name.replace(CONTACT, LEADER) for name in names if name.startswith(CONTACT)]
        reserved = {*names, *leader_names} - REDEFINABLE_NAMES
        for operation, option in self._written.items():
            has_leader = self._options.role and operation not in (FORM, JOIN, EACH_START)
            available = [*known, *leader_names] if has_leader else known
            places = [TARGET, CONTACT, LEADER] if has_leader else [TARGET, CONTACT]
            written: list[tuple[OptionPath, object]] = pair_with_paths(operation, option)
            if len({isinstance(step, ClusterStep) for _, step in written}) > 1:
                yield OptionError(operation, "expected one command, or a list of steps")
            for path, step in written:
                if not isinstance(step, ClusterStep):
                    yield from check_placeholders(path, step, available)
                    continue
                yield from step.check_templates(path, available)
                if step.node and not self._seeks_leader(operation, step):
                    yield from check_node((*path, "node"), step.node, [*nodes, *places])
                for name in sorted(reserved.intersection(step.list_captured_names())):
                    message = f"{{{name}}} is a placeholder already: capture it under another name"
                    yield OptionError(path, message, OptionCode.CONFLICT)
        yield from self._check_new_members(nodes)

    def _seeks_leader(self, operation: OptionPath, step: ClusterStep) -> bool:
        """Return whether a step goes to one node after another, until one accepts it."""
        if operation != POST_START or step.command:
            return False
        return not step.node or (step.node == LEADER and not self._options.role)

    def _check_new_members(self, nodes: Sequence[NodeId]) -> Iterator[OptionError]:
        """Yield an error if nodes always join through the same node, which may be the new one."""
        membership = self._options.membership
        if membership is None:
            return
        steps = [*self._steps[BEFORE_START], *self._steps[AFTER_START]]
        used = _list_placeholders([steps, membership.command or self._options.command])
        named = (used | {step.node for step in steps}).intersection(nodes)
        if len(named) == 1 and len(nodes) > 1:
            message = (
                f"new members join through {min(named)}, which may itself leave: "
                "use `node: contact` and {contact} instead of its name"
            )
            yield OptionError(("membership",), message, OptionCode.CONFLICT)

    def get_captured(self, node: NodeId = _ALL_NODES) -> dict[str, Any]:
        """Return the captured values that apply to `node`. Those not captured yet are empty."""
        values = self._get_values()
        empty = dict.fromkeys(self.captured_names, "")
        return {**empty, **values.get(_ALL_NODES, {}), **values.get(node, {})}

    async def find_member(self, node: NodeId, cluster: ClusterContext) -> bool:
        """Return whether `membership.find` finds `node`. Raises an exception if its step fails."""
        try:
            await self.run(FIND, node, cluster)
        except _NotFoundError:
            if (FIND, node) not in self._finished_steps:  # It never matched, so show the output.
                raise
            for operation in (BEFORE_START, AFTER_START):  # The next join starts over.
                self._finished_steps.pop((operation, node), None)
            return False
        return True

    async def run(
        self, operation: OptionPath, node: NodeId, cluster: ClusterContext | None
    ) -> None:
        """Run the steps of an operation whose target is `node`, or raise StepFailedError."""
        steps = self._steps.get(operation, [])
        first = self._finished_steps[operation, node] if operation in _RESUMED else 0
        found_names = set(self._list_captured_names([FIND]))
        found_names -= set(self._list_captured_names([operation]))
        for index, step in enumerate(steps[first:], first):
            if found_names & _list_placeholders(step):  # A member's ID changes when it rejoins.
                await self.run(FIND, node, cluster)
            captured = await self._run_step(operation, step, node, cluster)
            owner = _ALL_NODES if operation in _ABOUT_CLUSTER else node
            self._get_values().setdefault(owner, {}).update(captured)
            self._finished_steps[operation, node] = index + 1
            self._mismatches.pop(operation, None)

    async def _run_step(
        self, operation: OptionPath, step: ClusterStep, node: NodeId, cluster: ClusterContext | None
    ) -> dict[str, Any]:
        name = ".".join(map(str, operation))
        values = {**self._placeholders.by_node[node], **self.get_captured(node)}
        seeks_leader = self._seeks_leader(operation, step)
        places = {TARGET: node}
        if cluster:
            values |= self._placeholders.describe_cluster(node, cluster)
            places[CONTACT] = cluster.contact
        if cluster and cluster.leader:
            places[LEADER] = cluster.leader
        elif (step.node == LEADER and not seeks_leader) or _list_placeholders(step) - values.keys():
            raise StepFailedError(f"{name}: no node reports being the leader")

        is_for_contact = operation in _SENT_TO_CONTACT and not step.command
        place = step.node or (CONTACT if is_for_contact else TARGET)
        try:
            if seeks_leader:
                output = await self._send_to_any_node(step, values, cluster)
            else:
                output = await self._send(step, places.get(place, place), values, cluster)
        except Exception as error:
            problem = f"{name}: {format_client_error(error)}"
            # A step such as an initialization succeeds only once, which would hide the error.
            if operation in _RESUMED and operation in self._mismatches:
                problem += f"; in an earlier attempt, {self._mismatches[operation]}"
            raise StepFailedError(problem) from error
        try:
            return capture_values(step, output, values)
        except (_NotFoundError, PathNotFoundError) as error:
            self._mismatches[operation] = str(error)
            if isinstance(error, _NotFoundError):
                raise _NotFoundError(f"{name}: {error}") from None
            raise StepFailedError(f"{name}: {error}") from None

    async def _send_to_any_node(
        self, step: ClusterStep, values: PlaceholderValues, cluster: ClusterContext | None
    ) -> str:
        """Send a request to the next node while they answer with errors. Return its response."""
        refusals = []
        for node in sorted(self._nodes, key=lambda node: node != self._setup_node):
            try:
                output = await self._send(step, node, values, cluster)
            except StepRefusedError as refusal:
                refusals.append(str(refusal).removesuffix(": "))
            else:
                self._setup_node = node
                return output
        raise StepRefusedError("; ".join(refusals))


def capture_values(step: ClusterStep, output: str, values: PlaceholderValues) -> dict[str, Any]:
    """Return what a step's `match` and `capture` take from its output.

    Raises:
        StepFailedError: If they find nothing.
        PathNotFoundError: If a path does not fit the output.

    >>> step = ClusterStep(command=["members"], match="(?P<id>.) at {node}$")
    >>> capture_values(step, "7 at n1", {"node": "n1"})
    {'id': '7'}
    """
    sample = truncate_middle(output.strip(), 600)
    escaped = {name: re.escape(format_text(value)) for name, value in values.items()}
    pattern = render_text(step.match, escaped)
    found = re.search(pattern, output, re.MULTILINE)
    if found is None:
        raise _NotFoundError(f"`{pattern}` does not match {sample!r}")
    captured: dict[str, Any] = found.groupdict("")
    for name, template in step.capture.items():
        path = render_text(template, values)
        value = select_path(parse_body(output)[0], path)
        if value is None or value is False or value == []:
            raise _NotFoundError(f"`{path}` finds nothing in {sample!r}")
        captured[name] = value
    return captured


def _collect_operations(options: ProgramOptions) -> Mapping[OptionPath, ClusterSteps | None]:
    operations: dict[OptionPath, ClusterSteps | None] = {
        FORM: options.form,
        JOIN: options.join,
        EACH_START: options.on_each_start,
        POST_START: options.post_start,
        TRANSFER: options.transfer,
    }
    if membership := options.membership:
        operations[FIND] = membership.find
        operations[LEAVE] = membership.leave
        operations[BEFORE_START] = membership.before_start
        operations[AFTER_START] = membership.after_start
    for task, steps in options.maintenance.items():
        operations["maintenance", task] = steps
    return operations


def _list_placeholders(template: object) -> set[str]:
    matches = PLACEHOLDER_PATTERN.finditer(json.encode(template).decode())
    return {match["name"] for match in matches if match["name"]}
