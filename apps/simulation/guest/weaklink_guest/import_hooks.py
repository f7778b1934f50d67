"""Hooks for the modules that a program imports.

Some modules are patched and some are hidden. Others are known to open sockets in C code that cannot
be simulated, and are reported to the simulator so that its error message can name them.
"""

import importlib._bootstrap_external as _loading
import os
import posix
import sys
from importlib import machinery

from weaklink_guest import channel, sockets, steps, threads, tls
from weaklink_guest.patching import patch

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from types import ModuleType
    from typing import Any, ParamSpec, TypeVar

    P = ParamSpec("P")
    T = TypeVar("T")

_WEAKLINK_DIR = os.path.abspath(__file__).rpartition("/apps/")[0]
# Optional accelerators that appear not to be installed.
HIDDEN_MODULES = {"uvloop", "_billiard"}
NATIVE_SOCKET_MODULES = {  # Each with its suggested alternatives.
    "grpc": "grpclib",
    "MySQLdb": "PyMySQL",
    "pycurl": "httpx or requests",
    "zmq": "",
    "confluent_kafka": "kafka-python or aiokafka",
    "gevent": "threads or asyncio",
}
# The guest package replaces parts of these at startup. eventlet imports them again, in order to get
# the functions that it has not replaced itself.
PATCHED_MODULES = (
    "_multiprocessing", "_posixsubprocess", "_socket", "_thread",
    "fcntl", "io", "os", "resource", "select", "signal", "time",
)  # fmt: skip
_saved_modules: "dict[str, dict[str, Any]]" = {}  # The attributes of each of PATCHED_MODULES.


def save_patched_modules() -> None:
    """Save a copy of each standard module that the simulation has patched.

    If the program imports such a module afresh, as eventlet does, the module is rebuilt from the
    copy and so keeps the simulation's patches.
    """
    _saved_modules.update({name: vars(sys.modules[name]).copy() for name in PATCHED_MODULES})


class SavedModuleLoader:
    """Loads a copy of a patched module when a program imports that module again."""

    @staticmethod
    def create_module(spec: machinery.ModuleSpec) -> None:
        """Return None, which tells Python's import system to create an empty module."""

    @staticmethod
    def exec_module(module: "ModuleType") -> None:
        """Fill `module` with the attributes that `save_patched_modules` saved for it."""
        vars(module).update(_saved_modules[module.__name__])


def _patch_psutil(extension: "ModuleType") -> None:
    """Replace the functions of psutil that open a real socket to ask about an interface."""
    patch(
        extension,
        net_if_mtu=lambda name: 65536 if name == "lo" else 1500,
        net_if_flags=lambda name: ["up", "loopback" if name == "lo" else "broadcast", "running"],
        net_if_is_running=lambda name: True,
        net_if_duplex_speed=lambda name: (0xFF, 0),  # Both are unknown.
    )


def _patch_uuid(uuid: "ModuleType") -> None:
    """Disable the parts of `uuid` that read the real machine's state."""
    patch(uuid, _generate_time_safe=None, getnode=lambda: 0x02_00_00_00_00_01)


def _patch_pdb(pdb: "ModuleType") -> None:
    patch(pdb, set_trace=_breakpoint_hook)


def _patch_forkserver(module: "ModuleType") -> None:
    """Make the `forkserver` start method of multiprocessing behave like `spawn`.

    The real method passes file descriptors over a socket, which the simulation does not support.
    """
    from multiprocessing import popen_spawn_posix

    patch(module, Popen=popen_spawn_posix.Popen)


def _patch_interpreters(module: "ModuleType") -> None:
    """Reject the creation of a subinterpreter. Libraries may still import the module."""

    def create(*_: object, **__: object) -> None:
        channel.reject_program(
            "it creates a subinterpreter, whose threads and sockets would bypass the simulator",
            "Use threads or processes",
        )

    patch(module, create=create)


MODULE_PATCHES: "dict[str, Callable[[ModuleType], None]]" = {
    "_interpreters": _patch_interpreters,
    "_xxsubinterpreters": _patch_interpreters,  # Its name before Python 3.13.
    "asyncio.base_events": steps.patch_event_loop,
    "multiprocessing.popen_forkserver": _patch_forkserver,
    "pdb": _patch_pdb,
    "psutil._psutil_linux": _patch_psutil,
    "psutil._psutil_posix": _patch_psutil,
    "ssl": tls.patch_ssl,
    "uuid": _patch_uuid,
}


