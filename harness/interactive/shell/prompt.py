"""`weaklink shell`: an interactive prompt for sending requests and faults to a live cluster."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any, Protocol

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.run.exits import judge_exit
from weaklink.harness.base.errors import ErrorInfo, UserError
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_USAGE
from weaklink.harness.base.install_hints import require_ssh_libraries
from weaklink.harness.base.log import redacting
from weaklink.harness.base.manual import locate_page
from weaklink.harness.build import components, plan_loader
from weaklink.harness.build.packages import RunPackages
from weaklink.harness.drivers.live.blocking_cluster import THREADS_PER_CLIENT, BlockingCluster
from weaklink.harness.drivers.live.platforms.choice import (
    HostProbes,
    describe_needs,
    explain_no_partitions,
)
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.platforms.namespaces.hosts import loopback_nat_unavailable_reason
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interactive.frontend import ProtocolFrontend
from weaklink.harness.interactive.shell import fault_commands, parser, session_log
from weaklink.harness.interactive.shell.client_commands import CommandSet
from weaklink.harness.interactive.shell.session_log import ShellSessionLog
from weaklink.harness.interfaces.client_protocol import SupportsClientProtocol
from weaklink.harness.interfaces.driver import DriverConfig, SystemSpec
from weaklink.harness.interfaces.system import System, is_import_path
from weaklink.harness.interfaces.workload import omit_znode_delete
from weaklink.harness.plan.lookup import PLAN_SUFFIXES
from weaklink.harness.plan.overrides import PlanOverrides, options_from_flags
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import LOCAL_HOST_KINDS
from weaklink.harness.plan.ssh_target import parse_ssh_target
from weaklink.harness.results.repro_command import executable_name
from weaklink.nemesis.actions import CLIENTS, CUT, Action, ActionResult
from weaklink.nemesis.runtime.target_resolution import list_symbolic_names
from weaklink.systems import get_system_traits

MAX_NODES = 9
REQUEST_TIMEOUT = "3s"  # Interactive use allows a longer wait than a test.
USAGE_BY_SYSTEM = {  # Usage hints for systems that need a program to run.
    "program": f"PLAN.yaml (see {locate_page('docs/first-plan.md')})",
    "maelstrom": "maelstrom --set system.bin=./node",
}


class LineTerminal(Protocol):
    """The shell's input and output."""

    is_interactive: bool

    def read_line(self, prompt: str) -> str | None:
        """Return the next line, or None at the end of the input."""

    def write_line(self, text: str) -> None:
        """Show text. This may be called from another thread during `read_line`."""


def run_shell(
    system_or_plan: str,
    open_terminal: Callable[[Sequence[str]], LineTerminal],
    *,
    node_count: int | None,
    set_options: Sequence[str],
    hosts: str | None,
    listen: bool = False,
) -> int:
    """Start a cluster of the named system or plan, and execute commands until end of input.

    Return EXIT_USAGE if a command was invalid and the input is not a terminal, and EXIT_OK
    otherwise.

    `set_options` are the `--set KEY=VALUE` assignments, and `hosts` is the value of `--hosts`.
    `open_terminal` gets the command names, for completion. With `listen`, third-party clients can
    connect.
    """
    unshare.enter_user_namespace()  # This must happen before any thread starts.
    target = (
        _target_from_plan(system_or_plan, node_count, set_options, hosts)
        if _is_plan_path(system_or_plan)
        else _target_from_name(system_or_plan, node_count, set_options, hosts)
    )
    if not 1 <= target.spec.nodes <= MAX_NODES:
        raise UserError(f"nodes: a shell supports 1 to {MAX_NODES} nodes, not {target.spec.nodes}")

    spec = target.spec
    if not is_import_path(spec.name):
        spec = replace(spec, options={"timeout": REQUEST_TIMEOUT, **spec.options})
    system = components.build_system(spec)
    command_set = create_command_set(spec.name, system)
    if listen and not isinstance(system, SupportsClientProtocol):
        raise UserError("--listen is available only for the bundled system `zookeeper`")
    packages = RunPackages([system])
    packages.install()
    packages.activate()
    if not isinstance(target.hosts, str):
        require_ssh_libraries()

    terminal = open_terminal(parser.command_names(command_set))
    no_partition_reason = ""
    if target.hosts == "local":
        needs = describe_needs(system, target.hosts, target.driver_options)
        no_partition_reason = explain_no_partitions(needs, _probe_isolation)
    shell = InteractiveShell(target.name, command_set, system, terminal, no_partition_reason)

    config = DriverConfig(
        spec=spec,
        system=system,
        nemesis=components.build_noop_nemesis(
            frozenset() if no_partition_reason else frozenset({CUT})
        ),
        seed=time.time_ns(),
        concurrency=spec.nodes,
        pipeline=THREADS_PER_CLIENT,
        hosts=target.hosts,
        options=target.driver_options,
        judge_exit=judge_exit,
    )
    with (
        redacting(target.redact),
        BlockingCluster(config, shell.on_event, shell.on_node_error) as cluster,
    ):
        if listen:
            shell.listen(cluster)
        return shell.run(cluster)


