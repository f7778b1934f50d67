"""Find the local files that a plan's command names, and make their paths valid for a node."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Callable, Collection, Sequence
from itertools import pairwise
from pathlib import Path

from weaklink.harness.drivers.live.platforms.capability_probe import parse_module_name

# A word of a shell command that may be a path. White space or an operator delimits it.
_SHELL_PATH = re.compile(r"(?<![^\s;&|<(])[\w./-]*[./][\w./-]*(?![^\s;&|)])")
# The options of `java` whose value is a list of directories and archives, as in `classes:lib/*`.
_CLASS_PATH_OPTIONS = ("-cp", "-classpath", "--class-path", "--module-path")
_CLASS_PATH = re.compile(
    rf"""(?<!\S)(?P<option>(?:{"|".join(_CLASS_PATH_OPTIONS)})[\s=]+['"]?)(?P<paths>[^\s'"]+)"""
)
# Files that an interpreter runs, and that therefore need not be executable.
_SCRIPT_SUFFIXES = tuple(".py .pyz .js .mjs .cjs .ts .jar .dll .rb .php .pl .lua .exs .sh".split())


def resolve_file_paths(
    command: Sequence[str | int], node_files: Collection[str] = (), upload_directory: str = ""
) -> list[str]:
    """Make the paths of local files in a command absolute, because a node runs elsewhere.

    Args:
        command: The program and its arguments.
        node_files: The files that the plan writes to each node's directory. Their names are left
            unchanged, like those of installed programs.
        upload_directory: The node's `NodeAddress.upload_directory`.
    """

    def resolve(word: str) -> str:
        return make_absolute(word) if _names_local_file(word, node_files, "") else word

    def resolve_class_path_entry(entry: str) -> str:
        return make_absolute(entry) if _names_local_classes(entry, node_files, "") else entry

    def make_absolute(path: str) -> str:
        if upload_directory:
            return upload_directory + os.path.abspath(path)
        return str(Path(path).absolute())

    arguments = _replace_class_paths(command, resolve_class_path_entry)
    return [_replace_words(argument, resolve) for argument in arguments]


def list_named_files(
    command: Sequence[str | int], node_files: Collection[str] = (), cwd: str = ""
) -> list[str]:
    """Return the absolute path of each file that a command names relative to `cwd`."""
    words = [word for word in _list_words(command) if _names_local_file(word, node_files, cwd)]

    def record_class_path_entry(entry: str) -> str:
        if _names_local_classes(entry, node_files, cwd):
            words.append(entry.removesuffix("*"))
        return entry

    _replace_class_paths(command, record_class_path_entry)
    return [os.path.abspath(os.path.join(cwd, word)) for word in words]


def list_absolute_programs(command: Sequence[str | int]) -> list[str]:
    """Return the scripts and executables that a command names by an absolute path.

    Other files with such a path are omitted, because they may be a node's log or data.
    """
    paths = [word for word in _list_words(command) if os.path.isabs(word) and os.path.isfile(word)]
    return [path for path in paths if path.endswith(_SCRIPT_SUFFIXES) or os.access(path, os.X_OK)]


def list_named_modules(command: Sequence[str | int], cwd: str = "") -> list[str]:
    """Return the paths of the Python modules and packages in `-m shop` or `shop.api:app`.

    Only those in `cwd` count, which is by default the current directory.
    """
    paths = []
    for previous, word in pairwise(" ".join(map(str, command)).split()):
        name = parse_module_name(word).partition(".")[0]
        if not name or not (previous == "-m" or re.search(r":[A-Za-z_]", word)):
            continue
        path = os.path.abspath(os.path.join(cwd, name))
        if os.path.isfile(f"{path}.py"):
            paths.append(f"{path}.py")
        elif os.path.isdir(path) and any(Path(path).glob("*.py")):
            paths.append(path)
    return paths


def _list_words(command: Sequence[str | int]) -> list[str]:
    """Return each part of a command that may be a path."""
    words = []

    def record(word: str) -> str:
        words.append(word)
        return word

    for argument in command:
        _replace_words(str(argument), record)
    return words


def _replace_words(argument: str, replace: Callable[[str], str]) -> str:
    """Apply `replace` to each part of a command-line argument that may be a path.

    That is the argument itself, an option's value (--config=my.conf), or a word of a shell command
    ("exec python3 my.py").
    """
    if re.search(r"\s", argument):
        return _SHELL_PATH.sub(lambda match: _replace_words(match[0], replace), argument)
    if argument.startswith("-"):
        flag, equals, value = argument.partition("=")
        return flag + equals + replace(value)
    return replace(argument)


def _replace_class_paths(command: Sequence[str | int], replace: Callable[[str], str]) -> list[str]:
    """Apply `replace` to each entry of the class paths in a command, even in a shell command.

    >>> _replace_class_paths(["java", "-cp", "a:b/*", "c:d", "--module-path=e"], str.upper)
    ['java', '-cp', 'A:B/*', 'c:d', '--module-path=E']
    """

    def replace_entries(paths: str) -> str:
        return ":".join(map(replace, paths.split(":")))

    def replace_match(match: re.Match[str]) -> str:
        return match["option"] + replace_entries(match["paths"])

    return [
        replace_entries(argument)
        if previous in _CLASS_PATH_OPTIONS
        else _CLASS_PATH.sub(replace_match, argument)
        for previous, argument in pairwise(["", *map(str, command)])
    ]


def _names_local_classes(entry: str, node_files: Collection[str], cwd: str) -> bool:
    """Return whether an entry of a class path is a relative path to something of the user's."""
    if not entry or entry in node_files or os.path.isabs(entry):
        return False
    return os.path.exists(os.path.join(cwd, entry.removesuffix("*") or "."))


def _names_local_file(word: str, node_files: Collection[str], cwd: str) -> bool:
    if word in node_files or os.path.isabs(word) or not os.path.isfile(os.path.join(cwd, word)):
        return False
    return "/" in word or shutil.which(word) is None
