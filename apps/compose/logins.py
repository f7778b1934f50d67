"""Find the logins for a database in the variables of a project's services."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from urllib.parse import unquote

from msgspec import Struct

MAX_LENGTH = 1000  # Longer values, such as keys, would make the patterns slow.
_URL = re.compile(r"(?:[\w+:]+://)?([^:/@\s]*)(?::(\S*))?@[^/@\s]+(?:/([^?\s]*))?(?:\?[^@\s]*)?")
_SETTING = re.compile(r"(\w+(?: [Ii][Dd])?)=([^\s;&]*)")
_PASSWORD_NAME = re.compile(r"(?i)(.*?)(?:PASS(?:WORD|WD)?|PWD)")
_MYSQL_PREFIXES = ("MYSQL_", "MARIADB_")
_KNOWN_ROOT_LOGIN = {
    "ROOT_PASSWORD": "Private-Copy-7c1e",
    "ROOT_HOST": "%",
    **dict.fromkeys(("RANDOM_ROOT_PASSWORD", "ROOT_PASSWORD_FILE", "ONETIME_PASSWORD"), ""),
}


class DatabaseLogin(Struct, frozen=True):
    """The credentials in a database's URL. Any of them may be empty."""

    user: str = ""
    password: str = ""
    database: str = ""


def list_logins(variables: Mapping[str, str]) -> Iterator[tuple[str, DatabaseLogin]]:
    """Yield each variable that may have a login, with that login. Only a server can confirm it.

    The value is a URL, a connection string, or a password whose neighbors have the other parts.
    """
    for name, value in variables.items():
        if password := _PASSWORD_NAME.fullmatch(name):
            user = _find_value(variables, password[1], "USER(NAME| ID)?|UID")
            database = _find_value(variables, password[1], "(DB|DATABASE)(_?NAME)?|NAME")
            yield name, DatabaseLogin(user, value, database)
        elif url := _URL.fullmatch(value[:MAX_LENGTH]):
            yield name, DatabaseLogin(*map(unquote, url.groups("")))
        else:
            settings = dict(_SETTING.findall(value[:MAX_LENGTH]))
            for _, login in list_logins(settings):
                yield name, login


def replace_random_root_password(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that give MySQL a known root password, if it would get a random one.

    An application cannot depend on a random password, and other users may not see all tables.
    """
    if not any(variables.get(f"{prefix}RANDOM_ROOT_PASSWORD") for prefix in _MYSQL_PREFIXES):
        return {}
    return {
        prefix + name: value
        for prefix in _MYSQL_PREFIXES
        for name, value in _KNOWN_ROOT_LOGIN.items()
    }


def _find_value(variables: Mapping[str, str], prefix: str, suffixes: str) -> str:
    pattern = re.compile(f"(?i){re.escape(prefix)}({suffixes})")
    return next((value for name, value in variables.items() if pattern.fullmatch(name)), "")