def create_command_set(system_name: str, system: System) -> CommandSet:
    """Create the commands for a system's operations, which have any name if a user defines them."""
    is_user_defined = (
        is_import_path(system_name) or get_system_traits(system_name).plan_defines_client
    )
    return CommandSet(omit_znode_delete(system.supports), allow_unknown=is_user_defined)


class _ShellTarget(Struct, frozen=True):
    """The system that the shell starts, and the hosts that it runs on."""

    name: str
    spec: SystemSpec
    hosts: str | tuple[str, ...] = "local"
    driver_options: Mapping[str, Any] = {}
    redact: Callable[[str], str] = str


def _is_plan_path(name: str) -> bool:
    return name.endswith(PLAN_SUFFIXES) or "/" in name


def _target_from_plan(
    path: str, node_count: int | None, set_options: Sequence[str], hosts: str | None
) -> _ShellTarget:
    """Return the system and hosts for a shell to start, as configured in a plan file."""
    nodes_override = () if node_count is None else (f"nodes={node_count}",)
    plans = plan_loader.build_plans_without_kernel(
        [path], PlanOverrides(set_options=(*set_options, *nodes_override), hosts=hosts)
    )
    if len(plans) != 1:
        raise UserError(f"{path}: a shell needs exactly one plan, but found {len(plans)}")
    built = plans[0]
    plan = built.plan
    return _ShellTarget(
        plan.name,
        built.spec,
        plan.hosts,
        plan.driver_options,
        SecretRedactor(plan).redact,
    )


def _target_from_name(
    name: str, node_count: int | None, set_options: Sequence[str], hosts: str | None
) -> _ShellTarget:
    """Return the system and hosts for a shell to start, given a system name and the flags."""
    options = options_from_flags(set_options, "system", name)
    if name in USAGE_BY_SYSTEM and not options:
        raise UserError(
            f"{name}: this system needs a program; use {executable_name()} shell "
            f"{USAGE_BY_SYSTEM[name]}"
        )

    spec = SystemSpec(name, 3 if node_count is None else node_count, options)
    if hosts is None or hosts in LOCAL_HOST_KINDS:
        return _ShellTarget(name, spec, hosts or "local")
    return _ShellTarget(
        name, spec, tuple(str(parse_ssh_target(host.strip())) for host in hosts.split(","))
    )


def _probe_isolation() -> HostProbes:
    reason = loopback_nat_unavailable_reason()
    return HostProbes(no_isolation=reason, no_nft=reason)


