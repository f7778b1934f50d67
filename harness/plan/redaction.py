"""What a plan takes from the environment may be a secret. A run keeps its name, never its value:
`${TOKEN}` stands in the history, in verdicts, and in the files that nodes wrote."""

from __future__ import annotations

import json
import mmap
import os
import re
import shutil
from collections.abc import Iterable, Iterator
from contextlib import suppress
from enum import Enum
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import quote, quote_plus, unquote

from msgspec import Struct
from msgspec.structs import asdict, replace

from weaklink.harness.base.errors import CUT, ErrorInfo
from weaklink.harness.base.file_names import LOG
from weaklink.harness.base.literal_braces import restore_braces
from weaklink.harness.history.op import ASSERTION, LOGGED, NEMESIS, Op
from weaklink.harness.plan.schema import Plan, dump_plan
from weaklink.harness.plan.yaml_source import SHORTEST, values_in

T = TypeVar("T")

_IN_URL = re.compile(r"://[^/:@\s]*:([^/\s]+)@")  # a password
# What else is escaped in the JSON of Go, of Gson, of .NET and of PHP.
_ESCAPES = (
    {ord(sign): f"\\u{ord(sign):04x}" for sign in "<>&"},
    {ord(sign): f"\\u{ord(sign):04x}" for sign in "<>&='"},
    {ord(sign): f"\\u{ord(sign):04X}" for sign in "<>&+'`"},
    {ord("/"): "\\/"},
)


