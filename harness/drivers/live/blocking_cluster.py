"""A live cluster for somebody who asks one thing after another: it runs in a thread of its own."""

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
from weaklink.harness.contracts.driver import DriverConfig, InvokeCommand
from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.contracts.nemesis import CLIENTS, Action, ActionResult, ClusterView
from weaklink.harness.drivers.live.child_runtime import ensure_run_directory, temporary_event_loop
from weaklink.harness.drivers.live.environment import LiveEnvironment
from weaklink.harness.drivers.live.external_cluster import ExternalCluster
from weaklink.harness.drivers.live.hosts import unshare
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op, invoke

T = TypeVar("T")

# so that a client goes on after an info; its second thread is for what nobody awaits
THREADS_PER_CLIENT = 2
DUMP_TIMEOUT_S = 1.0  # seconds for a node to say what it holds
LEADER_TIMEOUT_S = 10.0  # seconds for a cluster to agree on a leader


class BlockingCluster:
    """A context manager: all processes are up inside it, and none is left after it. Its methods
    may be called from the thread that made it, and wait. `setup.pipeline` must be PIPELINE.

    Client k sits before the node number k. `observed` is told, in the other thread, of lines that
    complete nothing, and of nodes that have ended by themselves.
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
        """Start everything; raises InfrastructureError where a node does not become ready."""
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

    # --- what one may ask

    def invoke(
        self,
        client_index: int,
        f: str,
        value: Any,
        key: Any = UNSET,
        node: NodeId | UnsetType = UNSET,
    ) -> tuple[Op, Op]:
        """Have a client do this, at `node` if it is given: the invocation and its completion."""
        op = invoke(
            f, value, process=THREADS_PER_CLIENT * client_index, key=key, node=node, time=self.now()
        )
        return op, self.run_coroutine(self._invoke(op, THREADS_PER_CLIENT * client_index))

    def invoke_nowait(self, client_index: int, f: str, value: Any) -> None:
        """Have a client begin an operation, without waiting for its end."""
        thread = THREADS_PER_CLIENT * client_index + 1
        op = invoke(f, value, process=thread, time=self.now())
        self._loop.call_soon_threadsafe(self._environment.clients.invoke, InvokeCommand(thread, op))

    def apply_actions(self, *actions: Action) -> list[ActionResult]:
        """Carry out actions on the cluster at the same time; returns their outcomes."""
        return self.run_coroutine(self._environment.apply_actions(*actions))

    def get_address(self, node: NodeId) -> NodeAddress:
        """Where clients reach a node of a database."""
        assert isinstance(self._environment.cluster, ExternalCluster)
        return self._environment.cluster.network.routes[CLIENTS][node]

    def view(self) -> ClusterView:
        """The cluster now."""
        return self.run_coroutine(self._get_view())

    def fetch_node_states(self) -> dict[NodeId, NodeState]:
        """The dump of each running node that answers within LOOK_LIMIT."""
        return self.run_coroutine(self._fetch_node_states())

    def now(self) -> Nanos:
        """Nanoseconds since the cluster's start."""
        return self._environment.clock.now()

    def wait_until(self, predicate: Callable[[ClusterView], bool]) -> None:
        """Wait until the cluster is so; raises InfrastructureError when LEADER_LIMIT is over."""
        deadline = time.monotonic() + LEADER_TIMEOUT_S
        while not predicate(self.view()):
            if time.monotonic() > deadline:
                raise InfrastructureError(
                    f"the nodes are up, but nobody leads after {LEADER_TIMEOUT_S:.0f} s",
                    code=ErrorCode.NO_LEADER,
                )
            time.sleep(0.01)

    # --- the other thread

    def _run_loop_thread(self) -> None:
        try:
            with (
                ensure_run_directory(self._config.directory) as directory,
                temporary_event_loop() as loop,
            ):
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
        """Run the cluster from the first process to the last."""
        loop = asyncio.get_running_loop()
        self._loop_error: asyncio.Future[None] = loop.create_future()
        loop.set_exception_handler(self._on_loop_exception)
        self._environment = environment = LiveEnvironment(
            self._config, directory, self._on_completion, self._on_observation
        )
        try:
            await environment.open()
            environment.clock.origin = environment.cluster.origin
            self._ready.set_result(None)
            while True:
                await asyncio.sleep(0.1)
                for errors in (
                    environment.cluster.node_failures,
                    environment.cluster.infrastructure_errors,
                ):
                    while errors:
                        self._on_error(errors.pop(0))
        finally:
            await environment.close()

    def _stop_thread(self) -> None:
        """Once: what is being cleaned up is not to be interrupted."""
        while self._thread.is_alive():
            try:
                with contextlib.suppress(AttributeError, RuntimeError):  # not begun, or over
                    self._loop.call_soon_threadsafe(self._task.cancel)
                self._thread.join(0.1)
            except KeyboardInterrupt:
                continue

    def run_coroutine(self, coroutine: Coroutine[Any, Any, T]) -> T:
        """The result of something that is done in the loop, where the nodes can be reached; raises
        what has broken there instead."""
        return asyncio.run_coroutine_threadsafe(self._await_or_fail(coroutine), self._loop).result()

    async def _await_or_fail(self, coroutine: Coroutine[Any, Any, T]) -> T:
        task = asyncio.ensure_future(coroutine)
        futures: list[asyncio.Future[Any]] = [
            task,
            self._loop_error,
            self._environment.cluster.failed,
        ]
        await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
        for future in futures[1:]:
            if future.done():
                task.cancel()
                future.result()
        return await task

    def _on_loop_exception(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """A client's core has raised: a bug of ours."""
        error = context.get("exception") or RuntimeError(context["message"])
        if not self._loop_error.done():
            self._loop_error.set_exception(error)

    async def _get_view(self) -> ClusterView:
        return self._environment.cluster.view()

    async def _invoke(self, op: Op, thread: int) -> Op:
        completion: asyncio.Future[Op] = asyncio.get_running_loop().create_future()
        self._pending_ops[op.process] = completion
        self._environment.clients.invoke(InvokeCommand(thread, op))
        return await completion

    def _on_completion(self, op: Op) -> None:
        future = self._pending_ops.pop(op.process, None)
        if future is not None and not future.done():
            future.set_result(op)

    async def _fetch_node_states(self) -> dict[NodeId, NodeState]:
        view = self._environment.cluster.view()
        states: dict[NodeId, NodeState] = {}

        async def fetch_state(node: NodeId) -> None:
            with contextlib.suppress(InfrastructureError):
                state = await self._environment.cluster.fetch_node_state(node, DUMP_TIMEOUT_S)
                if state is not None:
                    states[node] = state

        await asyncio.gather(*(fetch_state(node) for node in sorted(view.up - view.paused)))
        return states