class InteractiveShell:
    """The command loop of the shell. It has one client for each node.

    `no_partition_reason` says why partitions are unavailable, or is "" if they work.
    """

    def __init__(
        self,
        name: str,
        command_set: CommandSet,
        system: System,
        terminal: LineTerminal,
        no_partition_reason: str,
    ) -> None:
        self._name = name
        self._command_set = command_set
        self._no_partition_reason = no_partition_reason  # Empty if partitions are supported.
        self._system = system
        self._terminal = terminal
        self._log = ShellSessionLog(command_set)
        self._current_node = system.nodes[0]
        self._partition = ""
        self._quiet = True
        self._targets = list_symbolic_names(system)
        self._cluster: BlockingCluster
        self._frontend: ProtocolFrontend | None = None

    def listen(self, cluster: BlockingCluster) -> None:
        """Serve third-party clients too, which a partition can name as `clients`."""
        assert isinstance(self._system, SupportsClientProtocol)
        self._frontend = ProtocolFrontend(self._system, cluster)
        self._targets.append(CLIENTS)

    def run(self, cluster: BlockingCluster) -> int:
        """Execute commands until the input ends, and return the exit code."""
        self._cluster = cluster
        self._greet()
        had_error = False
        while True:
            line = self._terminal.read_line(f"{self._current_node}> ")
            if line is None:
                break

            try:
                text = " ".join(line.split())
                command = parser.parse_command(
                    line, self._command_set, self._system.nodes, self._targets
                )
                if isinstance(command, parser.QuitCommand):
                    break
                if command is not None and (output := self._execute(command, text)):
                    self._terminal.write_line(output)
            except UserError as error:
                had_error = True
                self._terminal.write_line(str(error))
        return EXIT_USAGE if had_error and not self._terminal.is_interactive else EXIT_OK

    def on_event(self, op: Op) -> None:
        """Log and print an event that a client received unprompted, such as a new session.

        This may be called while the user is typing a command.
        """
        if self._quiet:
            return
        event = self._command_set.format_event(op)
        node = "" if op.node is UNSET else str(op.node)
        self._log.record_event(self._cluster.now(), "", event, node)
        self._terminal.write_line(f"* {event}")

    def on_node_error(self, error: ErrorInfo) -> None:
        """Tell the user that a node has crashed."""
        self._terminal.write_line(f"* {error}")

    def _greet(self) -> None:
        """Wait for a leader, and print the shell's greeting."""
        leader_roles = {"leader", "head"} & self._system.roles
        self._cluster.wait_until(
            lambda view: all(view.nodes_with_role(role) for role in leader_roles)
        )
        self._quiet = False
        self._terminal.write_line(
            f"{self._name} is up. Requests go to {self._current_node}; `help` lists the commands."
        )
        if self._frontend is not None:
            addresses = self._cluster.run_coroutine(self._frontend.listen(CLIENTS))
            self._terminal.write_line(f"Connection string: {','.join(addresses.values())}")
        elif isinstance(self._system, SupportsClientProtocol):
            self._terminal.write_line("For other requests, add --listen and use your own client.")
        self._terminal.write_line(self._format_node_table())

    def _execute(self, command: parser.ShellCommand, text: str) -> str:
        """Execute a parsed shell command, and return the text to print.

        `text` is the line as the user typed it, which is recorded for the `history` command.
        """
        if isinstance(command, parser.RequestCommand):
            node = self._current_node
            request = command.request
            invocation, completion = self._cluster.invoke(
                self._system.nodes.index(node), request.f, request.value, request.key, node
            )
            view = self._cluster.view()
            reason = session_log.explain_no_response(node, view, self._partition)
            if completion.code == "not-leader":
                reason = session_log.suggest_leader(view, has_roles=bool(self._system.roles))
            return self._log.record_operation(text, invocation, completion, node, reason)
        if isinstance(command, parser.UseCommand):
            return self._switch_node(command.node)
        if isinstance(
            command, parser.NodeFaultCommand | parser.PartitionCommand | parser.HealCommand
        ):
            start = self._cluster.now()
            report = self._apply_fault(command)
            self._log.record_event(start, text, report)
            return report
        if isinstance(command, parser.WaitCommand):
            time.sleep(command.seconds)
            return ""
        if isinstance(command, parser.HistoryCommand):
            return self._log.format_history()
        if isinstance(command, parser.HelpCommand):
            return parser.format_help(command.usages)
        return self._format_node_table()

    def _switch_node(self, node: NodeId) -> str:
        """Direct the user's next requests to `node`, and return a status message."""
        self._current_node = node
        if node not in self._cluster.view().up:
            return f"using {node}, which is down"
        return f"using {node}"

    def _apply_fault(
        self, command: parser.NodeFaultCommand | parser.PartitionCommand | parser.HealCommand
    ) -> str:
        """Apply or heal the fault that the user typed, and return the text to print."""
        view = self._cluster.view()
        if isinstance(command, parser.HealCommand):
            self._partition = ""
            return fault_commands.format_heal_result(
                *self._apply_actions(fault_commands.build_heal_action())
            )

        if isinstance(command, parser.NodeFaultCommand):
            node_actions = fault_commands.build_node_actions(command, view, Random())
            outcomes = self._apply_actions(*(action for _, action in node_actions))
            reports = [
                fault_commands.format_action_result(node, command.verb, outcome)
                for (node, _), outcome in zip(node_actions, outcomes, strict=True)
            ]
            if command.verb == "kill" and self._current_node in dict(node_actions):
                up_nodes = [node for node in self._system.nodes if node in self._cluster.view().up]
                if up_nodes:
                    reports.append(self._switch_node(up_nodes[0]))
            return "\n".join(reports) or fault_commands.explain_no_targets(command)

        if self._no_partition_reason:
            return (
                f"partition: nodes of {self._name} cannot be partitioned on this machine: "
                f"{self._no_partition_reason}"
            )
        sides = fault_commands.resolve_partition(command.groups, view, Random())
        if len(sides) < 2:
            return "partition: nothing to do: a partition needs at least two groups of nodes"

        self._apply_actions(fault_commands.build_heal_action())  # Replace any partition.
        (outcome,) = self._apply_actions(fault_commands.build_partition_action(sides))
        self._partition = fault_commands.format_partition(sides) if outcome.applied else ""
        unaffected = "clients"
        if any(CLIENTS in side for side in sides):
            unaffected = "the shell's sessions"
        return f"{self._partition or outcome.reason}; {unaffected} still reach every node"

    def _apply_actions(self, *actions: Action) -> list[ActionResult]:
        if self._frontend is None:
            return self._cluster.apply_actions(*actions)
        return self._cluster.run_coroutine(self._frontend.apply_actions(*actions))

    def _format_node_table(self) -> str:
        """Format the table of each node's current state, role and data."""
        states = self._cluster.fetch_node_states() if self._system.reports_state else {}
        data = {
            node: self._command_set.summarize_data(states[node])
            for node in self._system.nodes
            if node in states
        }
        return session_log.format_node_table(self._cluster.view(), data, self._partition)
