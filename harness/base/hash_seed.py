"""Make the iteration order of sets the same in every process that runs plans.

Python hashes strings with a random seed, so user code that iterates over a set of strings would
behave differently in each process. The seed can only be set at interpreter start-up, so every
process that runs plans starts with PYTHONHASHSEED=0, overriding the user's setting. Live nodes do
not inherit it: their order is random, as in production.
"""

from __future__ import annotations

import os
import sys

HASH_SEED_VARIABLE = "PYTHONHASHSEED"
FIXED_HASH_SEED_ENV = {HASH_SEED_VARIABLE: "0"}
USER_HASH_SEED_VARIABLE = "WEAKLINK_HASHSEED"  # Preserves the user's value across the re-exec.
RANDOM_HASH_SEED_WARNING = (
    "if your code iterates over a set of strings, this seed may not reproduce the run in another "
    f"process: start Python with {HASH_SEED_VARIABLE}=0"
)


def is_hash_seed_fixed() -> bool:
    """Return whether string hash randomization is disabled in this process."""
    return not sys.flags.hash_randomization


def reexec_with_fixed_hash_seed() -> None:
    """Restart this program with PYTHONHASHSEED=0, to make string hashes reproducible.

    The restarted program calls this function too. That second call restores the user's original
    PYTHONHASHSEED variable and returns.

    There is no restart if the hash seed is already fixed, or if Python ignores environment
    variables (-E, -I).
    """
    if USER_HASH_SEED_VARIABLE in os.environ:
        _set_hash_seed_variable(os.environ.pop(USER_HASH_SEED_VARIABLE))
    elif not (is_hash_seed_fixed() or sys.flags.ignore_environment):
        environment = {
            **os.environ,
            USER_HASH_SEED_VARIABLE: os.environ.get(HASH_SEED_VARIABLE, ""),
            **FIXED_HASH_SEED_ENV,
        }
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], environment)


def _set_hash_seed_variable(value: str) -> None:
    """Set PYTHONHASHSEED, or unset it if `value` is empty."""
    os.environ[HASH_SEED_VARIABLE] = value
    if not value:
        del os.environ[HASH_SEED_VARIABLE]
