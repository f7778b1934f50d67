"""A template: a process that has imported what a program begins with, and of which each start of
that program is a fork (harness/drivers/process_sim/fork_server.py has the other end, on descriptor
0).

A program must not be able to tell. So a template has only installed modules, and of these only such
as import alike in every process. One that looks at its host's name, its arguments or the plan's
variables, that draws a number, prints, or leaves a thread or a file open, is *particular*. Each
process imports it for itself, and all that needs it. To find out which, we import and watch."""

import sys

if not getattr(sys.flags, "safe_path", False):
    del sys.path[0]  # this file's folder

import builtins
import ctypes
import gc
import importlib.util
import marshal
import os
import platform
import random
import runpy
import site
from importlib import _bootstrap, machinery

import weaklink_guest
from weaklink_guest import Builtin, channel, clock, files, import_hooks, processes, threads
from weaklink_guest.patching import patch

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from types import ModuleType
    from typing import Any, NoReturn

    from _typeshed import FileDescriptorOrPath

APPEND = os.O_WRONLY | os.O_APPEND | os.O_CREAT
ROUNDS = 3  # of leaving out what is particular, before nothing is imported
TELLS_THE_SYSTEM = ("platform", "sysconfig", "ctypes", "ctypes.util")  # by os.uname, not the host


def _anew(process: "ModuleType") -> None:
    """What multiprocessing notes of its process. The key is one that all may have."""
    patch(process, ORIGINAL_DIR=os.getcwd())


# Particular modules that nearly everybody needs, and what makes them right in a new process.
MENDED: "dict[str, Callable[[ModuleType], None]]" = {
    "multiprocessing.process": _anew,
    "billiard.process": _anew,
    "platform": lambda platform: patch(platform, _uname_cache=None),
}


class Stop(BaseException):
    """An import cannot go on without a world, or without the program."""


