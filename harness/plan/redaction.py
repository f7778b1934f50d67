"""Keep secrets from the environment out of a run's saved results.

base/secret_values.py decides which variables are secrets, and secret_refusals.py refuses those that
cannot be redacted. Each is replaced with its placeholder, such as `${TOKEN}`, in the history, in
verdicts, in errors, and in files that nodes wrote.

A token or cookie that a client receives is replaced with a pseudonym, such as `<secret-3>`. Equal
values get equal pseudonyms and different values different ones, so checkers can still compare them.
"""

from __future__ import annotations

import json
import math
import mmap
import os
import re
import shutil
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from enum import Enum
from itertools import count
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import quote, quote_plus

from msgspec import Struct
from msgspec.structs import asdict, replace

from weaklink.harness.base.captured_secrets import MIN_CAPTURED_LENGTH, is_ordinary_value
from weaklink.harness.base.errors import TRUNCATION_MARKER, ErrorInfo, WeaklinkError
from weaklink.harness.base.file_names import RUN_LOG_FILE
from weaklink.harness.base.literal_braces import protect_braces
from weaklink.harness.base.log import redacting
from weaklink.harness.base.secret_values import (
    MIN_SECRET_LENGTH,
    find_passwords,
    is_redactable,
    is_secret,
    list_lines,
)
from weaklink.harness.history.op import ASSERTION_F, INVOKE, LOGGED_F, NEMESIS, Op
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.env_files import find_file_secrets
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.catalog import EXEC

T = TypeVar("T")

_ZERO_RUN = bytes(256)
_ZEROS = re.compile(b"\0*")
_MATCHES_NOTHING = r"\A(?!)"

# Additional characters that the JSON encoders of Go, Gson, .NET and PHP escape.
_JSON_ESCAPE_TABLES = (
    {ord(sign): f"\\u{ord(sign):04x}" for sign in "<>&"},
    {ord(sign): f"\\u{ord(sign):04x}" for sign in "<>&='"},
    {ord(sign): f"\\u{ord(sign):04X}" for sign in "<>&+'`"},
    {ord("/"): "\\/"},
)


class _SubstringIndex:
    """A growing set of strings that can be replaced in a text.

    A run may capture thousands of tokens. A regular expression would have to be compiled again for
    each one, and would try all of them at each position.
    """

    def __init__(self) -> None:
        self._strings: set[str] = set()
        self._lengths_by_prefix: dict[str, list[int]] = {}
        self._alphabet: set[str] = set()
        self._shortest = 0
        self._candidates: re.Pattern[str] | None = None

    def __bool__(self) -> bool:
        return bool(self._strings)

    def add(self, text: str) -> None:
        """Add a string of at least `MIN_CAPTURED_LENGTH` characters."""
        self._strings.add(text)
        prefix = text[:MIN_CAPTURED_LENGTH]
        lengths = {*self._lengths_by_prefix.get(prefix, ()), len(text)}
        self._lengths_by_prefix[prefix] = sorted(lengths, reverse=True)
        if len(text) < self._shortest or not self._alphabet.issuperset(text):
            self._alphabet.update(text)
            self._shortest = min(self._shortest or len(text), len(text))
            characters = re.escape("".join(sorted(self._alphabet)))
            self._candidates = re.compile(f"[{characters}]{{{self._shortest},}}")

    def replace(self, text: str, substitute: Callable[[str], str]) -> str:
        """Replace each string of the set in `text`, preferring the longest at each position."""
        if self._candidates is None:
            return text

        def replace_in_candidate(match: re.Match[str]) -> str:
            run = match[0]
            pieces = []
            end = 0
            for start in range(len(run) - self._shortest + 1):
                prefix = run[start : start + MIN_CAPTURED_LENGTH]
                for length in self._lengths_by_prefix.get(prefix, ()):
                    if start >= end and (found := run[start : start + length]) in self._strings:
                        pieces += [run[end:start], substitute(found)]
                        end = start + length
            return "".join([*pieces, run[end:]])

        return self._candidates.sub(replace_in_candidate, text)


