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

from weaklink.checker.zookeeper_recipes.leader import Leader
from weaklink.checker.zookeeper_recipes.lock import LEADER, Progress
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import serialize_duration
from weaklink.harness.base.options import Count
from weaklink.harness.client.composite_ops import Running
from weaklink.harness.contracts.workload import Workload, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, Op, fail
from weaklink.workloads.register import Listening
from weaklink.workloads.zookeeper_recipes.critical_section import (
    Clients,
    Rules,
    Turns,
    final,
    mishaps,
)
from weaklink.workloads.zookeeper_recipes.lock import NEEDS, ScalableLock
from weaklink.workloads.zookeeper_recipes.options import HolderOptions

STOPPED = "it does not lead: the session of its znode has ended"


class Candidate(ScalableLock):
    """A client that stands for leader, writes as leader, and resigns."""

    def queue(self, key: Any) -> str:
        """The parent of the candidates."""
        return f"/election-{key}"

    @property
    def stops(self) -> bool:
        """A leader stops as soon as it hears that its session has ended."""
        return self.lost

    def run(self, op: Op, now: int) -> Running:
        """Carry out one operation."""
        if op.f == "lead":
            done = yield from self.acquire(op)
            return fail(op, ["busy", "others led all the time"]) if done.code == "busy" else done
        if self.token is None:
            return fail(op, ["not-asked", STOPPED])
        if op.f == "write":
            done = yield from self.write(op)
            return self._stopped(op) if done.type == FAIL and self.stops else done
        done = yield from self.release(op)
        self.token = None
        return self._stopped(op) if done.type == FAIL else done

    def _stopped(self, op: Op) -> Op:
        self.token = None
        return fail(op, ["unavailable", STOPPED])


class Terms(Turns):
    """Candidates lead, write and resign; one that has stopped stands again."""

    takes = "lead"
    gives = "resign"

    def heard(self, event: Op) -> None:
        """A leader that has stopped has nothing to resign from."""
        super().heard(event)
        has_stopped = event.error in (["unavailable", STOPPED], ["not-asked", STOPPED])
        if event.type == FAIL and event.f == "write" and has_stopped:
            self.ends(event.process)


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
    terms = Terms(keys, ["write"] * options.writes, rng)
    return Workload(
        name="election",
        needs=NEEDS,
        generator=Listening(terms, gen.lift(terms)),
        final=final(terms, keys),
        checkers={
            "leader": Leader(),
            "progress": Progress(session=session, speech=LEADER),
        },
        system_options=options.system_options(),
        wrap=Clients(Candidate, Rules(**mishaps(options))),
        asks=frozenset({"lead", "write", "resign"}),
    )
