"""The lectures' Ready file: a configuration of several znodes that nobody reads half-changed.

The configuration of `key` is the znodes `/config-<key>-a`, `b`, ...; `/ready-<key>` says that it is
whole. To change it the writer deletes ready, writes every part, and creates ready again: all of
these outstanding at once, since a session's writes are done in their order. A reader asks whether
ready is there and sets a watch on it in the same request, then reads the parts one after the other.
ZooKeeper tells it of the deletion before it answers with anything newer, so a reader that has all
parts and has heard nothing has read one configuration; where it has heard, it begins again. So it
does where its session has changed, as the watch went with the old one.

There is one writer at a time, or two could write at once: it holds the ephemeral znode
`/writer-<key>`. What a writer before it has left in the network cannot be done any more once that
znode is gone, as its session is over then.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from itertools import count
from random import Random
from typing import Annotated, Any

from msgspec import UNSET, Meta, Struct

from weaklink.checker.zookeeper_recipes.configuration import ConfigRecipeChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Duration, Period
from weaklink.harness.client.composite_ops import (
    AwaitEvent,
    PipelinedOps,
    RecipeClient,
    RecipeCoroutine,
    RecipeSleep,
    SubOp,
)
from weaklink.harness.contracts.state_machine import ClientStateMachine
from weaklink.harness.contracts.workload import Workload, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, OK, WATCH, Op, fail, info, invoke, ok
from weaklink.workloads.register import FINAL_READ_ATTEMPTS, FINAL_READ_RETRY_DELAY
from weaklink.workloads.zookeeper_recipes.critical_section import (
    ANY_VERSION,
    PART_NAMES,
    RETRY_DELAY,
    RecipeClientWrapper,
    complete_ok,
    is_session_end,
)
from weaklink.workloads.zookeeper_recipes.options import RecipeOptions

PipelineSteps = Generator[Any, Any, list[Op]]  # a part of a recipe: what came of its steps

REQUIRED_OPERATIONS = frozenset({"create", "delete", "exists", "getData", "setData"})


class ConfigUpdateSettings(Struct, frozen=True):
    """`parts` of one configuration; `watch`: a reader watches ready; `retry_timeout` is how long an
    operation is tried again, `op_timeout` the time for a whole one, in ns."""

    parts: int
    watch: bool
    retry_timeout: Nanos
    op_timeout: Nanos


class ConfigUpdateClient(RecipeClient):
    """A client that writes configurations, or reads them."""

    def __init__(
        self,
        inner: ClientStateMachine,
        client_id: NodeId,
        rng: Random,
        settings: ConfigUpdateSettings,
    ) -> None:
        super().__init__(inner, settings.op_timeout)
        self.settings = settings
        self.session: Any = None  # of which its znode `writer` is; None: it is not the writer

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Carry out one operation."""
        deadline = now + self.settings.retry_timeout
        return (
            yield from self.read(op, deadline) if op.f == "read" else self.configure(op, deadline)
        )

    # --- the writer

    def configure(self, op: Op, deadline: Nanos) -> RecipeCoroutine:
        """Ok at the zxid at which ready was created; fails only where nothing was written."""
        error = yield from self.become_writer(op, deadline)
        if error is not None:
            return fail(op, error)
        results = yield from self.write_config(op)
        failures = [result for result in results[1:] if result.type != OK]
        if results[0].code not in (None, "no-node"):  # a writer before it may have left no ready
            failures.insert(0, results[0])
        if not failures:
            return complete_ok(op, op.value, results[-1])
        # if its session lives, it is the writer still
        if all(result.type == FAIL for result in results):
            return fail(op, failures[0].error)
        self.session = None  # the next time it begins with the znode `writer`
        return info(op, failures[0].error, node=failures[0].node, session=failures[0].session)

    def become_writer(self, op: Op, deadline: Nanos) -> Generator[Any, Any, list[str] | None]:
        """Become the writer: returns None once this session holds the znode `writer` and all parts
        exist, else why not."""
        while True:
            self.discard_events()
            if self.session is not None:
                return None
            created: Op = yield SubOp("create", [f"/writer-{op.key}", None, "e"])
            if created.type == OK:
                self.session = created.session
                created = yield from self.create_missing_parts(op)
            if created.type != OK and self.now >= deadline:
                return ["busy", "another was the writer, or it could not be asked"]
            if created.type != OK:
                yield RecipeSleep(RETRY_DELAY)

    def create_missing_parts(self, op: Op) -> RecipeCoroutine:
        """Create the parts that are missing."""
        for path in self.part_paths(op):
            created: Op = yield SubOp("create", [path, None])
            if created.type != OK and created.code != "node-exists":
                self.session = None
                return created
        return ok(op)

    def write_config(self, op: Op) -> PipelineSteps:
        """Change the configuration; returns the answer to each step, in order."""
        results: list[Op] = yield PipelinedOps(tuple(self.update_requests(op)))
        return results

    def update_requests(self, op: Op) -> list[SubOp]:
        """The steps of a change."""
        ready = ready_path(op.key)
        return [
            SubOp("delete", [ready, ANY_VERSION]),
            *(SubOp("setData", [path, op.value, ANY_VERSION]) for path in self.part_paths(op)),
            SubOp("create", [ready, None]),
        ]

    def discard_events(self) -> None:
        """Forget what was observed, but not that the writer's session has ended."""
        session_ended = any(
            is_session_end(event) and event.session in (self.session, UNSET)
            for event in self.mailbox
        )
        self.session = None if session_ended else self.session
        self.clear_mailbox()

    # --- readers

    def read(self, op: Op, deadline: Nanos) -> RecipeCoroutine:
        """Ok with all parts, at the zxid of the last; fails as busy at the end of its patience."""
        ready = ready_path(op.key)
        error = ["unavailable", "it could not be asked"]
        while self.now < deadline:
            ready_result: Op = yield SubOp(
                "exists", [ready, True] if self.settings.watch else ready
            )
            self.discard_events()  # what came before this answer is of changes before it
            if ready_result.type != OK:
                yield RecipeSleep(RETRY_DELAY)
            elif ready_result.value is None:
                error = ["busy", "no configuration was ready"]
                yield self.wait_for_change(deadline)
            else:
                error = ["busy", "the configuration changed each time"]
                results = yield from self.read_parts(op)
                if self.is_consistent_read(ready_result, results):
                    return complete_ok(op, [result.value[0] for result in results], results[-1])
        return fail(op, error)

    def wait_for_change(self, deadline: Nanos) -> AwaitEvent | RecipeSleep:
        """Until an event comes, or for a moment where nothing is watched."""
        if not self.settings.watch:
            return RecipeSleep(RETRY_DELAY)
        return AwaitEvent(
            lambda event: is_session_end(event) or event.f == WATCH, max(0, deadline - self.now)
        )

    def read_parts(self, op: Op) -> PipelineSteps:
        """Read the parts one after the other, up to the first that fails; returns the answers."""
        results: list[Op] = []
        for path in self.part_paths(op):
            if not results or (results[-1].type == OK and not self.watch_fired):
                results.append((yield SubOp("getData", path)))
        return results

    @property
    def watch_fired(self) -> bool:
        """Whether a watch has fired, or ended with its session."""
        return any(is_session_end(event) or event.f == WATCH for event in self.mailbox)

    def is_consistent_read(self, ready_result: Op, results: Sequence[Op]) -> bool:
        """Whether all parts were read, in the session of the watch on `ready`, and the watch has
        not fired."""
        if len(results) < self.settings.parts or any(result.type != OK for result in results):
            return False
        if not self.settings.watch:
            return True
        return not self.watch_fired and all(
            result.session == ready_result.session for result in results
        )

    def part_paths(self, op: Op) -> list[str]:
        """The paths of a configuration's parts."""
        return [f"/config-{op.key}-{name}" for name in PART_NAMES[: self.settings.parts]]