def _list_secret_parts(plan: Plan) -> Iterator[tuple[str, str]]:
    """Yield each text to search for, with the name of its variable."""
    from_files = [(name, value) for name, value, _ in find_file_secrets(plan)]
    for name, value in (*from_files, *plan.secret_values.items()):
        for part in _split_secret(value):
            yield name, part
            yield name, protect_braces(part)  # As in a template.

    # A plan's Python code may read any variable. Most belong to other programs, so they are no
    # reason to refuse the plan, or to replace ordinary words.
    if any(section.reads_environment(plan) for section in plan.sections):
        for name, value in sorted(os.environ.items()):
            if is_secret(name, value, declared=()):
                parts = _split_secret(value)
                yield from ((name, part) for part in parts if not is_ordinary_value(part))


class SecretRedactor:
    """Replaces the values of a plan's variables with `${NAME}`, and captured ones with pseudonyms.

    Values that the saved plan contains anyway are not secrets. An instance is falsy if there is
    nothing to redact.
    """

    def __init__(self, plan: Plan) -> None:
        candidates = list(_list_secret_parts(plan))
        saved = dump_plan(plan) if candidates else ""
        self._placeholders = {
            variant: f"${{{name}}}"
            for name, part in candidates
            if part not in saved
            for variant in _encode_variants(part) | _encode_base64_fragments(part)
        }

        longest_first = sorted(self._placeholders, key=len, reverse=True)
        pattern = "|".join(map(re.escape, longest_first)) or _MATCHES_NOTHING
        self._text_pattern = re.compile(pattern)
        self._bytes_pattern = re.compile(os.fsencode(pattern))
        self._variable_bytes = list(map(os.fsencode, longest_first))

        self._plan = plan
        self._saved_plan = saved
        self._captured = _SubstringIndex()
        self._pseudonym_numbers = count(1)
        self._sent_values: set[str] = set()

    def add_captured(self, value: str) -> None:
        """Redact a token or cookie that a client has received, from now on.

        A value is not a secret if it is too short or ordinary, or if the plan or an earlier
        operation supplied it.
        """
        if value in self._placeholders or value in self._sent_values:
            return
        self._saved_plan = self._saved_plan or dump_plan(self._plan)
        if is_ordinary_value(value) or value in self._saved_plan:
            return
        number = next(self._pseudonym_numbers)
        variants = _encode_variants(value) | {b64encode(os.fsencode(value)).decode()}
        variants.add(self._redact_variables(value))  # Variables are replaced first.
        # Each encoding has its own pseudonym, so that a mangled token differs from the original.
        for index, variant in enumerate([value, *sorted(variants - {value})]):
            if len(variant) >= MIN_CAPTURED_LENGTH:
                suffix = f".{index}" if index else ""
                self._placeholders.setdefault(variant, f"<secret-{number}{suffix}>")
                self._captured.add(variant)

    def __bool__(self) -> bool:
        """Return whether there are any secrets to redact."""
        return bool(self._placeholders)

    def redact(self, value: T) -> T:
        """Return `value` with secrets replaced in all the strings that it contains."""
        return self._redact_value(value) if self else value

    @contextmanager
    def guard_output(self) -> Iterator[None]:
        """Redact what is logged within a `with` block, and any exception that leaves it."""
        try:
            with redacting(self.redact):
                yield
        except BaseException as error:
            if self:
                self._redact_exception(error, set())
            raise

    def _redact_exception(self, error: BaseException, seen: set[int]) -> None:
        """Redact an exception in place, and those that its traceback shows."""
        seen.add(id(error))
        error.args = self._redact_value(error.args)
        if hasattr(error, "__notes__"):
            error.__notes__ = self._redact_value(error.__notes__)
        if isinstance(error, WeaklinkError):
            error.info = self._redact_value(error.info)
        members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
        for other in (error.__cause__, error.__context__, *members):
            if other is not None and id(other) not in seen:
                self._redact_exception(other, seen)

    def note_sent_values(self, op: Op) -> None:
        """Remember the fields of an invocation, which are no secrets if a server echoes them."""
        if op.type == INVOKE and isinstance(op.value, dict):
            self._sent_values.update(item for item in op.value.values() if isinstance(item, str))

    def redact_op(self, op: Op) -> Op:
        """Return a copy of a history event with each secret replaced by its `${NAME}`.

        Text that Weaklink itself generates is not changed, because checkers depend on that text.
        This covers role names, the keys of node reports, the kind of an assertion, and most of a
        fault's report.
        """
        value = op.value
        self.note_sent_values(op)
        if not self:
            return op
        if op.process == NEMESIS:
            # The description of an `exec` fault is the user's command.
            untrusted_keys = ("reason", "description") if op.f == EXEC.start_op else ("reason",)
            if isinstance(value, dict):
                value = {
                    key: self._redact_value(field) if key in untrusted_keys else field
                    for key, field in value.items()
                }
        elif op.f in (LOGGED_F, ASSERTION_F) and not op.is_client and value:
            value = {
                key: field if key == "kind" else self._redact_value(field)
                for key, field in value.items()
            }
        elif op.is_client or op.f != "role":
            value = self._redact_value(value)
        error, observed, report = self._redact_value((op.error, op.observed, op.report))
        return replace(op, value=value, error=error, observed=observed, report=report)

    def _redact_value(self, value: Any) -> Any:
        """Return a copy of `value` with each secret replaced by its `${NAME}`, recursively."""
        if isinstance(value, Enum):
            return value
        if isinstance(value, str):
            value = self._redact_truncated(value) if TRUNCATION_MARKER in value else value
            value = self._redact_variables(value)
            return self._captured.replace(value, self._placeholders.__getitem__)
        if type(value) in (list, tuple):
            return type(value)(map(self._redact_value, value))
        if isinstance(value, dict):
            return {
                self._redact_value(name): self._redact_value(item) for name, item in value.items()
            }
        if isinstance(value, ErrorInfo):  # The code and the names of the fields are Weaklink's.
            fields: Any = {name: self._redact_value(item) for name, item in value.fields.items()}
            return ErrorInfo(value.code, self._redact_value(value.message), fields)
        if isinstance(value, Struct):
            return replace(value, **{k: self._redact_value(v) for k, v in asdict(value).items()})
        return value

    def _redact_variables(self, text: str) -> str:
        return self._text_pattern.sub(lambda match: self._placeholders[match[0]], text)

    def _redact_truncated(self, text: str) -> str:
        """Redact the fragments of secrets that are next to a truncation marker in `text`.

        Long text is shortened by cutting out its middle. The cut may leave only the start or the
        end of a secret, which a search for the whole secret would miss.
        """
        pieces = text.split(TRUNCATION_MARKER)
        for i in range(1, len(pieces)):
            before, after = pieces[i - 1 : i + 1]
            prefixes = [(0, "")]
            suffixes = [(0, "")]
            for variant, placeholder in self._placeholders.copy().items():
                if before[-MIN_SECRET_LENGTH:] in variant or after[:MIN_SECRET_LENGTH] in variant:
                    sizes = range(MIN_SECRET_LENGTH, len(variant) + 1)
                    prefixes += [
                        (size, placeholder) for size in sizes if before.endswith(variant[:size])
                    ]
                    suffixes += [
                        (size, placeholder) for size in sizes if after.startswith(variant[-size:])
                    ]
            prefix_size, prefix_placeholder = max(prefixes)
            suffix_size, suffix_placeholder = max(suffixes)
            pieces[i - 1] = before[: len(before) - prefix_size] + prefix_placeholder
            pieces[i] = suffix_placeholder + after[suffix_size:]
        return TRUNCATION_MARKER.join(pieces)

    def redact_files(self, files: Iterable[Path]) -> None:
        """Redact secrets in `files` in place, without following symbolic links.

        In a binary file, secrets become asterisks so that the length is preserved. A file that
        cannot be rewritten is deleted.
        """
        if not self:
            return
        for path in files:
            if not path.is_symlink() and path.is_file() and path.stat().st_size:
                try:
                    self._redact_file(path)
                except OSError:
                    with suppress(OSError):
                        path.unlink()

    def redact_file_names(self, root: Path) -> None:
        """Replace secrets in the file names, directory names and link targets below `root`.

        Entries that cannot be renamed are removed. Links are not followed.

        The entries of `root` itself keep their names, by which Weaklink finds them: a password
        such as "weaklink" must not rename weaklink.log.
        """
        pending = _list_directory(root) if self else []
        while pending:
            path = pending.pop()
            try:
                path = self._redact_path(root, path)
                if not path.is_symlink():
                    pending += _list_directory(path)
                elif (target := self._redact_value(os.readlink(path))) != os.readlink(path):
                    path.unlink()
                    path.symlink_to(target)
            except OSError:
                shutil.rmtree(path, ignore_errors=True)
                with suppress(OSError):
                    path.unlink()

    def _redact_path(self, root: Path, path: Path) -> Path:
        """Rename a file below `root` if its path contains a secret, and return its current path."""
        # A secret that contains a slash spans several components of the path.
        name = str(path.relative_to(root))
        redacted = self.redact(name)
        if redacted == name or path.parent == root:
            return path
        while os.path.lexists(root / redacted):
            redacted += "~"
        os.renames(path, root / redacted)
        return root / redacted

    def _redact_file(self, path: Path) -> None:
        """Rewrite a file with its secrets replaced. In binary files they become asterisks."""
        with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
            is_text = data.find(b"\0") < 0
            extents = [(0, len(data))] if is_text else list(_find_extents(data))
            redact = self._redact_text_bytes if is_text else self._mask_bytes
            # The run log may hold truncated secrets, which a search does not find.
            may_have_secrets = path.name == RUN_LOG_FILE or self._captured
            changed = {}  # The new content of each extent, by its start.
            for start, end in extents:
                original = data[start:end]
                if may_have_secrets or self._has_variables(original):
                    redacted = redact(original)
                    if redacted != original:
                        changed[start] = redacted
            if not changed:
                return

            mode = path.stat().st_mode
            path.unlink()  # The file may be hard-linked from outside the run directory.
            with path.open("wb") as copy:
                copy.truncate(0 if is_text else len(data))
                for start, end in extents:
                    copy.seek(start)
                    copy.write(changed.get(start, data[start:end]))
        path.chmod(mode)

    def _has_variables(self, data: bytes) -> bool:
        """Search for each value separately, which is much faster than the regular expression."""
        return any(secret in data for secret in self._variable_bytes)

    def _redact_text_bytes(self, data: bytes) -> bytes:
        return os.fsencode(self._redact_value(os.fsdecode(data)))

    def _mask_bytes(self, data: bytes) -> bytes:
        if self._has_variables(data):
            data = self._bytes_pattern.sub(lambda match: b"*" * len(match[0]), data)
        text = self._captured.replace(
            os.fsdecode(data), lambda secret: "*" * len(os.fsencode(secret))
        )
        return os.fsencode(text)


