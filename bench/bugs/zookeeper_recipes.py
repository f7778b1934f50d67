"""Recipes with one thing changed: the mistakes that people make, and harmless differences.

Each is made of a plain workload by putting another client in its `wrap`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.harness.client.composite_ops import AwaitEvent, PipelinedOps, RecipeSleep, SubOp
from weaklink.harness.contracts.workload import CORRECT, LIVENESS, SAFETY, SeededVariant, Workload
from weaklink.harness.history.op import INFO, OK, WATCH, Op, fail, ok
from weaklink.workloads.zookeeper_recipes.barrier import BarrierParticipant, participant_names
from weaklink.workloads.zookeeper_recipes.config_update import ConfigUpdateClient, PipelineSteps
from weaklink.workloads.zookeeper_recipes.counter import CounterRecipeClient
from weaklink.workloads.zookeeper_recipes.critical_section import (
    ANY_VERSION,
    RETRY_DELAY,
    RecipeClientWrapper,
    RecipeSubroutine,
    complete_ok,
    is_session_end,
)
from weaklink.workloads.zookeeper_recipes.election import ElectionCandidate
from weaklink.workloads.zookeeper_recipes.list_append import ListAppendClient
from weaklink.workloads.zookeeper_recipes.lock import ScalableLock
from weaklink.workloads.zookeeper_recipes.queue import (
    QueueRecipeClient,
    TakeAttempt,
    sequence_number,
)


class WatchLowest(ScalableLock):
    """Every waiting client watches the holder, not the znode just before its own."""

    def predecessor(self, order: list[str], index: int) -> str:
        """The lowest znode."""
        return order[0]


class ForgetsCreate(ScalableLock):
    """After a create that nobody answered it just creates another, and waits behind the first."""

    def remove_indeterminate_create(self, key: Any, prefix: str) -> RecipeSubroutine:
        """Do not look for the znode."""
        response: Op = yield SubOp("exists", self.parent_path(key))
        return response

    def find_orphans(self, names: list[str]) -> list[str]:
        """No orphans, even if one is seen later."""
        return []


class ChecksThenWatches(ScalableLock):
    """Looks whether the znode is there, and sets the watch in a second request."""

    def watch_exists(self, path: str) -> RecipeSubroutine:
        """Look, then watch: a deletion between the two goes unnoticed."""
        response: Op = yield SubOp("exists", path)
        if response.type == OK and response.value is not None:
            yield SubOp("exists", [path, True])
        return response


class RenamedLockNodes(ScalableLock):
    """Gives its znodes names that begin differently."""

    def next_prefix(self, key: Any) -> str:
        """Longer names, which sort otherwise than their numbers."""
        base_name = super().next_prefix(key).rpartition("/")[2]
        return f"{self.parent_path(key)}/{'zyx'[self.attempt % 3]}-lock-{base_name}"

    def is_own_znode(self, name: str) -> bool:
        """Compare what follows the first letters."""
        return super().is_own_znode(name.partition("-lock-")[2])


class LockSyncsFirst(ScalableLock):
    """Asks for a sync before it looks who is in the queue."""

    def enqueue(self, key: Any, deadline: int) -> RecipeSubroutine:
        """Sync after entering the queue."""
        created = yield from super().enqueue(key, deadline)
        yield SubOp("sync", self.parent_path(key))
        return created


class LeadsAfterSessionExpiry(ElectionCandidate):
    """A leader that goes on in a new session as if nothing had happened."""

    @property
    def must_stop(self) -> bool:
        """Never stop."""
        return False


class ElectsByName(ElectionCandidate):
    """Takes for the first who is so by its whole name; that begins with the client's."""

    def sort_by_sequence(self, names: list[str]) -> list[str]:
        """Sort by whole name: a newer candidate may come before the leader."""
        return sorted(names)


class RenamedCandidateNodes(RenamedLockNodes, ElectionCandidate):
    """Gives its znodes names that begin differently, and do not sort by number."""


class CandidateSyncsFirst(LockSyncsFirst, ElectionCandidate):
    """Asks for a sync before it looks who is in line."""


# --- counters, configurations and queues


