"""The `zookeeper-config` workload: atomic updates of several znodes, with a `ready` znode.

The recipe is from the ZooKeeper paper (Hunt et al., 2010, section 2.3). The configuration of `key`
is stored in `/config-<key>-a`, `-b` and so on, and `/ready-<key>` marks it as complete. The writer
deletes `ready`, writes every part, and recreates `ready`. It pipelines these requests, since
ZooKeeper applies a session's writes in order.

A reader calls `exists` on `ready` with a watch, and then reads the parts in turn. ZooKeeper
delivers the deletion event before any newer data, so a reader that has read all parts without an
event has a consistent configuration. Otherwise it starts over. It also starts over if its session
has changed, since the watch was lost with the old session.

The ephemeral znode `/writer-<key>` ensures that there is only one writer at a time. Once it is
gone, the previous writer's session has ended, so its in-flight requests cannot take effect.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from itertools import count
from random import Random
from typing import Annotated, Any

from msgspec import UNSET, Meta, Struct

from weaklink.checker.zookeeper.recipes.configuration import ConfigRecipeChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Duration, Period
from weaklink.harness.clients.composite_ops import (
    AwaitEvent,
    PipelinedOps,
    RecipeClient,
    RecipeCoroutine,
    RecipeSleep,
    SubOp,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, OK, WATCH, Op, fail, info, invoke, ok
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.harness.interfaces.workload import Workload, numbered_keys
from weaklink.workloads.register import FINAL_READ_ATTEMPTS, retry_final_reads
from weaklink.workloads.zookeeper_recipes.critical_section import (
    ANY_VERSION,
    PART_NAMES,
    RETRY_DELAY,
    RecipeClientWrapper,
    complete_ok,
    is_session_end,
)
from weaklink.workloads.zookeeper_recipes.options import RecipeOptions

PipelineSteps = Generator[Any, Any, list[Op]]  # A subroutine that returns the result of each step.

REQUIRED_OPERATIONS = frozenset({"create", "delete", "exists", "getData", "setData"})


class ConfigUpdateSettings(Struct, frozen=True):
    """The settings of configuration readers and writers.

    Attributes:
        parts: The number of znodes in a configuration.
        watch: Whether readers watch `ready`.
        retry_timeout: How long an operation is retried, in nanoseconds.
        op_timeout: The time limit for a whole operation, in nanoseconds.
    """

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
        self.session: Any = None  # The session that owns the `writer` znode, or None.

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Read the configuration or write a new one, depending on `op.f`."""
        deadline = now + self.settings.retry_timeout
        return (
            yield from self.read(op, deadline) if op.f == "read" else self.configure(op, deadline)
        )

    # --- the writer

    def configure(self, op: Op, deadline: Nanos) -> RecipeCoroutine:
        """Write a new configuration to its znodes, and then mark it as ready for readers.

        The completion's position is the zxid at which the `ready` znode was recreated. The
        operation fails only if nothing was written. A partial update completes as info.
        """
        error = yield from self.become_writer(op, deadline)
        if error is not None:
            return fail(op, error)
        results = yield from self.write_config(op)
        failures = [result for result in results[1:] if result.type != OK]
        # An earlier writer may have left `ready` deleted.
        if results[0].code not in (None, "no-node"):
            failures.insert(0, results[0])
        if not failures:
            return complete_ok(op, op.value, results[-1])
        # The client remains the writer for as long as its session lives.
        if all(result.type == FAIL for result in results):
            return fail(op, failures[0].error)
        self.session = None  # The next update must acquire the `writer` znode again.
        return info(op, failures[0].error, node=failures[0].node, session=failures[0].session)

    def become_writer(self, op: Op, deadline: Nanos) -> Generator[Any, Any, list[str] | None]:
        """Become the configuration's only writer, by creating an ephemeral lock znode.

        Also creates any missing configuration znodes. Returns None on success, or an error if
        `deadline` passes first.
        """
        while True:
            self.discard_events()
            if self.session is not None:
                return None
            created: Op = yield SubOp("create", [f"/writer-{op.key}", None, "e"])
            if created.type == OK:
                self.session = created.session
                created = yield from self.create_missing_parts(op)
            if created.type != OK and self.now >= deadline:
                return ["busy", "another client was the writer, or the service was unavailable"]
            if created.type != OK:
                yield RecipeSleep(RETRY_DELAY)

    def create_missing_parts(self, op: Op) -> RecipeCoroutine:
        """Create the configuration's missing znodes. On failure, give up the writer role."""
        for path in self.part_paths(op):
            created: Op = yield SubOp("create", [path, None])
            if created.type != OK and created.code != "node-exists":
                self.session = None
                return created
        return ok(op)

    def write_config(self, op: Op) -> PipelineSteps:
        """Send all requests of a configuration update without waiting, and return the results."""
        results: list[Op] = yield PipelinedOps(tuple(self.update_requests(op)))
        return results

    def update_requests(self, op: Op) -> list[SubOp]:
        """Return the ZooKeeper requests that update a configuration.

        They delete the `ready` marker znode, write each configuration znode, and recreate the
        marker.
        """
        ready = ready_path(op.key)
        return [
            SubOp("delete", [ready, ANY_VERSION]),
            *(SubOp("setData", [path, op.value, ANY_VERSION]) for path in self.part_paths(op)),
            SubOp("create", [ready, None]),
        ]

    def discard_events(self) -> None:
        """Discard pending watch and session events. Stop being the writer if the session ended."""
        session_ended = any(
            is_session_end(event) and event.session in (self.session, UNSET)
            for event in self.mailbox
        )
        self.session = None if session_ended else self.session
        self.clear_mailbox()

    # --- readers

    def read(self, op: Op, deadline: Nanos) -> RecipeCoroutine:
        """Read all znodes of a configuration, retrying until no update interferes.

        The completion's position is the zxid of the last read. After `deadline`, the operation
        fails as `busy` or `unavailable`.
        """
        ready = ready_path(op.key)
        error = ["unavailable", "the service was unavailable"]
        while self.now < deadline:
            ready_result: Op = yield SubOp(
                "exists", [ready, True] if self.settings.watch else ready
            )
            self.discard_events()  # Earlier events concern changes that precede this response.
            if ready_result.type != OK:
                yield RecipeSleep(RETRY_DELAY)
            elif ready_result.value is None:
                error = ["busy", "no configuration was ready"]
                yield self.wait_for_change(deadline)
            else:
                error = ["busy", "the configuration changed during every attempt"]
                results = yield from self.read_parts(op)
                if self.is_consistent_read(ready_result, results):
                    return complete_ok(op, [result.value[0] for result in results], results[-1])
        return fail(op, error)

    def wait_for_change(self, deadline: Nanos) -> AwaitEvent | RecipeSleep:
        """Return a step that waits for a watch event, or sleeps briefly if watches are disabled."""
        if not self.settings.watch:
            return RecipeSleep(RETRY_DELAY)
        return AwaitEvent(
            lambda event: is_session_end(event) or event.f == WATCH, max(0, deadline - self.now)
        )

    def read_parts(self, op: Op) -> PipelineSteps:
        """Read a configuration's znodes in order, and return the responses.

        Stops early after a failed read or a watch event.
        """
        results: list[Op] = []
        for path in self.part_paths(op):
            if not results or (results[-1].type == OK and not self.watch_fired):
                results.append((yield SubOp("getData", path)))
        return results

    @property
    def watch_fired(self) -> bool:
        """Whether a watch has fired, or was lost because its session ended."""
        return any(is_session_end(event) or event.f == WATCH for event in self.mailbox)

    def is_consistent_read(self, ready_result: Op, results: Sequence[Op]) -> bool:
        """Return whether a reader saw a whole configuration, with no update in between.

        A configuration is stored in several znodes, and `results` holds one read of each.
        `ready_result` is the earlier request that set a watch on the `ready` znode, which every
        update deletes first.

        All reads must have succeeded. If watches are enabled, the reads must also be from the same
        session as `ready_result`, and the watch must not have fired.
        """
        if len(results) < self.settings.parts or any(result.type != OK for result in results):
            return False
        if not self.settings.watch:
            return True
        return not self.watch_fired and all(
            result.session == ready_result.session for result in results
        )

    def part_paths(self, op: Op) -> list[str]:
        """Return the paths of the znodes that together store the configuration `op.key`."""
        return [f"/config-{op.key}-{name}" for name in PART_NAMES[: self.settings.parts]]


