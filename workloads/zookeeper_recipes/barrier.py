"""The workload `barrier`: participants begin each round together, and leave it together.

The double barrier: a round is the znode `/barrier-<key>-<round>`. Participant i enters with an
ephemeral znode `p<i>` below it; who then finds all of them there creates `ready`, and all that wait
for that (exists, with a watch in the same request) begin. To leave, each deletes its own znode and
waits until no `p` is there. `ready` stays, so that one that comes late finds its round open.

A participant is a place, not a client. A client that dies inside is gone when its session has run
out: until then its znode counts as an entering, and those that leave wait for it. The client that
takes its place goes on with the round it has not entered, or else with the next; its create is
refused while the dead one's znode is there, so that nobody is counted twice, and no round begins
while another participant is still in an earlier one. What the dead one has not finished is not
done: a barrier says who is gone, not who has finished. A client that was paused past its session
is as one that died: when it hears, it computes nothing more for that round.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Annotated, Any

from msgspec import Meta, Struct

from weaklink.checker.zookeeper_recipes.barrier import BarrierProgressChecker, DoubleBarrierChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, serialize_duration
from weaklink.harness.base.options import Duration
from weaklink.harness.client.composite_ops import (
    AwaitEvent,
    CrashClient,
    PauseClient,
    RecipeCoroutine,
    RecipeSleep,
    SubOp,
)
from weaklink.harness.contracts.workload import Workload
from weaklink.harness.generator.base import bit_indices
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, WATCH, Op, fail, info, invoke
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

SESSION_ENDED_ERROR = ["unavailable", "it is not in the round: its session has ended"]


class BarrierSettings(LockHolderSettings, frozen=True):
    """`size` participants; each computes for up to `hold`."""

    size: int = 0


class BarrierParticipant(WatchingLockClient):
    """A client that enters, computes and leaves."""

    settings: BarrierSettings

    def run(self, op: Op, now: int) -> RecipeCoroutine:
        """One operation; its value is [round, participant]."""
        deadline = now + self.settings.retry_timeout
        if op.f == "enter":
            return (yield from self.enter(op, deadline))
        if self.session is None or self.session_lost:
            return fail(op, SESSION_ENDED_ERROR)
        return (yield from self.compute(op) if op.f == "compute" else self.leave(op, deadline))

    # --- enter

    def enter(self, op: Op, deadline: int) -> RecipeCoroutine:
        """Ok with its znode's czxid and that of `ready`; without an end, its client ends."""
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
        """Create the client's own znode. A znode of that name that exists already belongs to an
        earlier client, or to a session that is over, and goes with it."""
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
        """Wait until `ready` is there, and make it if all are: ok with its Stat."""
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
        """The czxid of `ready`."""
        return response.value["czxid"] if isinstance(response.value, dict) else None

    # --- compute

    def compute(self, op: Op) -> RecipeCoroutine:
        """Work for a while, then write the result to the participant's own znode, in the session
        that it entered with."""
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
        """Ok with the zxid at which it deleted its znode, at that at which all were gone."""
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
        """Wait until nobody is there: ok with the look that found so. A session that ends meanwhile
        took the watch with it, and the next one may begin at a server that is behind: so it begins
        with a sync."""
        last: Op = deleted
        is_synced = True
        while self.now < deadline:
            is_synced = is_synced and not self.session_lost
            if not is_synced:
                self.reset_session()
                last = yield SubOp("sync", round_path)
                is_synced, self.session = last.type == OK, last.session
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
        """Wait for one of the participants that are still there."""
        return (yield from self.wait_for_deletion(f"{round_path}/{others[0]}", deadline))

    def round_paths(self, op: Op) -> tuple[str, str]:
        """The znodes of a round and of a participant in it."""
        round_path = f"/barrier-{op.key}-{op.value[0]}"
        return round_path, f"{round_path}/p{op.value[1]}"


def participant_names(response: Op) -> list[str]:
    """The names of a round's participants, from the answer to getChildren."""
    return sorted(name for name in response.value[0] if name != "ready")


def _match_creation(path: str) -> Callable[[Op], bool]:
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
    """Build a workload of participants that enter, compute and leave."""
    size, session = options.size, serialize_duration(options.session)
    settings = BarrierSettings(
        hold_time=options.hold_time,
        size=size,
        **holder_settings_kwargs(options, margin=10 * SECOND),
    )
    rounds = BarrierRounds(size)
    return Workload(
        name="barrier",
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
    )


MAX_FINAL_FAILURES = 4  # of each thread at the end of a run, beyond what it needs


class ParticipantState(Struct):
    """The state of a thread: its round, and its next operation there."""

    round: int = 1
    f: str = "enter"
    failures: int = 0


class BarrierRounds:
    """Makes the clients' operations, and is told (`on_event`) how each ended.

    Threads 0 to size - 1 are the participants of barrier 1, the next ones those of barrier 2; what
    is left over does nothing. A thread that has not entered a round tries again; one that was in it
    goes on to the next, however it came out.
    """

    def __init__(self, size: int) -> None:
        self._size = size
        self._participants: list[ParticipantState] = []  # by thread
        self._final_rounds: list[int] = []  # by barrier, at the end of a run: the last round

    def assign_threads(self, ctx: gen.Context) -> int:
        """The number of threads that take part."""
        threads = len(ctx.processes) - 1
        count = threads - threads % self._size
        while len(self._participants) < count:
            self._participants.append(ParticipantState())
        return count

    def schedule_final_rounds(self) -> None:
        """One more round of each barrier after all that was begun, and no more."""
        if self._final_rounds:
            return
        for first in range(0, len(self._participants), self._size):
            group = self._participants[first : first + self._size]
            self._final_rounds.append(max(participant.round for participant in group) + 1)
        for participant in self._participants:
            participant.failures = 0

    def is_finished(self) -> bool:
        """Whether no thread has anything left to do."""
        return not any(map(self._has_work_left, range(len(self._participants))))

    def next_op(self, ctx: gen.Context) -> Op | None:
        """The next operation of any thread that is free."""
        bits = [
            b
            for b in bit_indices(ctx.free & ~1)
            if b <= len(self._participants) and self._has_work_left(b - 1)
        ]
        if not bits:
            return None
        bit = bits[ctx.pick_index(len(bits))]
        participant, thread = self._participants[bit - 1], bit - 1
        value = [participant.round, thread % self._size + 1]
        return invoke(
            participant.f, value, process=ctx.processes[bit], key=thread // self._size + 1
        )

    def on_event(self, event: Op, ctx: gen.Context) -> None:
        """Move the thread on to its next operation."""
        if event.type == INVOKE or not isinstance(event.process, int):
            return
        thread = ctx.thread_bit(event.process) - 1
        if thread >= len(self._participants):
            return
        participant = self._participants[thread]
        participant.failures += event.type != OK
        if participant.f == "enter":
            participant.f = "compute" if event.type == OK else "enter"
        elif participant.f == "compute" and event.type != INFO:
            participant.f = "leave"
        else:
            participant.round, participant.f = participant.round + 1, "enter"

    def _has_work_left(self, thread: int) -> bool:
        if not self._final_rounds:
            return True
        participant = self._participants[thread]
        return (
            participant.round <= self._final_rounds[thread // self._size]
            and participant.failures <= MAX_FINAL_FAILURES
        )


class BarrierGenerator(Struct, frozen=True):
    """The generator of rounds; with `is_final` that of a run's end."""

    rounds: Any  # Rounds
    is_final: bool = False

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """The next operation."""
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
        """Tell the rounds."""
        self.rounds.on_event(event, ctx)
        return self