class WritesWithoutVersion(CounterRecipeClient):
    """Writes without regard to the version."""

    def write_if_unchanged(self, path: str, value: int, read_result: Op) -> RecipeSubroutine:
        """Call setData without a version."""
        if read_result.type != OK:
            return (yield from super().write_if_unchanged(path, value, read_result))
        write_result: Op = yield SubOp("setData", [path, value, ANY_VERSION])
        return write_result


class RetriesUnknownIncrement(CounterRecipeClient):
    """Takes a setData without an answer for one that was refused."""

    def write_if_unchanged(self, path: str, value: int, read_result: Op) -> RecipeSubroutine:
        """Report an unknown outcome as refused, so that the client counts again."""
        write_result = yield from super().write_if_unchanged(path, value, read_result)
        return fail(write_result, "bad-version") if write_result.type == INFO else write_result


class CounterSyncsFirst(CounterRecipeClient):
    """Asks for a sync before it reads the counter."""

    def read_versioned(self, path: str) -> RecipeSubroutine:
        """A round through the leader more, and fewer refusals."""
        yield SubOp("sync", path)
        return (yield from super().read_versioned(path))


class ChecksVersionInMulti(CounterRecipeClient):
    """Checks the version in a multi, and sets whatever is there."""

    def write_if_unchanged(self, path: str, value: int, read_result: Op) -> RecipeSubroutine:
        """Check the version and write in one multi."""
        if read_result.type != OK:
            return (yield from super().write_if_unchanged(path, value, read_result))
        multi_ops = [
            ["check", path, read_result.value[1]["version"]],
            ["setData", path, value, ANY_VERSION],
        ]
        write_result: Op = yield SubOp("multi", multi_ops)
        return write_result


class WritesSequentially(ConfigUpdateClient):
    """Writes one part after the other, each when the one before is answered."""

    def write_config(self, op: Op) -> PipelineSteps:
        """Whatever is left when the session has ended is not done: another may be the writer. Nor
        is what comes after a step that was not done: ready may be there still."""
        completions: list[Op] = []
        for step in self.update_requests(op):
            self.discard_events()
            if self.session is None:
                completions.append(fail(op, ["unavailable", "the session had ended"]))
                break
            completions.append((yield step))
            if completions[-1].type != OK and completions[-1].code != "no-node":
                break
        return completions


class ReadyTooEarly(WritesSequentially):
    """Creates ready again before the parts are written."""

    def update_requests(self, op: Op) -> list[SubOp]:
        """Put the last step second."""
        delete, *parts, create = super().update_requests(op)
        return [delete, create, *parts]


class PipelinesReads(ConfigUpdateClient):
    """Reads all parts at once."""

    def read_parts(self, op: Op) -> PipelineSteps:
        """Send all reads at once; they are answered in order."""
        responses: list[Op] = yield PipelinedOps(
            tuple(SubOp("getData", path) for path in self.part_paths(op))
        )
        return responses


class BlindDelete(QueueRecipeClient):
    """Takes an item by reading it, whatever the outcome of the delete."""

    def take_item(self, op: Op, path: str) -> TakeAttempt:
        """Take the item, though another may have deleted it before."""
        response: Op = yield SubOp("getData", path)
        if response.type != OK:
            return None
        deletion: Op = yield SubOp("delete", [path, ANY_VERSION])
        return complete_ok(
            op,
            [sequence_number(path), response.value[0]],
            deletion if deletion.type != INFO else response,
        )


class RetriesUnknownPut(QueueRecipeClient):
    """Takes a create without an answer for one that was not done."""

    def create_item(self, op: Op) -> RecipeSubroutine:
        """Report an unknown outcome as failed, so that the client creates the item again."""
        created = yield from super().create_item(op)
        return fail(created, "unavailable") if created.type == INFO else created


class TakesOutOfOrder(QueueRecipeClient):
    """Takes one of the lowest, so as to meet others less often."""

    def take_first(self, op: Op, items: Sequence[str]) -> TakeAttempt:
        """Take one of the lowest three."""
        return (yield from super().take_first(op, [self.rng.choice(items[:3])]))


