"""Deterministic thread scheduling.

One thread runs at a time, until it blocks. The simulator's scheduler chooses the next one. When it
searches interleavings, it may also preempt a thread before a lock is acquired or after it is
released.

The threads are real. Each waits for its turn on a real lock, its *gate*. All other locks and waits
are simulated.
"""

import _imp
import _thread
import gc
import os
import sys

from weaklink_guest import channel, clock
from weaklink_guest.patching import patch

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from types import FrameType
    from typing import Any, NoReturn, TypeVar, overload

    T = TypeVar("T")

_RealLock = _thread.allocate_lock
_start_real_thread = _thread.start_new_thread
get_ident = _thread.get_ident
_real_native_id = _thread.get_native_id
MAX_SPINS = 100  # Unsuccessful non-blocking polls before time advances.
MAX_STEPS_PER_TURN = 10_000  # See `record_step`.
MAX_LEAP_NS = 10_000_000  # The longest single time step during a busy wait.
GUEST_PACKAGE_DIR = os.path.dirname(__file__)
STDLIB_PREFIXES = os.path.dirname(os.__file__), "<"
_steps_this_turn = _step_leap_count = 0


class GuestThread:
    """A thread and its wait condition.

    It is blocked until `ready()` is true or `deadline` has passed. If both are None, it is
    runnable.
    """

    __slots__ = (
        "deadline",
        "gate",
        "ident",
        "is_preempted",
        "just_polled",
        "last_scheduled",
        "ready",
        "result",
        "thread_id",
    )
    count = 0

    def __init__(self) -> None:
        self.gate = _RealLock()
        self.gate.acquire()
        self.ident = get_ident()  # Of the creator, until the real thread exists.
        self.ready: Callable[[], object] | None = None
        self.deadline: int | None = None
        self.is_preempted = False
        self.just_polled = False  # `ready` has just returned false, so skip one call.
        self.result: object = None  # The last result of `ready`.
        self.thread_id = GuestThread.count = GuestThread.count + 1
        self.last_scheduled = 0  # The value of `_switch_count` when it last resumed.

    def is_runnable(self) -> object:
        """Return a true value if this thread can run.

        It can if it is not blocked, its wait has ended, or it is the main thread and a signal is
        pending.
        """
        if self.deadline is None and self.ready is None:
            return True
        self.result = None
        if self.deadline is not None and self.deadline <= clock.now():
            return True
        if self.ready is not None and not self.just_polled:
            self.result = self.ready()
        self.just_polled = False
        return self.result or (self is main and pending_signals and not self.is_preempted)


def _unset(*_: object) -> "NoReturn":
    """Raise AssertionError, because a callback was used before it was installed.

    This function is the initial value of callbacks that other modules replace when they are
    imported.
    """
    raise AssertionError("weaklink_guest is not fully imported")


current = main = GuestThread()
all_threads = [current]
pending_signals: list[int] = []  # For the main thread to handle.
handled_signal_count = 0
handle_signal: "Callable[[int], None]" = _unset  # Set by signals.py.
# Set by sockets.py: handles simulator input.
dispatch_event: "Callable[[tuple[Any, ...]], None]" = _unset
await_real_children: "Callable[[], bool]" = _unset  # Set by files.py: waits for real children.
preemption_disabled = 1  # A counter. Threads are preempted only while it is 0.
_preempts_at_locks = False
_switch_count = 0
# Set by debugging.py: traces the thread that resumes.
on_resume: "Callable[[], None] | None" = None

if TYPE_CHECKING:

    @overload
    def wait(ready: None = None, deadline: "int | None" = None) -> bool: ...
    @overload
    def wait(ready: "Callable[[], T]", deadline: "int | None" = None) -> "T": ...


def wait(ready: "Callable[[], object] | None" = None, deadline: "int | None" = None) -> object:
    """Block this thread until `ready()` is true or the simulated time reaches `deadline`.

    With neither argument, only yield to other threads. The main thread handles signals while it
    waits.

    Returns:
        The last result of `ready()`, or False without `ready`.
    """
    global handled_signal_count
    thread = current
    while True:
        if ready is not None and (result := ready()):
            return result

        thread.ready = ready
        thread.deadline = deadline
        thread.just_polled = True
        _switch_thread(thread)
        if on_resume:
            on_resume()

        result = thread.result
        thread.ready = thread.deadline = thread.result = None
        if result and not (thread is main and pending_signals):
            return result

        while thread is main and pending_signals:
            handled_signal_count += 1
            handle_signal(pending_signals.pop(0))
        if ready is None and deadline is None:
            return False
        if deadline is not None and deadline <= clock.now():
            return ready is not None and ready()


