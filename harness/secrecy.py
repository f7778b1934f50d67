"""What a plan takes from the environment may be a secret. A run keeps its name, never its value:
`${TOKEN}` stands in the history, in verdicts, and in the files that nodes wrote."""

from __future__ import annotations

import json
import mmap
import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import quote, quote_plus, unquote

from msgspec import Struct
from msgspec.structs import asdict, replace

from weaklink.harness.op import ASSERTION, LOGGED, NEMESIS, Op
from weaklink.harness.plan.model import Plan, dump_plan
from weaklink.harness.plan.tree import values_in

T = TypeVar("T")

SHORTEST = 6  # characters: a shorter value, like a number, is also found where it is not meant
_IN_URL = re.compile(r"://[^/:@\s]*:([^/\s]+)@")  # a password


class Secrets:
    """The values of a plan's variables, unless the saved plan says them anyway. False where there
    are none."""

    def __init__(self, plan: Plan) -> None:
        saved = dump_plan(plan) if plan.variables else ""
        self._names = {
            form: f"${{{name}}}"
            for (_, text), written in plan.variables.items()
            for name, value in values_in(text, written)
            for part in _parts(value)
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
        """The line without secrets. Faults and roles are told in our own words, which stay."""
        is_ours = op.process == NEMESIS or op.f == "role"
        value = op.value if is_ours else self._hidden(op.value)
        if op.f in (LOGGED, ASSERTION) and not op.is_client and op.value:  # its keys are ours
            value = dict(zip(op.value, self._hidden([*op.value.values()]), strict=True))
        error, observed = self._hidden((op.error, op.observed))
        return replace(op, value=value, error=error, observed=observed)

    def _hidden(self, value: Any) -> Any:
        if isinstance(value, str):
            return self._in_text.sub(lambda found: self._names[found[0]], value)
        if type(value) in (list, tuple):
            return type(value)(map(self._hidden, value))
        if isinstance(value, dict):
            return {self._hidden(name): self._hidden(part) for name, part in value.items()}
        if isinstance(value, Struct):
            return replace(value, **{k: self._hidden(v) for k, v in asdict(value).items()})
        return value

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

    def _hide_in(self, path: Path) -> None:
        with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
            if not self._in_bytes.search(data):
                return
            is_binary = data.find(b"\0") >= 0

            def instead(found: re.Match[bytes]) -> bytes:
                name = self._names[os.fsdecode(found[0])].encode()
                return b"*" * len(found[0]) if is_binary else name

            changed = self._in_bytes.sub(instead, data)
        mode = path.stat().st_mode
        path.unlink()  # it may have another name outside the run's folder
        path.write_bytes(changed)
        path.chmod(mode)


def _parts(value: str) -> Iterator[str]:
    """What gives it away: each of its lines, and the password of a URL."""
    for line in value.splitlines():
        yield line.strip()
        for password in _IN_URL.findall(line):
            yield from (password, unquote(password))


def _forms(text: str) -> set[str]:
    """As it is, in JSON, in Python's `repr`, and in a URL."""
    escaped = json.dumps(text), json.dumps(text, ensure_ascii=False), repr(text)
    return {text, *(it[1:-1] for it in escaped), quote(text), quote(text, ""), quote_plus(text)}


def _pattern(text: str) -> str:
    """A plain word is not looked for within others: "strict" is no part of "restricted"."""
    is_word = text.isalpha() and text.islower() and len(text) < 2 * SHORTEST
    return f"(?<![a-z]){text}(?![a-z])" if is_word else re.escape(text)
