"""Threads: one runs at a time, and gives way where it waits. Which one goes on then is a choice of
the world's schedule. Where that searches orders, a thread may also be held around each lock.

The threads are real. Each stands at a gate, a real lock, until it is its turn; everything else that
threads wait for, locks above all, is simulated."""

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

_Gate, _start_real, get_ident = _thread.allocate_lock, _thread.start_new_thread, _thread.get_ident
_real_number = _thread.get_native_id
SPINS = 100  # looks in vain, before time passes
MANY = 10_000  # locks taken in a turn: who does that may wait for a variable to change
LONGEST = 10_000_000  # ns that pass at a time for who does so
HERE = os.path.dirname(__file__)
PYTHONS = os.path.dirname(os.__file__), "<"
_taken = 0


class Thread:
    """A thread, and what it waits for: until `ready()` is true, or until a moment. Neither: it can
    go on."""

    __slots__ = ("found", "gate", "has_looked", "is_held", "number", "ready", "since", "until")
    count = 0

    def __init__(self) -> None:
        self.gate = _Gate()
        self.gate.acquire()
        self.ready: Callable[[], object] | None = None
        self.until: int | None = None
        self.is_held = False
        self.has_looked = False  # just now, in vain
        self.found: object = None  # what `ready` said last
        self.number = Thread.count = Thread.count + 1
        self.since = 0  # how many switches there had been when it last went on

    def can_go_on(self) -> object:
        """Whether what it waits for has come, or a signal that the main thread has to handle."""
        if self.until is None and self.ready is None:
            return True
        self.found = None
        if self.until is not None and self.until <= clock.now():
            return True
        if self.ready is not None and not self.has_looked:
            self.found = self.ready()
        self.has_looked = False
        return self.found or (self is main and signals and not self.is_held)


def _unset(*_: object) -> "NoReturn":
    raise AssertionError("weaklink_guest is not fully imported")


current = main = Thread()
threads = [current]
signals: list[int] = []  # that have come, for the main thread
handled = 0  # how many it has handled
handle_signal: "Callable[[int], None]" = _unset  # Set by signals.py.
take: "Callable[[tuple[Any, ...]], None]" = _unset  # Set by sockets.py: handles simulator input.
await_children: "Callable[[], bool]" = _unset  # Set by files.py: waits for real children.
unwatched = 1  # for how many reasons the world is not told of steps
_switches = 0
traced: "Callable[[], None] | None" = None  # Set by debugging.py: traces the thread that resumes.

if TYPE_CHECKING:

    @overload
    def wait(ready: None = None, until: "int | None" = None) -> bool: ...
    @overload
    def wait(ready: "Callable[[], T]", until: "int | None" = None) -> "T": ...


def wait(ready: "Callable[[], object] | None" = None, until: "int | None" = None) -> object:
    """Give way until `ready()` is true, and return what it says, or until it is that late. With
    neither, the others have a turn. Signals are handled meanwhile."""
    global handled
    me = current
    while True:
        if ready is not None and (found := ready()):
            return found
        me.ready, me.until, me.has_looked = ready, until, True
        _give_way(me)
        if traced:
            traced()
        found = me.found
        me.ready = me.until = me.found = None
        if found and not (me is main and signals):
            return found
        while me is main and signals:
            handled += 1
            handle_signal(signals.pop(0))
        if ready is None and until is None:
            return False
        if until is not None and until <= clock.now():
            return ready is not None and ready()


def begin() -> None:
    """Take steps, if the world wants to know of them."""
    global unwatched
    if channel.me["is_held"] and channel.me["is_scheduled"]:
        unwatched = 0
        gc.callbacks.append(_collecting)


def _collecting(phase: str, _: object) -> None:
    """The collector may come in the middle of anything, also of a question to the world."""
    global unwatched
    unwatched += 1 if phase == "start" else -1


def _step() -> None:
    """A thread is about to take a lock, or has given one back: the world may hold it for a while.
    No signal is handled meanwhile, as none is within a lock's own code."""
    frame = sys._getframe(2)
    if len(threads) == 1 or frame.f_code.co_filename.startswith("<frozen importlib"):
        return
    me = current
    if held := channel.ask("thread", me.number, _place(frame)):
        me.is_held, me.until = True, clock.now() + held
        _give_way(me)
        me.is_held, me.until = False, None


