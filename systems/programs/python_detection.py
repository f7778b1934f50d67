"""Recognize a command that starts a Python program, without running it."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence

from weaklink.harness.drivers.live.platforms.capability_probe import PYTHON_NAME_PATTERN, which

# Programs that start the command in their arguments.
_WRAPPERS = frozenset(
    ("sh", "bash", "dash", "zsh", "env", "exec", "nice", "nohup", "setsid", "stdbuf", "timeout")
)
_PYTHON_LAUNCHERS = frozenset(("uv", "uvx", "poetry", "pipenv", "pdm", "hatch"))
_MAX_SCRIPT_BYTES = 1 << 16  # Enough for a start script. A binary is not read further.
_MAX_DEPTH = 3  # Scripts may name each other, or themselves.
_WORD = re.compile(r"[\w./+-]+")
_COMMENT_LINE = re.compile(r"^\s*#.*", re.MULTILINE)


def starts_python(command: Sequence[str], files: Mapping[str, str], cwd: str) -> bool:
    """Return whether a command is a Python program, or a wrapper or shell script that names one.

    Args:
        command: The program and its arguments.
        files: The text of the files that the plan writes to the node's working directory.
        cwd: The directory to which other paths are relative, or "" for the current one.

    >>> starts_python(["sh", "-c", "exec python3 a.py"], {}, "")
    True
    >>> starts_python(["./store", "--plugin", "a.py"], {}, "")
    False
    """
    visited: set[str] = set()

    def is_python(word: str, depth: int) -> bool:
        name = os.path.basename(word)
        if PYTHON_NAME_PATTERN.fullmatch(name) or name in _PYTHON_LAUNCHERS or name.endswith(".py"):
            return True
        if "venv/bin/" in word:  # It may not have been created yet.
            return True
        if depth == _MAX_DEPTH or word in visited:
            return False
        visited.add(word)
        script = files[word] if word in files else _read_script(word, cwd)
        shebang = script.partition("\n")[0] if script.startswith("#!") else ""
        interpreters = {os.path.basename(part) for part in _WORD.findall(shebang)} - {"env"}
        if any(map(PYTHON_NAME_PATTERN.fullmatch, interpreters)) or "uv" in interpreters:
            return True
        if not (interpreters & _WRAPPERS or name.endswith(".sh")):
            return False
        words = _WORD.findall(_COMMENT_LINE.sub("", script))
        return any(is_python(inner, depth + 1) for inner in words)

    if os.path.basename(command[0]) not in _WRAPPERS:
        return is_python(command[0], 0)
    words = [*command[1:], *_WORD.findall(" ".join(command[1:]))]
    return any(is_python(word, 0) for word in words)


def _read_script(word: str, cwd: str) -> str:
    """Return the beginning of the file or program that `word` names, or "" if there is none."""
    path = os.path.join(cwd, word)
    if not os.path.isfile(path):
        path = which(word) or ""
    if not os.path.isfile(path):  # Opening a pipe could block.
        return ""
    try:
        with open(path, "rb") as file:
            return file.read(_MAX_SCRIPT_BYTES).decode(errors="replace")
    except OSError:
        return ""