def ready_path(key: Any) -> str:
    """Return the path of the znode that marks configuration `key` as complete."""
    return f"/ready-{key}"


class ConfigUpdateGenerator:
    """Generates consecutively numbered updates of one configuration."""

    def __init__(self, key: int) -> None:
        self._key = key
        self._numbers = count(1)

    def __call__(self, ctx: gen.Context | None = None) -> Op:
        """Return an operation that writes the configuration's next version number."""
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
    keys = numbered_keys(options.keys)
    timeout = options.retry_timeout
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

    def check_service(key: int) -> ServiceSteps:
        writer = keys.index(key)
        update = yield ServiceStep(generators[writer], client=writer)
        yield ServiceStep(invoke("read", key=key), lambda parts: update.invoke.value in parts)

    return Workload(
        name="zookeeper-config",
        required_operations=REQUIRED_OPERATIONS,
        generator=gen.reserve(*writers, lambda ctx: rng.choice(reads)),
        final_generator=gen.phases(*final_updates, retry_final_reads(reads)),
        checkers={"config": ConfigRecipeChecker()},
        judges_checkpoints=True,
        system_options=options.system_options(),
        wrap_client=RecipeClientWrapper(ConfigUpdateClient, settings),
        workload_operations=frozenset({"configure", "read"}),
        service_sequence=ServiceSequence(check_service, lambda: keys, lease=options.session),
        min_clients=len(keys) + 1,
    )