def initialize() -> None:
    """Allow threads to be preempted in busy waits, and at locks if the run searches for races."""
    global preemption_disabled, _preempts_at_locks
    _preempts_at_locks = channel.settings["is_held"] and channel.settings["is_scheduled"]
    preemption_disabled = 0
    gc.callbacks.append(_on_gc)


def _on_gc(phase: str, _: object) -> None:
    """Disable preemption during garbage collection, which can interrupt a simulator request."""
    global preemption_disabled
    preemption_disabled += 1 if phase == "start" else -1


def _preemption_point() -> None:
    """Let the scheduler delay this thread before it acquires a lock, or after it releases one.

    Signals are not handled during the delay, just as they are not inside a real lock's code.
    """
    frame = sys._getframe(2)
    if len(all_threads) == 1 or frame.f_code.co_filename.startswith("<frozen importlib"):
        return
    thread = current
    if delay := channel.request("thread", thread.thread_id, _program_location(frame)):
        thread.deadline = clock.now() + delay
        thread.is_preempted = True
        _switch_thread(thread)
        thread.is_preempted = False
        thread.deadline = None


def _program_location(frame: "FrameType | None") -> str:
    """Describe where in the program's own code a stack is, as "function (file:line)".

    Frames of the standard library and of Weaklink are skipped. The result is "" if none remain.
    """
    while frame is not None:
        file = frame.f_code.co_filename
        is_stdlib = file.startswith(STDLIB_PREFIXES) and "-packages/" not in file
        if not (is_stdlib or file.startswith(GUEST_PACKAGE_DIR)):
            return f"{frame.f_code.co_name} ({os.path.basename(file)}:{frame.f_lineno})"
        frame = frame.f_back
    return ""


_spin_time = 0  # The time of the latest unsuccessful poll.
_spin_count = 0  # How often the poll has been repeated at that time.


def record_spin() -> bool:
    """Count an unsuccessful non-blocking poll, and advance simulated time if there are too many.

    Otherwise a busy-waiting program would never see time pass.

    Returns:
        Whether time has advanced.
    """
    global _spin_time, _spin_count
    if _spin_time == clock.now():
        _spin_count += 1
    else:
        _spin_time = clock.now()
        _spin_count = 0

    if _spin_count <= MAX_SPINS:
        return False
    leap_forward()
    return True


def record_step(*, is_poll: bool = True) -> None:
    """Count a call, such as acquiring a lock, in order to detect busy waiting.

    If the process makes too many such calls without yielding to the simulator, the thread sleeps
    briefly so that simulated time advances. The limit is higher than for unsuccessful polls,
    because useful work also makes these calls.

    A poll ends a streak of clock reads (see clock.py). Taking a thread lock does not, because
    Celery beat does that while it waits for the clock.
    """
    global _steps_this_turn, _step_leap_count
    _steps_this_turn += 1
    if is_poll:
        clock.read_streak.value = 0
    # The limit varies, so that a loop does not always sleep at a point where it holds a lock.
    if _steps_this_turn > MAX_STEPS_PER_TURN + _step_leap_count % 7:
        _step_leap_count += 1
        leap_forward()


_last_leap_end = 0
_last_leap_length = 0


def leap_forward() -> None:
    """Make a busy-waiting thread sleep briefly, so that simulated time can advance.

    Each consecutive sleep is twice as long as the previous one, up to a limit.
    """
    global _last_leap_end, _last_leap_length
    is_consecutive = clock.now() - _last_leap_end < clock.LEAP_NS
    if is_consecutive and _last_leap_length:
        length = min(2 * _last_leap_length, MAX_LEAP_NS)
    else:
        length = clock.LEAP_NS
    _last_leap_end = clock.now() + length
    _last_leap_length = length
    wait(None, _last_leap_end)


def _yield_after_clock_leap() -> None:
    """Run the threads, processes and signal handlers that a leap of the clock has made due.

    If this thread cannot safely be suspended now, they run after a later leap.
    """
    is_running = current.ident == get_ident() and current.ready is None and current.deadline is None
    if preemption_disabled or not is_running or _imp.lock_held():
        return
    turn = clock.turn_count()
    wait(None, clock.now() + 1)
    if turn == clock.turn_count():  # Another thread's leap has ended the wait.
        block_process(clock.now() + 1)


