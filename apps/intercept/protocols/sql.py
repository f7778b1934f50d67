"""Label SQL statements, follow transactions, and decide which errors a statement could cause.

Patterns are used rather than a parser such as sqlglot, which takes many times as long as all the
rest of interception, and rejects the prefix of a long statement.
"""

from __future__ import annotations

import functools
import re
from collections import deque
from collections.abc import Sequence
from enum import Enum, IntEnum, auto

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.intercept.protocols.decoder import MAX_PREFIX_BYTES, Request
from weaklink.apps.intercept.protocols.labels import mask_identifiers
from weaklink.apps.intercept.steps import StepKind

DEADLOCK = "deadlock"
SERIALIZATION_FAILURE = "serialization-failure"
READ_ONLY = "read-only"
_MAX_COMBINED_LABELS = 3
_MAX_TRACKED_WRITES = 16
_MAX_CACHED_BYTES = 8192
_MAX_COMMENT_DEPTH = 8
_MAX_TEMPORARY_TABLES = 1024
_MAX_HEADER_BYTES = 1024  # The part of a message that precedes its SQL.
_NAME = r'([\w.$"]+|\?)'
_VERB = re.compile(r"[( ]*([A-Za-z]*)")
_WRITE = re.compile(
    r'(?<![\w."])(INSERT|REPLACE|MERGE|(DELETE)|(?<!FOR )(?<!KEY )UPDATE)\b'
    r"(?>(?: (?:LOW_PRIORITY|HIGH_PRIORITY|DELAYED|QUICK|IGNORE)\b)*)"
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
    r"|connection_id|last_insert_id|found_rows|row_count|convert_tz|cast|pg_is_in_recovery)$",
    re.IGNORECASE,
)
_SETUP_VERBS = frozenset(
    ("BEGIN", "START", "ROLLBACK", "ABORT", "SAVEPOINT", "RELEASE", "SET", "SHOW", "RESET",
     "DISCARD", "PREPARE", "DEALLOCATE", "LISTEN", "UNLISTEN", "CLOSE", "SELECT", "COMMIT", "END",
     "USE", "DESCRIBE", "DESC")
)  # fmt: skip
_DDL_VERBS = frozenset(("CREATE", "ALTER", "DROP", "TRUNCATE", "RENAME", "GRANT", "REVOKE"))
_TWO_PHASE_COMMIT = re.compile(r"(PREPARE TRANSACTION|COMMIT PREPARED)\b", re.IGNORECASE)
_LONG_NUMBER = re.compile(r"[0-9](?<!\w.)[0-9]+")
_SETTING_STRING = re.compile(r".(serializable|repeatable read|\w*(_isolation|read_only)).", re.I)
_STATEMENT_WRAPPER = re.compile(r"^(SET STATEMENT .*? FOR|BEGIN NOT ATOMIC) ", re.IGNORECASE)
_WORD = re.compile(r"[\w$]+")
# The following patterns apply to text in upper case.
_LOCKING_CLAUSE = re.compile(r" FOR (NO KEY |KEY )?(UPDATE|SHARE)\b| LOCK IN SHARE MODE")
_EXPLICIT_LOCK = re.compile(r"LOCK |SELECT PG_ADVISORY_(XACT_)?LOCK")
_TEMPORARY_TABLE = re.compile(
    r'(?:CREATE|SELECT .*? INTO) (?:\w+ ){0,2}?(?:TEMP(?:ORARY)? (?:TABLE )?|"?PG_TEMP\.)'
    r'(?:IF NOT EXISTS )?(?:[\w$"]+\.)?"?([\w$]+)'
)
_CALL = re.compile(r'(?<![\w$."])([\w$."]++) ?\(')
_HARMLESS_CALLS = frozenset(  # Keywords and built-in functions. Any other name may be a routine's.
    """ABS ALL AND ANY AS AVG BETWEEN BY CAST CHAR COALESCE CONCAT CONNECTION_ID CONVERT CONVERT_TZ
    COUNT CURRENT_TIMESTAMP CURRENT_USER DATABASE DATE DATE_ADD DATE_FORMAT DATE_SUB DECIMAL
    DISTINCT ELSE EXISTS EXTRACT FOUND_ROWS FROM GREATEST GROUP_CONCAT HAVING IF IFNULL IN INDEX
    JOIN JSON_EXTRACT JSON_UNQUOTE LAST_INSERT_ID LEAST LENGTH LOWER MAX MIN MONTH NOT NOW NULLIF ON
    OR OVER REPLACE ROUND ROW_COUNT ROW_NUMBER SCHEMA SELECT SUBSTRING SUM THEN TRIM UNION
    UNIX_TIMESTAMP UPPER USER USING UTC_TIMESTAMP VERSION WHEN WHERE YEAR""".split()
)
_OTHER_WRITE = re.compile(r"^SET (PASSWORD|DEFAULT ROLE)|\bNEXT VALUE FOR\b")
_ROLE_QUERY = re.compile(r"\b(PG_IS_IN_RECOVERY|IN_HOT_STANDBY|(INNODB_|SUPER_)?READ_ONLY)\b")


