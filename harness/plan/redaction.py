"""Keep secrets from the environment out of a run's saved results.

Any value that a plan takes from the environment may be a secret. It is replaced with its
placeholder, such as `${TOKEN}`, in the history, in verdicts, and in files that nodes wrote.
"""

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

from weaklink.harness.base.errors import TRUNCATION_MARKER, ErrorInfo
from weaklink.harness.base.file_names import RUN_LOG_FILE
from weaklink.harness.base.literal_braces import restore_braces
from weaklink.harness.history.op import ASSERTION_F, LOGGED_F, NEMESIS, Op
from weaklink.harness.plan.schema import Plan, dump_plan
from weaklink.harness.plan.yaml_source import MIN_SECRET_LENGTH, extract_variable_values

T = TypeVar("T")

_URL_PASSWORD = re.compile(r"://[^/:@\s]*:([^/\s]+)@")
# Additional characters that the JSON encoders of Go, Gson, .NET and PHP escape.
_JSON_ESCAPE_TABLES = (
    {ord(sign): f"\\u{ord(sign):04x}" for sign in "<>&"},
    {ord(sign): f"\\u{ord(sign):04x}" for sign in "<>&='"},
    {ord(sign): f"\\u{ord(sign):04X}" for sign in "<>&+'`"},
    {ord("/"): "\\/"},
)


class SecretRedactor:
    """Replaces the values of a plan's variables with their `${NAME}` placeholders.

    Values that the saved plan contains anyway are not secrets. An instance is falsy if there is
    nothing to redact.
    """

    def __init__(self, plan: Plan) -> None:
        """Collect the secret values of the environment variables that `plan` uses."""
        candidates = [
            (name, part)
            for (_, text), written in plan.variables.items()
            for name, value in extract_variable_values(text, written)
            for part in (*_split_secret(value), *_split_secret(restore_braces(value)))
            if len(part) >= MIN_SECRET_LENGTH and not part.isdigit()
        ]
        saved = dump_plan(plan) if candidates else ""
        self._placeholders = {
            variant: f"${{{name}}}"
            for name, part in candidates
            if part not in saved
            for variant in _encode_variants(part)
        }
        longest_first = sorted(self._placeholders, key=len, reverse=True)
        pattern = "|".join(map(_make_pattern, longest_first))
        self._text_pattern, self._bytes_pattern = (
            re.compile(pattern),
            re.compile(os.fsencode(pattern)),
        )

    def __bool__(self) -> bool:
        """Return whether there are any secrets to redact."""
        return bool(self._placeholders)

    def redact(self, value: T) -> T:
        """Return `value` with secrets replaced in all the strings that it contains."""
        return self._redact_value(value) if self else value

    def redact_op(self, op: Op) -> Op:
        """Return a copy of a history event with each secret replaced by its `${NAME}`.

        Text that Weaklink itself generates is not changed, because checkers depend on that text.
        This covers role names, the keys of node reports, the kind of an assertion, and most of a
        fault's report.
        """
        value = op.value
        if op.process == NEMESIS:
            untrusted_keys = ("why", "shape") if op.f == "run" else ("why",)  # The user's command.
            if isinstance(value, dict):
                value = {
                    k: self._redact_value(v) if k in untrusted_keys else v for k, v in value.items()
                }
        elif op.f in (LOGGED_F, ASSERTION_F) and not op.is_client and value:
            value = {k: v if k == "kind" else self._redact_value(v) for k, v in value.items()}
        elif op.is_client or op.f != "role":
            value = self._redact_value(value)
        error, observed = self._redact_value((op.error, op.observed))
        return replace(op, value=value, error=error, observed=observed)

    def _redact_value(self, value: Any) -> Any:
        """Return a copy of `value` with each secret replaced by its `${NAME}`, recursively."""
        if isinstance(value, Enum):
            return value
        if isinstance(value, str):
            value = self._redact_truncated(value) if TRUNCATION_MARKER in value else value
            return self._text_pattern.sub(lambda match: self._placeholders[match[0]], value)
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

    def _redact_truncated(self, text: str) -> str:
        """Redact the fragments of secrets that are next to a truncation marker in `text`.

        Long text is shortened by cutting out its middle. The cut may leave only the start or the
        end of a secret, which a search for the whole secret would miss.
        """
        pieces = text.split(TRUNCATION_MARKER)
        for i in range(1, len(pieces)):
            before, after = pieces[i - 1 : i + 1]
            prefixes, suffixes = [(0, "")], [(0, "")]
            for variant, placeholder in self._placeholders.items():
                if before[-MIN_SECRET_LENGTH:] in variant or after[:MIN_SECRET_LENGTH] in variant:
                    sizes = range(MIN_SECRET_LENGTH, len(variant) + 1)
                    prefixes += [
                        (size, placeholder) for size in sizes if before.endswith(variant[:size])
                    ]
                    suffixes += [
                        (size, placeholder) for size in sizes if after.startswith(variant[-size:])
                    ]
            (prefix_size, prefix_placeholder), (suffix_size, suffix_placeholder) = (
                max(prefixes),
                max(suffixes),
            )
            pieces[i - 1] = before[: len(before) - prefix_size] + prefix_placeholder
            pieces[i] = suffix_placeholder + after[suffix_size:]
        return TRUNCATION_MARKER.join(pieces)

    def redact_files(self, files: Iterable[Path]) -> None:
        """Redact secrets in `files` in place, without following symbolic links.

        In a binary file, secrets become asterisks so that the length is preserved. A file that
        cannot be rewritten is deleted.
        """
        for path in files if self else ():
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
            # The run log may hold truncated secrets, which the pattern does not match.
            if path.name != RUN_LOG_FILE and not self._bytes_pattern.search(data):
                return
            if data.find(b"\0") >= 0:
                redacted = self._bytes_pattern.sub(lambda match: b"*" * len(match[0]), data)
            else:
                redacted = os.fsencode(self._redact_value(os.fsdecode(data[:])))
        mode = path.stat().st_mode
        path.unlink()  # The file may be hard-linked from outside the run directory.
        path.write_bytes(redacted)
        path.chmod(mode)


def _list_directory(path: Path) -> list[Path]:
    try:
        return sorted(path.iterdir())
    except OSError:  # Not a directory, or not readable.
        return []


def _split_secret(value: str) -> Iterator[str]:
    """Yield the parts of a secret to search for: each line, and any password in a URL."""
    for line in value.splitlines():
        yield line.strip()
        for password in _URL_PASSWORD.findall(line):
            yield from (password, unquote(password))


def _encode_variants(text: str) -> set[str]:
    """Return `text` as it appears verbatim, and escaped for JSON, Python, a shell and URLs."""
    in_json = [json.dumps(text, ensure_ascii=is_ascii)[1:-1] for is_ascii in (True, False)]
    in_json += [
        encoded.translate(escapes) for encoded in in_json for escapes in _JSON_ESCAPE_TABLES
    ]
    in_quotes = repr(text)[1:-1], text.replace("'", "'\"'\"'")
    return {text, *in_json, *in_quotes, quote(text), quote(text, ""), quote_plus(text)}


def _make_pattern(text: str) -> str:
    """Return a regular expression that finds the secret `text`.

    A short lowercase word matches only as a whole word, so "strict" does not match "restricted".
    """
    is_word = text.isalpha() and text.islower() and len(text) < 2 * MIN_SECRET_LENGTH
    return f"(?<![a-z]){text}(?![a-z])" if is_word else re.escape(text)
