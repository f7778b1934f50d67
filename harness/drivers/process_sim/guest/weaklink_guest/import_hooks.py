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

_OURS = os.path.abspath(__file__).rpartition("/harness/")[0]  # the folder of weaklink
HIDDEN = {"uvloop", "_billiard"}  # as if they were not installed: who uses them can do without
SUSPECT = {  # and what can be used instead
    "grpc": "grpclib",
    "MySQLdb": "PyMySQL",
    "pycurl": "httpx or requests",
    "zmq": "",
    "confluent_kafka": "kafka-python or aiokafka",
    "gevent": "threads or asyncio",
}


def _changed_uuid(uuid: "ModuleType") -> None:
    """C code would ask the machine."""
    patch(uuid, _generate_time_safe=None, _UuidCreate=None, getnode=lambda: 0x02_00_00_00_00_01)


def _changed_pdb(pdb: "ModuleType") -> None:
    patch(pdb, set_trace=_stop_here)


def _changed_forkserver(module: "ModuleType") -> None:
    """The server is sent descriptors by a socket; to spawn does the same work."""
    from multiprocessing import popen_spawn_posix

    patch(module, Popen=popen_spawn_posix.Popen)


CHANGED: "dict[str, Callable[[ModuleType], None]]" = {
    "multiprocessing.popen_forkserver": _changed_forkserver,
    "pdb": _changed_pdb,
    "ssl": tls.change,
    "uuid": _changed_uuid,
}


class Finder:
    """Finds these modules before anybody else does."""

    @staticmethod
    def find_spec(
        name: str, path: "Sequence[str] | None" = None, target: "ModuleType | None" = None
    ) -> "machinery.ModuleSpec | None":
        if name in HIDDEN:
            what = f"No module named {name!r} (it is hidden in a simulated world)"
            raise ModuleNotFoundError(what, name=name)
        if name in SUSPECT and machinery.PathFinder.find_spec(name):
            channel.ask("suspect", name, SUSPECT[name])
        if name not in CHANGED:
            return None
        spec = machinery.PathFinder.find_spec(name, path, target)
        if spec is None or spec.loader is None:
            return None
        run = spec.loader.exec_module

        def exec_module(module: "ModuleType") -> None:
            run(module)
            CHANGED[name](module)

        patch(spec.loader, exec_module=exec_module)
        return spec


def unwatched(debug: "Callable[P, T]") -> "Callable[P, T]":
    """Who debugs takes locks, too, which must not change the run."""

    def wrapped(*args: "P.args", **kwargs: "P.kwargs") -> "T":
        threads.unwatched += 1
        try:
            return debug(*args, **kwargs)
        finally:
            threads.unwatched -= 1

    return wrapped


@unwatched
def _stop_here(*_: object, **__: object) -> None:
    """breakpoint()."""
    from weaklink_guest import debugging  # which takes time to import

    if debugger := debugging.debugger():
        debugger.set_trace(sys._getframe(2))


@unwatched
def _look() -> None:
    """The world wants somebody to look at the program."""
    from weaklink_guest import debugging

    if debugger := debugging.debugger():
        debugger.look()


_cache, _INSTALLED = _loading.cache_from_source, (os.path.dirname(os.__file__), _OURS)


def is_installed(path: str) -> bool:
    """Whether a module is of Python, of a package or ours, and none of the program's own."""
    return path.startswith(_INSTALLED) or "-packages/" in path


def _cache_of_installed(path: str, *args: "Any", **kwargs: "Any") -> str:
    """Where the compiled module is. The program's own are compiled each time: whether that was done
    before would decide where its objects are in memory, and the order of sets with it."""
    if is_installed(path):
        return _cache(path, *args, **kwargs)
    raise NotImplementedError  # which the import system takes for "nowhere"


def _names(path: str, _listdir: "Callable[[str], list[str]]" = posix.listdir) -> list[str]:
    """What the import system sees of a folder."""
    return sorted(name for name in _listdir(path) if name != "__pycache__")


patch(_loading, cache_from_source=_cache_of_installed)
patch(posix, listdir=_names)
sys.meta_path.insert(0, Finder)
sys.breakpointhook = _stop_here
sockets.items["debug"] = _look
