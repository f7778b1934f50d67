"""The workload `election`: clients stand for leader, and who leads writes to a guarded register.

Each candidate makes an ephemeral sequential znode below `/election-<key>` and watches the one just
before its own, as for a scalable lock; who is the first leads, with the czxid of its znode as its
token. A leader writes [token, value] to `/data-<key>-a`, which refuses a token below the one it
has (getData, then setData of the version read), and resigns after `writes` of them. It writes in
the session that its znode is of, and in no other: it looks before each step whether that has
ended, and stops as soon as it hears. So a leader that was paused past its session is stopped by
what it hears, and where it does not hear in time by the service, which refuses an ended session's
writes; the guard is for those whose client does neither.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Annotated, Any

from msgspec import Meta

from weaklink.checker.zookeeper_recipes.leader_election import LeaderElectionChecker
from weaklink.checker.zookeeper_recipes.lock import LEADER_VOCABULARY, LockProgressChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import serialize_duration
from weaklink.harness.base.options import Count
from weaklink.harness.client.composite_ops import RecipeCoroutine
from weaklink.harness.contracts.workload import Workload, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, Op, fail
from weaklink.workloads.register import FeedbackGenerator
from weaklink.workloads.zookeeper_recipes.critical_section import (
    LockHolderSettings,
    LockOpGenerator,
    RecipeClientWrapper,
    final_lock_generator,
    holder_settings_kwargs,
)
from weaklink.workloads.zookeeper_recipes.lock import REQUIRED_OPERATIONS, ScalableLock
from weaklink.workloads.zookeeper_recipes.options import HolderOptions

NOT_LEADER_MESSAGE = "it does not lead: the session of its znode has ended"


class ElectionCandidate(ScalableLock):
    """A client that stands for leader, writes as leader, and resigns."""

    def parent_path(self, key: Any) -> str:
        """The parent of the candidates."""
        return f"/election-{key}"

    @property
    def must_stop(self) -> bool:
        """A leader stops as soon as it hears that its session has ended."""
        return self.session_lost

    def run(self, op: Op, now: int) -> RecipeCoroutine:
        """Carry out one operation."""
        if op.f == "lead":
            completion = yield from self.acquire(op)
            return (
                fail(op, ["busy", "others led all the time"])
                if completion.code == "busy"
                else completion
            )
        if self.token is None:
            return fail(op, ["not-asked", NOT_LEADER_MESSAGE])
        if op.f == "write":
            completion = yield from self.write(op)
            return self._step_down(op) if completion.type == FAIL and self.must_stop else completion
        completion = yield from self.release(op)
        self.token = None
        return self._step_down(op) if completion.type == FAIL else completion

    def _step_down(self, op: Op) -> Op:
        self.token = None
        return fail(op, ["unavailable", NOT_LEADER_MESSAGE])


class ElectionOpGenerator(LockOpGenerator):
    """Candidates lead, write and resign; one that has stopped stands again."""

    acquire_f = "lead"
    release_f = "resign"

    def on_event(self, event: Op) -> None:
        """A leader that has stopped has nothing to resign from."""
        super().on_event(event)
        has_stopped = event.error in (
            ["unavailable", NOT_LEADER_MESSAGE],
            ["not-asked", NOT_LEADER_MESSAGE],
        )
        if event.type == FAIL and event.f == "write" and has_stopped:
            self.abandon_cycle(event.process)


class ElectionOptions(HolderOptions):
    """Elect leaders, which write to a fenced register and resign.

    Attributes:
        keys: The number of elections.
        writes: The number of writes by each leader.
    """

    keys: Count = 1
    writes: Annotated[int, Meta(ge=1, le=100)] = 4


def election(options: ElectionOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of candidates that lead, write and resign."""
    keys = numbered_keys(options.keys)
    session = serialize_duration(options.session)
    election_ops = ElectionOpGenerator(keys, ["write"] * options.writes, rng)
    return Workload(
        name="election",
        required_operations=REQUIRED_OPERATIONS,
        generator=FeedbackGenerator(election_ops, gen.to_generator(election_ops)),
        final_generator=final_lock_generator(election_ops, keys),
        checkers={
            "leader": LeaderElectionChecker(),
            "progress": LockProgressChecker(session_timeout=session, vocab=LEADER_VOCABULARY),
        },
        system_options=options.system_options(),
        wrap_client=RecipeClientWrapper(
            ElectionCandidate, LockHolderSettings(**holder_settings_kwargs(options))
        ),
        workload_operations=frozenset({"lead", "write", "resign"}),
    )