class TriesNextItem(QueueRecipeClient):
    """Goes on with the next item of its list where another client was faster, without listing
    again."""

    def take_first(self, op: Op, items: Sequence[str]) -> TakeAttempt:
        """Whatever is lower is gone, so the next is the lowest."""
        for item in items:
            taken = yield from super().take_first(op, [item])
            if taken is not None:
                return taken
        return None


class QueueSyncsFirst(QueueRecipeClient):
    """Asks for a sync before each look at the queue, and never watches it."""

    def list_items(self, op: Op, sync: bool) -> RecipeSubroutine:
        """Sync before looking."""
        return (yield from super().list_items(op, sync=True))


# --- double barriers


class SkipsEntryWait(BarrierParticipant):
    """Begins as soon as it has entered."""

    def wait_until_ready(self, round_path: str, created: Op, deadline: int) -> RecipeSubroutine:
        """Wait for nobody."""
        yield RecipeSleep(0)
        return created

    def ready_czxid(self, response: Op) -> int | None:
        """No czxid: the client has not looked at `ready`."""
        return None


class SkipsExitWait(BarrierParticipant):
    """Deletes its znode and leaves, without waiting."""

    def wait_until_empty(self, round_path: str, deleted: Op, deadline: int) -> RecipeSubroutine:
        """Wait for nobody."""
        yield RecipeSleep(0)
        return deleted


class WaitsForOne(BarrierParticipant):
    """Waits until one of the others is gone, and does not look again."""

    departure_zxid: Any = None

    def wait_for_participant(
        self, round_path: str, others: list[str], deadline: int
    ) -> RecipeSubroutine:
        """Wait for the first of the others."""
        event: Op = yield from super().wait_for_participant(round_path, others, deadline)
        if event is not None and event.f == WATCH:
            self.departure_zxid = event.position
        return event

    def wait_until_empty(self, round_path: str, deleted: Op, deadline: int) -> RecipeSubroutine:
        """Leave as soon as one of the others has gone."""
        self.departure_zxid = None
        response: Op = deleted
        while self.now < deadline and self.departure_zxid is None:
            response = yield SubOp("getChildren", round_path)
            if response.type == OK and not participant_names(response):
                return response
            if response.type == OK:
                yield from self.wait_for_participant(
                    round_path, participant_names(response), deadline
                )
            else:
                yield RecipeSleep(RETRY_DELAY)
        return (
            response
            if self.departure_zxid is None
            else ok(response, None, position=self.departure_zxid)
        )


class CountsOnce(BarrierParticipant):
    """Counts who is there when it comes, but looks only once whether it is the last."""

    def create_own_znode(self, round_path: str, own_path: str, deadline: int) -> RecipeSubroutine:
        """Count the others before creating the client's own znode, so that two that come together
        both find that somebody is missing."""
        response: Op = yield SubOp("getChildren", round_path)
        self.earlier_arrivals = len(participant_names(response)) if response.type == OK else 0
        return (yield from super().create_own_znode(round_path, own_path, deadline))

    def wait_until_ready(self, round_path: str, created: Op, deadline: int) -> RecipeSubroutine:
        """Create `ready` if the client has counted all others; else wait for it."""
        if self.earlier_arrivals + 1 >= self.settings.size:
            yield SubOp("create", [f"{round_path}/ready", None])
        while self.now < deadline:
            self.discard_watch_events()
            response = yield from self.watch_exists(f"{round_path}/ready")
            if self.session_lost or (response.type == OK and response.value is not None):
                return fail(response, "connection-lost") if self.session_lost else response
            yield RecipeSleep(RETRY_DELAY)
        return fail(created, "timeout")


class WatchesAll(BarrierParticipant):
    """Waits for any change among the others that are still there."""

    def wait_for_participant(
        self, round_path: str, others: list[str], deadline: int
    ) -> RecipeSubroutine:
        """Watch the children of the round, not one of them."""
        response: Op = yield SubOp("getChildren", [round_path, True])
        if response.type != OK or not participant_names(response):
            return response
        event: Op = yield AwaitEvent(
            lambda op: is_session_end(op) or op.f == WATCH, deadline - self.now
        )
        if event is not None and is_session_end(event):
            self.mailbox.append(event)
        return event