def _find_extents(data: mmap.mmap) -> Iterator[tuple[int, int]]:
    """Yield the ranges between long runs of zeros, which make up most of a new database."""
    start = 0
    while (end := data.find(_ZERO_RUN, start)) >= 0:
        yield start, end
        zeros = _ZEROS.match(data, end)
        assert zeros is not None
        start = zeros.end()
    yield start, len(data)


def _list_directory(path: Path) -> list[Path]:
    try:
        return sorted(path.iterdir())
    except OSError:  # Not a directory, or not readable.
        return []


def _split_secret(value: str) -> list[str]:
    """Return the parts of a secret to search for: each line, and any password in it."""
    return [*list_lines(value), *filter(is_redactable, find_passwords(value))]


def _encode_variants(text: str) -> set[str]:
    """Return `text` as it appears verbatim, and escaped for JSON, Python, a shell and URLs."""
    in_json = [json.dumps(text, ensure_ascii=is_ascii)[1:-1] for is_ascii in (True, False)]
    in_json += [
        encoded.translate(escapes) for encoded in in_json for escapes in _JSON_ESCAPE_TABLES
    ]
    in_quotes = repr(text)[1:-1], text.replace("'", "'\"'\"'")
    return {text, *in_json, *in_quotes, quote(text), quote(text, ""), quote_plus(text)}


def _encode_base64_fragments(text: str) -> set[str]:
    """Return the characters that `text` determines in base64, at each of its three alignments.

    A `Basic` header encodes a password after a name of any length.

    >>> sorted(_encode_base64_fragments("hunter2"))
    ['aHVudGVyM', 'h1bnRlcj', 'odW50ZXIy']
    """
    fragments = set()
    for offset in range(3):
        data = bytes(offset) + os.fsencode(text)
        start = math.ceil(offset * 8 / 6)
        end = len(data) * 8 // 6
        fragments.add(b64encode(data).decode()[start:end])
    return fragments