def _place(frame: "FrameType | None") -> str:
    """The innermost line that is neither Python's own nor ours."""
    while frame is not None:
        file = frame.f_code.co_filename
        is_pythons = file.startswith(PYTHONS) and "-packages/" not in file
        if not (is_pythons or file.startswith(HERE)):
            return f"{frame.f_code.co_name} ({os.path.basename(file)}:{frame.f_lineno})"
        frame = frame.f_back
    return ""


_spins = [0, 0]  # the moment, and how often somebody looked in vain without waiting


def spin() -> bool:
    """Somebody looks again and again instead of waiting: let time pass for the others now and
    then. Whether it has."""
    _spins[:] = clock.now(), _spins[1] + 1 if _spins[0] == clock.now() else 0
    if _spins[1] <= SPINS:
        return False
    leap()
    return True


_leap = [0, 0]  # the last one's end, and how long it took


def leap() -> None:
    """Let time pass for a thread that does not wait: the longer, the longer it goes on so."""
    is_next = clock.now() - _leap[0] < clock.LEAP
    length = min(2 * _leap[1], LONGEST) if is_next and _leap[1] else clock.LEAP
    _leap[:] = clock.now() + length, length
    wait(None, _leap[0])


def _give_way(me: "Thread | None") -> None:
    """Let a thread go on that can. Where none can, the world goes on. Returns once it is the turn
    of `me` again, which is None for a thread that ends."""
    global current, _switches
    while True:
        able = [thread for thread in threads if thread.can_go_on()]
        if able:
            break
        if not await_children():
            turn()
    place = 0
    if len(able) > 1:  # ordinarily it is the turn of who has waited longest
        able.sort(key=lambda thread: thread.since)
        place = channel.choose("next", len(able)) % len(able)
    current = able[place]
    current.since = _switches = _switches + 1
    if current is not me:
        current.gate.release()
        if me is not None:
            _pass(me.gate)


def _pass(gate: "_thread.LockType") -> None:
    """Wait until another thread opens this gate."""
    clock.leave()
    gate.acquire()
    clock.join()


def stand(until: int) -> None:
    """Let the world go on until then, but no thread of this process: C code waits, which may hold
    what others of its threads would wait for."""
    while clock.now() < until:
        turn(until)


def turn(until: "int | None" = None) -> None:
    """Stand still until the world has something for this process, or until this moment: that of the
    first thread that waits for one, if none is given."""
    moments = [thread.until for thread in threads if thread.until is not None]
    channel.say("wait", min(moments, default=None) if until is None else until)
    now, items = channel.hear()
    new_turn(now)
    for item in items:
        take(item)


def new_turn(now: int) -> None:
    """Nobody has spun yet, at this moment."""
    global _taken
    clock.move(now)
    _taken = 0


def start(
    function: "Callable[..., object]",
    args: "tuple[Any, ...]",
    kwargs: "dict[str, Any] | None" = None,
    **_: object,
) -> int:
    """_thread.start_new_thread."""
    thread, is_there = Thread(), _Gate()
    threads.append(thread)
    is_there.acquire()

    def body() -> None:
        is_there.release()
        _pass(thread.gate)
        try:
            function(*args, **(kwargs or {}))
        except SystemExit:
            pass
        except BaseException:
            sys.excepthook(*sys.exc_info())
        finally:
            for sentinel in _sentinels.pop(get_ident(), ()):
                sentinel.held = False
            threads.remove(thread)
            clock.ending.value = _real_number()
            _give_way(None)

    ident = _start_real(body, ())
    _pass(is_there)  # else both take memory at once, and addresses (id, sets) differ by chance
    return ident


