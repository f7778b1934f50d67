"""A synchronous interface to a live cluster whose event loop runs in a background thread."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import threading
import time
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import Any, TypeVar

from msgspec import UNSET, UnsetType

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError
from weaklink.harness.drivers.live.cluster_and_clients import LiveEnvironment
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.processes.child_runtime import (
    ensure_run_directory,
    temporary_event_loop,
)
from weaklink.harness.drivers.live.programs.adapter_calls import find_fatal_error
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.driver import DriverConfig, InvokeCommand
from weaklink.nemesis.actions import Action, ActionResult, ClusterView

T = TypeVar("T")

# Two logical threads let a client continue after an info.
THREADS_PER_CLIENT = 2
DUMP_TIMEOUT_S = 1.0  # For a node to report its state.
LEADER_TIMEOUT_S = 10.0  # For the cluster to elect a leader.


class BlockingCluster:
    """A context manager that starts a live cluster on entry and stops all its processes on exit.

    Call its methods from the thread that created it. They block until they are done. Client k
    connects to node k first.

    Args:
        config: Its `pipeline` must equal THREADS_PER_CLIENT.
        on_observation: Called in the background thread for each history entry that is not a
            completion.
        on_error: Called in the background thread for each node failure or infrastructure error.

    Attributes:
        environment: The running cluster and its clients. Use it only in the cluster's event loop.
    """

    def __init__(
        self,
        config: DriverConfig,
        on_observation: Callable[[Op], None],
        on_error: Callable[[ErrorInfo], None],
    ) -> None:
        assert config.pipeline == THREADS_PER_CLIENT
        self._config = config
        self._on_observation = on_observation
        self._on_error = on_error
        self._pending_ops: dict[Any, asyncio.Future[Op]] = {}
        self._ready: concurrent.futures.Future[None] = concurrent.futures.Future()
        self._thread = threading.Thread(target=self._run_loop_thread, name="console")

    def __enter__(self) -> BlockingCluster:
        """Start the cluster, or raise InfrastructureError if a node does not become ready."""
        self._thread.start()
        try:
            self._ready.result()
        except BaseException:
            self._stop_thread()
            raise
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._stop_thread()

    # Called from the owner's thread

    def invoke(
        self,
        client_index: int,
        f: str,
        value: Any,
        key: Any = UNSET,
        node: NodeId | UnsetType = UNSET,
    ) -> tuple[Op, Op]:
        """Run an operation on a client, and return its invocation and its completion.

        If `node` is given, the operation is sent to that node. `client_index` counts from 0. `f` is
        the operation's name, such as "write", and `value` is its argument.
        """
        op = invoke(
            f, value, process=THREADS_PER_CLIENT * client_index, key=key, node=node, time=self.now()
        )
        return op, self.run_coroutine(self._invoke(op, THREADS_PER_CLIENT * client_index))

    def apply_actions(self, *actions: Action) -> list[ActionResult]:
        """Apply actions to the cluster concurrently, and return their results."""
        return self.run_coroutine(self.environment.apply_actions(*actions))

    def call_soon(self, callback: Callable[..., object], *args: Any) -> None:
        """Call a function in the cluster's event loop, without waiting for it."""
        self._loop.call_soon_threadsafe(callback, *args)

    def view(self) -> ClusterView:
        """Return a snapshot of the cluster's state."""
        return self.run_coroutine(self._get_view())

    def fetch_node_states(self) -> dict[NodeId, NodeState]:
        """Return the state of each running node that responds within DUMP_TIMEOUT_S."""
        return self.run_coroutine(self._fetch_node_states())

    def now(self) -> Nanos:
        """Return the time since the cluster started, in nanoseconds."""
        return self.environment.clock.now()

    def wait_until(
        self, predicate: Callable[[ClusterView], bool], timeout_s: float = LEADER_TIMEOUT_S
    ) -> None:
        """Wait until the cluster's view satisfies `predicate`.

        Raises:
            InfrastructureError: With the code NO_LEADER, after `timeout_s` seconds.
        """
        deadline = time.monotonic() + timeout_s
        while not predicate(self.view()):
            if time.monotonic() > deadline:
                raise InfrastructureError(
                    f"the nodes are up, but no leader was elected within {timeout_s:.0f} s",
                    code=ErrorCode.NO_LEADER,
                )
            time.sleep(0.01)

    # The event loop's thread

    def _run_loop_thread(self) -> None:
        """Run the cluster in a new event loop in the background thread, until stopped."""
        try:
            with (
                ensure_run_directory(self._config.directory) as directory,
                temporary_event_loop() as loop,
            ):
                if not self._config.is_sandboxed:
                    unshare.isolate_ipc(directory)
                self._loop = loop
                self._task = loop.create_task(self._run_cluster(directory))
                with contextlib.suppress(asyncio.CancelledError):
                    loop.run_until_complete(self._task)
        except BaseException as error:
            if self._ready.done():
                raise
            self._ready.set_exception(error)

    async def _run_cluster(self, directory: Any) -> None:
        """Start the cluster, pass its errors to `on_error` until cancelled, then stop it.

        `directory` is the path of the directory that holds the nodes' files.
        """
        loop = asyncio.get_running_loop()
        self._loop_error: asyncio.Future[None] = loop.create_future()
        loop.set_exception_handler(self._on_loop_exception)
        self.environment = environment = LiveEnvironment(
            self._config, directory, self._on_completion, self._on_observation
        )
        try:
            await environment.open()
            environment.clock.origin = environment.cluster.origin
            self._ready.set_result(None)
            while True:
                await asyncio.sleep(0.1)
                for errors in (
                    environment.cluster.failures.node_failures,
                    environment.cluster.failures.infrastructure_errors,
                ):
                    while errors:
                        self._on_error(errors.pop(0))
        finally:
            await environment.close()

    def _stop_thread(self) -> None:
        """Cancel the cluster's task and wait for the thread, ignoring Ctrl-C during cleanup."""
        while self._thread.is_alive():
            try:
                with contextlib.suppress(AttributeError, RuntimeError):  # No loop yet, or closed.
                    self._loop.call_soon_threadsafe(self._task.cancel)
                self._thread.join(0.1)
            except KeyboardInterrupt:
                continue

    def run_coroutine(self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the cluster's event loop, and return its result.

        Only that loop's thread can reach the nodes. If the loop or the cluster fails first, its
        exception is raised instead.
        """
        return asyncio.run_coroutine_threadsafe(self._await_or_fail(coroutine), self._loop).result()

    async def _await_or_fail(self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Await a coroutine, but raise the event loop's or cluster's error if one fails first."""
        task = asyncio.ensure_future(coroutine)
        futures: list[asyncio.Future[Any]] = [
            task,
            self._loop_error,
            self.environment.cluster.failed,
        ]
        await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
        for future in futures[1:]:
            if future.done():
                task.cancel()
                future.result()
        return await task

    def _on_loop_exception(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Record an unhandled exception, which indicates a bug in a client's state machine."""
        error = find_fatal_error(context)
        if error is not None and not self._loop_error.done():
            self._loop_error.set_exception(error)

    async def _get_view(self) -> ClusterView:
        """Return a snapshot of the cluster's state, from within the cluster's event loop."""
        return self.environment.cluster.view()

    async def _invoke(self, op: Op, thread: int) -> Op:
        """Run an operation on the client of a logical thread, and return its completion."""
        completion: asyncio.Future[Op] = asyncio.get_running_loop().create_future()
        self._pending_ops[op.process] = completion
        self.environment.clients.invoke(InvokeCommand(thread, op))
        return await completion

    def _on_completion(self, op: Op) -> None:
        """Pass a completed operation to the `invoke` call that is waiting for it, if any."""
        future = self._pending_ops.pop(op.process, None)
        if future is not None and not future.done():
            future.set_result(op)

    async def _fetch_node_states(self) -> dict[NodeId, NodeState]:
        """Query all running nodes concurrently, and return the states of those that respond."""
        view = self.environment.cluster.view()
        states: dict[NodeId, NodeState] = {}

        async def fetch_state(node: NodeId) -> None:
            with contextlib.suppress(InfrastructureError):
                state = await self.environment.cluster.fetch_node_state(node, DUMP_TIMEOUT_S)
                if state is not None:
                    states[node] = state

        await asyncio.gather(*(fetch_state(node) for node in sorted(view.up - view.paused)))
        return states
