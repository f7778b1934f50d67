"""Decide which environment variables are secrets. docs/reference/plans.md states the rules."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

from weaklink.harness.base.secret_names import is_secret_variable
from weaklink.harness.plan.yaml_source import MIN_SECRET_LENGTH

URL_PASSWORD = re.compile(r"://[^/:@\s]*:([^/\s]+)@")
DSN_PASSWORD = re.compile(r"(?i)\b(?:password|pwd)=([^\s;&]+)")
_CREDENTIAL = re.compile(r"PRIVATE KEY-----|^(Bearer|Basic) \S+$")


def find_secret_names(variables: Mapping[str, str], declared: Collection[str]) -> set[str]:
    """Return the names of the `variables` that are `declared` secret, or look like secrets.

    A variable whose value contains a secret is a secret too.

    >>> values = {"BUG": "1", "DB": "mysql://me:hunter2@db", "LOGIN": "me hunter2", "PIN": "1"}
    >>> sorted(find_secret_names(values, ["PIN"]))
    ['DB', 'LOGIN', 'PIN']
    """
    names = {
        name
        for name, value in variables.items()
        if name in declared
        or is_secret_variable(name)
        or any(pattern.search(value) for pattern in (URL_PASSWORD, DSN_PASSWORD, _CREDENTIAL))
    }
    parts = [
        part
        for name in names
        for part in (variables[name], *URL_PASSWORD.findall(variables[name]))
        if len(part) >= MIN_SECRET_LENGTH
    ]
    return names | {
        name for name, value in variables.items() if any(part in value for part in parts)
    }