class Quoting(IntEnum):
    """The rules for strings, names and comments."""

    POSTGRES = 0
    POSTGRES_WITH_BACKSLASHES = 1  # standard_conforming_strings is off.
    MYSQL = 2
    MYSQL_WITHOUT_BACKSLASHES = 3  # The SQL mode is NO_BACKSLASH_ESCAPES.


class Isolation(IntEnum):
    """PostgreSQL's isolation levels."""

    READ_COMMITTED = 1
    REPEATABLE_READ = 2
    SERIALIZABLE = 3

    @classmethod
    def find(cls, text: str) -> Isolation:
        """Return the level that a text in upper case names, or the weakest one."""
        return next(
            (level for level in cls if level.name.replace("_", " ") in text), cls.READ_COMMITTED
        )


class _SessionChange(Enum):
    BEGIN = auto()
    COMMIT = auto()
    ROLLBACK = auto()
    ENABLE_AUTOCOMMIT = auto()
    SET_TRANSACTION = auto()
    SET_DEFAULT_ISOLATION = auto()
    RESET = auto()


_SESSION_CHANGE = re.compile(
    r"(?P<BEGIN>BEGIN|START TRANSACTION)"
    r"|(?P<COMMIT>COMMIT|END)"
    r"|(?P<ROLLBACK>(ROLLBACK|ABORT)(?!.* TO\b))"
    r"|(?P<ENABLE_AUTOCOMMIT>SET .*\bAUTOCOMMIT ?= ?(1|ON|TRUE)\b)"
    r'|(?P<SET_TRANSACTION>(RE)?SET (LOCAL |SESSION )?"?TRANSACTION)'
    r"|(?P<SET_DEFAULT_ISOLATION>(RE)?SET .*ISOLATION|.*SET_CONFIG ?\( ?(\$|\?\w*ISOLATION))"
    r"|(?P<RESET>(RESET|DISCARD) ALL)"
)


class SqlStatement(Struct, frozen=True):
    """What a statement does, regardless of the session's state.

    Attributes:
        modifies: Whether it is certain to write rows if it finds any, unlike a function call.
        locks_rows: Whether it locks existing rows, unlike a plain INSERT.
        can_wait: Whether it waits for the locks of other transactions.
        needs_primary: Whether a read-only server is certain to reject it.
        asks_role: Whether it asks if the server is a replica.
        text: The statement in upper case, without values.
        targets: Words among which are the names of the tables that it changes or locks.
        temporary_table: The name of the temporary table that it creates, or "".
    """

    verb: str
    label: str
    kind: StepKind
    modifies: bool = False
    locks_rows: bool = False
    can_wait: bool = False
    needs_primary: bool = False
    asks_role: bool = False
    change: _SessionChange | None = None
    text: str = ""
    targets: frozenset[str] = frozenset()
    temporary_table: str = ""

    @property
    def may_write(self) -> bool:
        """Whether it is not known to be harmless, like a query that calls a stored function."""
        return (
            self.kind is StepKind.WRITE
            or not _HARMLESS_CALLS.issuperset(_CALL.findall(self.text))
            or bool(_OTHER_WRITE.search(self.text))
        )


UNKNOWN_STATEMENTS = (SqlStatement("EXECUTE", "EXECUTE", StepKind.WRITE),)


def parse_statements(sql: bytes, quoting: Quoting) -> tuple[SqlStatement, ...]:
    """Split and label the statements in `sql`, which may be cut off anywhere."""
    if len(sql) <= _MAX_CACHED_BYTES:
        return _parse_cached(sql, quoting)
    statements = _parse(sql, quoting)
    is_cut_off = len(sql) > MAX_PREFIX_BYTES - _MAX_HEADER_BYTES
    if is_cut_off and b"SELECT" in sql.upper():  # It may end with SKIP LOCKED.
        return tuple(replace(statement, can_wait=False) for statement in statements)
    return statements