class Secrets:
    """The values of a plan's variables, unless the saved plan says them anyway. False where there
    are none."""

    def __init__(self, plan: Plan) -> None:
        saved = dump_plan(plan) if plan.variables else ""
        self._names = {
            form: f"${{{name}}}"
            for (_, text), written in plan.variables.items()
            for name, value in values_in(text, written)
            for part in (*_parts(value), *_parts(restore_braces(value)))
            if len(part) >= SHORTEST and not part.isdigit() and part not in saved
            for form in _forms(part)
        }
        longest_first = sorted(self._names, key=len, reverse=True)
        pattern = "|".join(map(_pattern, longest_first))
        self._in_text, self._in_bytes = re.compile(pattern), re.compile(os.fsencode(pattern))

    def __bool__(self) -> bool:
        return bool(self._names)

    def hidden(self, value: T) -> T:
        """The value with names in place of secrets, in all texts that it holds."""
        return self._hidden(value) if self else value

    def hidden_op(self, op: Op) -> Op:
        """The line without secrets. Our own words stay, since checkers go by them: roles, the keys
        of what nodes said, the kind of an assertion, and most of what is told of a fault."""
        value = op.value
        if op.process == NEMESIS:
            theirs = ("why", "shape") if op.f == "run" else ("why",)  # its command
            if isinstance(value, dict):
                value = {k: self._hidden(v) if k in theirs else v for k, v in value.items()}
        elif op.f in (LOGGED, ASSERTION) and not op.is_client and value:
            value = {k: v if k == "kind" else self._hidden(v) for k, v in value.items()}
        elif op.is_client or op.f != "role":
            value = self._hidden(value)
        error, observed = self._hidden((op.error, op.observed))
        return replace(op, value=value, error=error, observed=observed)

    def _hidden(self, value: Any) -> Any:
        if isinstance(value, Enum):
            return value
        if isinstance(value, str):
            value = self._hidden_at_cuts(value) if CUT in value else value
            return self._in_text.sub(lambda found: self._names[found[0]], value)
        if type(value) in (list, tuple):
            return type(value)(map(self._hidden, value))
        if isinstance(value, dict):
            return {self._hidden(name): self._hidden(part) for name, part in value.items()}
        if isinstance(value, ErrorInfo):  # The code and the names of the fields are Weaklink's.
            fields: Any = {name: self._hidden(part) for name, part in value.fields.items()}
            return ErrorInfo(value.code, self._hidden(value.message), fields)
        if isinstance(value, Struct):
            return replace(value, **{k: self._hidden(v) for k, v in asdict(value).items()})
        return value

    def _hidden_at_cuts(self, text: str) -> str:
        """A text that was `shortened` may have a secret's start before a cut, and its end after."""
        pieces = text.split(CUT)
        for place in range(1, len(pieces)):
            before, after = pieces[place - 1 : place + 1]
            starts, ends = [(0, "")], [(0, "")]
            for form, name in self._names.items():
                if before[-SHORTEST:] in form or after[:SHORTEST] in form:
                    sizes = range(SHORTEST, len(form) + 1)
                    starts += [(size, name) for size in sizes if before.endswith(form[:size])]
                    ends += [(size, name) for size in sizes if after.startswith(form[-size:])]
            (start, first), (end, second) = max(starts), max(ends)
            pieces[place - 1] = before[: len(before) - start] + first
            pieces[place] = second + after[end:]
        return CUT.join(pieces)

    def hide_in(self, files: Iterable[Path]) -> None:
        """Take them out of these files. A binary file gets stars instead, and keeps its length. One
        that cannot be changed is removed. Links are not followed."""
        for path in files if self else ():
            if not path.is_symlink() and path.is_file() and path.stat().st_size:
                try:
                    self._hide_in(path)
                except OSError:
                    with suppress(OSError):
                        path.unlink()

    def hide_in_names(self, root: Path) -> None:
        """Replace secrets in the names of the files and directories below `root`, and in the
        targets of symbolic links. Remove what cannot be renamed. Links are not followed.

        The entries of `root` itself keep their names, by which Weaklink finds them: a password
        such as "weaklink" must not rename weaklink.log.
        """
        pending = _list_directory(root) if self else []
        while pending:
            path = pending.pop()
            try:
                path = self._rename(root, path)
                if not path.is_symlink():
                    pending += _list_directory(path)
                elif (target := self._hidden(os.readlink(path))) != os.readlink(path):
                    path.unlink()
                    path.symlink_to(target)
            except OSError:
                shutil.rmtree(path, ignore_errors=True)
                with suppress(OSError):
                    path.unlink()

    def _rename(self, root: Path, path: Path) -> Path:
        # A secret that contains a slash spans several components of the path.
        name = str(path.relative_to(root))
        hidden = self.hidden(name)
        if hidden == name or path.parent == root:
            return path
        while os.path.lexists(root / hidden):
            hidden += "~"
        os.renames(path, root / hidden)
        return root / hidden

    def _hide_in(self, path: Path) -> None:
        with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
            if path.name != LOG and not self._in_bytes.search(data):  # ours has shortened texts
                return
            if data.find(b"\0") >= 0:
                changed = self._in_bytes.sub(lambda found: b"*" * len(found[0]), data)
            else:
                changed = os.fsencode(self._hidden(os.fsdecode(data[:])))
        mode = path.stat().st_mode
        path.unlink()  # it may have another name outside the run's folder
        path.write_bytes(changed)
        path.chmod(mode)


def _list_directory(path: Path) -> list[Path]:
    try:
        return sorted(path.iterdir())
    except OSError:  # not a directory, or not readable
        return []


def _parts(value: str) -> Iterator[str]:
    """What gives it away: each of its lines, and the password of a URL."""
    for line in value.splitlines():
        yield line.strip()
        for password in _IN_URL.findall(line):
            yield from (password, unquote(password))


def _forms(text: str) -> set[str]:
    """As it is, in JSON, in Python's `repr`, in a shell's quotes, and in a URL."""
    in_json = [json.dumps(text, ensure_ascii=is_ascii)[1:-1] for is_ascii in (True, False)]
    in_json += [it.translate(escapes) for it in in_json for escapes in _ESCAPES]
    in_quotes = repr(text)[1:-1], text.replace("'", "'\"'\"'")
    return {text, *in_json, *in_quotes, quote(text), quote(text, ""), quote_plus(text)}


def _pattern(text: str) -> str:
    """A plain word is not looked for within others: "strict" is no part of "restricted"."""
    is_word = text.isalpha() and text.islower() and len(text) < 2 * SHORTEST
    return f"(?<![a-z]){text}(?![a-z])" if is_word else re.escape(text)