class ParticipantSyncsFirst(BarrierParticipant):
    """Asks for a sync before each look whether all are there."""

    def watch_exists(self, path: str) -> RecipeSubroutine:
        """Sync before looking."""
        yield SubOp("sync", path)
        return (yield from super().watch_exists(path))


# --- transactions over lists


class ReadsUnchecked(ListAppendClient):
    """Does not check lists that it only read: two transactions may each miss what the other appends
    (write skew)."""

    def build_multi_ops(
        self, reads: Mapping[Any, Op], lists: Mapping[Any, Sequence[Any]]
    ) -> list[Any]:
        """The writes only, without checks."""
        return super().build_multi_ops(
            {key: read for key, read in reads.items() if key in lists}, lists
        )

    def commit(self, multi_ops: list[Any]) -> RecipeSubroutine:
        """Ask for a multi only where there are writes."""
        if multi_ops:
            return (yield from super().commit(multi_ops))
        response: Op = yield SubOp("exists", "/")
        return response


class CommitsWritesSeparately(ListAppendClient):
    """Sends one write after the other, so that others see half of a transaction."""

    def commit(self, multi_ops: list[Any]) -> RecipeSubroutine:
        """Carry out each step on its own condition; earlier steps stay done where a later one is
        refused."""
        responses: list[Op] = []
        for step in multi_ops:
            response: Op = yield SubOp("multi", [step])
            responses.append(response)
        not_ok = [response for response in responses if response.type != OK]
        if not_ok and any(response.type == OK for response in responses):
            return ok(not_ok[0])
        return not_ok[0] if not_ok else responses[-1]


class ListsSyncFirst(ListAppendClient):
    """Asks for a sync before each look at a list."""

    def read_versioned(self, path: str) -> RecipeSubroutine:
        """A round through the leader more, and fewer refusals."""
        yield SubOp("sync", path)
        return (yield from super().read_versioned(path))


class ReversesMulti(ListAppendClient):
    """Asks for the parts of its multi in the opposite order."""

    def commit(self, multi_ops: list[Any]) -> RecipeSubroutine:
        """Carry out all steps in reverse order, or none."""
        return (yield from super().commit(multi_ops[::-1]))


# --- the variants

LOCK_WORKLOADS = ("lock", "herd")
COUNTER_WORKLOADS = ("counter", "counter-herd")


def _patch_client(recipe: type, *workload_names: str) -> Callable[[Workload], Workload]:
    """Replaces the client in a workload of one of these names."""

    def patch(workload: Workload) -> Workload:
        if (
            not isinstance(workload.wrap_client, RecipeClientWrapper)
            or workload.name not in workload_names
        ):
            raise ValueError(f"bug: goes with {' or '.join(workload_names)}, not {workload.name!r}")
        return replace(workload, wrap_client=replace(workload.wrap_client, recipe=recipe))

    return patch


def _disable_fencing(workload: Workload) -> Workload:
    """Writes without looking at the tokens; the judge goes on as if there were a guard."""
    assert isinstance(workload.wrap_client, RecipeClientWrapper), f"{workload.name} has no lock"
    return replace(
        workload,
        wrap_client=replace(
            workload.wrap_client, settings=replace(workload.wrap_client.settings, fencing=False)
        ),
    )


def _ignore_expiry_and_fencing(workload: Workload) -> Workload:
    """Looks neither whether its session has ended nor at the register's token."""
    return _disable_fencing(_patch_client(LeadsAfterSessionExpiry, "election")(workload))


def _disable_election_fencing(workload: Workload) -> Workload:
    """A leader that stops by itself, and a register that would let it go on."""
    return _disable_fencing(_patch_client(ElectionCandidate, "election")(workload))


def _disable_ready_watch(workload: Workload) -> Workload:
    """Readers ask for ready without a watch."""
    if (
        not isinstance(workload.wrap_client, RecipeClientWrapper)
        or workload.wrap_client.recipe is not ConfigUpdateClient
    ):
        raise ValueError(f"bug: the workload {workload.name!r} has no ready file")
    return replace(
        workload,
        wrap_client=replace(
            workload.wrap_client, settings=replace(workload.wrap_client.settings, watch=False)
        ),
    )