def _switch_thread(caller: "GuestThread | None") -> None:
    """Hand control from the thread `caller` to the next runnable thread.

    While no thread is runnable, the process waits for the simulator. The call returns when `caller`
    is scheduled again. An exiting thread passes None as `caller`, and then does not wait to be
    scheduled.
    """
    global current, _switch_count
    while True:
        runnable = [thread for thread in all_threads if thread.is_runnable()]
        if runnable:
            break
        if not await_real_children():
            yield_to_simulator()
    index = 0
    if len(runnable) > 1:  # Choice 0 is the thread that has waited longest.
        runnable.sort(key=lambda thread: thread.last_scheduled)
        index = channel.choose("next", len(runnable)) % len(runnable)
    current = runnable[index]
    _switch_count += 1
    current.last_scheduled = _switch_count
    if current is not caller:
        current.gate.release()
        if caller is not None:
            _wait_at_gate(caller.gate)


def _wait_at_gate(gate: "_thread.LockType") -> None:
    """Suspend this thread until another thread releases `gate`, a real lock, to let it run."""
    clock.leave_turn()
    gate.acquire()
    clock.enter_turn()


def block_process(deadline: int) -> None:
    """Block all threads of this process until `deadline`.

    This is for waits in C code, which may hold locks that other threads need.
    """
    while clock.now() < deadline:
        yield_to_simulator(deadline)


def yield_to_simulator(deadline: "int | None" = None) -> None:
    """Suspend this process until the simulator has input for it, or `deadline` passes.

    The default deadline is the earliest one of any thread. The input is handled before returning.
    """
    while True:
        deadlines = [thread.deadline for thread in all_threads if thread.deadline is not None]
        channel.send("wait", min(deadlines, default=None) if deadline is None else deadline)
        now, events = channel.receive()
        begin_turn(now)
        for event in events:
            dispatch_event(event)
        # The debugger must not wake threads: one might read a pipe earlier than in the recording.
        if not events or events[0][0] != "debug":
            return


def begin_turn(now: int) -> None:
    """Prepare this process to resume running at the simulated time `now`.

    This advances the process's clock, and resets the call counter that detects busy waiting.
    """
    global _steps_this_turn
    clock.advance_to(now)
    _steps_this_turn = 0


def start_new_thread(
    function: "Callable[..., object]",
    args: "tuple[Any, ...]",
    kwargs: "dict[str, Any] | None" = None,
    **_: object,
) -> int:
    """Replace `_thread.start_new_thread`. The new thread waits until it is scheduled."""
    thread = GuestThread()
    started = _RealLock()
    all_threads.append(thread)
    started.acquire()

    def bootstrap() -> None:
        started.release()
        _wait_at_gate(thread.gate)
        try:
            function(*args, **(kwargs or {}))
        except SystemExit:
            pass
        except BaseException:  # As in Python, the exception is printed and ends the thread.
            sys.excepthook(*sys.exc_info())
        finally:
            for sentinel in _sentinels.pop(get_ident(), ()):
                sentinel.held = False
            all_threads.remove(thread)
            clock.exiting_thread.value = _real_native_id()
            _switch_thread(None)

    ident = thread.ident = _start_real_thread(bootstrap, ())
    # Otherwise both threads allocate memory concurrently, and object addresses vary between runs.
    _wait_at_gate(started)
    return ident


class Lock:
    """A replacement for `_thread.lock`."""

    __slots__ = ("__weakref__", "held")

    def __init__(self) -> None:
        self.held = False

    def _is_free(self) -> bool:
        return not self.held

    def acquire(self, blocking: bool = True, timeout: "float | None" = -1) -> bool:
        record_step(is_poll=False)
        if _preempts_at_locks and not preemption_disabled:
            _preemption_point()
        if self.held:
            deadline = None if timeout is None or timeout < 0 else clock.deadline_after(timeout)
            if not blocking or not wait(self._is_free, deadline):
                return False
        self.held = True
        return True

    def release(self) -> None:
        if not self.held:
            raise RuntimeError("release unlocked lock")
        self.held = False
        if _preempts_at_locks and not preemption_disabled:
            _preemption_point()

    def locked(self) -> bool:
        record_step()
        return self.held

    def _at_fork_reinit(self) -> None:
        self.held = False

    __enter__ = acquire

    def __exit__(self, *_: object) -> None:
        self.release()

    acquire_lock = acquire
    release_lock = release
    locked_lock = locked