class Watch:
    """Imports modules, and finds out which are `particular`, and what each `needs`."""

    def __init__(self, variables: list[str]) -> None:
        self.particular: set[str] = set()
        self.needs: dict[str, set[str]] = {}
        self.has_compiled = False
        self._variables = variables
        self._stack: list[str] = []
        self._undo: list[tuple[object, str, object]] = []
        self._looks = ctypes.c_int64.in_dll(clock.floor, "weaklink_looks")
        self._state: tuple[object, ...] = ()

    def run(self, statements: list[str]) -> bool:
        """Carry out these imports. Whether they would do the same in any process."""
        self._begin()
        try:
            for statement in statements:
                exec(statement, {"before_main": _before_main})
        except BaseException:  # which the program is to meet itself, if it does
            self.particular |= {"", *(self.needs.keys() - sys.modules.keys())}
        self._settle()
        for owner, name, before in self._undo:
            setattr(owner, name, before)
        return not self.particular

    def others(self) -> list[str]:
        """The modules that are not particular and need none that is, in their order."""
        out = set(self.particular)
        while more := {name for name, needs in self.needs.items() if needs & out} - out:
            out |= more
        return [name for name in self.needs if name not in out and name in sys.modules]

    def _begin(self) -> None:
        def is_theirs(environment: object, name: "str | bytes") -> bool:
            return os.fsdecode(name) in self._variables

        def is_relative(path: "FileDescriptorOrPath", *_: object, **__: object) -> bool:
            return not isinstance(path, int) and not os.path.isabs(path)

        def tells_the_host() -> bool:
            return sys._getframe(2).f_globals["__name__"] not in TELLS_THE_SYSTEM

        for name in ("getcwd", "getcwdb", "getpid", "getppid"):
            self._watch(os, name)
        for owner, name in ((builtins, "open"), (os, "open"), (os, "stat"), (os, "lstat")):
            self._watch(owner, name, is_relative)
        self._watch(os, "uname", tells_the_host)
        self._watch(platform, "node")
        self._watch(os._Environ, "__getitem__", is_theirs)
        self._watch(os._Environ, "__iter__")
        for name in ("__getitem__", "__iter__", "__len__", "__contains__"):
            self._watch(Arguments, name)
        self._watch(Nobody, "__missing__")
        self._watch(machinery.SourceFileLoader, "set_data", self._compiled)
        self._replace(channel, "say", _stop)
        self._replace(builtins, "__import__", self._importing(builtins.__import__))
        load = _bootstrap._load_unlocked  # type: ignore[attr-defined]
        self._replace(_bootstrap, "_load_unlocked", self._loading(load))
        self._names = ctypes.create_string_buffer(os.fsencode(f"={'='.join(self._variables)}="))
        ctypes.c_void_p.in_dll(clock.floor, "weaklink_watched").value = ctypes.addressof(
            self._names
        )
        self._state = self._traces()

    def _compiled(self, *_: object, **__: object) -> None:
        self.has_compiled = True

    def _replace(self, owner: object, name: str, new: object) -> None:
        self._undo.append((owner, name, getattr(owner, name)))
        setattr(owner, name, new)

    def _watch(
        self, owner: object, name: str, counts: "Callable[..., object]" = lambda *_, **__: True
    ) -> None:
        """Who calls this has looked at its process."""
        function = getattr(owner, name)

        def watched(*args: object, **kwargs: object) -> object:
            self._looks.value += bool(counts(*args, **kwargs))
            return function(*args, **kwargs)

        self._replace(owner, name, watched if isinstance(owner, type) else Builtin(watched))
        for those in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
            if function in those:  # which shutil asks when it is imported
                those.add(getattr(owner, name))

    def _importing(self, do: "Callable[..., ModuleType]") -> "Callable[..., ModuleType]":
        def importing(
            name: str,
            globals: object = None,
            locals: object = None,
            fromlist: "Sequence[str] | None" = (),
            level: int = 0,
        ) -> "ModuleType":
            module = do(name, globals, locals, fromlist, level)
            if self._stack:
                whole = getattr(module, "__name__", name) if fromlist else name
                self.needs[self._stack[-1]] |= {whole, *(f"{whole}.{n}" for n in fromlist or ())}
            return module

        return importing

    def _loading(
        self, do: "Callable[[machinery.ModuleSpec], ModuleType]"
    ) -> "Callable[[machinery.ModuleSpec], ModuleType]":
        def loading(spec: "machinery.ModuleSpec") -> "ModuleType":
            places = [spec.origin] if spec.has_location else spec.submodule_search_locations or ()
            if not all(place and import_hooks.is_installed(place) for place in places):
                raise Stop
            self._settle()
            if self._stack:
                self.needs[self._stack[-1]].add(spec.name)
            self.needs.setdefault(spec.name, {spec.name.rpartition(".")[0]} - {""})
            self._stack.append(spec.name)
            try:
                return do(spec)
            finally:
                self._settle()
                self._stack.pop()

        return loading

    def _settle(self) -> None:
        """What has changed since the last time was done by the module that is being imported."""
        threads.new_turn(clock.now())  # or many modules would be taken for one loop that spins
        before, self._state = self._state, self._traces()
        name = self._stack[-1] if self._stack else ""
        is_ours = "".join(self._stack).startswith("weaklink.")  # of which each world has one
        if self._state != before and name not in MENDED and not is_ours:
            self.particular.add(name)

    def _traces(self) -> tuple[object, ...]:
        return (
            self._looks.value,
            clock.system.getstate(),
            random.getstate(),
            clock.now(),
            len(channel.outbox),
            len(threads.threads),
            os.environ._data.copy(),  # type: ignore[attr-defined]
            os.fstat(1).st_size,
            *(len(os.listdir(f"/proc/self/{what}")) for what in ("fd", "task")),
        )


class Arguments(list[str]):
    """sys.argv, before anybody knows it."""


class Nobody(dict[str, object]):
    """What the world says of a process, before there is one."""

    def __missing__(self, name: str) -> str:
        return ""


def _stop(*_: object) -> "NoReturn":
    raise Stop


def _before_main(name: str) -> None:
    """Import what `python -m NAME` imports before it runs anything."""
    spec = importlib.util.find_spec(name)
    if spec is None:
        raise Stop
    if spec.submodule_search_locations is not None:
        importlib.import_module(name)