class PatchingFinder:
    """The first finder on `sys.meta_path`. It hides, reports or patches the modules above."""

    @staticmethod
    def find_spec(
        name: str, path: "Sequence[str] | None" = None, target: "ModuleType | None" = None
    ) -> "machinery.ModuleSpec | None":
        """Intercept the import of a module that needs special handling in a simulation.

        Unsupported accelerators raise ModuleNotFoundError, and libraries with sockets in C code are
        reported to the simulator.

        Returns:
            A spec that patches the module after loading it, or None to import it normally.
        """
        if name in _saved_modules:
            loader: Any = SavedModuleLoader
            return machinery.ModuleSpec(name, loader)
        if name in HIDDEN_MODULES:
            message = f"No module named {name!r} (Weaklink hides it in simulations)"
            raise ModuleNotFoundError(message, name=name)
        if name in NATIVE_SOCKET_MODULES and machinery.PathFinder.find_spec(name):
            channel.request("native library", name, NATIVE_SOCKET_MODULES[name])
        if name not in MODULE_PATCHES:
            return None
        spec = machinery.PathFinder.find_spec(name, path, target)
        if spec is None or spec.loader is None:
            return None
        real_exec = spec.loader.exec_module

        def exec_module(module: "ModuleType") -> None:
            real_exec(module)
            MODULE_PATCHES[name](module)

        patch(spec.loader, exec_module=exec_module)
        return spec


def without_preemption(function: "Callable[P, T]") -> "Callable[P, T]":
    """Wrap `function` so that the simulator does not preempt threads while it runs.

    This is used for the debugger, whose own locking would otherwise change the thread schedule.
    """

    def wrapper(*args: "P.args", **kwargs: "P.kwargs") -> "T":
        threads.preemption_disabled += 1
        try:
            return function(*args, **kwargs)
        finally:
            threads.preemption_disabled -= 1

    return wrapper


@without_preemption
def _breakpoint_hook(*_: object, **__: object) -> None:
    """Start the debugger at the caller of `breakpoint()`."""
    from weaklink_guest import debugging  # Slow to import.

    if debugger := debugging.get_debugger():
        debugger.set_trace(sys._getframe(2))


@without_preemption
def _on_debug_request(action: str) -> None:
    """Open the debugger, or "describe" this process for the debugger in another one."""
    if action == "describe":
        from weaklink_guest import stacks

        stacks.report_process()
        return
    from weaklink_guest import debugging

    if debugger := debugging.get_debugger():
        debugger.inspect_threads()


_real_cache_from_source = _loading.cache_from_source
_INSTALLED_PREFIXES = (os.path.dirname(os.__file__), _WEAKLINK_DIR)


def is_installed(path: str) -> bool:
    """Return whether a file belongs to Python, an installed package or Weaklink."""
    return path.startswith(_INSTALLED_PREFIXES) or "-packages/" in path


def _cache_from_source(path: str, *args: "Any", **kwargs: "Any") -> str:
    """Return the path of the cached bytecode for the source file `path`.

    Only installed modules use the cache. For the simulated program's own modules, this raises
    NotImplementedError, which makes Python compile them on every import. Otherwise the state of the
    cache would affect object addresses, and thus the iteration order of sets.
    """
    if is_installed(path):
        return _real_cache_from_source(path, *args, **kwargs)
    raise NotImplementedError  # The import system treats this as "no cache".


def _list_for_import(
    path: str, _listdir: "Callable[[str], list[str]]" = posix.listdir
) -> list[str]:
    return sorted(name for name in _listdir(path) if name != "__pycache__")


patch(_loading, cache_from_source=_cache_from_source)
patch(posix, listdir=_list_for_import)
for _name in MODULE_PATCHES:
    if _name in sys.builtin_module_names:  # PatchingFinder finds only files.
        MODULE_PATCHES[_name](__import__(_name))
sys.meta_path.insert(0, PatchingFinder)
sys.breakpointhook = _breakpoint_hook
sockets.event_handlers["debug"] = _on_debug_request
