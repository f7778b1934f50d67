"""Simulated clocks and randomness.

Times are nanoseconds since the start of the simulation. The wall clock adds the setting `wall`, and
the offset in the node's clock control file, as on a live node (drivers/live/clocks/faketime.py).

With the libc shim (native/libc_shim.c), every clock in the process reads one variable, including
those of C code. Without it, only the clocks of Python's modules are replaced, and extensions that
read the time directly see real time.

Time does not advance while a program computes, so a busy wait on the clock would never end. After
many reads in one turn, the clock therefore leaps forward. Before a clock function of `time` or
`datetime` returns after a leap, everything that has become due gets to run.

Schedulers such as Celery beat wake a few milliseconds early, and then only poll the clock. A streak
of reads with no write or poll between them makes the clock leap sooner and faster. Useful work can
look the same, so these leaps happen only just after a sleep, and add little to its length.
"""

import _datetime  # type: ignore[import-not-found]
import ctypes
import mmap
import os
import random
import time

from weaklink_guest import channel
from weaklink_guest.patching import patch, reject_unknown_internals

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

SECOND = 1_000_000_000
MONOTONIC_BASE_NS = 100_000 * SECOND  # The initial value of monotonic clocks.
LEAP_NS = 100_000
MAX_CLOCK_READS = 10_000  # The reads before a turn's first leap.
READS_PER_LEAP = 100  # The reads before each later leap.
MAX_READ_STREAK = 500  # The reads before a streak's first leap.
READS_PER_FAST_LEAP = 4  # The reads before each later leap of the streak.
FAST_LEAP_FRACTION = 0.02  # Fast leaps cover at most this fraction of the preceding sleep.
MAX_FAST_LEAP_S = 0.02  # The most that fast leaps cover in total.
OFFSET, DELTA, PERIOD, READS, APPLIED_OFFSET = range(5)  # Indexes of words in the control file.
ELAPSED_CLOCKS = ("monotonic", "perf_counter", "process_time", "thread_time")

shim = ctypes.PyDLL(None)
has_shim = hasattr(shim, "weaklink_now")
leave_turn: "Callable[[], object]" = shim.weaklink_leave_turn if has_shim else lambda: None
# CDLL, unlike PyDLL, releases the interpreter lock while it waits.
enter_turn: "Callable[[], object]" = (
    ctypes.CDLL(None).weaklink_enter_turn if has_shim else leave_turn
)
_now, _wall, _turn, _fast_until, read_streak, exiting_thread = (
    ctypes.c_int64.in_dll(shim, "weaklink_" + name) if has_shim else ctypes.c_int64()
    for name in ("now", "wall", "turn", "fast_until", "read_streak", "exiting_thread")
)
after_leap: "Callable[[], None]" = lambda: None  # noqa: E731  Set by threads.py.
system_rng = random.Random()  # Replaces the operating system's randomness.
_control_files: "list[ctypes.Array[ctypes.c_int64]]" = []  # References that keep the files mapped.


def initialize(now_ns: int) -> None:
    """Set up the simulated clock and seeded randomness in a simulated process.

    The clock starts at `now_ns`. The seed and the wall-clock time come from the settings that the
    simulator passed to the process.
    """
    control = map_control_file("clock", APPLIED_OFFSET + 1)
    if has_shim:
        ctypes.c_void_p.in_dll(shim, "weaklink_after_leap").value = id(after_leap)
        enter_turn()
    else:
        _patch_python_clocks(control)
    _now.value = now_ns
    _wall.value = channel.settings["wall"]
    reseed(channel.settings["seed"])


def map_control_file(name: str, word_count: int) -> "ctypes.Array[ctypes.c_int64] | None":
    """Memory-map a file through which the harness injects clock or disk faults.

    `name` is the file's name in the node's directory. If the simulator's preloaded C library (the
    libc shim) is present, that library gets the same mapping.

    Returns:
        The file's first `word_count` 64-bit integers, which other processes also write. None if
            this process does not belong to a node, or the file does not exist.
    """
    path = os.path.join(channel.settings["folder"], name)
    if not channel.settings["folder"] or not os.path.exists(path):
        return None
    with open(path, "r+b") as file:
        file.truncate(max(word_count * 8, os.path.getsize(path)))
        words = (ctypes.c_int64 * word_count).from_buffer(mmap.mmap(file.fileno(), word_count * 8))
    if has_shim:
        ctypes.c_void_p.in_dll(shim, "weaklink_" + name).value = ctypes.addressof(words)
    _control_files.append(words)
    return words


def reseed(text: str) -> None:
    """Reseed `random` and all replacements of system randomness from `text`."""
    system_rng.seed("system/" + text)
    random.seed()
    if has_shim:
        ctypes.c_uint64.in_dll(shim, "weaklink_rng_state").value = system_rng.getrandbits(64)


def now() -> int:
    """Return the simulated time in nanoseconds."""
    return _now.value


def turn_count() -> int:
    """Return how often the simulator has resumed this process."""
    return _turn.value


def advance_to(now_ns: int) -> None:
    """Move this process's clock forward to `now_ns` when the simulator resumes the process.

    The clock is never set back, even if a busy wait has already moved it further.
    """
    _turn.value += 1
    read_streak.value = 0
    _now.value = max(_now.value, now_ns)


