"""The live driver: runs a test against real processes on this machine."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Coroutine, Iterator, Sequence
from concurrent.futures import CancelledError, Future, wait
from pathlib import Path
from typing import Any

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.rng import random_stream
from weaklink.harness.drivers.live.clocks.clocks_and_timers import STALL_THRESHOLD, NamedTimers
from weaklink.harness.drivers.live.cluster_and_clients import LiveEnvironment
from weaklink.harness.drivers.live.cpu_load import CpuLoadMeter
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.processes.child_runtime import (
    ensure_run_directory,
    temporary_event_loop,
)
from weaklink.harness.drivers.live.processes.open_file_limit import ensure_open_file_limit
from weaklink.harness.drivers.live.programs.adapter_calls import find_fatal_error
from weaklink.harness.drivers.live.programs.adapter_tasks import AdapterTaskMonitor
from weaklink.harness.history.op import TRACE_F, Op, observation
from weaklink.harness.interfaces.driver import (
    HEALTH_CHECKED,
    NODE_LOST,
    NODES_INSPECTED,
    REPLICAS_BEHIND,
    REPLICAS_COMPARED,
    REPLICAS_DIFFER,
    REPLICAS_SETTLED,
    STATES_READ,
    AwaitReplicasCommand,
    CheckHealthCommand,
    CheckReplicasCommand,
    ClockSpan,
    CompareReplicasCommand,
    CountMessagesCommand,
    DriverCommand,
    DriverConfig,
    DriverResult,
    DriverStatus,
    DumpStacksCommand,
    ExtendTimeoutsCommand,
    InjectCommand,
    InspectionCommand,
    InterpreterPort,
    InvokeCommand,
    ListFilesCommand,
    MeasureCpuUseCommand,
    ReadStatesCommand,
    StopCommand,
    WakeCommand,
)
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.nemesis.actions import PROCESS_ACTIONS, Action, StartNode
from weaklink.nemesis.runtime.chain_guard import make_data_guard
from weaklink.nemesis.runtime.executor import NemesisExecutor, ResultCallback

_SIGNAL_POLL_INTERVAL_S = 0.2
# The controller needs at least this many open files.
BASE_OPEN_FILES = 30
OPEN_FILES_PER_NODE = 2


class LiveDriver:
    """Runs nodes as real processes, and injects faults with signals, proxies and packet filters.

    Its options are described by `LiveOptions`.
    """

    kind = DriverKind.LIVE
    supported_actions = PROCESS_ACTIONS

    def drive(
        self,
        config: DriverConfig,
        interpreter: InterpreterPort,
        on_status: Callable[[DriverStatus], None],
    ) -> DriverResult:
        """Run one test, and return its result.

        `interpreter` decides which operations and faults to execute. `on_status` receives progress
        updates.

        Raises:
            KeyboardInterrupt: After a stop signal, once all processes are reaped. The history that
                `interpreter` has recorded so far remains available.
            InfrastructureError: If the cluster cannot be started.
            UserError: If a driver option is invalid.
        """
        ensure_open_file_limit(
            len(all_node_ids(config.system)) * OPEN_FILES_PER_NODE + BASE_OPEN_FILES
        )
        with ensure_run_directory(config.directory) as directory, temporary_event_loop() as loop:
            run = self._select_run_class(config)(config, interpreter, on_status, directory)
            return _run_in_thread(loop, run, None if config.is_sandboxed else directory)

    def _select_run_class(self, config: DriverConfig) -> type[LiveRun]:
        return TracingRun if config.traces_requests else LiveRun


class LiveRun:
    """The state of one run. It is used only from the event loop.

    The interpreter directs the run. A subclass can put something else in its place, by overriding
    `_start_workload`, and completing `_finished` when its work is done.
    """

    _status_interval_s = 0.25

    def __init__(
        self,
        config: DriverConfig,
        interpreter: InterpreterPort,
        on_status: Callable[[DriverStatus], None],
        directory: Path,
    ) -> None:
        self._config = config
        self._interpreter = interpreter
        self._on_status = on_status
        self._directory = directory
        self._commands: deque[DriverCommand] = deque()
        self._is_executing = False
        self._injections: set[asyncio.Task[None]] = set()
        self._cpu_load = CpuLoadMeter()

    async def execute(self) -> DriverResult:
        """Start the cluster, run the test, collect the final states, and stop all processes."""
        self._loop = loop = asyncio.get_running_loop()
        started = time.monotonic()
        self._finished: asyncio.Future[None] = loop.create_future()
        loop.set_exception_handler(self._on_loop_exception)
        adapter_tasks = AdapterTaskMonitor(self._config.system)
        loop.set_task_factory(adapter_tasks.create_task)
        self._environment = environment = self._create_environment()
        self._clock = environment.clock
        self._cluster = environment.cluster
        options = environment.options
        cluster = environment.cluster
        self._nemesis = self._create_nemesis_executor()
        self._wake_timers = NamedTimers(loop, self._clock, self._on_wake)
        try:
            await environment.open()
            startup_s = time.monotonic() - started
            await self._warm_up()
            origin = cluster.origin + options.warmup
            environment.start_clock(origin)
            await self._run_until_stop()
            missed_time = self._clock.missed_time()
            stalled = self._clock.stalled_time
            await asyncio.sleep(options.cooldown / SECOND)
            await cluster.wait_until_stable()
            node_states = await cluster.collect_final_states()
            await cluster.restart_cut_off_nodes()
            clock_span = ClockSpan(origin, time.monotonic_ns() - origin - stalled, stalled)
            metrics = {"ready_s": round(startup_s, 3), **await cluster.collect_metrics()}
            metrics |= self._cpu_load.collect_metrics()
            if missed_time > STALL_THRESHOLD:
                metrics["stalled_s"] = round(missed_time / SECOND, 1)
            await cluster.wait_for_exit_reports()
            await cluster.sync_remote_logs()
            self._report_status()
            failures = cluster.failures
            result = DriverResult(
                node_states,
                None,
                metrics,
                tuple(failures.node_failures),
                tuple(failures.infrastructure_errors),
                exits=cluster.collect_exit_record(),
                notes=await cluster.collect_notes(),
                gaps=(*cluster.find_gaps(), *adapter_tasks.find_gaps()),
                clock_span=clock_span,
                tail_queries=environment.clients.tail_queries,
            )
            await cluster.dump_hung_nodes(failures.node_failures)
            return result
        except InfrastructureError as error:
            await cluster.dump_hung_nodes([error.info])
            raise
        finally:
            await self._cancel_work()
            await self._close(earlier_error=sys.exception())

    def _create_environment(self) -> LiveEnvironment:
        return LiveEnvironment(
            self._config, self._directory, self._on_completion, self._on_observation
        )

    async def _warm_up(self) -> None:
        await asyncio.sleep(self._environment.options.warmup / SECOND)

    async def _cancel_work(self) -> None:
        self._wake_timers.close()
        for task in self._injections:
            task.cancel()

    def _create_nemesis_executor(self) -> NemesisExecutor:
        config = self._config
        return NemesisExecutor(
            config.nemesis,
            random_stream(config.seed, "nemesis"),
            make_data_guard(config.system.capabilities, self._cluster.members),
            get_view=self._cluster.view,
            get_time=self._clock.now,
            apply=self._apply,
            apply_together=self._apply_together,
            await_starts=self._await_starts,
            on_action=self._cluster.file_watcher.on_action,
            on_completion=self._on_fault_completion,
        )

    async def _close(self, earlier_error: BaseException | None) -> None:
        """Stop all processes, and raise InfrastructureError if some of them do not exit.

        That error is suppressed if the run is already failing with `earlier_error`.
        """
        try:
            await self._environment.close()
        except TimeoutError:
            if earlier_error is None:
                raise InfrastructureError(
                    "some processes did not exit after they were killed",
                    code=ErrorCode.CLEANUP_TIMEOUT,
                ) from None

    async def _run_until_stop(self) -> None:
        """Run the workload and the faults until they end, and report progress periodically."""
        self._cluster.roles.start_reporting(self._on_observation)
        self._cluster.watch_triggers()
        self._cluster.file_watcher.start(self._clock.now)
        self._cpu_load.start_interval()
        self._start_workload()
        while not self._finished.done():
            self._report_status()
            self._cluster.stalled_time = self._clock.stalled_time
            for node in self._cluster.list_lost_nodes():
                self._on_observation(observation("state", NODE_LOST, node=node))
            await asyncio.wait(
                [self._finished, self._cluster.failed],
                timeout=self._status_interval_s,
                return_when=asyncio.FIRST_COMPLETED,
            )
            self._cpu_load.start_interval()
            if self._cluster.failed.done():
                self._cluster.failed.result()
        self._finished.result()

    def _start_workload(self) -> None:
        self._execute_commands(self._interpreter.start(self._clock.now()))

    def _report_status(self) -> None:
        cluster = self._cluster
        self._on_status(
            DriverStatus(self._clock.now(), cluster.view(), bool(cluster.failures.node_failures))
        )

    def _execute_commands(self, commands: Sequence[DriverCommand]) -> None:
        """Execute the generator interpreter's commands in order.

        If this is called while a command executes, the new commands are queued behind the others.
        """
        self._commands.extend(commands)
        if self._is_executing:
            return
        self._is_executing = True
        while self._commands and not self._finished.done():
            self._execute_command(self._commands.popleft())
        self._is_executing = False

    def _execute_command(self, command: DriverCommand) -> None:
        """Invoke an operation, set the wake-up timer, start a fault, or finish the run."""
        if isinstance(command, InvokeCommand):
            self._cpu_load.note_invocation()
            self._environment.clients.invoke(command)
        elif isinstance(command, WakeCommand):
            self._wake_timers.set("wake", max(0, command.time - self._clock.now()))
        elif isinstance(command, InjectCommand):
            self._cluster.file_watcher.on_invocation(command.op)
            self._spawn_injection(self._submit(command.op))
        elif isinstance(command, DumpStacksCommand):
            self._cluster.hung_nodes.update(command.nodes)
        elif isinstance(command, ExtendTimeoutsCommand):
            self._environment.clients.timeouts.min_timeout = command.timeout
        elif isinstance(command, StopCommand):
            self._finished.set_result(None)
        else:
            self._spawn_injection(self._answer(command))

    def _answer(self, command: DriverCommand) -> Coroutine[Any, Any, None]:
        """Return the work that answers a question about the nodes."""
        if isinstance(command, AwaitReplicasCommand):
            return self._await_replicas()
        if isinstance(command, CompareReplicasCommand):
            return self._compare_replicas()
        if isinstance(command, CheckReplicasCommand):
            return self._check_replicas(command.allowed_lag)
        if isinstance(command, ReadStatesCommand):
            return self._read_states()
        if isinstance(command, CheckHealthCommand):
            return self._check_health()
        assert isinstance(command, InspectionCommand)
        return self._inspect_nodes(command)

    def _on_completion(self, op: Op) -> None:
        """Report a completed operation to the generator interpreter, and execute its commands."""
        self._report_completion(op, self._clock.now())

    def _report_completion(self, op: Op, now: Nanos) -> None:
        self._execute_commands(self._interpreter.on_completion(op, now))

    def _on_observation(self, op: Op) -> None:
        """Report an event, such as a new leader, to the interpreter, and execute its commands."""
        self._execute_commands(self._interpreter.on_observation(op, self._clock.now()))

    def _on_wake(self, _: str, now: Nanos) -> None:
        self._execute_commands(self._interpreter.on_wake(now))

    async def _await_replicas(self) -> None:
        have_settled = await self._cluster.await_replicas()
        answer = REPLICAS_SETTLED if have_settled else REPLICAS_BEHIND
        self._on_observation(observation("state", answer))

    async def _compare_replicas(self) -> None:
        await self._cluster.wait_until_stable()
        await self._cluster.capture_final_states()
        self._on_observation(observation("state", REPLICAS_COMPARED))

    async def _check_replicas(self, allowed_lag: Nanos) -> None:
        states = await self._cluster.capture_diverged_states(allowed_lag)
        answer = REPLICAS_SETTLED
        if states:
            is_behind = any(state.is_changing for state in states.values())
            answer = REPLICAS_BEHIND if is_behind else REPLICAS_DIFFER
        self._on_observation(observation("state", answer))

    async def _read_states(self) -> None:
        states = await self._cluster.read_states()
        self._on_observation(observation("state", STATES_READ, observed=states))

    async def _check_health(self) -> None:
        problems = await self._cluster.check_health()
        self._on_observation(observation("state", HEALTH_CHECKED, observed=problems))

    async def _inspect_nodes(self, command: InspectionCommand) -> None:
        observed: object = None
        if isinstance(command, ListFilesCommand):
            observed = await self._cluster.list_files(command.nodes)
        elif isinstance(command, CountMessagesCommand):
            observed = await self._cluster.count_messages()
        elif isinstance(command, MeasureCpuUseCommand):
            observed = await self._cluster.measure_cpu_use()
        else:
            await self._cluster.refresh_roles()
        self._on_observation(observation("state", NODES_INSPECTED, observed=observed))

    async def _submit(self, op: Op) -> None:
        await self._cluster.file_watcher.wait_until_held(op)
        self._nemesis.submit(op)

    def _on_fault_completion(self, op: Op) -> None:
        self._on_completion(self._cluster.file_watcher.complete_op(op))

    def _apply(self, action: Action, on_result: ResultCallback) -> None:
        """Apply a nemesis action in the background, and pass its result to `on_result`."""

        async def apply() -> None:
            on_result(await self._environment.try_action(action))

        self._spawn_injection(apply())

    def _apply_together(
        self, actions: Sequence[Action], callbacks: Sequence[ResultCallback]
    ) -> None:
        async def apply() -> None:
            results = await self._environment.apply_actions(*actions)
            for on_result, result in zip(callbacks, results, strict=True):
                on_result(result)

        self._spawn_injection(apply())

    def _await_starts(self, starts: Sequence[StartNode], on_done: Callable[[], None]) -> None:
        async def finish_starts() -> None:
            await asyncio.gather(*map(self._environment.finish_start, starts))
            on_done()

        self._spawn_injection(finish_starts())

    def _spawn_injection(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._injections.add(task)
        task.add_done_callback(self._on_injection_done)

    def _on_injection_done(self, task: asyncio.Task[None]) -> None:
        """Forget a finished fault injection task, and fail the run if it raised an exception."""
        self._injections.discard(task)
        if not task.cancelled() and task.exception() is not None and not self._finished.done():
            error = task.exception()
            assert error is not None
            self._finished.set_exception(error)

    def _on_loop_exception(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """End the run with an unhandled exception from a client, generator or invariant check."""
        error = find_fatal_error(context)
        if error is not None and not self._finished.done():
            self._finished.set_exception(error)


class TracingRun(LiveRun):
    """A run that records each request and response before the event to which it led."""

    async def _run_until_stop(self) -> None:
        with self._environment.trace_requests():
            await self._run_traced()

    async def _run_traced(self) -> None:
        await super()._run_until_stop()

    async def _cancel_work(self) -> None:
        self._record_trace()  # The requests that led to an error.
        await super()._cancel_work()

    def _on_completion(self, op: Op) -> None:
        self._record_trace()
        super()._on_completion(op)

    def _on_observation(self, op: Op) -> None:
        self._record_trace()
        super()._on_observation(op)

    def _record_trace(self) -> None:
        while self._environment.trace:
            event = observation(TRACE_F, self._environment.trace.pop(0))
            self._interpreter.on_observation(event, self._clock.now())


def _run_in_thread(
    loop: asyncio.AbstractEventLoop, run: LiveRun, isolated_dir: Path | None
) -> DriverResult:
    """Execute a run in a new thread, until it finishes or a stop signal arrives.

    A separate thread is needed because it may permanently enter another network namespace (see
    unshare.py). If `isolated_dir` is the run's directory, the thread also gets private shared
    memory and mounts.
    """
    task = loop.create_task(run.execute())
    signalled = False

    def interrupt(*_: object) -> None:
        nonlocal signalled
        if not signalled:  # A second signal must not interrupt the cleanup.
            signalled = True
            loop.call_soon_threadsafe(task.cancel)

    future: Future[DriverResult] = Future()

    def run_loop() -> None:
        try:
            if isolated_dir is not None:
                unshare.isolate_ipc(isolated_dir)
            future.set_result(loop.run_until_complete(task))
        except BaseException as error:
            future.set_exception(error)

    with _handle_stop_signals(interrupt):
        thread = threading.Thread(target=run_loop, name="run")
        thread.start()
        try:
            # If another thread receives a signal, its handler runs only once this thread wakes.
            # A sandboxed controller gets no real signals, and must not add timers.
            while isolated_dir is not None and not future.done():
                wait([future], _SIGNAL_POLL_INTERVAL_S)
            result = future.result()
        except (asyncio.CancelledError, CancelledError):
            raise KeyboardInterrupt from None
        except BaseException:
            if not future.done():  # The handler of another signal raised in this thread.
                interrupt()
            raise
        finally:
            thread.join()
    if signalled:
        raise KeyboardInterrupt
    return result


@contextlib.contextmanager
def _handle_stop_signals(interrupt: Callable[..., None]) -> Iterator[None]:
    """Call `interrupt` on SIGINT, SIGTERM and SIGHUP, if this is the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    signums = [signal.SIGINT, signal.SIGTERM]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # Respect nohup.
        signums.append(signal.SIGHUP)
    previous_handlers = [signal.signal(signum, interrupt) for signum in signums]
    try:
        yield
    finally:
        for signum, handler in zip(signums, previous_handlers, strict=True):
            signal.signal(signum, handler)
