"""`weaklink init`: generate a system file and a plan from a program's command line."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml
from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError, UserError
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.options import OptionCode, OptionErrors
from weaklink.harness.cli.commands import mutate, run
from weaklink.harness.cli.help_parser import (
    candidate_peer_formats,
    find_matching_lines,
    guess_port_option,
    read_help_text,
)
from weaklink.harness.cli.terminal import echo
from weaklink.harness.contracts.driver import DriverConfig, SystemSpec
from weaklink.harness.contracts.nemesis import KillNode, StartNode
from weaklink.harness.contracts.system import System
from weaklink.harness.drivers.live.blocking_cluster import THREADS_PER_CLIENT, BlockingCluster
from weaklink.harness.drivers.live.hosts.capability_probe import is_python_command
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.runner import components, plan_loader
from weaklink.harness.runner.host_capabilities import DATABASE_PROGRAMS
from weaklink.harness.runner.repro_command import executable_name
from weaklink.systems.external import protocol_detection

BUILTIN_PLACEHOLDER = re.compile(
    r"client|node|number|address|data|peers|members|each_peer|each_member|n\d+"
)
# Placeholders that expand to the addresses of other nodes.
PEER_PLACEHOLDER = re.compile(r"\{(peers|members|each_peer|each_member|n\d+)\}")
MENTIONS_ROOT = re.compile(r"(?<![/\w])root\b(?!/)")
RETRY_STARTUP_TIMEOUT = "10s"  # For attempts with a guessed peer format.
DETECTION_TIMEOUT_S = 90.0  # The total time for trying alternative configurations.
SYSTEM_TEMPLATE = """\
# How Weaklink starts a node of {name}, and which requests clients send to it.
# All keys are described in docs/reference/programs.md.
#
# Placeholders: {{client}} is the port to listen on, {{address}} the node's address, {{data}} a
# directory that survives a kill, and {{node}} the node's name. {{peers}} lists the other nodes and
# {{members}} all nodes, each formatted with `peer_format`.
{options}
timeout: 5s  # per operation

# Optional keys:
# healthcheck: {{get: /health}}  # by default, a node is ready once it accepts connections
# role: {{get: /status, name: role, names: {{primary: leader}}}}  # lets faults target the leader
# dump: {{get: /all}}  # a node's final state, which must be the same on all nodes
"""
PLAN_TEMPLATE = """\
# {run}
# All keys are described in docs/reference/plans.md.
title: {name} {guarantee}
system: {system}
driver: {driver}
workload: {workload}
nodes: {nodes}
nemesis:
{nemesis}
time_limit: 20s
rate: 50
"""
SIM_DRIVER_YAML = "sim  # deterministic for each seed; `live` uses real time and real networks"
GUARANTEE_BY_WORKLOAD = {
    "register": "keeps its registers linearizable",
    "queue": "loses no job",
}
SINGLE_NODE_KILL_YAML = "  - {fault: kill, targets: one, interval: 4s}"
PAUSE_YAML = """\
  - {fault: pause, targets: one, interval: 4s}
  # The program loses acknowledged writes when killed. If they should be durable, add this fault:
  # - {fault: kill, targets: one, interval: 4s}"""
QUORUM_SAFE_KILL_YAML = (
    "  - {fault: kill, targets: quorum-safe, interval: 4s}  # a majority stays up"
)
PARTITION_YAML = "  - {fault: partition, targets: quorum-safe, interval: 4s}"
LEADER_THRESHOLDS_YAML = "thresholds: {reads_per_node: 0}  # the leader serves all reads\n"
CLIENT_TEMPLATE = """\
client:
  # No common protocol was detected. Describe how to write and read a key.
  http:
    read: {get: "/kv/{key}", value_path: value, not_found_on: 404}
    write: {put: "/kv/{key}", json: {value: "{value}"}}
  # redis: {read: [GET, "k{key}"], write: [SET, "k{key}", "{value}"]}
  # text:
  #   read: {send: "get {key}", response: "{value}"}
  #   write: {send: "set {key} {value}", response: OK}
  # command: [python3, client.py]  # a client in any language; with `operations: [read, write]`"""


