"""Connect a Python program to the simulator (apps/simulation).

This package replaces the program's clock, randomness, threads, sockets, pipes, processes and
signals. It runs in the program's interpreter, so it uses only the standard library and supports
Python 3.9 and newer.

The order of the imports matters: each module replaces a part of the standard library before the
next module, or the program, imports that part.

Type annotations must not import anything at run time, not even `typing` or `__future__`: those
modules would be loaded into every simulated program. Import types under `if TYPE_CHECKING:`, and
quote any annotation that uses them or `|`.
"""

import _socket
import _thread
import builtins
import ctypes  # noqa: F401  In newer versions, it imports threading.
import faulthandler
import functools
import importlib
import io
import os
import select
import signal
import sys
import time
import types

_DEPENDENT_MODULES = (
    "threading",
    "queue",
    "selectors",
    "socket",
    "subprocess",
    "tempfile",
    "random",
    "uuid",
)
# Imported early by ctypes or by a .pth file.
_already_imported = [name for name in _DEPENDENT_MODULES if name in sys.modules]

from weaklink_guest import channel, clock, threads, sockets, files, polling, disks  # noqa: E402, F401, I001
from weaklink_guest import libc_hooks, processes, semaphores, import_hooks  # noqa: E402, F401

_GUEST_MODULES = {name for name in sys.modules if name.startswith(__name__)}


class BuiltinFunction(functools.partial[object]):
    """A callable that, like a C function, does not become a bound method in a class."""

    def __get__(self, *_: object) -> "BuiltinFunction":
        """Return this object unchanged, so that it is not bound as a method."""
        return self


faulthandler.register(signal.SIGSYS, sys.__stderr__ or 2, all_threads=False, chain=True)
for _module in (builtins, io, os, time, select, signal, _socket, _thread):
    for _name, _value in vars(_module).items():
        if getattr(_value, "__module__", "") in _GUEST_MODULES and isinstance(
            _value, types.FunctionType
        ):
            setattr(_module, _name, BuiltinFunction(_value))
for _functions in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
    _functions.add(os.stat)  # shutil checks these sets.
import_hooks.save_patched_modules()

for _name in _already_imported:  # They still refer to the original functions.
    importlib.reload(sys.modules[_name])


def join_simulation() -> None:
    """Connect to the simulator, and apply the settings that it sends."""
    clock.initialize(channel.initialize())
    if not clock.has_shim:  # The clocks of `time` have only now been replaced.
        import_hooks.save_patched_modules()
    threads.initialize()
    disks.initialize()
    libc_hooks.initialize()
    processes.initialize()
