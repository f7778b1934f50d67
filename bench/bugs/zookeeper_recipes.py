"""Seeded variants of the ZooKeeper recipes: common bugs, and harmless changes.

Each variant replaces the recipe client or its settings in the workload's `wrap_client`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.harness.clients.composite_ops import AwaitEvent, PipelinedOps, RecipeSleep, SubOp
from weaklink.harness.history.op import INFO, OK, WATCH, Op, fail, ok
from weaklink.harness.interfaces.workload import CORRECT, LIVENESS, SAFETY, SeededVariant, Workload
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
    """Watches the lock holder's znode instead of the immediately preceding one."""

    def predecessor(self, order: list[str], index: int) -> str:
        return order[0]


class ForgetsCreate(ScalableLock):
    """Retries an indeterminate create without cleanup, then waits behind its own orphan."""

    def remove_indeterminate_create(self, key: Any, prefix: str) -> RecipeSubroutine:
        """Skip the search for the znode that may have been created."""
        response: Op = yield SubOp("exists", self.parent_path(key))
        return response

    def find_orphans(self, names: list[str]) -> list[str]:
        return []


class ChecksThenWatches(ScalableLock):
    """Checks that a znode exists, then sets the watch in a second request."""

    def watch_exists(self, path: str) -> RecipeSubroutine:
        """Check and watch separately, so that a deletion in between is missed."""
        response: Op = yield SubOp("exists", path)
        if response.type == OK and response.value is not None:
            yield SubOp("exists", [path, True])
        return response


class RenamedLockNodes(ScalableLock):
    """Uses znode names whose alphabetical order differs from their sequence order."""

    def next_prefix(self, key: Any) -> str:
        base_name = super().next_prefix(key).rpartition("/")[2]
        return f"{self.parent_path(key)}/{'zyx'[self.attempt % 3]}-lock-{base_name}"

    def is_own_znode(self, name: str) -> bool:
        return super().is_own_znode(name.partition("-lock-")[2])


class LockSyncsFirst(ScalableLock):
    """Syncs before listing the lock's queue."""

    def enqueue(self, key: Any, deadline: int) -> RecipeSubroutine:
        created = yield from super().enqueue(key, deadline)
        yield SubOp("sync", self.parent_path(key))
        return created


class LeadsAfterSessionExpiry(ElectionCandidate):
    """Keeps acting as leader in a new session after the old one has expired."""

    @property
    def must_stop(self) -> bool:
        return False


class ElectsByName(ElectionCandidate):
    """Orders candidates by full name, which starts with the client's, not by sequence number."""

    def sort_by_sequence(self, names: list[str]) -> list[str]:
        """Sort alphabetically, so that a newer candidate may precede the leader."""
        return sorted(names)


class RenamedCandidateNodes(RenamedLockNodes, ElectionCandidate):
    """Uses znode names whose alphabetical order differs from their sequence order."""


class CandidateSyncsFirst(LockSyncsFirst, ElectionCandidate):
    """Syncs before listing the candidates."""


# --- counters, configurations and queues


class WritesWithoutVersion(CounterRecipeClient):
    """Writes the counter without a version check."""

    def write_if_unchanged(self, path: str, value: int, read_result: Op) -> RecipeSubroutine:
        if read_result.type != OK:
            return (yield from super().write_if_unchanged(path, value, read_result))
        write_result: Op = yield SubOp("setData", [path, value, ANY_VERSION])
        return write_result


class RetriesUnknownIncrement(CounterRecipeClient):
    """Treats an indeterminate setData as failed, so the increment is retried."""

    def write_if_unchanged(self, path: str, value: int, read_result: Op) -> RecipeSubroutine:
        write_result = yield from super().write_if_unchanged(path, value, read_result)
        return fail(write_result, "bad-version") if write_result.type == INFO else write_result


class CounterSyncsFirst(CounterRecipeClient):
    """Syncs before reading the counter, which costs a round trip but reduces conflicts."""

    def read_versioned(self, path: str) -> RecipeSubroutine:
        yield SubOp("sync", path)
        return (yield from super().read_versioned(path))