def _recipe_variant(
    description: str,
    kind: str,
    patch: Callable[[Workload], Workload],
    *plans: str,
    caught_by: str = "",
) -> SeededVariant:
    """A variant that these plans of plans/zookeeper/recipes/ hunt."""
    return SeededVariant(
        description, kind, patch, tuple(f"recipes/{plan}" for plan in plans), detected_by=caught_by
    )


VARIANTS: dict[str, SeededVariant] = {
    "no-fencing-token": _recipe_variant(
        "a holder that was paused past its session writes, though the next one has written",
        SAFETY,
        _disable_fencing,
        "lock-fencing",
        caught_by="lock",
    ),
    "watch-lowest": _recipe_variant(
        "every release wakes all that wait (the herd)",
        LIVENESS,
        _patch_client(WatchLowest, *LOCK_WORKLOADS),
        "lock-scalable",
        caught_by="herd",
    ),
    "lost-create-reply": _recipe_variant(
        "a create without an answer leaves an orphan, for which all wait until its session ends",
        LIVENESS,
        _patch_client(ForgetsCreate, *LOCK_WORKLOADS),
        "lock-orphan",
        caught_by="progress",
    ),
    "non-atomic-watch": _recipe_variant(
        "a znode that goes between the look and the watch is waited for in vain (lost wake-up)",
        LIVENESS,
        _patch_client(ChecksThenWatches, *LOCK_WORKLOADS),
        "lock-scalable",
        caught_by="progress",
    ),
    "leader-goes-on": _recipe_variant(
        "a leader looks neither at its session's end nor at the register's token: two leaders",
        SAFETY,
        _ignore_expiry_and_fencing,
        "election",
        caught_by="leader",
    ),
    "leader-does-not-stop": _recipe_variant(
        "a leader goes on in a new session, and only the register's guard is in its way",
        SAFETY,
        _patch_client(LeadsAfterSessionExpiry, "election"),
        "election",
        caught_by="leader",
    ),
    "leader-by-name": _recipe_variant(
        "who is first by its whole name leads, not who has the lowest number: two leaders",
        SAFETY,
        _patch_client(ElectsByName, "election"),
        "election",
        caught_by="leader",
    ),
    "leader-no-guard": _recipe_variant(
        "the register compares no tokens: the service refuses an ended session's writes anyway",
        CORRECT,
        _disable_election_fencing,
        "election",
    ),
    "leader-other-names": _recipe_variant(
        "the candidates' names begin otherwise, and do not sort as their numbers",
        CORRECT,
        _patch_client(RenamedCandidateNodes, "election"),
        "election",
    ),
    "leader-sync-first": _recipe_variant(
        "a sync before each look who is in line",
        CORRECT,
        _patch_client(CandidateSyncsFirst, "election"),
        "election",
    ),
    "lock-other-names": _recipe_variant(
        "the znodes' names begin otherwise, and do not sort as their numbers",
        CORRECT,
        _patch_client(RenamedLockNodes, *LOCK_WORKLOADS),
        "lock-scalable",
        "lock-fencing",
    ),
    "lock-sync-first": _recipe_variant(
        "a sync before each look at the queue",
        CORRECT,
        _patch_client(LockSyncsFirst, *LOCK_WORKLOADS),
        "lock-scalable",
        "lock-fencing",
    ),
    "counter-no-version": _recipe_variant(
        "a setData without the version writes over what came between: an increment is lost",
        SAFETY,
        _patch_client(WritesWithoutVersion, *COUNTER_WORKLOADS),
        "counter",
        caught_by="counter",
    ),
    "counter-again": _recipe_variant(
        "an increment without an answer is done again: it is counted twice",
        SAFETY,
        _patch_client(RetriesUnknownIncrement, *COUNTER_WORKLOADS),
        "counter",
        caught_by="counter",
    ),
    "counter-sync-first": _recipe_variant(
        "a sync before each look at the counter",
        CORRECT,
        _patch_client(CounterSyncsFirst, *COUNTER_WORKLOADS),
        "counter",
    ),
    "counter-by-multi": _recipe_variant(
        "the version is checked in a multi",
        CORRECT,
        _patch_client(ChecksVersionInMulti, *COUNTER_WORKLOADS),
        "counter",
    ),
    "ready-without-watch": _recipe_variant(
        "a reader does not hear that the configuration changes while it reads: it reads a mix",
        SAFETY,
        _disable_ready_watch,
        "config",
        caught_by="config",
    ),
    "ready-too-early": _recipe_variant(
        "ready is created again before the parts are written: half of it is read",
        SAFETY,
        _patch_client(ReadyTooEarly, "config"),
        "config",
        caught_by="config",
    ),
    "config-one-by-one": _recipe_variant(
        "parts are written one after the other, not all at once",
        CORRECT,
        _patch_client(WritesSequentially, "config"),
        "config",
    ),
    "config-reads-together": _recipe_variant(
        "parts are read all at once, not one after the other",
        CORRECT,
        _patch_client(PipelinesReads, "config"),
        "config",
    ),
    "queue-blind-delete": _recipe_variant(
        "whoever has read an item takes it, though its delete was refused: it is taken twice",
        SAFETY,
        _patch_client(BlindDelete, "queue"),
        "queue",
        caught_by="queue",
    ),
    "queue-puts-again": _recipe_variant(
        "a put without an answer is done again: the item is there, and taken, twice",
        SAFETY,
        _patch_client(RetriesUnknownPut, "queue"),
        "queue",
        caught_by="queue",
    ),
    "queue-takes-any": _recipe_variant(
        "one of the three lowest is taken: items go out of order",
        SAFETY,
        _patch_client(TakesOutOfOrder, "queue"),
        "queue",
        caught_by="queue",
    ),
    "queue-next-in-list": _recipe_variant(
        "where another was faster the next of the list is taken, without a new look",
        CORRECT,
        _patch_client(TriesNextItem, "queue"),
        "queue",
    ),
    "queue-sync-first": _recipe_variant(
        "a sync before each look at the queue, and no watch",
        CORRECT,
        _patch_client(QueueSyncsFirst, "queue"),
        "queue",
    ),
    "barrier-begins-alone": _recipe_variant(
        "a participant begins as soon as it has entered, without waiting for ready",
        SAFETY,
        _patch_client(SkipsEntryWait, "barrier"),
        "barrier",
        caught_by="barrier",
    ),
    "barrier-leaves-at-once": _recipe_variant(
        "a participant leaves without waiting until the others have finished",
        SAFETY,
        _patch_client(SkipsExitWait, "barrier"),
        "barrier",
        caught_by="barrier",
    ),
    "barrier-waits-for-one": _recipe_variant(
        "a participant leaves when one of the others is gone, and does not look again",
        SAFETY,
        _patch_client(WaitsForOne, "barrier"),
        "barrier",
        caught_by="barrier",
    ),
    "barrier-counts-once": _recipe_variant(
        "who is there is counted before one's own znode is made: two come together, all wait",
        LIVENESS,
        _patch_client(CountsOnce, "barrier"),
        "barrier",
        caught_by="progress",
    ),
    "barrier-watches-all": _recipe_variant(
        "those that leave wait for any change among the others",
        CORRECT,
        _patch_client(WatchesAll, "barrier"),
        "barrier",
    ),
    "barrier-sync-first": _recipe_variant(
        "a sync before each look whether all are there",
        CORRECT,
        _patch_client(ParticipantSyncsFirst, "barrier"),
        "barrier",
    ),
    "append-reads-unchecked": _recipe_variant(
        "what a transaction only read is not checked when it is done: write skew",
        SAFETY,
        _patch_client(ReadsUnchecked, "list-append"),
        "list-append",
        caught_by="transactions",
    ),
    "append-part-by-part": _recipe_variant(
        "a transaction's writes are done one by one: half of it is seen, or stays",
        SAFETY,
        _patch_client(CommitsWritesSeparately, "list-append"),
        "list-append",
        caught_by="transactions",
    ),
    "append-sync-first": _recipe_variant(
        "a sync before each look at a list",
        CORRECT,
        _patch_client(ListsSyncFirst, "list-append"),
        "list-append",
    ),
    "append-back-to-front": _recipe_variant(
        "the parts of the multi in the opposite order",
        CORRECT,
        _patch_client(ReversesMulti, "list-append"),
        "list-append",
    ),
}