def _import(statements: list[str], variables: list[str]) -> tuple[list[str], bool]:
    """Import as much of it as can be. A child tries. If all was well, it goes on as the template.
    Else it says what is worth trying next. Returns the names of the modules, and whether it had
    to compile some."""
    for _ in range(ROUNDS):
        ours, theirs = files._pipe()
        if not (child := clock.floor.fork()):
            watch = Watch(variables)
            if watch.run(statements):
                channel._close(ours)
                channel._close(theirs)
                return list(watch.needs), watch.has_compiled
            channel._write(theirs, "\n".join(watch.others()).encode() + b"\n")
            channel._exit(0)
        channel._close(theirs)
        with files._open_real(ours) as told:
            said = told.read()
        processes._waitpid(child, 0)
        if not said:
            channel._exit(0)
        statements = [f"__import__({name!r})" for name in said.split()]
    return [], False


def _serve() -> "Any":
    """Returns in each fork, with what it is to be."""
    wall, statements, variables = channel.read(0)
    patch(channel, me=Nobody(wall=wall, seed="template", is_scheduled=False))
    sys.argv = Arguments([""])
    clock.begin(0)
    os.environ.setdefault("PYTHONUSERBASE", site.getuserbase())  # else sysconfig asks for $HOME
    channel.write(0, _import(statements, variables))
    ctypes.c_void_p.in_dll(clock.floor, "weaklink_watched").value = None
    gc.freeze()  # else each fork copies all that the collector looks at
    size = clock.floor.weaklink_serve()
    return marshal.loads((ctypes.c_char * size).in_dll(clock.floor, "weaklink_order").raw)


def _become(
    how: str, what: str, arguments: list[str], environment: dict[str, str], folder: str, log: str
) -> None:
    """Take the surroundings that a new process would have."""
    for fd, (path, mode) in enumerate([(os.devnull, os.O_RDWR), *[(log, APPEND)] * 2]):
        opened = os.open(path, mode)
        channel._dup2(opened, fd)
        channel._close(opened)
    os.chdir(folder)
    for name in os.environ.keys() - {"LC_CTYPE"}:  # which Python sets, where there is no locale
        del os.environ[name]
    os.environ.update(environment)
    sys.argv[:] = arguments
    sys.argv = list(arguments)
    named = map(os.path.abspath, environment["PYTHONPATH"].split(os.pathsep))
    sys.path[:] = dict.fromkeys([*named, *sys.path])
    if not getattr(sys.flags, "safe_path", False):
        beside = {"-c": "", "-m": os.getcwd()}
        sys.path.insert(0, beside[how] if how else os.path.dirname(os.path.realpath(what)))
    weaklink_guest.begin()
    for name in MENDED.keys() & sys.modules.keys():
        MENDED[name](sys.modules[name])


def _run(how: str, what: str) -> None:
    """As `python -m WHAT`, `python -c WHAT` or `python WHAT` would."""
    main = sys.modules["__main__"] = type(sys)("__main__")
    patch(main, __builtins__=builtins)
    if sys.version_info < (3, 14):
        main.__annotations__ = {}
    try:
        if how == "-m":
            runpy._run_module_as_main(what)  # type: ignore[attr-defined]
        elif how == "-c":
            exec(compile(what, "<string>", "exec", dont_inherit=True), vars(main))
        else:
            file = os.path.join(os.getcwd(), what)
            loader = machinery.SourceFileLoader("__main__", file)
            patch(main, __file__=file, __cached__=None, __loader__=loader)
            exec(compile(loader.get_data(file), file, "exec", dont_inherit=True), vars(main))
    except (SystemExit, KeyboardInterrupt):
        raise
    except BaseException as error:
        assert error.__traceback__ is not None
        error.__traceback__ = error.__traceback__.tb_next  # without this function
        sys.excepthook(type(error), error, error.__traceback__)
        sys.exit(1)


if __name__ == "__main__":
    _itself = sys.modules["__main__"]  # which must not be forgotten while it runs
    _order = _serve()
    _become(*_order)
    _run(*_order[:2])
