"""One order of sets in every process.

Python hashes strings with a random seed, so a user's protocol that iterates over a set of them
would do something else in each process. The seed can only be set when Python starts. So every
process that runs plans starts with PYTHONHASHSEED=0, whatever the user has set. Live nodes do not
inherit it, so their order is random, as it would be in production.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager

HASH_SEED_VARIABLE = "PYTHONHASHSEED"
FIXED_HASH_SEED_ENV = {HASH_SEED_VARIABLE: "0"}
USER_HASH_SEED_VARIABLE = "WEAKLINK_HASHSEED"  # the user's value, while the command starts again
RANDOM_HASH_SEED_WARNING = (
    "if your code iterates over a set of strings, this seed gives another run in another process: "
    f"start Python with {HASH_SEED_VARIABLE}=0"
)


def is_hash_seed_fixed() -> bool:
    """Whether this process orders sets as all those do that run plans."""
    return not sys.flags.hash_randomization


def reexec_with_fixed_hash_seed() -> None:
    """Replace this process by the same command with the fixed seed, in which this returns. Where
    Python ignores its environment (-E, -I), it returns at once."""
    if USER_HASH_SEED_VARIABLE in os.environ:
        _set_hash_seed_variable(os.environ.pop(USER_HASH_SEED_VARIABLE))
    elif not (is_hash_seed_fixed() or sys.flags.ignore_environment):
        environment = {
            **os.environ,
            USER_HASH_SEED_VARIABLE: os.environ.get(HASH_SEED_VARIABLE, ""),
            **FIXED_HASH_SEED_ENV,
        }
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], environment)


@contextmanager
def fix_hash_seed_for_children() -> Iterator[None]:
    """A Python that is started meanwhile has the fixed seed."""
    previous = os.environ.get(HASH_SEED_VARIABLE, "")
    os.environ.update(FIXED_HASH_SEED_ENV)
    try:
        yield
    finally:
        _set_hash_seed_variable(previous)


def _set_hash_seed_variable(value: str) -> None:
    os.environ[HASH_SEED_VARIABLE] = value
    if not value:
        del os.environ[HASH_SEED_VARIABLE]