class ChecksVersionInMulti(CounterRecipeClient):
    """Uses a multi with a version check and an unconditional setData."""

    def write_if_unchanged(self, path: str, value: int, read_result: Op) -> RecipeSubroutine:
        if read_result.type != OK:
            return (yield from super().write_if_unchanged(path, value, read_result))
        multi_ops = [
            ["check", path, read_result.value[1]["version"]],
            ["setData", path, value, ANY_VERSION],
        ]
        write_result: Op = yield SubOp("multi", multi_ops)
        return write_result


class WritesSequentially(ConfigUpdateClient):
    """Writes the parts of a configuration one at a time instead of pipelining them."""

    def write_config(self, op: Op) -> PipelineSteps:
        """Send the requests in order, and stop after a failure or the end of the session.

        After the session ends, another client may be the writer. After a failure, the `ready` znode
        may still exist.
        """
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
    """Recreates the `ready` znode before writing the parts."""

    def update_requests(self, op: Op) -> list[SubOp]:
        delete, *parts, create = super().update_requests(op)
        return [delete, create, *parts]


class PipelinesReads(ConfigUpdateClient):
    """Pipelines the reads of all parts, relying on FIFO order."""

    def read_parts(self, op: Op) -> PipelineSteps:
        responses: list[Op] = yield PipelinedOps(
            tuple(SubOp("getData", path) for path in self.part_paths(op))
        )
        return responses


class BlindDelete(QueueRecipeClient):
    """Returns an item that it has read, even if another client deleted the item first."""

    def take_item(self, op: Op, path: str) -> TakeAttempt:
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
    """Treats an indeterminate create as failed, so the item is enqueued again."""

    def create_item(self, op: Op) -> RecipeSubroutine:
        created = yield from super().create_item(op)
        return fail(created, "unavailable") if created.type == INFO else created


class TakesOutOfOrder(QueueRecipeClient):
    """Takes one of the first three items at random, to reduce contention."""

    def take_first(self, op: Op, items: Sequence[str]) -> TakeAttempt:
        return (yield from super().take_first(op, [self.rng.choice(items[:3])]))


class TriesNextItem(QueueRecipeClient):
    """Tries the next listed item after losing a race, without listing the queue again."""

    def take_first(self, op: Op, items: Sequence[str]) -> TakeAttempt:
        """Try the items in order. Each is the lowest once all earlier ones are gone."""
        for item in items:
            taken = yield from super().take_first(op, [item])
            if taken is not None:
                return taken
        return None


class QueueSyncsFirst(QueueRecipeClient):
    """Syncs before each listing of the queue, and never watches it."""

    def list_items(self, op: Op, sync: bool) -> RecipeSubroutine:
        return (yield from super().list_items(op, sync=True))


# --- double barriers


class SkipsEntryWait(BarrierParticipant):
    """Starts work immediately after entering, without waiting for the other participants."""

    def wait_until_ready(self, round_path: str, created: Op, deadline: int) -> RecipeSubroutine:
        yield RecipeSleep(0)
        return created

    def ready_czxid(self, response: Op) -> int | None:
        """Return None, because this client never reads `ready`."""
        return None


class SkipsExitWait(BarrierParticipant):
    """Deletes its znode and leaves, without waiting."""

    def wait_until_empty(self, round_path: str, deleted: Op, deadline: int) -> RecipeSubroutine:
        yield RecipeSleep(0)
        return deleted


class WaitsForOne(BarrierParticipant):
    """Leaves as soon as one other participant has left, without checking the rest."""

    departure_zxid: Any = None

    def wait_for_participant(
        self, round_path: str, others: list[str], deadline: int
    ) -> RecipeSubroutine:
        """Wait for the first of `others`, and record the zxid of its departure."""
        event: Op = yield from super().wait_for_participant(round_path, others, deadline)
        if event is not None and event.f == WATCH:
            self.departure_zxid = event.position
        return event

    def wait_until_empty(self, round_path: str, deleted: Op, deadline: int) -> RecipeSubroutine:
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
    """Counts the participants only once, before creating its own znode.

    If the last two arrive together, neither sees a full barrier, and all participants wait.
    """

    def create_own_znode(self, round_path: str, own_path: str, deadline: int) -> RecipeSubroutine:
        response: Op = yield SubOp("getChildren", round_path)
        self.earlier_arrivals = len(participant_names(response)) if response.type == OK else 0
        return (yield from super().create_own_znode(round_path, own_path, deadline))

    def wait_until_ready(self, round_path: str, created: Op, deadline: int) -> RecipeSubroutine:
        """Create `ready` if the client counted all other participants, then wait for it."""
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
    """Watches the list of remaining participants instead of a single participant."""

    def wait_for_participant(
        self, round_path: str, others: list[str], deadline: int
    ) -> RecipeSubroutine:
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
    """Syncs before each check of whether all participants have arrived."""

    def watch_exists(self, path: str) -> RecipeSubroutine:
        yield SubOp("sync", path)
        return (yield from super().watch_exists(path))


