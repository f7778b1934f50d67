"""Inject one anomaly into a run, to test whether a workload's checkers detect it.

A mutation alters a client's request or response. The system under test is unchanged, and the
checkers are unaware of the mutation.
"""

from __future__ import annotations

from tests.support.mutations.mutating_client import Mutation
from tests.support.mutations.response_mutations import (
    DroppedWrite,
    DuplicateRequest,
    FracturedRead,
    StaleRead,
)

MUTATIONS: dict[str, type[Mutation]] = {
    "dropped": DroppedWrite,
    "old": StaleRead,
    "twice": DuplicateRequest,
    "half": FracturedRead,
}