def _parse(sql: bytes, quoting: Quoting) -> tuple[SqlStatement, ...]:
    text = _compile_lexer(quoting).sub(_replace_token, sql.decode(errors="replace"))
    text = _LONG_NUMBER.sub("9", text)  # Statements that differ in IDs share a cache entry.
    return _split(text) if len(text) > _MAX_CACHED_BYTES else _split_cached(text)


def _split(text: str) -> tuple[SqlStatement, ...]:
    parts = (" ".join(part.split()) for part in text.split(";"))
    return tuple(_describe_statement(part) for part in parts if part)


_parse_cached = functools.lru_cache(maxsize=512)(_parse)
_split_cached = functools.lru_cache(maxsize=512)(_split)


@functools.cache
def _compile_lexer(quoting: Quoting) -> re.Pattern[str]:
    """Return the pattern of strings, quoted names and comments. Each may lack its end."""
    plain = r"(?>(?:[^']++|'')*)'?"
    escaped = r"(?>(?:[^'\\]++|\\.?|'')*)'?"
    has_escapes = quoting in (Quoting.MYSQL, Quoting.POSTGRES_WITH_BACKSLASHES)
    string = "'" + (escaped if has_escapes else plain)
    if quoting >= Quoting.MYSQL:
        # The server executes the inside of /*!40101 ... */.
        comments = r"/\*M?!\d*|/\*.*?(?:\*/|\Z)|\*/(?!\*)|--(?![^\0- ])[^\n]*|#[^\n]*"
        tokens = [string, string.replace("'", '"'), r"`(?P<name>[^`]*)`?", comments]
    else:
        comment = r"/\*.*"
        for _ in range(_MAX_COMMENT_DEPTH):
            comment = rf"/\*(?>(?:[^/*]++|{comment}|(?!\*/).)*)(?:\*/)?"
        e_string = rf"'(?<=\b[eE]'){escaped}(?>(?:(?>(?:\s|--[^\n]*+)+)'{escaped})*)"
        dollars = r"\$(?<![\w$]\$)(?P<tag>(?!\d)(?>(?:\w|[^\0-\x7f])*))\$.*?(?:\$(?P=tag)\$|\Z)"
        tokens = [e_string, string, dollars, r'"(?P<name>[^"]*)"?', comment, r"--[^\r\n]*"]
    return re.compile("|".join(tokens), re.DOTALL)


def _replace_token(token: re.Match[str]) -> str:
    """Normalize a quoted name, and replace a string with "?" and a comment with a space."""
    name = token["name"]
    if name is not None:  # It keeps one quote, to differ from a keyword.
        return '"' + (name if name.isidentifier() else re.sub(r"\W", "_", name))
    text = token[0]
    if text[0] not in "'\"$":
        return " "
    return f" ?{text[1:-1]} " if _SETTING_STRING.fullmatch(text) else " ? "


def _describe_statement(sql: str) -> SqlStatement:
    sql = _STATEMENT_WRAPPER.sub("", sql)
    start = _VERB.match(sql)
    assert start is not None
    verb = mask_identifiers(start[1]).upper() or "SQL"
    label, kind = _label_statement(verb, sql)

    text = sql.upper()
    action = label.partition(" ")[0]
    modifies = action in _PREPOSITIONS
    if action == "INSERT":
        locks_rows = " ON CONFLICT" in text or " ON DUPLICATE KEY" in text
    else:
        locks_rows = modifies or (kind is StepKind.READ and bool(_LOCKING_CLAUSE.search(text)))
    takes_locks = modifies or locks_rows or bool(_EXPLICIT_LOCK.match(text))
    is_ddl = verb in _DDL_VERBS and " TEMPORARY " not in text

    change = _SESSION_CHANGE.match(text)
    targets = text if takes_locks or is_ddl or verb == "LOAD" else ""
    if modifies and (write := _WRITE.search(text)):
        targets = write[3]
    temporary = _TEMPORARY_TABLE.match(text) if "TEMP" in text else None

    return SqlStatement(
        verb,
        label,
        kind,
        modifies=modifies,
        locks_rows=locks_rows,
        can_wait=takes_locks and " NOWAIT" not in text and " SKIP LOCKED" not in text,
        needs_primary=modifies or is_ddl or verb == "LOAD" or (locks_rows and "FOR UPDATE" in text),
        asks_role=(" FROM " not in text or "@@" in text)
        and not modifies
        and bool(_ROLE_QUERY.search(text)),
        change=_SessionChange[str(change.lastgroup)] if change else None,
        text=text,
        targets=frozenset(_WORD.findall(targets)),
        temporary_table=temporary[1] if temporary else "",
    )