# --- transactions over lists


class ReadsUnchecked(ListAppendClient):
    """Does not validate the lists that a transaction only read, which allows write skew."""

    def build_multi_ops(
        self, reads: Mapping[Any, Op], lists: Mapping[Any, Sequence[Any]]
    ) -> list[Any]:
        return super().build_multi_ops(
            {key: read for key, read in reads.items() if key in lists}, lists
        )

    def commit(self, multi_ops: list[Any]) -> RecipeSubroutine:
        """Send the multi only if it has writes."""
        if multi_ops:
            return (yield from super().commit(multi_ops))
        response: Op = yield SubOp("exists", "/")
        return response


class CommitsWritesSeparately(ListAppendClient):
    """Commits each write separately, so other clients can see a partial transaction."""

    def commit(self, multi_ops: list[Any]) -> RecipeSubroutine:
        """Send each operation as a separate multi, without rolling back after a failure."""
        responses: list[Op] = []
        for step in multi_ops:
            response: Op = yield SubOp("multi", [step])
            responses.append(response)
        not_ok = [response for response in responses if response.type != OK]
        if not_ok and any(response.type == OK for response in responses):
            return ok(not_ok[0])
        return not_ok[0] if not_ok else responses[-1]


class ListsSyncFirst(ListAppendClient):
    """Syncs before reading a list, which costs a round trip but reduces conflicts."""

    def read_versioned(self, path: str) -> RecipeSubroutine:
        yield SubOp("sync", path)
        return (yield from super().read_versioned(path))


class ReversesMulti(ListAppendClient):
    """Sends the operations of each multi in reverse order."""

    def commit(self, multi_ops: list[Any]) -> RecipeSubroutine:
        return (yield from super().commit(multi_ops[::-1]))


# --- the variants

LOCK_WORKLOADS = ("zookeeper-lock", "zookeeper-herd")
COUNTER_WORKLOADS = ("zookeeper-counter", "zookeeper-counter-herd")


def _patch_client(recipe: type, *workload_names: str) -> Callable[[Workload], Workload]:
    """Return a patch that replaces a workload's recipe client with `recipe`.

    The patch raises ValueError if the workload's name is not in `workload_names`.
    """

    def patch(workload: Workload) -> Workload:
        if (
            not isinstance(workload.wrap_client, RecipeClientWrapper)
            or workload.name not in workload_names
        ):
            expected = " or ".join(workload_names)
            raise ValueError(f"bug: requires the workload {expected}, not {workload.name!r}")
        return replace(workload, wrap_client=replace(workload.wrap_client, recipe=recipe))

    return patch


def _disable_fencing(workload: Workload) -> Workload:
    """Make clients write without fencing tokens, while the checker still expects fencing."""
    assert isinstance(workload.wrap_client, RecipeClientWrapper), f"{workload.name} has no lock"
    return replace(
        workload,
        wrap_client=replace(
            workload.wrap_client, settings=replace(workload.wrap_client.settings, fencing=False)
        ),
    )


def _ignore_expiry_and_fencing(workload: Workload) -> Workload:
    """Make leaders ignore both session expiry and fencing tokens."""
    return _disable_fencing(_patch_client(LeadsAfterSessionExpiry, "zookeeper-election")(workload))


def _disable_election_fencing(workload: Workload) -> Workload:
    """Disable fencing for an election whose leaders still step down on session expiry."""
    return _disable_fencing(_patch_client(ElectionCandidate, "zookeeper-election")(workload))


