"""Recognize the headers in which an application sends credentials to a stub."""

from __future__ import annotations

import re

from weaklink.harness.base.secret_names import SECRET_STEMS, is_secret_field

_IN_HEADER = re.compile(rf"(?i){SECRET_STEMS}|auth|cookie|session|signature|key\b")


def is_secret_stub_header(name: str) -> bool:
    """Return whether a header that is meant for a third-party API may hold a credential."""
    return is_secret_field(name) or bool(_IN_HEADER.search(name))