def _label_statement(verb: str, sql: str) -> tuple[str, StepKind]:
    """Label a statement by its verb and table. A function call may write, so it counts as one."""
    if (verb in _PREPOSITIONS or verb == "WITH") and (write := _WRITE.search(sql)):
        keyword, table = write.group(1, 3)
        action = keyword.upper()
        return f"{action}{_PREPOSITIONS[action]} {_mask_name(table)}", StepKind.WRITE

    if verb in ("SELECT", "WITH"):
        source = next((match for match in _SOURCE.finditer(sql) if match[1]), None)
        if source:
            table, call_parenthesis = source.group(1, 2)
            if not call_parenthesis:
                return f"SELECT FROM {_mask_name(table)}", StepKind.READ
        if function := source or _FUNCTION.match(sql):
            name = _mask_name(function[1])
            kind = StepKind.SETUP if _SETUP_FUNCTION.search(name) else StepKind.WRITE
            return f"SELECT {name}()", kind

    if two_phase := _TWO_PHASE_COMMIT.match(sql):
        return two_phase[0].upper(), StepKind.WRITE
    return verb, StepKind.SETUP if verb in _SETUP_VERBS else StepKind.WRITE


def _mask_name(name: str) -> str:
    return mask_identifiers(name.replace('"', "").replace("?", "*"))


class _OpenTransaction(Struct):
    isolation: Isolation | None = None  # None stands for the session's default.
    is_read_only: bool = False
    is_aborted: bool = False
    holds_locks: bool = False
    modifies_shared_table: bool = False
    writes: dict[str, int] = {}  # How often each label may have changed something.


