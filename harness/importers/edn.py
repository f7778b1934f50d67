"""Read and write EDN, the format of Jepsen's histories.

This parser defines the accepted syntax, and reports errors with their line. edn_scanner.py is a
faster one for the common subset. Both convert forms to values with edn_values.py.
"""

from __future__ import annotations

import json
import re
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

from msgspec import UNSET

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.op import Op
from weaklink.harness.history.values import thaw
from weaklink.harness.importers.edn_values import (
    LITERALS,
    TAG_KEY,
    apply_tag,
    build_map,
    build_set,
    mixes_notations,
    parse_atom,
    parse_char,
    unescape,
)

_TOKEN = re.compile(
    r"""[\s,]*(?:;[^\n]*(?:\n|\Z)[\s,]*)*      # blanks and comments
    (?:(?P<string>"(?:[^"\\]|\\.)*")
      |(?P<open>\#_|\#\{|[\[({])
      |(?P<close>[\])}])
      |(?P<char>\\(?:newline|space|tab|return|u[0-9a-fA-F]{4}|.))
      |(?P<word>[^\s,;"\[\](){}]+)
      |(?P<bad>\S))?""",
    re.VERBOSE | re.DOTALL,
)
_CLOSING_DELIMITERS = {"[": "]", "(": ")", "{": "}", "#{": "}"}
_NON_FINITE_FLOATS = {"inf": "##Inf", "-inf": "##-Inf", "nan": "##NaN"}


