"""Parse a line of shell input into a client operation, a fault or a built-in command."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.harness.base.suggestions import find_suggestion
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interactive.shell.client_commands import (
    CommandSet,
    CommandUsage,
    ShellRequest,
)
from weaklink.nemesis.targets import NameKind, TargetName, TargetNames, parse_name

BUILTIN_USAGES = (
    CommandUsage("use NODE", "send further commands to this node"),
    CommandUsage("nodes/status", "show each node's state, role and data"),
    CommandUsage("kill NODE...", "send SIGKILL; also takes targets such as leader or follower"),
    CommandUsage("start [NODE...]", "restart killed nodes from their disks (default: all)"),
    CommandUsage("pause NODE...", "send SIGSTOP; the node keeps its state"),
    CommandUsage("resume [NODE...]", "send SIGCONT (default: all paused nodes)"),
    CommandUsage(
        "partition NODES|NODES", 'cut the links between groups ("n3|n1 n2"), or isolate one group'
    ),
    CommandUsage("heal", "heal the partition"),
    CommandUsage("wait SECONDS", "wait, and show any events that arrive"),
    CommandUsage("history", "list the commands so far, with their responses and nodes"),
    CommandUsage("help [COMMAND]", "describe all commands, or one"),
    CommandUsage("quit/exit", "stop all nodes and exit (also Ctrl-D or Ctrl-C)"),
)
DEFAULT_TO_ALL_NODES = ("start", "resume")


class RequestCommand(Struct, frozen=True):
    """A command to run an operation on the current client."""

    request: ShellRequest


class UseCommand(Struct, frozen=True):
    """A command to send further requests to this node."""

    node: NodeId


class NodeFaultCommand(Struct, frozen=True):
    """A command to kill, start, pause or resume targets. No targets means all eligible nodes."""

    verb: str
    targets: TargetNames


class PartitionCommand(Struct, frozen=True):
    """A command to cut the links between groups of targets."""

    groups: tuple[TargetNames, ...]


class HealCommand(Struct, frozen=True):
    """A command to heal the partition."""


class NodesCommand(Struct, frozen=True):
    """A command to show the node table."""


class HistoryCommand(Struct, frozen=True):
    """A command to show the operations so far and their responses."""


class WaitCommand(Struct, frozen=True):
    """A command to wait."""

    seconds: float


class HelpCommand(Struct, frozen=True):
    """A command to show help for the given commands."""

    usages: tuple[CommandUsage, ...]


class QuitCommand(Struct, frozen=True):
    """A command to exit the shell."""


ShellCommand = (
    RequestCommand
    | UseCommand
    | NodeFaultCommand
    | PartitionCommand
    | HealCommand
    | NodesCommand
    | HistoryCommand
    | WaitCommand
    | HelpCommand
    | QuitCommand
)
NO_ARGUMENT_COMMANDS: dict[str, ShellCommand] = {
    "heal": HealCommand(),
    "nodes": NodesCommand(),
    "status": NodesCommand(),
    "history": HistoryCommand(),
    "quit": QuitCommand(),
    "exit": QuitCommand(),
}


def parse_command(
    line: str, command_set: CommandSet, nodes: Sequence[NodeId], targets: Sequence[str]
) -> ShellCommand | None:
    """Parse a line of input. Return None if it is empty or a comment.

    Args:
        line: The user's input.
        command_set: The system's commands, which take precedence over the built-in ones.
        nodes: The node names.
        targets: Further names that faults accept, such as "leader".

    Raises:
        UserError: If the line is invalid. The message is one line, and may suggest a spelling.
    """
    if line.lstrip().startswith("#"):
        return None
    try:
        argv = shlex.split(line)
    except ValueError:
        raise UserError(
            f"a quotation mark is not closed: {line.strip()}", code=ErrorCode.INVALID_SHELL_COMMAND
        ) from None
    if not argv:
        return None
    if any(argv[0] in usage.names for usage in command_set.usages):
        return RequestCommand(command_set.parse(argv))
    return _parse_builtin(argv, command_set, nodes, targets)


def _parse_builtin(
    argv: Sequence[str], command_set: CommandSet, nodes: Sequence[NodeId], targets: Sequence[str]
) -> ShellCommand:
    """Parse one of the commands that the shell has for every system."""
    verb, *args = argv
    builtin = next((usage for usage in BUILTIN_USAGES if verb in usage.names), None)
    if builtin is None:
        raise UserError(
            f"unknown command {verb!r}: {_suggest_command(verb, command_set)}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    if verb == "use":
        return UseCommand(_parse_node(args, nodes))
    if verb in ("kill", "start", "pause", "resume"):
        if not args and verb not in DEFAULT_TO_ALL_NODES:
            raise UserError(
                f"{verb}: missing node: expected {builtin.syntax}, such as: {verb} {nodes[-1]}",
                code=ErrorCode.INVALID_SHELL_COMMAND,
            )
        return NodeFaultCommand(
            verb, tuple(_parse_target(name, verb, nodes, targets) for name in args)
        )
    if verb == "partition":
        return _parse_partition(args, nodes, targets)
    if verb == "wait":
        return WaitCommand(_parse_seconds(args))
    if verb == "help":
        return HelpCommand(_select_usages(args, command_set))
    if args:
        raise UserError(
            f"{verb}: expected no arguments, got {' '.join(args)!r}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return NO_ARGUMENT_COMMANDS[verb]


def command_names(command_set: CommandSet) -> list[str]:
    """Return the names and aliases of all commands."""
    return [name for usage in (*command_set.usages, *BUILTIN_USAGES) for name in usage.names]


def format_help(usages: Sequence[CommandUsage]) -> str:
    """Format one aligned line of help per command."""
    width = max(len(usage.syntax) for usage in usages)
    return "\n".join(f"  {usage.syntax:<{width}}  {usage.description}" for usage in usages)


def _suggest_command(verb: str, command_set: CommandSet) -> str:
    """Return a hint for an unknown command: the most similar name, or a pointer to `help`."""
    suggestion = find_suggestion(verb, command_names(command_set))
    return suggestion.question if suggestion else "`help` lists them"


def _parse_node(args: Sequence[str], nodes: Sequence[NodeId]) -> NodeId:
    """Return the single node named in the arguments of `use`, or raise UserError."""
    if len(args) != 1:
        raise UserError(
            f"use: expected one node out of {', '.join(nodes)}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return _parse_target(args[0], "use", nodes, ()).word


def _parse_target(
    name: str, verb: str, nodes: Sequence[NodeId], targets: Sequence[str]
) -> TargetName:
    """Parse a node or a symbolic target such as "leader", or raise UserError."""
    if name not in nodes and name not in targets:
        problem = "no node or target" if targets else "no node"
        raise UserError(
            f"{verb}: there is {problem} {name!r}: {suggest_spelling(name, {*nodes, *targets})}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return TargetName(NameKind.NODE, name) if name in nodes else parse_name(name)


def _parse_partition(
    args: Sequence[str], nodes: Sequence[NodeId], targets: Sequence[str]
) -> PartitionCommand:
    """Parse the argument of `partition`, such as "n3|n1 n2", into groups of nodes.

    `targets` are the symbolic names, such as "leader", that are accepted in addition to `nodes`.
    """
    text = " ".join(args)
    raw_groups = [group.replace(",", " ").split() for group in text.split("|")]
    if not all(raw_groups):
        raise UserError(
            "partition: expected groups of nodes, such as: partition "
            f'"{_example_partition(nodes)}"',
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    groups = tuple(
        tuple(_parse_target(name, "partition", nodes, targets) for name in group)
        for group in raw_groups
    )
    flat = [name for group in groups for name in group]
    duplicates = [name for name in flat if flat.count(name) > 1]
    if duplicates:
        raise UserError(
            f"partition: {duplicates[0]} is named twice", code=ErrorCode.INVALID_SHELL_COMMAND
        )
    return PartitionCommand(groups)


def _example_partition(nodes: Sequence[NodeId]) -> str:
    return f"{nodes[-1]}|{' '.join(nodes[:-1])}"


def _parse_seconds(args: Sequence[str]) -> float:
    """Parse the argument of the `wait` command as seconds, from 0 to 3600."""
    try:
        seconds = float(args[0].removesuffix("s")) if len(args) == 1 else -1.0
    except ValueError:
        seconds = -1.0
    if not 0 <= seconds <= 3600:
        raise UserError(
            f"wait: expected seconds, such as: wait 0.5; got {' '.join(args)!r}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return seconds


def _select_usages(args: Sequence[str], command_set: CommandSet) -> tuple[CommandUsage, ...]:
    """Return the help entries to show: that of the command in `args`, or all if none is given."""
    usages = (*command_set.usages, *BUILTIN_USAGES)
    if not args:
        return usages
    matches = tuple(usage for usage in usages if args[0] in usage.names)
    if not matches:
        raise UserError(
            f"help: unknown command {args[0]!r}: {_suggest_command(args[0], command_set)}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return matches