class SqlSession:
    """Follows the transactions of a connection.

    A client may send statements before it has the earlier replies. The state therefore assumes
    that each statement succeeds, until the server reports otherwise.

    Attributes:
        autocommits: Whether a statement outside BEGIN and COMMIT is its own transaction.
        default_isolation: The level that the server has reported, unless it may have changed.
        is_demoted: Whether the error `read-only` has been injected.
    """

    def __init__(self, *, is_mysql: bool) -> None:
        self.autocommits = True
        self.is_demoted = False
        self.default_isolation: Isolation | None = None
        self._is_mysql = is_mysql
        self._has_set_isolation = False
        self._transaction: _OpenTransaction | None = None
        self._temporary_tables = deque[str](maxlen=_MAX_TEMPORARY_TABLES)

    def resolve(self, statement: SqlStatement) -> SqlStatement:
        """Return what a statement does in this session, whose temporary tables no other can use."""
        if statement.temporary_table and statement.temporary_table not in self._temporary_tables:
            self._temporary_tables.append(statement.temporary_table)
        targets = statement.targets
        if "PG_TEMP" not in targets and targets.isdisjoint(self._temporary_tables):
            return statement
        return replace(
            statement, modifies=False, locks_rows=False, can_wait=False, needs_primary=False
        )

    def describe(self, statements: Sequence[SqlStatement]) -> Request:
        """Apply the statements of one request, and name it after the most important ones."""
        if len(statements) == 1:
            statement = self.resolve(statements[0])
            errors = self._list_errors(statement)
            return Request(*self._apply(statement), errors)

        parts = [self._apply(self.resolve(statement)) for statement in statements]
        if not parts:
            parts = [("ping", StepKind.SETUP)]
        kind = min((kind for _, kind in parts), key=list(StepKind).index)
        labels = list(dict.fromkeys(label for label, other in parts if other is kind))
        return Request(", ".join(labels[:_MAX_COMBINED_LABELS]), kind)

    def discount_write(self, statement: SqlStatement) -> None:
        """Record that a statement has changed nothing."""
        writes = self._transaction.writes if self._transaction else {}
        if (count := writes.get(statement.label, 0)) > 1:
            writes[statement.label] -= 1
        elif count:
            del writes[statement.label]

    def synchronize(self, *, is_in_transaction: bool, is_aborted: bool = False) -> None:
        """Adopt the state that the server reports when it has answered all requests."""
        if is_in_transaction:
            self._transaction = self._transaction or _OpenTransaction(Isolation.READ_COMMITTED)
            self._transaction.is_aborted = is_aborted
        else:
            self._transaction = None

    def _list_errors(self, statement: SqlStatement) -> Sequence[str]:
        """Return the errors with which a real server could reject this statement now."""
        transaction = self._transaction or _OpenTransaction()
        if self.is_demoted or transaction.is_aborted or transaction.is_read_only:
            return ()
        errors = []
        # A victim holds one lock and waits for another. One statement can lock several rows.
        if statement.can_wait and (transaction.holds_locks or statement.locks_rows):
            errors.append(DEADLOCK)
        if not self._is_mysql and self._can_fail_to_serialize(statement, transaction):
            errors.append(SERIALIZATION_FAILURE)
        is_row_write = statement.needs_primary and (statement.modifies or statement.locks_rows)
        if is_row_write and not (transaction.writes or transaction.holds_locks):
            errors.append(READ_ONLY)
        return errors

    def _can_fail_to_serialize(
        self, statement: SqlStatement, transaction: _OpenTransaction
    ) -> bool:
        level = transaction.isolation or self.default_isolation
        if level is not Isolation.SERIALIZABLE:
            return statement.locks_rows and level is Isolation.REPEATABLE_READ
        if statement.modifies or statement.locks_rows:
            return True
        has_written = transaction.modifies_shared_table and any(
            label.partition(" ")[0] in _PREPOSITIONS for label in transaction.writes
        )
        is_commit = statement.change is _SessionChange.COMMIT
        return has_written and (is_commit or statement.kind is StepKind.READ)

    def _apply(self, statement: SqlStatement) -> tuple[str, StepKind]:
        """Update the session's state for a statement, and return the statement's label and kind."""
        label = statement.label
        kind = statement.kind
        if statement.change and (written := self._apply_change(statement)):
            return f"COMMIT of {written}", StepKind.WRITE
        if self._is_mysql and statement.verb in _DDL_VERBS and " TEMPORARY " not in statement.text:
            self._end_transaction()  # MySQL commits implicitly.
        elif kind is not StepKind.SETUP and (self._transaction or not self.autocommits):
            transaction = self._transaction = self._transaction or _OpenTransaction()
            transaction.holds_locks |= statement.can_wait or statement.locks_rows
            transaction.modifies_shared_table |= statement.modifies
            if kind is StepKind.WRITE:
                if label in transaction.writes or len(transaction.writes) < _MAX_TRACKED_WRITES:
                    transaction.writes[label] = transaction.writes.get(label, 0) + 1
                return label, StepKind.UNCOMMITTED_WRITE
        return label, kind

    def _apply_change(self, statement: SqlStatement) -> str:
        """Change the session's state, and return the label of the write that this commits."""
        written = ""
        transaction = self._transaction
        match statement.change:
            case _SessionChange.BEGIN:
                written = self._end_transaction() if self._is_mysql else ""
                self._transaction = self._transaction or _OpenTransaction()
                _set_modes(self._transaction, statement.text)
            case _SessionChange.COMMIT | _SessionChange.ROLLBACK:
                written = self._end_transaction()
                if transaction and "AND CHAIN" in statement.text:
                    self._transaction = _OpenTransaction(
                        transaction.isolation, transaction.is_read_only
                    )
            case _SessionChange.ENABLE_AUTOCOMMIT if not self.autocommits:
                written = self._end_transaction()
                self.autocommits = True
            case _SessionChange.SET_TRANSACTION if transaction:
                _set_modes(transaction, statement.text)
            case _SessionChange.SET_DEFAULT_ISOLATION:
                self.default_isolation = None
                self._has_set_isolation = True
            case _SessionChange.RESET if self._has_set_isolation:
                self.default_isolation = None
        return "" if statement.change is _SessionChange.ROLLBACK else written

    def _end_transaction(self) -> str:
        """End the transaction, and return the write that names it, if a COMMIT would apply any."""
        transaction = self._transaction
        self._transaction = None
        if not transaction or transaction.is_aborted:
            return ""
        # A function call may only take a lock, so a write to a table is the better name.
        return min(
            transaction.writes, key=lambda label: label.startswith(("SELECT ", "LOCK")), default=""
        )


def _set_modes(transaction: _OpenTransaction, modes: str) -> None:
    transaction.is_read_only |= "READ ONLY" in modes
    if "ISOLATION" in modes:
        transaction.isolation = Isolation.find(modes)