class ProgramProfile(Struct, frozen=True):
    """What probing a cluster of the user's program revealed.

    Attributes:
        options: The system options with which the nodes were started.
        protocol: The client protocol, or None if none was detected.
        unreplicated_nodes: The nodes that did not receive a write sent to another node.
        leader_only: Whether a single node serves all requests.
        loses_data: Whether acknowledged writes are lost when a node is killed.
        banner: A description of the node's response, if no protocol was detected.
    """

    options: Mapping[str, Any]
    protocol: protocol_detection.DetectedProtocol | None = None
    unreplicated_nodes: Sequence[NodeId] = ()
    leader_only: bool = False
    loses_data: bool = False
    banner: str = ""


def init_plan(command: Sequence[str], results_dir: Path) -> int:
    """Write a system file and a plan for `command`, and run the plan without faults.

    Existing files are used unchanged. Return the exit code.

    Raises:
        UserError: If the command is invalid.
        InfrastructureError: If the program does not start or its nodes do not replicate.
    """
    node_count = 3 if any(PEER_PLACEHOLDER.search(arg) for arg in command) else 1
    name = _validate_command(command, node_count).name
    system_path, plan_path = Path(f"{name}.yaml"), Path("plans", f"{name}.yaml")
    for path in (system_path, plan_path):
        if path.is_symlink() and not path.exists():
            raise UserError(f"{path}: this is a broken symbolic link. Remove it and try again")
    retry_command = _format_command([executable_name(), "init", *command])
    profile: ProgramProfile | None = None
    if system_path.exists():
        echo(f"{system_path} already exists, and is left unchanged")
    else:
        node_text = "a node" if node_count == 1 else f"{node_count} nodes"
        echo(f"starting {node_text} to detect the protocol of {name} ...")
        profile = _detect_configuration(command, node_count)
        _write_system_file(system_path, name, profile)
        if profile.protocol is None:
            echo(_format_client_hint(name, system_path, profile))
            echo(f"then try again: {retry_command}")
            return EXIT_UNKNOWN
    is_simulated = not plan_path.exists() and is_python_command(command)
    if not plan_path.exists():
        _write_plan_file(
            plan_path,
            name,
            system_path,
            node_count,
            profile,
            SIM_DRIVER_YAML if is_simulated else "live",
        )
    if is_simulated:
        echo(
            f"{name} is a Python program, so it runs simulated: failures can be replayed and "
            "debugged"
        )
    overrides = plan_loader.PlanOverrides(
        results_dir=results_dir, set_options=("nemesis=[]", "time_limit=3s", "recovery_time=0s")
    )
    echo(f"trying {plan_path} for 3 s, without faults")
    exit_code = run.run_plans([str(plan_path)], overrides, as_json=False, junit_path=None)
    if exit_code == EXIT_ERROR and is_simulated:
        plan_path.write_text(plan_path.read_text().replace(SIM_DRIVER_YAML, "live"))
        echo(f"{name} cannot be simulated. Changed {plan_path} to `driver: live`, and trying again")
        exit_code = run.run_plans([str(plan_path)], overrides, as_json=False, junit_path=None)
    if exit_code == EXIT_FAILED:
        echo(f"{name} runs, but violates the plan's guarantee even without faults.")
        echo(
            f"If the program offers a weaker guarantee, change the workload in {plan_path} (see "
            "docs/reference/workloads.md)"
        )
    elif exit_code != EXIT_OK:
        echo(f"fix {system_path} (docs/reference/programs.md), and try again: {retry_command}")
    else:
        echo(
            f"the run passed. Checking that the plan would detect anomalies in {name}, with one "
            "short run for each kind of injected anomaly:"
        )
        mutate.run_quick_mutation_test(
            str(plan_path), plan_loader.PlanOverrides(results_dir=results_dir)
        )
        echo(f"(with more runs: {executable_name()} mutate {plan_path})")
        echo(f"Next, run the plan with faults: {executable_name()} run {plan_path} --test-count 5")
        echo(
            "(five runs, because some bugs need a rare interleaving). To experiment "
            f"interactively: {executable_name()} shell {plan_path}"
        )
    return exit_code


