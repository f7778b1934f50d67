"""The live driver: runs a test against real processes on this machine."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import CancelledError, Future, wait
from pathlib import Path
from typing import Any

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.driver import (
    Command,
    Ending,
    Inject,
    Invoke,
    Setup,
    Status,
    Steps,
    Wake,
)
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.nemesis import (
    ACTIONS,
    Outcome,
)
from weaklink.harness.contracts.system import everyone
from weaklink.harness.drivers.live.child_runtime import fresh_loop, run_folder
from weaklink.harness.drivers.live.clocks import STILL, Timers
from weaklink.harness.drivers.live.environment import Stage
from weaklink.harness.drivers.live.hosts import unshare
from weaklink.harness.drivers.live.hosts.simulated import SimulatedHosts
from weaklink.harness.drivers.live.open_files import allow_files
from weaklink.harness.faults.injection import injection
from weaklink.harness.history.op import Op

_SIGNAL_POLL = 0.2  # seconds
_STATUS_EVERY = 0.25  # seconds
FILES, FILES_OF_A_NODE = 30, 2  # that the controller has open at least


class LiveDriver:
    """Nodes are processes, links are TCP through a proxy, faults are signals and dropped frames.

    What a plan may say to it: harness.drivers.live.options.
    """

    kind = DriverKind.LIVE
    supported_actions = ACTIONS

    def drive(self, setup: Setup, steps: Steps, on_status: Callable[[Status], None]) -> Ending:
        """Run one test. A stop signal ends it with KeyboardInterrupt, once all is reaped;
        what `steps` has recorded stays. Raises InfrastructureError where the cluster cannot be
        started, UserError for an option that is not right."""
        allow_files(len(everyone(setup.system)) * FILES_OF_A_NODE + FILES)
        with run_folder(setup.folder) as folder, fresh_loop() as loop:
            is_simulated = setup.hosts == SimulatedHosts.kind  # the simulator has isolated it
            run = _Run(setup, steps, on_status, folder)
            return _run(loop, run, None if is_simulated else folder)


class _Run:
    """One run, inside the loop."""

    def __init__(
        self, setup: Setup, steps: Steps, on_status: Callable[[Status], None], folder: Path
    ) -> None:
        self._setup = setup
        self._steps = steps
        self._on_status = on_status
        self._folder = folder
        self._rng = stream(setup.seed, "nemesis")
        self._commands: deque[Command] = deque()
        self._performing = False
        self._injections: set[asyncio.Task[None]] = set()

    async def main(self) -> Ending:
        """Run from the first process to the last."""
        self._loop = loop = asyncio.get_running_loop()
        begun = time.monotonic()
        self._over: asyncio.Future[None] = loop.create_future()
        loop.set_exception_handler(self._broken)
        self._stage = stage = Stage(self._setup, self._folder, self._completed, self._observed)
        self._clock, self._cluster, options = stage.clock, stage.cluster, stage.options
        cluster = stage.cluster
        self._wakes = Timers(loop, self._clock, self._woken)
        try:
            await stage.open()
            ready = time.monotonic() - begun
            await asyncio.sleep(options.warmup / SECOND)
            self._clock.begin(cluster.origin + options.warmup)
            await self._until_all_is_asked()
            missed = self._clock.missed()
            await asyncio.sleep(options.cooldown / SECOND)
            dumps = await cluster.dumps()
            figures = {"ready_s": round(ready, 3), **await cluster.figures()}
            if missed > STILL:
                figures["stood_still_s"] = round(missed / SECOND, 1)
            await cluster.catch_up()
            self._on_status(Status(self._clock.now(), cluster.view()))
            ill = tuple(cluster.node_failures), tuple(cluster.infrastructure_errors)
            return Ending(dumps, None, figures, *ill, notes=await cluster.notes())
        finally:
            self._wakes.close()
            for task in self._injections:
                task.cancel()
            await self._close(before=sys.exception())

    async def _close(self, before: BaseException | None) -> None:
        """End every process. Where that takes too long, what went wrong before is what is told."""
        try:
            await self._stage.close()
        except TimeoutError:
            if before is None:
                raise InfrastructureError(
                    "some processes have not ended, though they were killed",
                    code=ErrorCode.CLEANUP_TIMEOUT,
                ) from None

    async def _until_all_is_asked(self) -> None:
        """Run to the end, and ask meanwhile and then for what is promised."""
        questions = self._stage.questions
        if questions is None:
            await self._until_over()
            return
        always = self._loop.create_task(questions.ask_always())
        try:
            await self._until_over()
        finally:
            always.cancel()
        await questions.ask_in_the_end()

    async def _until_over(self) -> None:
        """Perform commands until Stop, reporting the status now and then."""
        self._cluster.roles.begin(self._observed)
        self._cluster.poll_triggers()
        self._perform(self._steps.start(self._clock.now()))
        while not self._over.done():
            self._on_status(Status(self._clock.now(), self._cluster.view()))
            self._cluster.stood = self._clock.stood
            await asyncio.wait(
                [self._over, self._cluster.failed],
                timeout=_STATUS_EVERY,
                return_when=asyncio.FIRST_COMPLETED,
            )
            if self._cluster.failed.done():
                self._cluster.failed.result()
        self._over.result()

    def _perform(self, commands: Sequence[Command]) -> None:
        """Carry out commands, and then those that follow from them."""
        self._commands.extend(commands)
        if self._performing:
            return
        self._performing = True
        while self._commands and not self._over.done():
            self._do(self._commands.popleft())
        self._performing = False

    def _do(self, command: Command) -> None:
        if isinstance(command, Invoke):
            self._stage.clients.invoke(command)
        elif isinstance(command, Wake):
            self._wakes.set("wake", max(0, command.at - self._clock.now()))
        elif isinstance(command, Inject):
            task = self._loop.create_task(self._inject(command.op))
            self._injections.add(task)
            task.add_done_callback(self._injected)
        else:
            self._over.set_result(None)

    def _completed(self, op: Op) -> None:
        if self._stage.questions:
            self._stage.questions.hear(op)
        self._perform(self._steps.completed(op, self._clock.now()))

    def _observed(self, op: Op) -> None:
        self._perform(self._steps.observed(op, self._clock.now()))

    def _woken(self, _: str, now: Nanos) -> None:
        self._perform(self._steps.woken(now))

    async def _inject(self, op: Op) -> None:
        """Plan a nemesis op, carry out its actions in order, report it done."""
        running = injection(op, self._setup.nemesis, self._cluster.view(), self._rng)
        outcomes: Sequence[Outcome] | None = None
        try:
            while True:
                outcomes = await self._stage.carry_out(*running.send(outcomes))  # type: ignore[arg-type]
        except StopIteration as over:
            done: Op = over.value
        self._completed(done)

    def _injected(self, task: asyncio.Task[None]) -> None:
        self._injections.discard(task)
        if not task.cancelled() and task.exception() is not None and not self._over.done():
            error = task.exception()
            assert error is not None
            self._over.set_exception(error)

    def _broken(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """A core, generator or checker of invariants has raised: the run is over."""
        error = context.get("exception") or RuntimeError(context["message"])
        if not self._over.done():
            self._over.set_exception(error)


def _run(loop: asyncio.AbstractEventLoop, run: _Run, isolated: Path | None) -> Ending:
    """Run until the end, or until a signal comes. The loop has a thread of its own, which may leave
    this machine's network for good (hosts/unshare.py). If `isolated` is the run's directory,
    the thread also gets private shared memory and mounts."""
    task = loop.create_task(run.main())
    signalled = False

    def interrupt(*_: object) -> None:
        nonlocal signalled
        if not signalled:  # once: what is being cleaned up is not to be interrupted
            signalled = True
            loop.call_soon_threadsafe(task.cancel)

    ended: Future[Ending] = Future()

    def to_its_end() -> None:
        try:
            if isolated is not None:
                unshare.isolate_ipc(isolated)
            ended.set_result(loop.run_until_complete(task))
        except BaseException as error:
            ended.set_exception(error)

    with _signals(interrupt):
        thread = threading.Thread(target=to_its_end, name="run")
        thread.start()
        try:
            # If another thread receives a signal, its handler runs only once this thread wakes.
            # A simulated controller gets no real signals, and must not add timers.
            while isolated is not None and not ended.done():
                wait([ended], _SIGNAL_POLL)
            ending = ended.result()
        except (asyncio.CancelledError, CancelledError):
            raise KeyboardInterrupt from None
        except BaseException:
            if not ended.done():  # raised in this thread, by the handler of another signal
                interrupt()
            raise
        finally:
            thread.join()
    if signalled:
        raise KeyboardInterrupt
    return ending


@contextlib.contextmanager
def _signals(interrupt: Callable[..., None]) -> Iterator[None]:
    """Call `interrupt` on SIGINT, SIGTERM and SIGHUP, if this is the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    numbers = [signal.SIGINT, signal.SIGTERM]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # nohup ignores it
        numbers.append(signal.SIGHUP)
    before = [signal.signal(number, interrupt) for number in numbers]
    try:
        yield
    finally:
        for number, handler in zip(numbers, before, strict=True):
            signal.signal(number, handler)
