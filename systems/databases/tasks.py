"""How a database declares a task: work for the `maintenance` fault that changes no history."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from random import Random
from typing import Generic, TypeVar

from msgspec import Struct

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import ClusterContext
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.declarations import FeatureDeclaration

DatabaseT = TypeVar("DatabaseT")
DatabaseT_co = TypeVar("DatabaseT_co", covariant=True)
DatabaseT_contra = TypeVar("DatabaseT_contra", contravariant=True)


class TaskContext(Struct, Generic[DatabaseT_co], frozen=True, kw_only=True):
    """One attempt at a task. Attempts may overlap, and a fault may interrupt them anywhere.

    Attributes:
        database: The system. Tasks that need more than its base class declare that as a protocol.
        node: The task's target.
        cluster: The cluster.
        attempt: How often this task has been attempted, including this time.
        number: How often any task has been attempted, including this time. Objects that are named
            after it cannot collide.
        rng: The source of the attempt's choices and data. It depends only on the task's name and on
            `attempt`, so it stays the same if other faults are removed from the plan.
    """

    database: DatabaseT_co
    node: NodeId
    cluster: ClusterContext
    attempt: int
    number: int
    rng: Random

    @property
    def address(self) -> NodeAddress:
        """Where a client library reaches the target."""
        return self.cluster.addresses[self.node]


TaskFunction = Callable[[TaskContext[DatabaseT]], Awaitable[None]]


class Task(FeatureDeclaration, Generic[DatabaseT_contra], frozen=True):
    """A task, with the function that performs it.

    Attributes:
        run: Makes one attempt, and raises its first error.
        finish: Undoes what an attempt has left behind, even one that failed. It is repeated until
            it succeeds.
    """

    run: TaskFunction[DatabaseT_contra]
    finish: TaskFunction[DatabaseT_contra] | None = None