def _validate_command(command: Sequence[str], node_count: int) -> System:
    """Check that the command can start a node, and return a system that runs it.

    Raises:
        UserError: If the program is not found, or the command has no port placeholder. The message
            suggests a fix.
    """
    executable = command[0]
    if shutil.which(executable) is None and not Path(executable).is_file():
        hints = [
            requirement.install_hint
            for requirements in DATABASE_PROGRAMS.values()
            for requirement in requirements
            if requirement.name == executable
        ]
        raise UserError(f"program {executable!r} was not found{f': {hints[0]}' if hints else ''}")
    try:
        return _build_probe_system(_options_from_command(command), node_count)
    except OptionErrors as error:
        if all(
            option_error.code != OptionCode.MISSING_PORT_PLACEHOLDER
            for option_error in error.errors
        ):
            raise
        help_text = read_help_text(command)
        lines = [str(error)]
        if option := guess_port_option(help_text):
            suggestion = _format_command([executable_name(), "init", *command, *option.split(" ")])
            lines += [f"based on its help text, try: {suggestion}"]
        elif relevant := find_matching_lines(help_text, "port", "listen", "addr", "bind"):
            lines += ["relevant lines of its help text:", *relevant]
        raise UserError("\n".join(lines)) from None


def _options_from_command(command: Sequence[str]) -> dict[str, Any]:
    """Convert the command line of the user's program to the options of a `program` system.

    Each `{placeholder}` that is not built in is declared as an additional port.
    """
    placeholders = re.findall(r"\{(?:public_)?(\w+)\}", " ".join(command))
    extra_ports = [
        name for name in dict.fromkeys(placeholders) if not BUILTIN_PLACEHOLDER.fullmatch(name)
    ]
    return {
        "command": list(command),
        **({"ports": ["client", *extra_ports]} if extra_ports else {}),
    }


def _build_probe_system(options: Mapping[str, Any], node_count: int) -> System:
    """Build a system that starts the user's program, so that its protocol can be detected.

    The system's client is a stub that is never used.
    """
    client = {"http": {"read": {"get": "/"}}}
    return components.build_system(SystemSpec("program", node_count, {**options, "client": client}))


def _detect_configuration(command: Sequence[str], node_count: int) -> ProgramProfile:
    """Start the user's program in several ways to find one in which its nodes form a cluster.

    Return the options that worked best, with the detected client protocol and behavior.

    Raises:
        InfrastructureError: If no configuration starts, or the nodes do not replicate. The error
            includes hints.
    """
    best: ProgramProfile | None = None
    first_error: InfrastructureError | None = None
    deadline = time.monotonic() + DETECTION_TIMEOUT_S
    for attempt, options in enumerate(_candidate_options(command, node_count)):
        if attempt == 1:
            echo("that did not work; trying other ways to start the nodes ...")
        try:
            profile = _probe_with_non_root_fallback(
                {**options, "startup_timeout": RETRY_STARTUP_TIMEOUT}
                if "peer_format" in options
                else options,
                node_count,
            )
        except InfrastructureError as error:
            first_error = first_error or error
        else:
            if profile.protocol and not profile.unreplicated_nodes:
                if "bootstrap_node" in options:
                    echo("the cluster works if n1 starts first")
                elif attempt:
                    placeholders = _format_peer_placeholders(options["command"])
                    echo(
                        f"the cluster works with {placeholders}, each formatted as "
                        f"{options['peer_format']}"
                    )
                return profile
            best = best if best and (best.protocol or not profile.protocol) else profile
        if time.monotonic() > deadline:
            break
    if best is None:
        assert first_error is not None
        raise first_error.with_context(
            hint="\n".join(
                filter(
                    None,
                    [first_error.info.fields.get("hint"), *_startup_hints(command, node_count)],
                )
            )
        )
    if best.protocol and best.unreplicated_nodes:
        message = (
            f"a write to n1 did not reach {' and '.join(best.unreplicated_nodes)}: check that the "
            "nodes are configured as one cluster"
        )
        raise InfrastructureError(
            message,
            code=ErrorCode.NODES_NOT_REPLICATING,
            hint="\n".join(_startup_hints(command, node_count)),
        )
    return best


def _format_peer_placeholders(command: Sequence[str]) -> str:
    """List the placeholders for other nodes' addresses in a command, as in "{peers} and {n1}"."""
    return " and ".join(
        dict.fromkeys(match[0] for match in PEER_PLACEHOLDER.finditer(" ".join(command)))
    )