def deadline_after(seconds: "float | None") -> "int | None":
    """Return the simulated time `seconds` from now, in nanoseconds, or None if it is None.

    The result is rounded up, so that a wait never ends early.
    """
    return None if seconds is None else _now.value + max(0, -int(-seconds * SECOND // 1))


def allow_fast_leaps(slept_s: float) -> None:
    """Let a streak of clock reads extend the sleep that has just ended."""
    extension_s = min(slept_s * FAST_LEAP_FRACTION, MAX_FAST_LEAP_S)
    _fast_until.value = max(_fast_until.value, _now.value + int(extension_s * SECOND))


def _leap() -> None:
    _now.value = (_now.value // LEAP_NS + 1) * LEAP_NS


def _wrap_builtin_clocks() -> None:
    """Route Python's clock functions through the shim, which calls `after_leap`.

    Only the C pointer in each function's PyMethodDef changes, as in the time-machine library. The
    functions keep their identity and their speed.
    """
    names = ["time", "clock_gettime", *ELAPSED_CLOCKS]
    names += [name + "_ns" for name in names] + ["localtime", "gmtime", "ctime", "strftime"]
    functions = [getattr(time, name) for name in names]
    pointer = ctypes.c_void_p
    get_c_function = shim.PyCFunction_GetFunction
    get_c_function.restype = pointer
    for i, function in enumerate([*functions, _datetime.datetime.now, _datetime.datetime.utcnow]):
        if not isinstance(function, type(len)):  # A .pth file has replaced it.
            continue
        definition = pointer.from_address(id(function) + object.__basicsize__).value
        slot = pointer.from_address(definition + ctypes.sizeof(pointer)) if definition else None
        if slot is None or slot.value != get_c_function(ctypes.py_object(function)):
            reject_unknown_internals("the layout of Python's built-in functions")
        pointer.in_dll(shim, f"weaklink_wrapped_clock_{i}").value = slot.value
        slot.value = ctypes.cast(shim[f"weaklink_clock_wrapper_{i}"], pointer).value


def _patch_python_clocks(control: "ctypes.Array[ctypes.c_int64] | None") -> None:
    """Replace the clocks of `time` and `datetime`. This is the fallback without the libc shim."""
    last_turn = reads = 0

    def count_read() -> None:
        """Count a read of the clock, and advance the time if the program is busy-waiting."""
        nonlocal last_turn, reads
        if last_turn != _turn.value:
            last_turn = _turn.value
            reads = 0

        before = _now.value
        reads += 1
        read_streak.value += 1
        if read_streak.value > MAX_READ_STREAK and before + LEAP_NS <= _fast_until.value:
            _leap()
            read_streak.value -= READS_PER_FAST_LEAP
        if reads > MAX_CLOCK_READS:
            _leap()
            reads = MAX_CLOCK_READS - READS_PER_LEAP

        if _now.value != before:
            counters = reads, read_streak.value
            reads = read_streak.value = 0
            after_leap()
            last_turn = _turn.value  # The busy wait continues.
            reads, read_streak.value = counters

    def read_clock(wall: bool = False) -> int:
        count_read()
        if not wall:
            return _now.value + MONOTONIC_BASE_NS
        if not control:
            return _now.value + _wall.value
        is_ahead = control[PERIOD] and _now.value // control[PERIOD] % 2
        control[APPLIED_OFFSET] = control[OFFSET] + (control[DELTA] if is_ahead else 0)
        control[READS] += 1
        offset: int = control[APPLIED_OFFSET]
        return _now.value + _wall.value + offset

    _install_clock(read_clock)


def _install_clock(read_clock: "Callable[..., int]") -> None:
    """Make `time` and `datetime` use `read_clock(wall=False)`, which returns nanoseconds."""
    import datetime
    import gc

    def default_to_now(function: "Callable[[float], object]") -> "Callable[..., object]":
        return lambda seconds=None: function(time.time() if seconds is None else seconds)

    strftime = time.strftime
    time.time_ns = lambda: read_clock(True)
    time.time = lambda: read_clock(True) / SECOND
    for name in ELAPSED_CLOCKS:
        setattr(time, name + "_ns", read_clock)
        setattr(time, name, lambda: read_clock() / SECOND)
    time.clock_gettime_ns = lambda clock: read_clock(clock == time.CLOCK_REALTIME)
    time.clock_gettime = lambda clock: time.clock_gettime_ns(clock) / SECOND
    for name in ("localtime", "gmtime", "ctime"):
        setattr(time, name, default_to_now(getattr(time, name)))
    patch(time, strftime=lambda form, t=None: strftime(form, t or time.localtime()))

    # Modify the type in place, so that isinstance, pickle and C code keep working.
    methods = gc.get_referents(datetime.datetime.__dict__)[0]
    if methods != dict(vars(datetime.datetime)):
        reject_unknown_internals("the layout of Python's datetime class")
    methods["now"] = classmethod(lambda cls, tz=None: cls.fromtimestamp(time.time(), tz))
    methods["utcnow"] = classmethod(lambda cls: cls.utcfromtimestamp(time.time()))
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(datetime.datetime))


def _seed_random(
    self: "random.Random",
    a: "Any" = None,
    version: int = 2,
    _seed: "Callable[[random.Random, Any, int], None]" = random.Random.seed,
) -> None:
    """Seed a `random.Random` instance reproducibly, in place of `Random.seed`.

    If the seed `a` is None, a seed is drawn from the simulation's generator instead of from the
    operating system. `_seed` is the original method.
    """
    _seed(self, system_rng.getrandbits(256) if a is None else a, version)


def _randbytes(size: int) -> bytes:
    """Replace `os.urandom` with bytes from the simulation's seeded generator."""
    return system_rng.getrandbits(size * 8).to_bytes(size, "little")


if has_shim:
    _wrap_builtin_clocks()
os.urandom = _randbytes
os.getrandom = lambda size, flags=0: _randbytes(size)
patch(random.Random, seed=_seed_random)
patch(random, _urandom=_randbytes, seed=random._inst.seed)
