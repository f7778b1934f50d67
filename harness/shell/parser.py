"""A command of the shell, parsed from a line: an operation of the system, a fault, or a look."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from difflib import get_close_matches

from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.shell.command_set import CommandSet, CommandUsage, ShellRequest

BUILTIN_USAGES = (
    CommandUsage("use NODE", "talk to that node from now on"),
    CommandUsage("nodes/status", "who is up, who leads, and what each of them has"),
    CommandUsage("kill NODE...", "SIGKILL; a word of the plans will do: leader, follower, ..."),
    CommandUsage("start [NODE...]", "start what was killed, from its disk; all if none is named"),
    CommandUsage("pause NODE...", "SIGSTOP: it keeps its state and misses time"),
    CommandUsage("resume [NODE...]", "SIGCONT; all if none is named"),
    CommandUsage(
        "partition NODES|NODES", 'cut the links between groups: "n3|n1 n2"; one group: it alone'
    ),
    CommandUsage("heal", "mend the links that a partition has cut"),
    CommandUsage("wait SECONDS", "let time pass, and see what comes"),
    CommandUsage("history", "what was asked and answered, and by which node"),
    CommandUsage("help [COMMAND]", "this, or one command"),
    CommandUsage("quit/exit", "end all processes and leave; Ctrl-D and Ctrl-C do too"),
)
DEFAULT_TO_ALL_NODES = ("start", "resume")


class RequestCommand(Struct, frozen=True):
    """Have the client in use do an operation."""

    request: ShellRequest


class UseCommand(Struct, frozen=True):
    """Talk to this node."""

    node: NodeId


class NodeFaultCommand(Struct, frozen=True):
    """kill, start, pause or resume these targets; without targets, all nodes for which it makes
    sense."""

    verb: str
    targets: tuple[str, ...]


class PartitionCommand(Struct, frozen=True):
    """Cut the links between these groups of targets."""

    groups: tuple[tuple[str, ...], ...]


class HealCommand(Struct, frozen=True):
    """Mend what a Part has cut."""


class NodesCommand(Struct, frozen=True):
    """Show the nodes."""


class HistoryCommand(Struct, frozen=True):
    """Show the operations so far and their answers."""


class WaitCommand(Struct, frozen=True):
    """Let time pass."""

    seconds: float


class HelpCommand(Struct, frozen=True):
    """Explain commands."""

    usages: tuple[CommandUsage, ...]


class QuitCommand(Struct, frozen=True):
    """Leave."""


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
    """The command that a line asks for, None for an empty one or a comment ("# ...").

    `targets` are what faults may be aimed at beside the nodes. Raises UserError: one line, with the
    nearest right word.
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
    verb, *args = argv
    if any(verb in usage.names for usage in command_set.usages):
        return RequestCommand(command_set.parse(argv))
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
                f"{verb}: whom? {builtin.syntax}, such as: {verb} {nodes[-1]}",
                code=ErrorCode.INVALID_SHELL_COMMAND,
            )
        return NodeFaultCommand(
            verb, tuple(_validate_target(name, verb, nodes, targets) for name in args)
        )
    if verb == "partition":
        return _parse_partition(line.split(None, 1)[1:], nodes, targets)
    if verb == "wait":
        return WaitCommand(_parse_seconds(args))
    if verb == "help":
        return HelpCommand(_select_usages(args, command_set))
    if args:
        raise UserError(
            f"{verb}: nothing comes after it, got {' '.join(args)!r}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return NO_ARGUMENT_COMMANDS[verb]


def command_names(command_set: CommandSet) -> list[str]:
    """All words with which a line may begin."""
    return [name for usage in (*command_set.usages, *BUILTIN_USAGES) for name in usage.names]


def format_help(usages: Sequence[CommandUsage]) -> str:
    """A line for each command."""
    width = max(len(usage.syntax) for usage in usages)
    return "\n".join(f"  {usage.syntax:<{width}}  {usage.description}" for usage in usages)


def _suggest_command(verb: str, command_set: CommandSet) -> str:
    matches = get_close_matches(verb.lower(), command_names(command_set), n=1)
    return f"did you mean {matches[0]!r}?" if matches else "`help` lists them"


def _parse_node(args: Sequence[str], nodes: Sequence[NodeId]) -> NodeId:
    if len(args) != 1:
        raise UserError(
            f"use: which node? one of {', '.join(nodes)}", code=ErrorCode.INVALID_SHELL_COMMAND
        )
    return _validate_target(args[0], "use", nodes, ())


def _validate_target(name: str, verb: str, nodes: Sequence[NodeId], targets: Sequence[str]) -> str:
    if name not in nodes and name not in targets:
        problem = "no node or target" if targets else "no node"
        raise UserError(
            f"{verb}: there is {problem} {name!r}: {suggest_spelling(name, {*nodes, *targets})}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return name


def _parse_partition(
    args: Sequence[str], nodes: Sequence[NodeId], targets: Sequence[str]
) -> PartitionCommand:
    text = " ".join(shlex.split(args[0])) if args else ""  # quoted or not
    raw_groups = [group.replace(",", " ").split() for group in text.split("|")]
    if not all(raw_groups):
        raise UserError(
            f'partition: who from whom? such as: partition "{_example_partition(nodes)}"',
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    groups = tuple(
        tuple(_validate_target(name, "partition", nodes, targets) for name in group)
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
