"""Lies that the harness tells on a system's behalf, one in a run, to see whether a plan notices.

They are told where a client is answered, or where its request goes to the system; or a node is
killed and loses its disk. Nothing in the system changes, and nothing that judges knows of them."""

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
