"""Label SQL statements, and follow the transactions of a session.

Patterns are used rather than a parser such as sqlglot, which takes many times as long as all the
rest of interception, and rejects the prefix of a long statement.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Sequence
from enum import IntEnum

from msgspec import Struct

from weaklink.harness.contracts.steps import StepKind
from weaklink.harness.protocols.decoder import Request
from weaklink.harness.protocols.labels import mask_identifiers

_MAX_COMBINED_LABELS, _MAX_TRACKED_WRITES, _MAX_CACHED_BYTES, _MAX_COMMENT_DEPTH = 3, 16, 8192, 8
_NAME = r'([\w.$"]+|\?)'
_VERB = re.compile(r"[( ]*([A-Za-z]*)")
_WRITE = re.compile(
    r'(?<![\w."])(INSERT|REPLACE|MERGE|(DELETE)|(?<!FOR )(?<!KEY )UPDATE)\b'
    r"(?: (?:LOW_PRIORITY|HIGH_PRIORITY|DELAYED|QUICK|IGNORE)\b)*+"
    rf'(?(2)[\w.,*" ]{{0,200}}? FROM\b|(?: INTO\b)?)(?: ONLY\b)? ?{_NAME}',
    re.IGNORECASE,
)
_PREPOSITIONS = {"UPDATE": "", "DELETE": " FROM"} | dict.fromkeys(
    ("INSERT", "REPLACE", "MERGE"), " INTO"
)
_SOURCE = re.compile(  # The first two alternatives skip the other meanings of FROM.
    r"\b(?:(?:EXTRACT|SUBSTRING|TRIM|OVERLAY) ?\([^()]*? FROM|DISTINCT FROM"
    rf'|(?<![".])FROM\b(?: ONLY\b)? ?{_NAME}( ?\()?)',
    re.IGNORECASE,
)
_FUNCTION = re.compile(r'SELECT ([\w."]+) ?\(', re.IGNORECASE)
_SETUP_FUNCTION = re.compile(  # Drivers and pools call these.
    r"(^|\.)(version|now|current_\w+|set_config|pg_advisory_unlock_all|database|schema|user"
    r"|connection_id|last_insert_id|found_rows|row_count|convert_tz|cast)$",
    re.IGNORECASE,
)
_SETUP_VERBS = frozenset(
    ("BEGIN", "START", "ROLLBACK", "ABORT", "SAVEPOINT", "RELEASE", "SET", "SHOW", "RESET",
     "DISCARD", "PREPARE", "DEALLOCATE", "LISTEN", "UNLISTEN", "CLOSE", "SELECT", "COMMIT", "END",
     "USE", "DESCRIBE", "DESC")
)  # fmt: skip


class Quoting(IntEnum):
    """The rules for strings, names and comments."""

    POSTGRES = 0
    POSTGRES_WITH_BACKSLASHES = 1  # standard_conforming_strings is off.
    MYSQL = 2
    MYSQL_WITHOUT_BACKSLASHES = 3  # The SQL mode is NO_BACKSLASH_ESCAPES.


class SqlStatement(Struct, frozen=True):
    """What a statement does, regardless of the session's state.

    Attributes:
        text: The statement in upper case, without comments, and with `?` for each string.
    """

    verb: str
    label: str
    kind: StepKind
    text: str = ""


def parse_statements(sql: bytes, quoting: Quoting) -> tuple[SqlStatement, ...]:
    """Split and label the statements in `sql`, which may be cut off anywhere."""
    return (_parse if len(sql) > _MAX_CACHED_BYTES else _parse_cached)(sql, quoting)


def _parse(sql: bytes, quoting: Quoting) -> tuple[SqlStatement, ...]:
    text = _compile_lexer(quoting).sub(_replace_token, sql.decode(errors="replace"))
    return (_split if len(text) > _MAX_CACHED_BYTES else _split_cached)(text)


def _split(text: str) -> tuple[SqlStatement, ...]:
    parts = (" ".join(part.split()) for part in text.split(";"))
    return tuple(_describe_statement(part) for part in parts if part)


_parse_cached = functools.lru_cache(maxsize=512)(_parse)
_split_cached = functools.lru_cache(maxsize=512)(_split)


@functools.cache
def _compile_lexer(quoting: Quoting) -> re.Pattern[str]:
    """Return the pattern of strings, quoted names and comments. Each may lack its end."""
    plain, escaped = r"(?:[^']++|'')*+'?", r"(?:[^'\\]++|\\.?|'')*+'?"
    has_escapes = quoting in (Quoting.MYSQL, Quoting.POSTGRES_WITH_BACKSLASHES)
    string = "'" + (escaped if has_escapes else plain)
    if quoting >= Quoting.MYSQL:
        # The server executes the inside of /*!40101 ... */.
        comments = r"/\*M?!\d*|/\*.*?(?:\*/|\Z)|\*/(?!\*)|--(?![^\0- ])[^\n]*|#[^\n]*"
        tokens = [string, string.replace("'", '"'), r"`(?P<name>[^`]*)`?", comments]
    else:
        comment = r"/\*.*"
        for _ in range(_MAX_COMMENT_DEPTH):
            comment = rf"/\*(?:[^/*]++|{comment}|(?!\*/).)*+(?:\*/)?"
        e_string = rf"'(?<=\b[eE]'){escaped}(?:(?:\s|--[^\n]*+)++'{escaped})*+"
        dollars = r"\$(?<![\w$]\$)(?P<tag>(?!\d)(?:\w|[^\0-\x7f])*+)\$.*?(?:\$(?P=tag)\$|\Z)"
        tokens = [e_string, string, dollars, r'"(?P<name>[^"]*)"?', comment, r"--[^\r\n]*"]
    return re.compile("|".join(tokens), re.DOTALL)


def _replace_token(token: re.Match[str]) -> str:
    if (name := token["name"]) is not None:  # It keeps one quote, to differ from a keyword.
        return '"' + (name if name.isidentifier() else re.sub(r"\W", "_", name))
    return " ? " if token[0][0] in "'\"$" else " "


def _describe_statement(sql: str) -> SqlStatement:
    start = _VERB.match(sql)
    assert start is not None
    verb = mask_identifiers(start[1]).upper() or "SQL"
    return SqlStatement(verb, *_label_statement(verb, sql), sql.upper())


def _label_statement(verb: str, sql: str) -> tuple[str, StepKind]:
    """Label a statement by its verb and table. A function call may write, so it counts as one."""
    if (verb in _PREPOSITIONS or verb == "WITH") and (write := _WRITE.search(sql)):
        action = write[1].upper()
        return f"{action}{_PREPOSITIONS[action]} {_mask_name(write[3])}", StepKind.WRITE
    if verb in ("SELECT", "WITH"):
        source = next((match for match in _SOURCE.finditer(sql) if match[1]), None)
        if source and not source[2]:
            return f"SELECT FROM {_mask_name(source[1])}", StepKind.READ
        if function := source or _FUNCTION.match(sql):
            name = _mask_name(function[1])
            kind = StepKind.SETUP if _SETUP_FUNCTION.search(name) else StepKind.WRITE
            return f"SELECT {name}()", kind
    return verb, StepKind.SETUP if verb in _SETUP_VERBS else StepKind.WRITE


def _mask_name(name: str) -> str:
    return mask_identifiers(name.replace('"', "").replace("?", "*"))


class SqlSession:
    """Follows the transactions of a connection, to label a COMMIT by what it commits.

    A client may send statements before it has the earlier replies. The state therefore assumes
    that each statement succeeds, until the server reports otherwise.
    """

    def __init__(self) -> None:
        self.is_in_transaction = False
        self._writes: dict[str, int] = {}  # How often each may have changed something.

    def describe(self, statements: Sequence[SqlStatement]) -> Request:
        """Apply the statements of one request, and name it after the most important ones."""
        if len(statements) == 1:
            return self._apply(statements[0])
        parts = [*map(self._apply, statements)] or [Request("ping", StepKind.SETUP)]
        kind = min((part.kind for part in parts), key=[*StepKind].index)
        labels = [*dict.fromkeys(part.label for part in parts if part.kind is kind)]
        return Request(", ".join(labels[:_MAX_COMBINED_LABELS]), kind)

    def discount_write(self, statement: SqlStatement) -> None:
        """Record that a statement has changed nothing."""
        if (count := self._writes.get(statement.label, 0)) > 1:
            self._writes[statement.label] -= 1
        elif count:
            del self._writes[statement.label]

    def end_transaction(self) -> None:
        """Record that no transaction is open."""
        self.is_in_transaction, self._writes = False, {}

    def _apply(self, statement: SqlStatement) -> Request:
        verb, label = statement.verb, statement.label
        if statement.kind is StepKind.WRITE and self.is_in_transaction:
            if label in self._writes or len(self._writes) < _MAX_TRACKED_WRITES:
                self._writes[label] = self._writes.get(label, 0) + 1
            return Request(label, StepKind.UNCOMMITTED_WRITE)
        if verb in ("BEGIN", "START"):
            self.is_in_transaction = True
        elif verb in ("COMMIT", "END", "ROLLBACK", "ABORT") and " TO " not in statement.text:
            # A function call may only take a lock, so a write to a table is the better name.
            written = min(self._writes, key=lambda it: it.startswith("SELECT "), default="")
            self.end_transaction()
            if written and verb in ("COMMIT", "END"):
                return Request(f"COMMIT of {written}", StepKind.WRITE)
        return Request(label, statement.kind)
