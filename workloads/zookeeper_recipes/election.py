"""The `zookeeper-election` workload: clients elect a leader, which writes to a fenced register.

As in the scalable lock, each candidate creates an ephemeral sequential znode under
`/election-<key>` and watches its predecessor. The first candidate is the leader, and the czxid of
its znode is its fencing token. The leader writes `[token, value]` to `/data-<key>-a`, which rejects
older tokens by means of `getData` and a conditional `setData`. It resigns after `writes` writes.

A leader writes only in the session that owns its znode, and checks before each step whether that
session has ended. A leader that was paused beyond its session timeout therefore stops when it
learns of the expiry. If it learns too late, the service rejects the expired session's writes.
Fencing protects against clients that bypass both mechanisms.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Annotated, Any

from msgspec import Meta

from weaklink.checker.zookeeper.recipes.leader_election import LeaderElectionChecker
from weaklink.checker.zookeeper.recipes.lock_progress import LockProgressChecker
from weaklink.checker.zookeeper.recipes.tenures import LEADER_VOCABULARY
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import serialize_duration
from weaklink.harness.base.options import Count
from weaklink.harness.clients.composite_ops import RecipeCoroutine
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, Op, fail
from weaklink.harness.interfaces.workload import Workload, numbered_keys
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

NOT_LEADER_MESSAGE = "the client is not the leader: its session has ended"


class ElectionCandidate(ScalableLock):
    """A client that runs for leader, writes while it leads, and resigns."""

    def parent_path(self, key: Any) -> str:
        """Return the path of the parent of the candidates' znodes."""
        return f"/election-{key}"

    @property
    def must_stop(self) -> bool:
        """Whether this client must stop acting as leader, because its ZooKeeper session ended."""
        return self.session_lost

    def run(self, op: Op, now: int) -> RecipeCoroutine:
        """Run a `lead`, `write`, `read` or `resign` operation."""
        if op.f == "lead":
            completion = yield from self.acquire(op)
            if completion.code == "busy":
                return fail(op, ["busy", "timed out waiting to become the leader"])
            return completion
        if self.token is None:
            return fail(op, ["not-sent", NOT_LEADER_MESSAGE])
        if op.f == "read":
            return (yield from self.read(op))
        if op.f == "write":
            completion = yield from self.write(op)
            return self._step_down(op) if completion.type == FAIL and self.must_stop else completion
        completion = yield from self.release(op)
        self.token = None
        return self._step_down(op) if completion.type == FAIL else completion

    def _step_down(self, op: Op) -> Op:
        """Give up leadership, and fail `op` because this client is no longer the leader."""
        self.token = None
        return fail(op, ["unavailable", NOT_LEADER_MESSAGE])


class ElectionOpGenerator(LockOpGenerator):
    """Generates cycles of `lead`, `write` and `resign`. A deposed leader runs again."""

    acquire_f = "lead"
    release_f = "resign"

    def on_event(self, event: Op) -> None:
        """Advance a process to its next operation. A deposed leader runs for election again."""
        super().on_event(event)
        has_stopped = event.error in (
            ["unavailable", NOT_LEADER_MESSAGE],
            ["not-sent", NOT_LEADER_MESSAGE],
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
        name="zookeeper-election",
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
        service_sequence=election_ops.make_service_sequence(
            options.session,
            has_holder_faults=bool(options.pause_probability or options.crash_probability),
        ),
    )
