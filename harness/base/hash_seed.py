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

VARIABLE = "PYTHONHASHSEED"
FIXED = {VARIABLE: "0"}
THEIRS = "WEAKLINK_HASHSEED"  # the user's value, while the command starts again
UNFIXED = (
    "if your code iterates over a set of strings, this seed gives another run in another process: "
    f"start Python with {VARIABLE}=0"
)


def is_fixed() -> bool:
    """Whether this process orders sets as all those do that run plans."""
    return not sys.flags.hash_randomization


def start_again() -> None:
    """Replace this process by the same command with the fixed seed, in which this returns. Where
    Python ignores its environment (-E, -I), it returns at once."""
    if THEIRS in os.environ:
        _set(os.environ.pop(THEIRS))
    elif not (is_fixed() or sys.flags.ignore_environment):
        environment = {**os.environ, THEIRS: os.environ.get(VARIABLE, ""), **FIXED}
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], environment)


@contextmanager
def inherited() -> Iterator[None]:
    """A Python that is started meanwhile has the fixed seed."""
    theirs = os.environ.get(VARIABLE, "")
    os.environ.update(FIXED)
    try:
        yield
    finally:
        _set(theirs)


def _set(value: str) -> None:
    os.environ[VARIABLE] = value
    if not value:
        del os.environ[VARIABLE]
