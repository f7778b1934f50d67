"""Load, replay and compare golden traces.

A line that starts in the first column is a command, and the indented lines below it are its
recorded effects. Lines that start with # are comments, and are preserved.
"""

from __future__ import annotations

from difflib import unified_diff
from pathlib import Path

from tests.golden.trace_interpreter import SystemPatch, TraceCommandError, TraceInterpreter
from weaklink.harness.base.errors import InvariantViolationError

TRACE_DIR = Path(__file__).parent


def list_traces() -> list[str]:
    return sorted(path.stem for path in TRACE_DIR.glob("*.txt"))


def trace_path(name: str) -> Path:
    return TRACE_DIR / f"{name}.txt"


def replay_trace(text: str, patch: SystemPatch = lambda system: system) -> str:
    """Return the trace with its recorded effects replaced by the current ones.

    If a command cannot be executed or an invariant is violated, the result ends with an error line
    that starts with `!!`.
    """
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
    """Return a unified diff, or "" if the traces are equal."""
    labels = (f"{name}.txt", "current behavior")
    return "\n".join(unified_diff(recorded.splitlines(), actual.splitlines(), *labels, lineterm=""))
