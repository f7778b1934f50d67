"""The `zookeeper-barrier` workload: a double barrier, entered and left together in rounds.

Each round is a znode `/barrier-<key>-<round>`. Participant i enters by creating the ephemeral child
`p<i>`. A participant that sees all the others creates `ready`; the rest wait for it with a watched
`exists`. To leave, each participant deletes its znode and waits until no `p` znode remains. `ready`
is never deleted, so that a late participant still finds its round open.

A participant is a slot that successive clients can fill. If a client crashes inside the barrier,
its znode remains until its session expires. Until then it counts as having entered, and leaving
participants wait for it. The replacement client continues with the same round if the slot had not
entered it, and otherwise with the next. Its create fails while the old znode exists, so no
participant is counted twice, and no round starts while a participant is in an earlier one.

The crashed client's work is not completed: a barrier shows which participants have left, not which
have finished. A client that is paused beyond its session timeout is treated as crashed. Once it
learns of the expiry, it does no more work in that round.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Annotated, Any

from msgspec import Meta, Struct

from weaklink.checker.zookeeper.recipes.barrier import BarrierProgressChecker, DoubleBarrierChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, serialize_duration
from weaklink.harness.base.options import Duration
from weaklink.harness.clients.composite_ops import (
    AwaitEvent,
    CrashClient,
    PauseClient,
    RecipeCoroutine,
    RecipeSleep,
    SubOp,
)
from weaklink.harness.generator.base import bit_indices
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, WATCH, Op, fail, info, invoke
from weaklink.harness.interfaces.workload import Workload
from weaklink.workloads.zookeeper_recipes.critical_section import (
    ANY_VERSION,
    RETRY_DELAY,
    LockHolderSettings,
    RecipeClientWrapper,
    RecipeSubroutine,
    complete_ok,
    holder_settings_kwargs,
    is_session_end,
    propagate_failure,
)
from weaklink.workloads.zookeeper_recipes.lock import REQUIRED_OPERATIONS, WatchingLockClient
from weaklink.workloads.zookeeper_recipes.options import HolderOptions

SESSION_ENDED_ERROR = ["unavailable", "the client is no longer in the round: its session has ended"]


class BarrierSettings(LockHolderSettings, frozen=True):
    """Settings for a barrier with `size` participants, each working for up to `hold_time`."""

    size: int = 0


class BarrierParticipant(WatchingLockClient):
    """A client that enters, computes and leaves."""

    settings: BarrierSettings

    def run(self, op: Op, now: int) -> RecipeCoroutine:
        """Run an `enter`, `compute` or `leave` operation, whose value is `[round, participant]`."""
        deadline = now + self.settings.retry_timeout
        if op.f == "enter":
            return (yield from self.enter(op, deadline))
        if self.session is None or self.session_lost:
            return fail(op, SESSION_ENDED_ERROR)
        return (yield from self.compute(op) if op.f == "compute" else self.leave(op, deadline))

    # --- enter

    def enter(self, op: Op, deadline: int) -> RecipeCoroutine:
        """Join a round of the barrier, and wait until all participants have joined.

        The completion holds the creation zxids of the client's znode and of the round's `ready`
        znode. A timeout completes as info, which retires the client and ends its session.
        """
        self.reset_session()
        round_path, own_path = self.round_paths(op)
        created = yield from self.create_own_znode(round_path, own_path, deadline)
        if created.type != OK:
            return propagate_failure(op, created) if created.type == INFO else info(op, "timeout")
        self.session = created.session
        response = yield from self.wait_until_ready(round_path, created, deadline)
        if response.type == OK:
            value = {"czxid": created.value[1]["czxid"], "ready": self.ready_czxid(response)}
            return complete_ok(op, value, response)
        if self.session_lost:
            return fail(op, SESSION_ENDED_ERROR)
        return propagate_failure(op, response) if response.type == INFO else info(op, "timeout")

    def create_own_znode(self, round_path: str, own_path: str, deadline: int) -> RecipeSubroutine:
        """Create this participant's ephemeral znode at `own_path`, and return the last response.

        The round's znode, `round_path`, is created if it is missing. If `own_path` exists, it
        belongs to an earlier client or session, so wait for it to expire. Failures are retried
        until `deadline`.
        """
        created: Op = yield SubOp("create", [own_path, self.client_id, "e"])
        while created.type == FAIL and self.now < deadline:
            self.discard_watch_events()
            if created.code == "no-node":
                yield SubOp("create", [round_path, None])
            elif created.code == "node-exists":
                yield from self.wait_for_deletion(own_path, deadline)
            else:
                yield RecipeSleep(RETRY_DELAY)
            created = yield SubOp("create", [own_path, self.client_id, "e"])
        return created

    def wait_until_ready(self, round_path: str, created: Op, deadline: int) -> RecipeSubroutine:
        """Wait for the `ready` znode that opens the barrier, creating it if all have entered.

        On success, return the `exists` response, whose value is that znode's metadata. Return a
        failure if `deadline` passes or the session ends.

        Args:
            round_path: The znode of the barrier's current round.
            created: The response to creating this participant's znode. Only seeded bugs use it.
            deadline: The time at which to give up.
        """
        ready = f"{round_path}/ready"
        while True:
            self.discard_watch_events()
            last: Op = yield from self.watch_exists(ready)
            if self.session_lost or (last.type == OK and last.value is not None):
                return fail(last, SESSION_ENDED_ERROR) if self.session_lost else last
            if last.type == OK:
                last = yield SubOp("getChildren", round_path)
                if last.type == OK and len(participant_names(last)) >= self.settings.size:
                    last = yield SubOp("create", [ready, None])
                    if last.type == INFO:
                        return last
                elif last.type == OK:
                    event = yield AwaitEvent(_match_creation(ready), max(0, deadline - self.now))
                    if event is not None and is_session_end(event):
                        self.mailbox.append(event)
            else:
                yield RecipeSleep(RETRY_DELAY)
            if self.now >= deadline:
                return fail(last, "timeout")

    def ready_czxid(self, response: Op) -> int | None:
        """Return the zxid that created the `ready` znode, which opens the barrier.

        `response` is the result of an `exists` request for that znode. Return None if the response
        has no metadata.
        """
        return response.value["czxid"] if isinstance(response.value, dict) else None

    # --- compute

    def compute(self, op: Op) -> RecipeCoroutine:
        """Work for a random time, then write the round number to the participant's result znode.

        Fail if the session that entered the round has ended.
        """
        if self.rng.random() < self.settings.crash_probability:
            yield CrashClient()
        if self.rng.random() < self.settings.pause_probability:
            yield PauseClient(self.settings.pause_duration)
        yield RecipeSleep(int(self.settings.hold_time * self.rng.random()))
        path = f"/result-{op.key}-{op.value[1]}"
        while not self.session_lost:
            write_result: Op = yield SubOp("setData", [path, op.value[0], ANY_VERSION])
            if write_result.code == "no-node" and not self.session_lost:
                write_result = yield SubOp("create", [path, op.value[0]])
            if write_result.type != FAIL:
                return (
                    complete_ok(op, op.value, write_result)
                    if write_result.type == OK
                    else propagate_failure(op, write_result)
                )
            yield RecipeSleep(RETRY_DELAY)
        return fail(op, SESSION_ENDED_ERROR)

    # --- leave

    def leave(self, op: Op, deadline: int) -> RecipeCoroutine:
        """Leave the barrier, and wait until all other participants have left too.

        Leaving deletes this participant's znode. On success, the completion's value is `{"deleted":
        zxid of that delete}`. The completion's `position` is the zxid at which no participants
        remained.
        """
        round_path, own_path = self.round_paths(op)
        deleted: Op = yield SubOp("delete", [own_path, ANY_VERSION])
        while deleted.type == FAIL and deleted.code != "no-node" and not self.session_lost:
            yield RecipeSleep(RETRY_DELAY)
            deleted = yield SubOp("delete", [own_path, ANY_VERSION])
        if deleted.type != OK:
            return (
                propagate_failure(op, deleted)
                if deleted.type == INFO
                else fail(op, SESSION_ENDED_ERROR)
            )
        last = yield from self.wait_until_empty(round_path, deleted, deadline)
        self.session = None
        if last.type != OK:
            return info(op, "timeout")
        return complete_ok(op, {"deleted": deleted.position}, last)

    def wait_until_empty(self, round_path: str, deleted: Op, deadline: int) -> RecipeSubroutine:
        """Wait until the round has no participants, and return the `getChildren` that shows it.

        `deleted` is the response to deleting this participant's znode under `round_path`. Return a
        failure if `deadline` passes. If the session ends, its watch is lost; the next session may
        connect to a lagging server, so it starts with a sync.
        """
        last: Op = deleted
        is_synced = True
        while self.now < deadline:
            is_synced = is_synced and not self.session_lost
            if not is_synced:
                self.reset_session()
                last = yield SubOp("sync", round_path)
                is_synced = last.type == OK
                self.session = last.session
            if is_synced:
                self.discard_watch_events()
                last = yield SubOp("getChildren", round_path)
                if last.type == OK and not self.session_lost:
                    others = participant_names(last)
                    if not others:
                        return last
                    yield from self.wait_for_participant(round_path, others, deadline)
            if last.type != OK:
                yield RecipeSleep(RETRY_DELAY)
        return fail(last, "timeout")

    def wait_for_participant(
        self, round_path: str, others: list[str], deadline: int
    ) -> RecipeSubroutine:
        """Wait until the participant `others[0]` has left the barrier, or until `deadline`.

        `others` names the remaining participants. Each has a znode under `round_path`, which is
        deleted when the participant leaves.
        """
        return (yield from self.wait_for_deletion(f"{round_path}/{others[0]}", deadline))

    def round_paths(self, op: Op) -> tuple[str, str]:
        """Return the znode paths of the barrier round and the participant that `op` names."""
        round_path = f"/barrier-{op.key}-{op.value[0]}"
        return round_path, f"{round_path}/p{op.value[1]}"


def participant_names(response: Op) -> list[str]:
    """Return the sorted participant names in a round's `getChildren` response."""
    return sorted(name for name in response.value[0] if name != "ready")


