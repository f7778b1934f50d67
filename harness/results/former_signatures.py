"""Migrate the signatures of format 1, which began with the file name of the user's program.

Such a signature does not show whether `etcd` is a built-in database or a program. The callers
therefore supply the names of the programs that have run since, in the same results directory.
Until one has, its old signatures have nothing to match, and stay as they are.
"""

from __future__ import annotations

from collections.abc import Collection

FORMAT_WITH_FILE_NAMES = 1
PROGRAM_SUBJECT = "program"  # What the signatures of a user's program begin with.


def get_subject(signature: str) -> str:
    """Return the name of the system in a run's signature."""
    return signature.partition(": ")[0]


def as_program_signature(signature: str) -> str:
    """Return the signature that the same failure has in a program.

    >>> as_program_signature("kv: set: lost-element")
    'program: set: lost-element'
    """
    return PROGRAM_SUBJECT + signature.removeprefix(get_subject(signature))


def migrate_signature(signature: str, program_names: Collection[str]) -> str:
    """Return today's form of a signature in format 1.

    >>> [migrate_signature(f"{name}: set: lost-element", ["kv"]) for name in ("kv", "raft")]
    ['program: set: lost-element', 'raft: set: lost-element']
    """
    return as_program_signature(signature) if get_subject(signature) in program_names else signature
