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
BOOTED = 100_000 * SECOND  # what monotonic clocks show when the world begins
SPINS, LEAP = 10_000, 100_000  # readings at one moment, and ns
OFFSET, DELTA, PERIOD, READS, OFF = range(5)  # words of the control file

floor = ctypes.PyDLL(None)
has_floor = hasattr(floor, "weaklink_now")
leave: "Callable[[], object]" = floor.weaklink_leave if has_floor else lambda: None
# CDLL, unlike PyDLL, releases the interpreter lock while it waits.
join: "Callable[[], object]" = ctypes.CDLL(None).weaklink_join if has_floor else leave
_now, _wall, _turn, ending = (
    ctypes.c_int64.in_dll(floor, "weaklink_" + name) if has_floor else ctypes.c_int64()
    for name in ("now", "wall", "turn", "ending")
)
system = random.Random()  # all chance that a program would have from the system
_obeyed: "list[ctypes.Array[ctypes.c_int64]]" = []  # control files, which must stay where they are


def begin(moment: int) -> None:
    """Set the clock to this moment, and the chance as the world says."""
    words = obey("clock", OFF + 1)
    if has_floor:
        join()
    else:
        _replace_clocks(words)
    _now.value, _wall.value = moment, channel.me["wall"]
    seed(channel.me["seed"])


def obey(name: str, count: int) -> "ctypes.Array[ctypes.c_int64] | None":
    """The first words of this control file of the node, in memory that others write to; the library
    below Python reads them, too. None for who is no node."""
    path = os.path.join(channel.me["folder"], name)
    if not channel.me["folder"] or not os.path.exists(path):
        return None
    with open(path, "r+b") as file:
        file.truncate(max(count * 8, os.path.getsize(path)))
        words = (ctypes.c_int64 * count).from_buffer(mmap.mmap(file.fileno(), count * 8))
    if has_floor:
        ctypes.c_void_p.in_dll(floor, "weaklink_" + name).value = ctypes.addressof(words)
    _obeyed.append(words)
    return words


def seed(text: str) -> None:
    """Begin all chance anew."""
    system.seed("system/" + text)
    random.seed()
    if has_floor:
        ctypes.c_uint64.in_dll(floor, "weaklink_chance").value = system.getrandbits(64)


def now() -> int:
    """The time."""
    return _now.value


def move(to: int) -> None:
    """It is the process's turn, at this moment. One that had to spin may be ahead."""
    _turn.value += 1
    _now.value = max(_now.value, to)


def after(seconds: "float | None") -> "int | None":
    """The moment so many seconds from now, rounded up: a wait never ends early. None: never."""
    return None if seconds is None else _now.value + max(0, -int(-seconds * SECOND // 1))


def _replace_clocks(words: "ctypes.Array[ctypes.c_int64] | None") -> None:
    """The clocks of `time` and `datetime`."""
    import datetime
    import gc

    last = [0, 0]  # the turn, and how often the time was read in it

    def read(wall: bool = False) -> int:
        last[:] = _turn.value, last[1] + 1 if last[0] == _turn.value else 0
        if last[1] > SPINS:
            _now.value = (_now.value // LEAP + 1) * LEAP
            last[1] = SPINS - 100
        if not wall:
            return _now.value + BOOTED
        if not words:
            return _now.value + _wall.value
        is_ahead = words[PERIOD] and _now.value // words[PERIOD] % 2
        words[OFF] = words[OFFSET] + (words[DELTA] if is_ahead else 0)
        words[READS] += 1
        offset: int = words[OFF]
        return _now.value + _wall.value + offset

    def or_now(function: "Callable[[float], object]") -> "Callable[..., object]":
        return lambda seconds=None: function(time.time() if seconds is None else seconds)

    strftime = time.strftime
    time.time_ns = lambda: read(True)
    time.time = lambda: read(True) / SECOND
    for name in ("monotonic", "perf_counter", "process_time", "thread_time"):
        setattr(time, name + "_ns", read)
        setattr(time, name, lambda: read() / SECOND)
    time.clock_gettime_ns = lambda clock: read(clock == time.CLOCK_REALTIME)
    time.clock_gettime = lambda clock: time.clock_gettime_ns(clock) / SECOND
    for name in ("localtime", "gmtime", "ctime"):
        setattr(time, name, or_now(getattr(time, name)))
    patch(time, strftime=lambda form, t=None: strftime(form, t or time.localtime()))
    # The type itself is changed, so that isinstance, pickles and C code go on as ever.
    methods = gc.get_referents(datetime.datetime.__dict__)[0]
    methods["now"] = classmethod(lambda cls, tz=None: cls.fromtimestamp(time.time(), tz))
    methods["utcnow"] = classmethod(lambda cls: cls.utcfromtimestamp(time.time()))
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(datetime.datetime))


def _seeded(
    self: "random.Random",
    a: "Any" = None,
    version: int = 2,
    _seed: "Callable[[random.Random, Any, int], None]" = random.Random.seed,
) -> None:
    """random.Random.seed, which would ask the system where nothing is given."""
    _seed(self, system.getrandbits(256) if a is None else a, version)


def _randbytes(size: int) -> bytes:
    return system.getrandbits(size * 8).to_bytes(size, "little")


os.urandom = _randbytes
os.getrandom = lambda size, flags=0: _randbytes(size)
patch(random.Random, seed=_seeded)
patch(random, _urandom=_randbytes, seed=random._inst.seed)