def _match_creation(path: str) -> Callable[[Op], bool]:
    """Return a predicate for events that report the creation of `path` or a session's end."""
    return lambda event: (
        is_session_end(event) or (event.f == WATCH and event.value == ["created", path])
    )


class BarrierOptions(HolderOptions):
    """Enter and leave double barriers together.

    Attributes:
        size: The number of participants of each barrier. The plan's `concurrency` determines the
            number of barriers.
        hold_time: The maximum time that a participant works inside the barrier.
    """

    size: Annotated[int, Meta(ge=1, le=100)] = 4
    hold_time: Duration = 100 * MS


def barrier(options: BarrierOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of clients that repeatedly enter a barrier, work, and leave together."""
    size = options.size
    session = serialize_duration(options.session)
    settings = BarrierSettings(
        hold_time=options.hold_time,
        size=size,
        **holder_settings_kwargs(options, margin=10 * SECOND),
    )
    rounds = BarrierRounds(size)
    return Workload(
        name="zookeeper-barrier",
        required_operations=REQUIRED_OPERATIONS,
        generator=BarrierGenerator(rounds),
        final_generator=BarrierGenerator(rounds, is_final=True),
        checkers={
            "barrier": DoubleBarrierChecker(size),
            "progress": BarrierProgressChecker(size, session_timeout=session),
        },
        system_options=options.system_options(),
        wrap_client=RecipeClientWrapper(BarrierParticipant, settings),
        workload_operations=frozenset({"enter", "compute", "leave"}),
        min_clients=size,
    )


MAX_FINAL_FAILURES = 4  # A thread abandons the final rounds after more failures than this.


class ParticipantState(Struct):
    """A thread's current round, its next operation `f`, and its number of failures."""

    round: int = 1
    f: str = "enter"
    failures: int = 0


class BarrierRounds:
    """Tracks each participant's progress through the rounds, and chooses its next operation.

    Threads 0 to `size - 1` are the participants of barrier 1, the next `size` threads those of
    barrier 2, and so on. Leftover threads are idle. A thread that fails to enter a round retries
    it. A thread that has entered moves on to the next round, whatever the outcome.
    """

    def __init__(self, size: int) -> None:
        self._size = size
        self._participants: list[ParticipantState] = []  # Indexed by thread.
        # Each barrier's last round. Empty until the final phase.
        self._final_rounds: list[int] = []

    def assign_threads(self, ctx: gen.Context) -> int:
        """Assign client threads to barriers, and return how many threads take part.

        Threads that do not fill a whole barrier stay idle.
        """
        threads = len(ctx.processes) - 1
        count = threads - threads % self._size
        while len(self._participants) < count:
            self._participants.append(ParticipantState())
        return count

    def schedule_final_rounds(self) -> None:
        """Limit each barrier to one more round after the latest one that has started."""
        if self._final_rounds:
            return
        for first in range(0, len(self._participants), self._size):
            group = self._participants[first : first + self._size]
            self._final_rounds.append(max(participant.round for participant in group) + 1)
        for participant in self._participants:
            participant.failures = 0

    def is_finished(self) -> bool:
        """Return whether all threads have finished their final rounds or given up."""
        return not any(map(self._has_work_left, range(len(self._participants))))

    def next_op(self, ctx: gen.Context) -> Op | None:
        """Return the next operation of a free participant, or None if there is none."""
        bits = [
            b
            for b in bit_indices(ctx.free & ~1)
            if b <= len(self._participants) and self._has_work_left(b - 1)
        ]
        if not bits:
            return None
        bit = bits[ctx.pick_index(len(bits))]
        participant = self._participants[bit - 1]
        thread = bit - 1
        value = [participant.round, thread % self._size + 1]
        return invoke(
            participant.f, value, process=ctx.processes[bit], key=thread // self._size + 1
        )

    def on_event(self, event: Op, ctx: gen.Context) -> None:
        """Advance a participant to its next operation when its current one completes."""
        if event.type == INVOKE or not isinstance(event.process, int):
            return
        thread = ctx.thread_bit(event.process) - 1
        if thread >= len(self._participants):
            return
        participant = self._participants[thread]
        if event.type != OK:
            participant.failures += 1
        if participant.f == "enter":
            participant.f = "compute" if event.type == OK else "enter"
        elif participant.f == "compute" and event.type != INFO:
            participant.f = "leave"
        else:
            participant.round += 1
            participant.f = "enter"

    def _has_work_left(self, thread: int) -> bool:
        """Return whether a client thread still has barrier rounds to run, and has not given up."""
        if not self._final_rounds:
            return True
        participant = self._participants[thread]
        return (
            participant.round <= self._final_rounds[thread // self._size]
            and participant.failures <= MAX_FINAL_FAILURES
        )


class BarrierGenerator(Struct, frozen=True):
    """A generator of barrier operations. With `is_final`, it stops after one more round."""

    rounds: Any  # A BarrierRounds.
    is_final: bool = False

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Return the next barrier operation, PENDING if no client is free, or None when done."""
        if not self.rounds.assign_threads(ctx):
            return None
        if self.is_final:
            self.rounds.schedule_final_rounds()
            if self.rounds.is_finished():
                return None
        op = self.rounds.next_op(ctx)
        filled = gen.fill_in_op(op, ctx) if op is not None else None
        return (gen.PENDING if filled is None else filled), self

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Advance a participant to its next barrier operation when its current one completes."""
        self.rounds.on_event(event, ctx)
        return self