def _candidate_options(command: Sequence[str], node_count: int) -> Iterator[Mapping[str, Any]]:
    """Yield alternative system options for starting the user's program as a cluster.

    The first uses the command unchanged. If the command contains `{n1}`, the next starts node n1
    before the others. The rest try different formats for peer addresses, guessed from the program's
    help text.
    """
    options = _options_from_command(command)
    yield options
    peer_index = next((i for i, arg in enumerate(command) if PEER_PLACEHOLDER.search(arg)), None)
    if node_count == 1 or peer_index is None:
        return
    if any("{n1}" in arg for arg in command):
        yield {**options, "bootstrap_node": "n1"}
    option = command[peer_index].partition("=")[0]
    option = option if option.startswith("-") else command[max(peer_index - 1, 0)]
    extra_ports = [port for port in options.get("ports", ()) if port != "client"]
    with_members = [arg.replace("{peers}", "{members}") for arg in command]
    for template in candidate_peer_formats(read_help_text(command), option):
        for port in extra_ports[:1] or ("peer", "client"):
            for argv in (with_members, command):
                ports = dict.fromkeys(("client", *extra_ports, port))
                peer_format = template.replace("{port}", f"{{{port}}}")
                yield {"command": list(argv), "ports": list(ports), "peer_format": peer_format}


def _probe_with_non_root_fallback(options: Mapping[str, Any], node_count: int) -> ProgramProfile:
    """Start the user's program and detect its protocol, as a non-root user if it refuses root."""
    try:
        return _probe_cluster(options, node_count)
    except InfrastructureError as error:
        if os.geteuid() or not MENTIONS_ROOT.search(error.info.fields.get("log_tail", "")):
            raise
    return _probe_cluster({**options, "run_as_non_root": True}, node_count)


def _probe_cluster(options: Mapping[str, Any], node_count: int) -> ProgramProfile:
    """Start the user's program, and detect its protocol, replication and durability."""
    system = _build_probe_system(options, node_count)
    config = DriverConfig(
        spec=SystemSpec("program", node_count),
        system=system,
        nemesis=components.build_noop_nemesis(),
        seed=0,
        concurrency=node_count,
        pipeline=THREADS_PER_CLIENT,
    )
    errors: list[ErrorInfo] = []
    with BlockingCluster(config, lambda op: None, errors.append) as cluster:
        addresses = {node: cluster.get_address(node) for node in system.nodes}
        for node, address in addresses.items():
            protocol = cluster.run_coroutine(protocol_detection.detect_protocol(address))
            if protocol is None:
                continue
            others = {name: other for name, other in addresses.items() if name != node}
            if others:
                return ProgramProfile(
                    options,
                    *cluster.run_coroutine(
                        protocol_detection.probe_replication(protocol, address, others)
                    ),
                )
            return ProgramProfile(
                options, protocol, loses_data=_loses_data_on_kill(cluster, protocol, node)
            )
        if errors:
            raise InfrastructureError.from_info(errors[0])
        return ProgramProfile(
            options,
            banner=cluster.run_coroutine(
                protocol_detection.describe_response(addresses[system.nodes[0]])
            ),
        )


def _loses_data_on_kill(
    cluster: BlockingCluster, protocol: protocol_detection.DetectedProtocol, node: NodeId
) -> bool:
    """Return whether a node loses an acknowledged write when it is killed and restarted."""
    address = cluster.get_address(node)
    if not cluster.run_coroutine(protocol_detection.try_write(protocol, address)):
        return False
    cluster.apply_actions(KillNode(node))
    (restart,) = cluster.apply_actions(StartNode(node))
    return restart.applied and not cluster.run_coroutine(
        protocol_detection.has_values_after_restart(protocol, address)
    )


def _startup_hints(command: Sequence[str], node_count: int) -> Iterator[str]:
    """Yield troubleshooting hints for a program that does not start."""
    yield from _adapter_hints(Path(command[0]).name)
    help_text = read_help_text(command)
    if re.search(r"daemon|background", " ".join([help_text, *command]), re.IGNORECASE):
        yield "the program must stay in the foreground: remove any option that makes it a daemon"
    if node_count > 1:
        yield "if the nodes need the address of one primary, use {n1} instead of {peers}"
    if node_count > 1 and (
        relevant := find_matching_lines(help_text, "peers?", "cluster", "join", "members?")
    ):
        yield from ("the program's help text says this about peers:", *relevant)
    yield (
        "check that this works in a shell, with the placeholders filled in: "
        f"{_format_command(command)}"
    )


def _format_command(argv: Sequence[str]) -> str:
    """Join arguments into a shell command, without quoting placeholders in braces."""
    return " ".join(
        arg if re.fullmatch(r"[\w{}@%+=:./-]+", arg) else shlex.quote(arg) for arg in argv
    )