def ready_path(key: Any) -> str:
    """The znode that says that a configuration is whole."""
    return f"/ready-{key}"


class ConfigUpdateGenerator:
    """Makes configurations of one key, numbered in their order."""

    def __init__(self, key: int) -> None:
        self._key, self._numbers = key, count(1)

    def __call__(self, ctx: gen.Context) -> Op:
        """The next change."""
        return invoke("configure", next(self._numbers), key=self._key)


class ConfigOptions(RecipeOptions):
    """Update configurations of several znodes, and check that no reader sees a partial update.

    Attributes:
        keys: The number of configurations. Each has one writer, and the other clients read.
        parts: The number of znodes in a configuration.
        every: The time between two updates of a configuration.
        watch: Make readers watch the `ready` znode.
        retry_timeout: How long an operation is retried.
    """

    session: Period = 2 * SECOND
    keys: Annotated[int, Meta(ge=1, le=100)] = 1
    parts: Annotated[int, Meta(ge=1, le=len(PART_NAMES))] = 5
    every: Duration = 100 * MS
    watch: bool = True
    retry_timeout: Duration = 6 * SECOND


def config(options: ConfigOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of configuration writers and readers."""
    keys, timeout = numbered_keys(options.keys), options.retry_timeout
    settings = ConfigUpdateSettings(
        options.parts, options.watch, retry_timeout=timeout, op_timeout=timeout + 60 * SECOND
    )
    generators = [ConfigUpdateGenerator(key) for key in keys]
    writers: list[Any] = []
    for generator in generators:
        writers += [1, gen.delay(options.every, gen.to_generator(generator))]
    final_updates = [
        gen.on_threads(
            [thread], gen.until_ok(gen.limit(FINAL_READ_ATTEMPTS, gen.to_generator(generator)))
        )
        for thread, generator in enumerate(generators)
    ]
    reads = [invoke("read", key=key) for key in keys]
    return Workload(
        name="config",
        required_operations=REQUIRED_OPERATIONS,
        generator=gen.reserve(*writers, lambda ctx: rng.choice(reads)),
        final_generator=gen.phases(
            *final_updates, gen.retry(reads, FINAL_READ_ATTEMPTS, FINAL_READ_RETRY_DELAY)
        ),
        checkers={"config": ConfigRecipeChecker()},
        system_options=options.system_options(),
        wrap_client=RecipeClientWrapper(ConfigUpdateClient, settings),
        workload_operations=frozenset({"configure", "read"}),
        min_clients=len(keys) + 1,
    )
