"""A golden trace: a text of commands, each with the effects that it had when it was written.

A line that begins at the margin is a command; the indented lines below it are its effects. Lines
that begin with # explain, and are kept as they are.
"""

from __future__ import annotations

from difflib import unified_diff
from pathlib import Path

from tests.golden.trace_interpreter import SystemPatch, TraceCommandError, TraceInterpreter
from weaklink.harness.base.errors import InvariantViolationError

TRACE_DIR = Path(__file__).parent


def list_traces() -> list[str]:
    """The names of all traces."""
    return sorted(path.stem for path in TRACE_DIR.glob("*.txt"))


def trace_path(name: str) -> Path:
    """The file of a trace."""
    return TRACE_DIR / f"{name}.txt"


def replay_trace(text: str, patch: SystemPatch = lambda system: system) -> str:
    """The text with the effects that its commands have now. Where one cannot be carried out (any
    more), or an invariant breaks, a line that begins with !! says so, and the text ends."""
    interpreter = TraceInterpreter(patch)
    lines: list[str] = []
    for line in text.splitlines():
        if line.startswith(" "):
            continue
        lines.append(line)
        if line and not line.startswith("#"):
            try:
                lines += [f"    {effect}" for effect in interpreter.execute(line)]
            except (TraceCommandError, InvariantViolationError, AssertionError) as error:
                lines.append(f"    !! {error}")
                break
    return "\n".join(lines) + "\n"


def diff_traces(name: str, recorded: str, actual: str) -> str:
    """What differs, as a diff; empty where nothing does."""
    labels = (f"{name}.txt", "what the cores do now")
    return "\n".join(unified_diff(recorded.splitlines(), actual.splitlines(), *labels, lineterm=""))
