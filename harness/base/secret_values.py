"""Decide which environment variables are secrets. docs/plans.md states the rules.

Everything that hides, redacts or refuses a variable follows `find_secret_names`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from urllib.parse import unquote

from weaklink.harness.base.secret_names import is_secret_variable, is_setting_name

MIN_SECRET_LENGTH = 6  # Shorter values match unrelated text too often to be redacted.
URL_PASSWORD = re.compile(r"(?P<user>://[^/:@\s]*:)(?P<password>[^/\s]+)@")
_DSN_PASSWORD = re.compile(r"(?i)\b(?:password|pwd)=(?P<password>[^\s;&]+)")
_CREDENTIAL = re.compile(r"PRIVATE KEY-----|^(?:Bearer|Basic) (?P<password>\S+)$")
_NUMBER = re.compile(r"-?\d+(\.\d+)?")
_SWITCH = re.compile(r"(?i)true|false|yes|no|on|off|none|null|0|1")
_WORD = re.compile("[a-z]+")


def find_secret_names(variables: Mapping[str, str], declared: Collection[str]) -> set[str]:
    """Return the names of the `variables` that are secrets, or whose values contain one.

    >>> values = {"BUG": "1", "DB": "mysql://me:hunter2@db", "LOGIN": "me hunter2", "PIN": "1"}
    >>> sorted(find_secret_names(values, ["PIN"]))
    ['DB', 'LOGIN', 'PIN']
    """
    names = {name for name, value in variables.items() if is_secret(name, value, declared)}
    parts = [
        part
        for name in names
        for part in (variables[name], *find_passwords(variables[name]))
        if is_redactable(part)
    ]
    return names | {
        name for name, value in variables.items() if any(part in value for part in parts)
    }


def is_secret(name: str, value: str, declared: Collection[str]) -> bool:
    """Return whether a variable is `declared` secret, or its name or value shows that it is one.

    >>> is_secret("DB_PASSWORD", "4815", []), is_secret("PASSWORD_LENGTH", "4815", [])
    (True, False)
    """
    if name in declared or _CREDENTIAL.search(value) or any(find_passwords(value)):
        return True
    return is_secret_variable(name) and not _is_setting(name, value)


def _is_setting(name: str, value: str) -> bool:
    if _SWITCH.fullmatch(value):
        return True
    return is_setting_name(name) and (not is_redactable(value) or bool(_WORD.fullmatch(value)))


def is_redactable(text: str) -> bool:
    """Return whether a secret is distinctive enough to be replaced wherever it occurs."""
    return len(text) >= MIN_SECRET_LENGTH and not _NUMBER.fullmatch(text)


def find_passwords(value: str) -> Iterator[str]:
    """Yield the passwords in the URLs, connection strings or header of a value, also decoded.

    >>> list(find_passwords("redis://:p%40ss@db"))
    ['p%40ss', 'p@ss']
    """
    for pattern in (URL_PASSWORD, _DSN_PASSWORD, _CREDENTIAL):
        for match in pattern.finditer(value):
            if password := match["password"]:
                yield from (password, unquote(password))


def list_lines(value: str) -> list[str]:
    """Return the lines of a secret that can be redacted. A program may print each separately."""
    return [line for line in map(str.strip, value.splitlines()) if is_redactable(line)]