class EdnReader:
    """An EDN parser that tracks the offset of each form, for error messages.

    `source` is the file's name, and `first_line` is the line at which `text` starts. The
    attribute `offset` is the position after the last form that was read.
    """

    def __init__(self, text: str, source: str = "edn", first_line: int = 1) -> None:
        self._text = text
        self._source = source
        self._first_line = first_line
        self.offset = 0
        self._multiline_start = -1  # Of the current record's first string with a line break.
        self._newline_offsets: list[int] | None = None

    def line_number(self, offset: int) -> int:
        """Return the number of the line that contains a character offset."""
        if self._newline_offsets is None:
            self._newline_offsets = [m.start() for m in re.finditer("\n", self._text)]
        return self._first_line + bisect_right(self._newline_offsets, offset - 1)

    def iter_forms(self) -> Iterator[tuple[int, Any]]:
        """Yield `(character offset, parsed value)` for each top-level EDN value."""
        while (token := self._next_token()) is not None:
            if not self._skip_discard(token):
                yield self._read_form_with_offset(token)
                self._multiline_start = -1

    def iter_records(self) -> Iterator[tuple[int, Any]]:
        """Yield `(character offset, parsed value)` for each record of an EDN history.

        The records are either the top-level values, or the items of one enclosing list or vector.
        """
        token = self._next_token()
        if token is None or token.group() is None:
            return
        if token.lastgroup != "open" or token["open"] not in ("[", "("):
            self.offset = 0
            yield from self.iter_forms()
            return
        open_offset = self._token_start
        closer = _CLOSING_DELIMITERS[token["open"]]
        while (inner := self._next_nested_token(open_offset)).lastgroup != "close":
            if not self._skip_discard(inner):
                yield self._read_form_with_offset(inner)
                self._multiline_start = -1
        self._expect_closer(inner, closer, open_offset)
        if self._next_token() is not None:
            raise self._syntax_error(
                self._token_start, "unexpected content after the list of operations"
            )

    def _next_token(self) -> re.Match[str] | None:
        """Consume and return the next token, or None at the end of the input."""
        match = _TOKEN.match(self._text, self.offset)
        assert match is not None  # every part of the pattern is optional
        self.offset = match.end()
        if match.lastgroup is None:
            return None
        self._token_start = match.start(match.lastgroup)
        if match.lastgroup == "bad":
            column = self._token_start - self._text.rfind("\n", 0, self._token_start)
            raise self._syntax_error(
                self._token_start,
                f"unterminated string: the quote in column {column} is never closed",
            )
        if match.lastgroup == "string" and self._multiline_start < 0 and "\n" in match["string"]:
            self._multiline_start = self._token_start
        return match

    def _next_nested_token(self, open_offset: int) -> re.Match[str]:
        """Consume and return the next token of the EDN value that starts at `open_offset`.

        Raises HistoryError if the input ends first.
        """
        token = self._next_token()
        if token is None:
            raise self._syntax_error(
                open_offset,
                "unexpected end of file in the form that starts here: "
                f"{self._excerpt(open_offset)}",
            )
        return token

    def _skip_discard(self, token: re.Match[str]) -> bool:
        """If the token is `#_`, skip the form that follows it and return True."""
        if token.lastgroup != "open" or token["open"] != "#_":
            return False
        self._read_form_with_offset(self._next_nested_token(self._token_start))
        return True

    def _read_form_with_offset(self, token: re.Match[str]) -> tuple[int, Any]:
        """Parse the form that starts with `token`, and return `(offset, form)`."""
        start = self._token_start
        try:
            return start, self._read_form(token)
        except RecursionError:
            raise self._syntax_error(start, f"nested too deeply: {self._excerpt(start)}") from None

    def _read_form(self, token: re.Match[str]) -> Any:
        """Parse the EDN value that starts with `token`, and return it as a Python value."""
        kind = token.lastgroup
        if kind == "word":
            return self._read_atom(token["word"])
        if kind == "string":
            return unescape(token["string"][1:-1])
        if kind == "char":
            return parse_char(token["char"][1:])
        if kind == "close":
            raise self._syntax_error(self._token_start, f"unexpected {token['close']!r}")
        return self._read_collection(token["open"])

    def _read_collection(self, opener: str) -> Any:
        """Parse the rest of a list, vector, map or set, after its opening delimiter."""
        open_offset = self._token_start
        closer = _CLOSING_DELIMITERS.get(opener, "")
        if opener == "#_":  # Skip the discarded form, and return the next one.
            self._read_form(self._next_nested_token(open_offset))
            return self._read_form(self._next_nested_token(open_offset))
        items: list[Any] = []
        while (token := self._next_nested_token(open_offset)).lastgroup != "close":
            if not self._skip_discard(token):
                items.append(self._read_form(token))
        self._expect_closer(token, closer, open_offset)
        if closer != "}":
            return items
        try:
            return build_map(items) if opener == "{" else build_set(items)
        except ValueError as error:
            is_complete = opener != "{" or len(items) % 2 == 0
            if is_complete and mixes_notations(items[::2] if opener == "{" else items):
                # This is valid EDN. `NotationTable` rejects it in a value that is compared.
                return {TAG_KEY: ["collection", [opener, *items]]}
            message = f"{error}: {self._excerpt(open_offset)}"
            raise self._syntax_error(open_offset, message) from None

    def _expect_closer(self, token: re.Match[str], closer: str, open_offset: int) -> None:
        """Raise HistoryError unless `token` is the expected closing delimiter `closer`.

        `open_offset` is the position of the opening delimiter in the text.
        """
        if token["close"] != closer:
            raise self._syntax_error(
                self._token_start,
                f"expected {closer!r} to close the collection from line "
                f"{self.line_number(open_offset)}, got {token['close']!r}",
            )

    def _read_atom(self, atom: str) -> Any:
        """Convert a word. A tag applies to the next form, and metadata (`^`) is discarded."""
        start = self._token_start
        try:
            if atom[0] not in "#^" or atom in LITERALS or atom.startswith("#'"):  # A var.
                return parse_atom(atom)
            if atom == "^":
                self._read_form(self._next_nested_token(start))
            form = self._read_form(self._next_nested_token(start))
            return form if atom[0] == "^" else apply_tag(atom[1:], form)
        except ValueError as error:
            raise self._syntax_error(start, str(error)) from None

    def _excerpt(self, offset: int) -> str:
        return repr(self._text[offset : offset + 60].split("\n")[0])

    def _syntax_error(self, offset: int, message: str) -> HistoryError:
        """Create a HistoryError that names the file and the line of the character at `offset`."""
        if self._multiline_start >= 0:  # A stray quote inverts all strings after it.
            message = (
                "a quote may be stray or missing here, because a string continues on the next "
                f"line, and line {self.line_number(offset)} then has an error: {message}"
            )
            offset = self._multiline_start
        return HistoryError(
            f"{self._source}:{self.line_number(offset)}: {message}",
            path=self._source,
            line=self.line_number(offset),
        )


