"""The names that suggest a secret, for environment variables, headers and fields alike."""

from __future__ import annotations

import re
from functools import lru_cache

# These count even inside a longer word, as in PGPASSWORD.
SECRET_STEMS = (
    "passw(?:or)?d|passphrase|secret|token|credential|private|bearer|_pwd"
    "|(?:api|access|signing|encryption)[-_]?key"
)
_WORDS = "(?<![a-z])(?:auth|authorization|cookie|salt|jwt|pat|pw|dsn|webhook)|(?<!by)pass"
# SESSION_ID is a secret, but SESSION_TIMEOUT is a setting.
_ENDINGS = "session|cookie|csrf|xsrf|jwt|authorization|(?<![a-z])(?:auth|sid)"
# The last word of a name that describes a credential, or its use, instead of holding it.
_SETTING_WORDS = (
    "count|length|len|size|bits|bytes|limit|max|min|rate|ratio|range|space|rounds|iterations|cost"
    "|attempts|retries|ttl|timeout|lifetime|age|expiry|expires(?:_in)?|expiration|interval|leeway"
    "|ms|secs|seconds|minutes|hours|days|mode|type|kind|method|scheme|format|version|distribution"
    "|algorithm|alg|backend|provider|driver|policy|samesite|issuer|audience|name|prefix"
    "|file|path|dir|domain|host|port"
)

_AT_END = re.compile(
    rf"(?i)(?:(?:{SECRET_STEMS}|{_ENDINGS})s?[-_]?(?:id|key|value)?|(?:{_WORDS})(?:[-_]?key)?)$"
)
_ANYWHERE = re.compile(rf"(?i){SECRET_STEMS}|(?:{_WORDS}|(?<![a-z])key)(?![a-z])")
_SETTING = re.compile(
    rf"(?i)_(?:{_SETTING_WORDS})$|(?:^|_)(?:max|min|num)_(?:\w+_)?(?:tokens|keys)$"
)


@lru_cache(1024)  # Every header and member of every HTTP message is tested.
def is_secret_field(name: str) -> bool:
    """Return whether the name of a field, header or cookie ends like that of a credential.

    The value will be replaced throughout the history, so `token_type` and `key` do not count.
    """
    return bool(_AT_END.search(name))


def contains_secret_word(name: str) -> bool:
    """Return whether any part of a name suggests a secret, as in TOKEN_FOR_CI or STRIPE_KEY."""
    return bool(_ANYWHERE.search(name))


def is_secret_variable(name: str) -> bool:
    """Return whether the name of an environment variable suggests a secret."""
    return is_secret_field(name) or contains_secret_word(name)


def is_setting_name(name: str) -> bool:
    """Return whether a variable is named like a setting, as TOKEN_TTL and MAX_TOKENS are."""
    return bool(_SETTING.search(name))
