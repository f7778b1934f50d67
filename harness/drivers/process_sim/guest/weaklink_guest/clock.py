"""Time and chance. Times are ns since the world began; the wall clock shows `wall` more, and what
the control file of this node's clock says, as that of a live node
(harness/drivers/live/faketime.py).

With the library below Python (native/libc_shim.c) every clock of the process reads one variable,
also those of C code. Without it the clocks of Python's own modules are replaced, which leaves out
extensions that read the time for themselves.

Time stands still while a program thinks. One that spins until a moment comes would do so for ever:
after many readings at one moment, time leaps ahead."""

import ctypes
import mmap
import os
import random
import time

from weaklink_guest import channel
from weaklink_guest.patching import patch

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

SECOND = 1_000_000_000
MONOTONIC_BASE_NS = 100_000 * SECOND  # what monotonic clocks show when the world begins
MAX_CLOCK_READS, LEAP_NS = 10_000, 100_000  # readings at one moment, and ns
OFFSET, DELTA, PERIOD, READS, APPLIED_OFFSET = range(5)  # words of the control file

shim = ctypes.PyDLL(None)
has_shim = hasattr(shim, "weaklink_now")
leave_turn: "Callable[[], object]" = shim.weaklink_leave if has_shim else lambda: None
# CDLL, unlike PyDLL, releases the interpreter lock while it waits.
enter_turn: "Callable[[], object]" = ctypes.CDLL(None).weaklink_join if has_shim else leave_turn
_now, _wall, _turn, exiting_thread = (
    ctypes.c_int64.in_dll(shim, "weaklink_" + name) if has_shim else ctypes.c_int64()
    for name in ("now", "wall", "turn", "ending")
)
system_rng = random.Random()  # all chance that a program would have from the system
_control_files: "list[ctypes.Array[ctypes.c_int64]]" = []  # control files, which must stay where they are


def initialize(now_ns: int) -> None:
    """Set the clock to this moment, and the chance as the world says."""
    control = map_control_file("clock", APPLIED_OFFSET + 1)
    if has_shim:
        enter_turn()
    else:
        _patch_python_clocks(control)
    _now.value, _wall.value = now_ns, channel.settings["wall"]
    reseed(channel.settings["seed"])


def map_control_file(name: str, word_count: int) -> "ctypes.Array[ctypes.c_int64] | None":
    """The first words of this control file of the node, in memory that others write to; the library
    below Python reads them, too. None for who is no node."""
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
    """Begin all chance anew."""
    system_rng.seed("system/" + text)
    random.seed()
    if has_shim:
        ctypes.c_uint64.in_dll(shim, "weaklink_chance").value = system_rng.getrandbits(64)


def now() -> int:
    """The time."""
    return _now.value


def advance_to(now_ns: int) -> None:
    """It is the process's turn, at this moment. One that had to spin may be ahead."""
    _turn.value += 1
    _now.value = max(_now.value, now_ns)


def deadline_after(seconds: "float | None") -> "int | None":
    """The moment so many seconds from now, rounded up: a wait never ends early. None: never."""
    return None if seconds is None else _now.value + max(0, -int(-seconds * SECOND // 1))


def _patch_python_clocks(control: "ctypes.Array[ctypes.c_int64] | None") -> None:
    """The clocks of `time` and `datetime`."""
    import datetime
    import gc

    turn_reads = [0, 0]  # the turn, and how often the time was read in it

    def read_clock(wall: bool = False) -> int:
        turn_reads[:] = _turn.value, turn_reads[1] + 1 if turn_reads[0] == _turn.value else 0
        if turn_reads[1] > MAX_CLOCK_READS:
            _now.value = (_now.value // LEAP_NS + 1) * LEAP_NS
            turn_reads[1] = MAX_CLOCK_READS - 100
        if not wall:
            return _now.value + MONOTONIC_BASE_NS
        if not control:
            return _now.value + _wall.value
        is_ahead = control[PERIOD] and _now.value // control[PERIOD] % 2
        control[APPLIED_OFFSET] = control[OFFSET] + (control[DELTA] if is_ahead else 0)
        control[READS] += 1
        offset: int = control[APPLIED_OFFSET]
        return _now.value + _wall.value + offset

    def default_to_now(function: "Callable[[float], object]") -> "Callable[..., object]":
        return lambda seconds=None: function(time.time() if seconds is None else seconds)

    strftime = time.strftime
    time.time_ns = lambda: read_clock(True)
    time.time = lambda: read_clock(True) / SECOND
    for name in ("monotonic", "perf_counter", "process_time", "thread_time"):
        setattr(time, name + "_ns", read_clock)
        setattr(time, name, lambda: read_clock() / SECOND)
    time.clock_gettime_ns = lambda clock: read_clock(clock == time.CLOCK_REALTIME)
    time.clock_gettime = lambda clock: time.clock_gettime_ns(clock) / SECOND
    for name in ("localtime", "gmtime", "ctime"):
        setattr(time, name, default_to_now(getattr(time, name)))
    patch(time, strftime=lambda form, t=None: strftime(form, t or time.localtime()))
    # The type itself is changed, so that isinstance, pickles and C code go on as ever.
    methods = gc.get_referents(datetime.datetime.__dict__)[0]
    methods["now"] = classmethod(lambda cls, tz=None: cls.fromtimestamp(time.time(), tz))
    methods["utcnow"] = classmethod(lambda cls: cls.utcfromtimestamp(time.time()))
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(datetime.datetime))


def _seed_random(
    self: "random.Random",
    a: "Any" = None,
    version: int = 2,
    _seed: "Callable[[random.Random, Any, int], None]" = random.Random.seed,
) -> None:
    """random.Random.seed, which would ask the system where nothing is given."""
    _seed(self, system_rng.getrandbits(256) if a is None else a, version)


def _randbytes(size: int) -> bytes:
    return system_rng.getrandbits(size * 8).to_bytes(size, "little")


os.urandom = _randbytes
os.getrandom = lambda size, flags=0: _randbytes(size)
patch(random.Random, seed=_seed_random)
patch(random, _urandom=_randbytes, seed=random._inst.seed)