def loads(text: str, source: str = "edn", first_line: int = 1) -> list[Any]:
    """Parse all top-level forms of an EDN string.

    For error messages, `source` is the file's name and `first_line` is the line at which `text`
    starts.

    Raises:
        HistoryError: If the string is not valid EDN.

    >>> loads('{:f :read, :value nil} [1 2.5 "a"] ; done')
    [{'f': 'read', 'value': None}, [1, 2.5, 'a']]
    """
    return [form for _, form in EdnReader(text, source, first_line).iter_forms()]


_EXTENSION_FIELDS = (
    "key",
    "node",
    "session",
    "seq",
    "position",
    "observed",
    "served",
    "declared",
    "report",
    "process_name",
)


def encode_edn(op: Op) -> str:
    """Encode an op as an EDN map in Jepsen's format.

    The value of an op with a key is written as `[key value]`. Weaklink's additional fields come
    last.

    >>> encode_edn(Op(0, 5, 3, "invoke", "write", 7, key="x"))
    '{:process 3, :type :invoke, :f :write, :value ["x" 7], :time 5, :index 0, :key "x"}'
    """
    value = format_edn(op.value)
    if op.key is not UNSET:
        value = f"[{format_edn(op.key)} {value}]"
    process = f":{op.process}" if isinstance(op.process, str) else op.process
    extras = "" if op.error is UNSET else f", :error {_format_error(op.error)}"
    for name in _EXTENSION_FIELDS:
        field = getattr(op, name)
        if field is not UNSET:
            extras += f", :{name} {format_edn(field)}"
    return (
        f"{{:process {process}, :type :{op.type}, :f {_format_keyword(op.f)}, :value {value}, "
        f":time {op.time}, :index {op.index}{extras}}}"
    )


def _format_error(error: Any) -> str:
    """Format an error as Jepsen does: a keyword, or a vector that starts with a keyword."""
    if isinstance(error, (list, tuple)) and error and isinstance(error[0], str):
        return "[" + " ".join([_format_keyword(error[0]), *map(format_edn, error[1:])]) + "]"
    return _format_keyword(error) if isinstance(error, str) else format_edn(error)


_encode_json = json.JSONEncoder(ensure_ascii=False).encode
_VALID_KEYWORD = re.compile(r"[A-Za-z*!_?<>=][\w*!?<>=.+-]*")


@lru_cache(1_024)
def _format_keyword(text: str) -> str:
    return f":{text}" if _VALID_KEYWORD.fullmatch(text) else format_edn(text)


def format_edn(value: Any) -> str:
    r"""Format a JSON-compatible value or a set as EDN.

    >>> format_edn({"a": [1, None, True, 'x"y']})
    '{"a" [1 nil true "x\\"y"]}'
    """
    if type(value) is int:  # The most common case.
        return repr(value)
    if value is None:
        return "nil"
    if isinstance(value, str):
        return _encode_json(value)  # Clojure reads all of JSON's escapes.
    value = thaw(value)
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, (int, float)):
        return _NON_FINITE_FLOATS.get(repr(value)) or repr(value)
    if isinstance(value, Mapping):
        entries = (f"{format_edn(key)} {format_edn(member)}" for key, member in value.items())
        return "{" + ", ".join(entries) + "}"
    if isinstance(value, (list, tuple)):
        return "[" + " ".join(map(format_edn, value)) + "]"
    if isinstance(value, (set, frozenset)):
        return "#{" + " ".join(sorted(map(format_edn, value))) + "}"
    raise TypeError(f"cannot encode a value of type {type(value).__name__} as EDN")


def dump_edn(ops: Iterable[Op], path: Path | str) -> None:
    """Write ops to a file in the format of Jepsen's history.edn, one map per line."""
    with Path(path).open("w", encoding="utf-8") as out:
        out.writelines(encode_edn(op) + "\n" for op in ops)