def _adapter_hints(executable: str) -> Iterator[str]:
    """Yield a pointer to `weaklink demo` if Weaklink has bundled tests for this program."""
    for system, requirements in DATABASE_PROGRAMS.items():
        if executable in {requirement.name for requirement in requirements} - {"java"}:
            yield f"Weaklink has bundled tests for {executable}: {executable_name()} demo {system}"
            return


def _format_client_hint(name: str, system_path: Path, profile: ProgramProfile) -> str:
    """Tell the user how to configure the client when no protocol was detected."""
    lines = [
        f"{name} starts, but no common protocol for writes and reads was detected.",
        profile.banner,
    ]
    lines += _adapter_hints(name)
    lines += [f"Describe in {system_path} how to write and read a key (docs/reference/programs.md)"]
    return "\n".join(filter(None, lines))


def _write_system_file(system_path: Path, name: str, profile: ProgramProfile) -> None:
    """Write the YAML file that describes how to start the user's program and send it requests."""
    options = {**profile.options, **(profile.protocol.options if profile.protocol else {})}
    options.pop("startup_timeout", None)
    client = options.pop("client", None)
    lines = [f"{key}: {_format_inline_yaml(value)}" for key, value in options.items()]
    if profile.protocol and client:
        client_lines = [
            line for key, value in client.items() for line in _format_client_section(key, value)
        ]
        lines += ["client:", *client_lines]
        echo("\n".join([f"it speaks {profile.protocol.description}:", *client_lines]))
    else:
        lines.append(CLIENT_TEMPLATE)
    system_path.write_text(SYSTEM_TEMPLATE.format(name=name, options="\n".join(lines)))
    echo(f"wrote {system_path}: how to start a node, and which requests clients send")


def _format_client_section(key: str, value: Any) -> list[str]:
    """Format one entry of a system file's `client` section as indented YAML lines."""
    if not isinstance(value, dict):
        return [f"  {key}: {_format_inline_yaml(value)}"]
    return [
        f"  {key}:",
        *(f"    {name}: {_format_inline_yaml(operation)}" for name, operation in value.items()),
    ]


def _write_plan_file(
    plan_path: Path,
    name: str,
    system_path: Path,
    node_count: int,
    profile: ProgramProfile | None,
    driver: str,
) -> None:
    """Write a starter plan with faults that suit the detected behavior of the user's program.

    `profile` is that behavior, or None if the program was not probed. `name` is the program's name,
    and `driver` is the text of the plan's `driver` key.
    """
    workload = profile.protocol.workload if profile and profile.protocol else "register"
    loses_data = profile is not None and profile.loses_data
    faults = (
        [QUORUM_SAFE_KILL_YAML, PARTITION_YAML]
        if node_count > 1
        else [PAUSE_YAML if loses_data else SINGLE_NODE_KILL_YAML]
    )
    plan_path.parent.mkdir(exist_ok=True)
    fields = {
        "run": f"{executable_name()} run {plan_path}",
        "name": name,
        "guarantee": GUARANTEE_BY_WORKLOAD[workload],
        "system": f"../{system_path}",
        "driver": driver,
        "workload": workload,
        "nodes": node_count,
    }
    text = PLAN_TEMPLATE.format(**fields, nemesis="\n".join(faults))
    plan_path.write_text(text + (LEADER_THRESHOLDS_YAML if profile and profile.leader_only else ""))
    fault_text = (
        "killed and partitioned" if node_count > 1 else "paused" if loses_data else "killed"
    )
    echo(f"wrote {plan_path}: {pluralize(node_count, 'node')}, repeatedly {fault_text}")
    if loses_data:
        echo(f"(only paused, because {name} loses acknowledged writes when it is killed.")
        echo(
            "If writes should be durable, the program needs a durability option or has a bug; to "
            "test this, uncomment the kill fault in the plan)"
        )


def _format_inline_yaml(value: Any) -> str:
    """Format a value as YAML on a single line, in flow style."""
    text: str = yaml.dump(
        value, Dumper=_InlineDumper, default_flow_style=True, sort_keys=False, width=1_000_000
    )
    return text.removesuffix("...\n").strip()


class _InlineDumper(yaml.SafeDumper):
    """A YAML dumper that escapes newlines, so that every string stays on one line."""


def _represent_string(dumper: _InlineDumper, text: str) -> yaml.ScalarNode:
    """Represent a string in YAML, double-quoted if it contains a newline."""
    style = '"' if "\n" in text else None
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=style)


_InlineDumper.add_representer(str, _represent_string)