def _disable_ready_watch(workload: Workload) -> Workload:
    """Make readers check the `ready` znode without setting a watch."""
    if (
        not isinstance(workload.wrap_client, RecipeClientWrapper)
        or workload.wrap_client.recipe is not ConfigUpdateClient
    ):
        raise ValueError(f"bug: the workload {workload.name!r} does not use a `ready` znode")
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
    """Declare a variant of a recipe. `plans` are names in plans/zookeeper/recipes/."""
    return SeededVariant(
        description, kind, patch, tuple(f"recipes/{plan}" for plan in plans), detected_by=caught_by
    )


VARIANTS: dict[str, SeededVariant] = {
    "no-fencing-token": _recipe_variant(
        "a lock holder that was paused past its session timeout writes after the next holder",
        SAFETY,
        _disable_fencing,
        "lock-fencing",
        caught_by="lock",
    ),
    "watch-lowest": _recipe_variant(
        "every release wakes all waiting clients (herd effect)",
        LIVENESS,
        _patch_client(WatchLowest, *LOCK_WORKLOADS),
        "lock-scalable",
        caught_by="herd",
    ),
    "lost-create-reply": _recipe_variant(
        "an indeterminate create leaves an orphan znode, which blocks the lock until its session "
        "ends",
        LIVENESS,
        _patch_client(ForgetsCreate, *LOCK_WORKLOADS),
        "lock-orphan",
        caught_by="progress",
    ),
    "non-atomic-watch": _recipe_variant(
        "a deletion between the existence check and the watch is missed (lost wakeup)",
        LIVENESS,
        _patch_client(ChecksThenWatches, *LOCK_WORKLOADS),
        "lock-scalable",
        caught_by="progress",
    ),
    "leader-goes-on": _recipe_variant(
        "a leader ignores session expiry and fencing tokens: two leaders",
        SAFETY,
        _ignore_expiry_and_fencing,
        "election",
        caught_by="leader",
    ),
    "leader-does-not-stop": _recipe_variant(
        "a leader continues in a new session, and only fencing stops its writes",
        SAFETY,
        _patch_client(LeadsAfterSessionExpiry, "zookeeper-election"),
        "election",
        caught_by="leader",
    ),
    "leader-by-name": _recipe_variant(
        "candidates are ordered by name instead of by sequence number: two leaders",
        SAFETY,
        _patch_client(ElectsByName, "zookeeper-election"),
        "election",
        caught_by="leader",
    ),
    "leader-no-guard": _recipe_variant(
        "fencing is disabled, but the service rejects writes of an expired session anyway",
        CORRECT,
        _disable_election_fencing,
        "election",
    ),
    "leader-other-names": _recipe_variant(
        "candidate names do not sort in sequence order",
        CORRECT,
        _patch_client(RenamedCandidateNodes, "zookeeper-election"),
        "election",
    ),
    "leader-sync-first": _recipe_variant(
        "clients sync before listing the candidates",
        CORRECT,
        _patch_client(CandidateSyncsFirst, "zookeeper-election"),
        "election",
    ),
    "lock-other-names": _recipe_variant(
        "znode names do not sort in sequence order",
        CORRECT,
        _patch_client(RenamedLockNodes, *LOCK_WORKLOADS),
        "lock-scalable",
        "lock-fencing",
    ),
    "lock-sync-first": _recipe_variant(
        "clients sync before listing the lock's queue",
        CORRECT,
        _patch_client(LockSyncsFirst, *LOCK_WORKLOADS),
        "lock-scalable",
        "lock-fencing",
    ),
    "counter-no-version": _recipe_variant(
        "a setData without a version check overwrites a concurrent increment",
        SAFETY,
        _patch_client(WritesWithoutVersion, *COUNTER_WORKLOADS),
        "counter",
        caught_by="counter",
    ),
    "counter-again": _recipe_variant(
        "an indeterminate increment is retried, and counted twice",
        SAFETY,
        _patch_client(RetriesUnknownIncrement, *COUNTER_WORKLOADS),
        "counter",
        caught_by="counter",
    ),
    "counter-sync-first": _recipe_variant(
        "clients sync before reading the counter",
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
        "a reader does not watch `ready`, and reads a mix of two configurations",
        SAFETY,
        _disable_ready_watch,
        "config",
        caught_by="config",
    ),
    "ready-too-early": _recipe_variant(
        "`ready` is recreated before the parts are written, exposing a partial configuration",
        SAFETY,
        _patch_client(ReadyTooEarly, "zookeeper-config"),
        "config",
        caught_by="config",
    ),
    "config-one-by-one": _recipe_variant(
        "parts are written sequentially instead of pipelined",
        CORRECT,
        _patch_client(WritesSequentially, "zookeeper-config"),
        "config",
    ),
    "config-reads-together": _recipe_variant(
        "reads of the parts are pipelined instead of sequential",
        CORRECT,
        _patch_client(PipelinesReads, "zookeeper-config"),
        "config",
    ),
    "queue-blind-delete": _recipe_variant(
        "a client returns an item although its delete failed, so the item is dequeued twice",
        SAFETY,
        _patch_client(BlindDelete, "zookeeper-queue"),
        "queue",
        caught_by="queue",
    ),
    "queue-puts-again": _recipe_variant(
        "an indeterminate put is retried, so the item is enqueued twice",
        SAFETY,
        _patch_client(RetriesUnknownPut, "zookeeper-queue"),
        "queue",
        caught_by="queue",
    ),
    "queue-takes-any": _recipe_variant(
        "clients take any of the first three items, so items are dequeued out of order",
        SAFETY,
        _patch_client(TakesOutOfOrder, "zookeeper-queue"),
        "queue",
        caught_by="queue",
    ),
    "queue-next-in-list": _recipe_variant(
        "after losing a race, a client tries the next item without listing the queue again",
        CORRECT,
        _patch_client(TriesNextItem, "zookeeper-queue"),
        "queue",
    ),
    "queue-sync-first": _recipe_variant(
        "clients sync before listing the queue, and do not watch it",
        CORRECT,
        _patch_client(QueueSyncsFirst, "zookeeper-queue"),
        "queue",
    ),
    "barrier-begins-alone": _recipe_variant(
        "a participant starts work without waiting for `ready`",
        SAFETY,
        _patch_client(SkipsEntryWait, "zookeeper-barrier"),
        "barrier",
        caught_by="barrier",
    ),
    "barrier-leaves-at-once": _recipe_variant(
        "a participant leaves without waiting until the others have finished",
        SAFETY,
        _patch_client(SkipsExitWait, "zookeeper-barrier"),
        "barrier",
        caught_by="barrier",
    ),
    "barrier-waits-for-one": _recipe_variant(
        "a participant leaves as soon as one other participant has left",
        SAFETY,
        _patch_client(WaitsForOne, "zookeeper-barrier"),
        "barrier",
        caught_by="barrier",
    ),
    "barrier-counts-once": _recipe_variant(
        "participants count the others before registering, so simultaneous arrivals deadlock",
        LIVENESS,
        _patch_client(CountsOnce, "zookeeper-barrier"),
        "barrier",
        caught_by="progress",
    ),
    "barrier-watches-all": _recipe_variant(
        "leaving participants watch all remaining participants instead of one",
        CORRECT,
        _patch_client(WatchesAll, "zookeeper-barrier"),
        "barrier",
    ),
    "barrier-sync-first": _recipe_variant(
        "participants sync before checking whether all have arrived",
        CORRECT,
        _patch_client(ParticipantSyncsFirst, "zookeeper-barrier"),
        "barrier",
    ),
    "append-reads-unchecked": _recipe_variant(
        "keys that a transaction only read are not validated at commit: write skew",
        SAFETY,
        _patch_client(ReadsUnchecked, "zookeeper-list-append"),
        "list-append",
        caught_by="transactions",
    ),
    "append-part-by-part": _recipe_variant(
        "a transaction's writes are committed one at a time, exposing partial transactions",
        SAFETY,
        _patch_client(CommitsWritesSeparately, "zookeeper-list-append"),
        "list-append",
        caught_by="transactions",
    ),
    "append-sync-first": _recipe_variant(
        "clients sync before reading a list",
        CORRECT,
        _patch_client(ListsSyncFirst, "zookeeper-list-append"),
        "list-append",
    ),
    "append-back-to-front": _recipe_variant(
        "the operations of each multi are sent in reverse order",
        CORRECT,
        _patch_client(ReversesMulti, "zookeeper-list-append"),
        "list-append",
    ),
}