class RLock:
    """A replacement for `_thread.RLock`."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._count = 0
        self._owner: int | None = None

    def acquire(self, blocking: bool = True, timeout: "float | None" = -1) -> bool:
        ident = get_ident()
        if self._owner != ident:
            if not self._lock.acquire(blocking, timeout):
                return False
            self._owner = ident
        self._count += 1
        return True

    def release(self) -> None:
        if self._owner != get_ident():
            raise RuntimeError("cannot release un-acquired lock")
        self._count -= 1
        if not self._count:
            self._owner = None
            self._lock.release()

    __enter__ = acquire

    def __exit__(self, *_: object) -> None:
        self.release()

    def locked(self) -> bool:
        return self._lock.locked()

    def _is_owned(self) -> bool:
        return self._owner == get_ident()

    def _recursion_count(self) -> int:
        return self._count if self._is_owned() else 0

    def _release_save(self) -> "tuple[int, int | None]":
        """Fully release the lock for `Condition.wait`, and return `(recursion count, owner)`."""
        state = (self._count, self._owner)
        self._count = 0
        self._owner = None
        self._lock.release()
        return state

    def _acquire_restore(self, state: "tuple[int, int | None]") -> None:
        """Reacquire the lock after `Condition.wait`, restoring its recursion count and owner."""
        self._lock.acquire()
        self._count, self._owner = state

    def _at_fork_reinit(self) -> None:
        self._lock = Lock()
        self._owner = None
        self._count = 0


_sentinels: dict[int, list[Lock]] = {}  # By thread: the locks to release when it exits.


def _set_sentinel() -> "Lock":
    """Return a lock that is released when the current thread exits.

    This replaces `_thread._set_sentinel`, which exists up to Python 3.12.
    """
    lock = Lock()
    _sentinels.setdefault(get_ident(), []).append(lock)
    return lock


class ThreadHandle:
    """A replacement for `_thread._ThreadHandle`, which exists since Python 3.13."""

    def __init__(self, ident: "int | None" = None) -> None:
        self.ident = ident
        self._done = False

    def is_done(self) -> bool:
        record_step()
        return self._done

    def _set_done(self) -> None:
        self._done = True

    def join(self, timeout: "float | None" = None) -> None:
        record_step()
        deadline = None if timeout is None or timeout < 0 else clock.deadline_after(timeout)
        wait(lambda: self._done, deadline)


_to_join: list[ThreadHandle] = []


def _start_joinable_thread(
    function: "Callable[[], object]", handle: "ThreadHandle | None" = None, daemon: bool = True
) -> "ThreadHandle":
    """Replace `_thread.start_joinable_thread` (Python 3.13+) with a simulated thread."""
    handle = handle or ThreadHandle()

    def run() -> None:
        try:
            function()
        finally:
            handle._set_done()

    if not daemon:
        _to_join.append(handle)
    handle.ident = start_new_thread(run, ())
    return handle


def _shutdown() -> None:
    """Replace `_thread._shutdown`: wait for all non-daemon threads to finish."""
    for handle in _to_join:
        handle.join()


def _sleep(seconds: float) -> None:
    """Replace `time.sleep`, blocking this thread in simulated time."""
    if seconds < 0:
        raise ValueError("sleep length must be non-negative")
    if seconds:
        wait(None, clock.deadline_after(seconds))
        clock.allow_fast_leaps(seconds)
    else:
        record_spin()
        wait()


clock.after_leap = _yield_after_clock_leap
Lock.__module__ = RLock.__module__ = "_thread"  # Some libraries check this, and pickle needs it.
Lock.__qualname__ = "allocate_lock"
sys.setswitchinterval(1000)  # Never force a thread to release the GIL.
if hasattr(_thread, "start_joinable_thread"):
    patch(_thread, start_joinable_thread=_start_joinable_thread, _shutdown=_shutdown)
    patch(_thread, _ThreadHandle=ThreadHandle, _make_thread_handle=ThreadHandle, lock=Lock)
else:
    patch(_thread, _set_sentinel=_set_sentinel)
patch(_thread, start_new_thread=start_new_thread, start_new=start_new_thread)
patch(_thread, allocate_lock=Lock, allocate=Lock, LockType=Lock, RLock=RLock)
_thread.get_native_id = lambda: 1000 + all_threads.index(current)
# Block the C implementation of queue.SimpleQueue. The one in Python uses these locks.
sys.modules["_queue"] = None  # type: ignore[assignment]

import functools  # noqa: E402
import time  # noqa: E402

patch(functools, RLock=RLock)  # It was imported before this module.
patch(time, sleep=_sleep)
