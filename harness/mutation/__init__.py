"""Mutation testing for plans: inject one anomaly per run, and see if a check detects it.

A mutation alters a client's request or response, or wipes the disk of a killed node. The system
under test is unchanged, and the checkers are unaware of the mutation.
"""

from __future__ import annotations

from weaklink.harness.mutation.data_loss import DataLoss
from weaklink.harness.mutation.mutating_client import Mutation
from weaklink.harness.mutation.response_mutations import (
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
    "forgotten": DataLoss,
}