class Lock:
    """_thread.lock."""

    __slots__ = ("__weakref__", "held")

    def __init__(self) -> None:
        self.held = False

    def _is_free(self) -> bool:
        return not self.held

    def acquire(self, blocking: bool = True, timeout: "float | None" = -1) -> bool:
        global _taken
        _taken += 1
        if _taken > MANY:
            leap()
        if not unwatched:
            _step()
        if self.held:
            until = None if timeout is None or timeout < 0 else clock.after(timeout)
            if not blocking or not wait(self._is_free, until):
                return False
        self.held = True
        return True

    def release(self) -> None:
        if not self.held:
            raise RuntimeError("release unlocked lock")
        self.held = False
        if not unwatched:
            _step()

    def locked(self) -> bool:
        return self.held

    def _at_fork_reinit(self) -> None:
        self.held = False

    __enter__ = acquire

    def __exit__(self, *_: object) -> None:
        self.release()

    acquire_lock, release_lock, locked_lock = acquire, release, locked


class RLock:
    """_thread.RLock."""

    def __init__(self) -> None:
        self._lock, self._count = Lock(), 0
        self._owner: int | None = None

    def acquire(self, blocking: bool = True, timeout: "float | None" = -1) -> bool:
        me = get_ident()
        if self._owner != me:
            if not self._lock.acquire(blocking, timeout):
                return False
            self._owner = me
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
        return self._lock.held

    def _is_owned(self) -> bool:
        return self._owner == get_ident()

    def _recursion_count(self) -> int:
        return self._count if self._is_owned() else 0

    def _release_save(self) -> "tuple[int, int | None]":
        state, self._count, self._owner = (self._count, self._owner), 0, None
        self._lock.release()
        return state

    def _acquire_restore(self, state: "tuple[int, int | None]") -> None:
        self._lock.acquire()
        self._count, self._owner = state

    def _at_fork_reinit(self) -> None:
        self._lock, self._owner, self._count = Lock(), None, 0


_sentinels: dict[int, list[Lock]] = {}  # by thread: locks that are released at its end


def _set_sentinel() -> "Lock":
    """_thread._set_sentinel, until Python 3.12."""
    lock = Lock()
    _sentinels.setdefault(get_ident(), []).append(lock)
    return lock


class Handle:
    """_thread._ThreadHandle, since Python 3.13."""

    def __init__(self, ident: "int | None" = None) -> None:
        self.ident, self._is_over = ident, False

    def is_done(self) -> bool:
        return self._is_over

    def _set_done(self) -> None:
        self._is_over = True

    def join(self, timeout: "float | None" = None) -> None:
        wait(self.is_done, None if timeout is None or timeout < 0 else clock.after(timeout))


_to_join: list[Handle] = []


def _start_joinable(
    function: "Callable[[], object]", handle: "Handle | None" = None, daemon: bool = True
) -> "Handle":
    handle = handle or Handle()

    def run() -> None:
        try:
            function()
        finally:
            handle._set_done()

    if not daemon:
        _to_join.append(handle)
    handle.ident = start(run, ())
    return handle


def _shutdown() -> None:
    for handle in _to_join:
        handle.join()


def _sleep(seconds: float) -> None:
    if seconds < 0:
        raise ValueError("sleep length must be non-negative")
    if seconds:
        wait(None, clock.after(seconds))
    else:
        spin()
        wait()


Lock.__module__ = RLock.__module__ = "_thread"  # some look, and pickle finds them by their names
Lock.__qualname__ = "allocate_lock"
sys.setswitchinterval(1000)  # who waits for the interpreter waits until it is given up
if hasattr(_thread, "start_joinable_thread"):
    patch(_thread, start_joinable_thread=_start_joinable, _shutdown=_shutdown)
    patch(_thread, _ThreadHandle=Handle, _make_thread_handle=Handle, lock=Lock)
patch(_thread, start_new_thread=start, start_new=start, _set_sentinel=_set_sentinel)
patch(_thread, allocate_lock=Lock, allocate=Lock, LockType=Lock, RLock=RLock)
_thread.get_native_id = lambda: 1000 + threads.index(current)
# Block the C implementation of queue.SimpleQueue. The one in Python uses these locks.
sys.modules["_queue"] = None  # type: ignore[assignment]

import functools  # noqa: E402
import time  # noqa: E402

patch(functools, RLock=RLock)  # it was imported before us
patch(time, sleep=_sleep)
