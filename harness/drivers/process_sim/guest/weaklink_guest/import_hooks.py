"""Modules that a program imports later: some are changed then, some hidden, and some are known
for sockets of their own in C, which nobody can simulate: the world names them if one is opened."""

import importlib._bootstrap_external as _loading
import os
import posix
import sys
from importlib import machinery

from weaklink_guest import channel, sockets, threads, tls
from weaklink_guest.patching import patch

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from types import ModuleType
    from typing import Any, ParamSpec, TypeVar

    P = ParamSpec("P")
    T = TypeVar("T")

_WEAKLINK_DIR = os.path.abspath(__file__).rpartition("/harness/")[0]  # the folder of weaklink
# as if they were not installed: who uses them can do without
HIDDEN_MODULES = {"uvloop", "_billiard"}
NATIVE_SOCKET_MODULES = {  # and what can be used instead
    "grpc": "grpclib",
    "MySQLdb": "PyMySQL",
    "pycurl": "httpx or requests",
    "zmq": "",
    "confluent_kafka": "kafka-python or aiokafka",
    "gevent": "threads or asyncio",
}


def _patch_uuid(uuid: "ModuleType") -> None:
    """C code would ask the machine."""
    patch(uuid, _generate_time_safe=None, _UuidCreate=None, getnode=lambda: 0x02_00_00_00_00_01)


def _patch_pdb(pdb: "ModuleType") -> None:
    patch(pdb, set_trace=_breakpoint_hook)


def _patch_forkserver(module: "ModuleType") -> None:
    """The server is sent descriptors by a socket; to spawn does the same work."""
    from multiprocessing import popen_spawn_posix

    patch(module, Popen=popen_spawn_posix.Popen)


MODULE_PATCHES: "dict[str, Callable[[ModuleType], None]]" = {
    "multiprocessing.popen_forkserver": _patch_forkserver,
    "pdb": _patch_pdb,
    "ssl": tls.patch_ssl,
    "uuid": _patch_uuid,
}


class PatchingFinder:
    """Finds these modules before anybody else does."""

    @staticmethod
    def find_spec(
        name: str, path: "Sequence[str] | None" = None, target: "ModuleType | None" = None
    ) -> "machinery.ModuleSpec | None":
        if name in HIDDEN_MODULES:
            message = f"No module named {name!r} (it is hidden in a simulated world)"
            raise ModuleNotFoundError(message, name=name)
        if name in NATIVE_SOCKET_MODULES and machinery.PathFinder.find_spec(name):
            channel.request("suspect", name, NATIVE_SOCKET_MODULES[name])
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
    """Who debugs takes locks, too, which must not change the run."""

    def wrapper(*args: "P.args", **kwargs: "P.kwargs") -> "T":
        threads.preemption_disabled += 1
        try:
            return function(*args, **kwargs)
        finally:
            threads.preemption_disabled -= 1

    return wrapper


@without_preemption
def _breakpoint_hook(*_: object, **__: object) -> None:
    """breakpoint()."""
    from weaklink_guest import debugging  # which takes time to import

    if debugger := debugging.get_debugger():
        debugger.set_trace(sys._getframe(2))


@without_preemption
def _on_debug_request() -> None:
    """The world wants somebody to look at the program."""
    from weaklink_guest import debugging

    if debugger := debugging.get_debugger():
        debugger.inspect_threads()


_real_cache_from_source, _INSTALLED_PREFIXES = (
    _loading.cache_from_source,
    (os.path.dirname(os.__file__), _WEAKLINK_DIR),
)


def is_installed(path: str) -> bool:
    """Whether a module is of Python, of a package or ours, and none of the program's own."""
    return path.startswith(_INSTALLED_PREFIXES) or "-packages/" in path


def _cache_from_source(path: str, *args: "Any", **kwargs: "Any") -> str:
    """Where the compiled module is. The program's own are compiled each time: whether that was done
    before would decide where its objects are in memory, and the order of sets with it."""
    if is_installed(path):
        return _real_cache_from_source(path, *args, **kwargs)
    raise NotImplementedError  # which the import system takes for "nowhere"


def _list_for_import(
    path: str, _listdir: "Callable[[str], list[str]]" = posix.listdir
) -> list[str]:
    """What the import system sees of a folder."""
    return sorted(name for name in _listdir(path) if name != "__pycache__")


patch(_loading, cache_from_source=_cache_from_source)
patch(posix, listdir=_list_for_import)
sys.meta_path.insert(0, PatchingFinder)
sys.breakpointhook = _breakpoint_hook
sockets.event_handlers["debug"] = _on_debug_request
