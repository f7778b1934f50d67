"""The fork server: a process that preloads a program's imports, and forks for each start.

It communicates over descriptor 0 with apps/simulation/fork_server.py.

Preloading must be invisible to the program. The server therefore loads only installed modules whose
import has the same effect in every process. A module is *process-specific* if its import reads the
host name, the arguments or the plan's environment variables, uses randomness, prints, or leaves a
thread running or a file open. Each process imports such modules itself, along with all modules that
depend on them. They are detected by monitoring a trial import.
"""

import os
import sys

if not getattr(sys.flags, "safe_path", False):
    del sys.path[0]  # The directory of this file.
# Prefer the standard library to PYTHONPATH for these imports, as sitecustomize.py does.
sys.path.insert(0, os.path.dirname(os.__file__))
sys.path.insert(1, os.path.join(sys.path[0], "lib-dynload"))

import builtins
import ctypes
import gc
import importlib.util
import marshal
import platform
import random
import runpy
import site
from importlib import _bootstrap, machinery

import weaklink_guest
from weaklink_guest import BuiltinFunction, channel, clock, files, import_hooks, processes, threads
from weaklink_guest.patching import patch

del sys.path[:2]

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from types import ModuleType
    from typing import Any, NoReturn

    from _typeshed import FileDescriptorOrPath

APPEND_FLAGS = os.O_WRONLY | os.O_APPEND | os.O_CREAT
MAX_IMPORT_ROUNDS = 3  # Attempts to exclude process-specific modules, before preloading nothing.
# These call os.uname, but not for the host name.
UNAME_SAFE_MODULES = ("platform", "sysconfig", "ctypes", "ctypes.util")
# Functions that call uuid4 for a value that must be unique only within a process, as `(module,
# function)`. FastAPI and other instrumented libraries call this one when they are imported.
LOCAL_UUID_CALLERS = (("opentelemetry.context", "create_key"),)
# Widely used libraries import these modules only when they start working, which would take longer
# than a short run's requests. They are preloaded along with the module that is their key.
LATE_IMPORTS = {
    "uvicorn.main": (
        "uvicorn.lifespan.on",
        "uvicorn.loops.auto",
        "uvicorn.protocols.http.auto",
        "uvicorn.protocols.websockets.auto",
    ),
    "fastapi": ("pydantic.v1",),
    "starlette.concurrency": ("anyio._backends._asyncio",),
}


def _reset_original_dir(process: "ModuleType") -> None:
    """Reset the start directory that `multiprocessing.process` recorded before the fork.

    The module's authentication key needs no reset, because processes may share it.
    """
    patch(process, ORIGINAL_DIR=os.getcwd())


# Widely used process-specific modules that are preloaded anyway, and how to repair each after a
# fork.
POST_FORK_FIXES: "dict[str, Callable[[ModuleType], None]]" = {
    "multiprocessing.process": _reset_original_dir,
    "billiard.process": _reset_original_dir,
    "platform": lambda platform: patch(platform, _uname_cache=None),
}


class PreloadAborted(BaseException):
    """An import needs the simulator or one of the program's own modules."""


class ImportMonitor:
    """Imports modules and detects which of them are process-specific.

    `withheld_variables` names the environment variables that the program has and the fork server
    lacks. A module that reads one of them cannot be preloaded.

    Attributes:
        process_specific: The names of these modules. "" stands for the import statements
            themselves.
        dependencies: The modules that each loaded module imports.
        has_compiled: Whether a module had to be compiled to bytecode.
    """

    def __init__(self, withheld_variables: list[str]) -> None:
        self.process_specific: set[str] = set()
        self.dependencies: dict[str, set[str]] = {}
        self.has_compiled = False
        self._withheld_variables = withheld_variables
        self._import_stack: list[str] = []
        self._patches: list[tuple[object, str, object]] = []
        self._access_count = ctypes.c_int64.in_dll(clock.shim, "weaklink_access_count")
        self._last_snapshot: tuple[object, ...] = ()

    def run_imports(self, statements: list[str], *, with_late_imports: bool) -> bool:
        """Execute import statements, and return whether forked processes can share the result.

        They cannot if an import used process-specific state, such as the host name or randomness.
        With `with_late_imports`, the LATE_IMPORTS of the loaded modules follow the statements.
        """
        self._install_hooks()
        try:
            for statement in statements:
                exec(statement, {"before_main": _import_before_main})
            if with_late_imports:
                _run_late_imports()
        except BaseException:  # The program will get the error from its own import.
            self.process_specific |= {"", *(self.dependencies.keys() - sys.modules.keys())}
        self._attribute_side_effects()
        for owner, name, original in self._patches:
            setattr(owner, name, original)
        return not self.process_specific

    def shareable_modules(self) -> list[str]:
        """Return, in import order, the loaded modules that are safe to preload before a fork.

        These neither used process-specific state when imported, nor depend on a module that did.
        """
        excluded = set(self.process_specific)
        while True:
            dependents = {
                name for name, imported in self.dependencies.items() if imported & excluded
            }
            if dependents <= excluded:
                break
            excluded |= dependents
        return [name for name in self.dependencies if name not in excluded and name in sys.modules]

    def _install_hooks(self) -> None:
        """Patch the standard library to record imports and their uses of process-specific state."""

        def is_withheld(environment: object, name: "str | bytes") -> bool:
            return os.fsdecode(name) in self._withheld_variables

        def is_relative(path: "FileDescriptorOrPath", *_: object, **__: object) -> bool:
            return not isinstance(path, int) and not os.path.isabs(path)

        def reveals_hostname() -> bool:
            return sys._getframe(2).f_globals["__name__"] not in UNAME_SAFE_MODULES

        for name in ("getcwd", "getcwdb", "getpid", "getppid"):
            self._count_calls(os, name)
        for owner, name in ((builtins, "open"), (os, "open"), (os, "stat"), (os, "lstat")):
            self._count_calls(owner, name, is_relative)
        self._count_calls(os, "uname", reveals_hostname)
        self._count_calls(platform, "node")
        self._count_calls(os._Environ, "__getitem__", is_withheld)
        self._count_calls(os._Environ, "__iter__")
        for name in ("__getitem__", "__iter__", "__len__", "__contains__"):
            self._count_calls(_PlaceholderArgv, name)
        self._count_calls(_PlaceholderSettings, "__missing__")
        self._count_calls(machinery.SourceFileLoader, "set_data", self._on_compile)
        self._patch(os, "urandom", BuiltinFunction(_wrap_urandom(os.urandom)))
        self._patch(channel, "send", _abort_preload)
        self._patch(builtins, "__import__", self._wrap_import(builtins.__import__))
        load = _bootstrap._load_unlocked  # type: ignore[attr-defined]
        self._patch(_bootstrap, "_load_unlocked", self._wrap_load(load))
        self._variables_buffer = ctypes.create_string_buffer(
            os.fsencode(f"={'='.join(self._withheld_variables)}=")
        )
        ctypes.c_void_p.in_dll(clock.shim, "weaklink_withheld_variables").value = ctypes.addressof(
            self._variables_buffer
        )
        self._last_snapshot = self._snapshot()

    def _on_compile(self, *_: object, **__: object) -> None:
        self.has_compiled = True

    def _patch(self, owner: object, name: str, replacement: object) -> None:
        """Replace `owner.name`, and remember the original so that it can be restored."""
        self._patches.append((owner, name, getattr(owner, name)))
        setattr(owner, name, replacement)

    def _count_calls(
        self,
        owner: object,
        name: str,
        should_count: "Callable[..., object]" = lambda *_, **__: True,
    ) -> None:
        """Patch `owner.name` so that calling it marks the current import as unsafe to preload.

        Only calls whose arguments satisfy `should_count` have this effect.
        """
        function = getattr(owner, name)

        def wrapper(*args: object, **kwargs: object) -> object:
            count = self._access_count.value  # Accesses by `should_count` itself are ignored.
            if should_count(*args, **kwargs):
                count += 1
            self._access_count.value = count
            return function(*args, **kwargs)

        self._patch(owner, name, wrapper if isinstance(owner, type) else BuiltinFunction(wrapper))
        for supported in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
            if function in supported:  # shutil checks these sets when it is imported.
                supported.add(getattr(owner, name))

    def _wrap_import(self, real_import: "Callable[..., ModuleType]") -> "Callable[..., ModuleType]":
        """Wrap `__import__` to record which modules each module imports."""

        def tracked_import(
            name: str,
            globals: object = None,
            locals: object = None,
            fromlist: "Sequence[str] | None" = (),
            level: int = 0,
        ) -> "ModuleType":
            module = real_import(name, globals, locals, fromlist, level)
            if self._import_stack:
                full_name = getattr(module, "__name__", name) if fromlist else name
                self.dependencies[self._import_stack[-1]] |= {
                    full_name,
                    *(f"{full_name}.{member}" for member in fromlist or ()),
                }
            return module

        return tracked_import

    def _wrap_load(
        self, real_load: "Callable[[machinery.ModuleSpec], ModuleType]"
    ) -> "Callable[[machinery.ModuleSpec], ModuleType]":
        """Wrap importlib's module loader to attribute side effects to the module being loaded.

        The wrapper raises `PreloadAborted` for a module that is not part of an installed package.
        """

        def tracked_load(spec: "machinery.ModuleSpec") -> "ModuleType":
            locations = (
                [spec.origin] if spec.has_location else spec.submodule_search_locations or ()
            )
            if not all(location and import_hooks.is_installed(location) for location in locations):
                raise PreloadAborted
            self._attribute_side_effects()
            if self._import_stack:
                self.dependencies[self._import_stack[-1]].add(spec.name)
            package = spec.name.rpartition(".")[0]
            self.dependencies.setdefault(spec.name, {package} if package else set())
            self._import_stack.append(spec.name)
            try:
                return real_load(spec)
            finally:
                self._attribute_side_effects()
                self._import_stack.pop()
                gc.freeze()  # Otherwise the collector traverses the loaded modules many times.

        return tracked_load

    def _attribute_side_effects(self) -> None:
        """Mark the module being imported as unsafe to preload if it has had a side effect.

        Side effects are detected by comparing the process's state with that at the previous call.
        """
        threads.begin_turn(clock.now())  # Otherwise many imports would look like one busy loop.
        # Weaklink's modules are exempt, because each simulation has only one controller.
        is_weaklink = "".join(self._import_stack).startswith("weaklink.")
        if is_weaklink and len(self._import_stack) > 1:
            return
        before = self._last_snapshot
        self._last_snapshot = self._snapshot()
        name = self._import_stack[-1] if self._import_stack else ""
        if self._last_snapshot != before and name not in POST_FORK_FIXES and not is_weaklink:
            self.process_specific.add(name)

    def _snapshot(self) -> tuple[object, ...]:
        """Return a summary of the process's state, for detecting the side effects of an import."""
        return (
            self._access_count.value,
            clock.system_rng.getstate(),
            random.getstate(),
            clock.now(),
            len(channel.outbox),
            len(threads.all_threads),
            os.environ._data.copy(),  # type: ignore[attr-defined]
            os.fstat(1).st_size,
            *(len(os.listdir(f"/proc/self/{entry}")) for entry in ("fd", "task")),
        )


class _PlaceholderArgv(list[str]):
    """A stand-in for `sys.argv` during preloading, which lets accesses be counted."""


class _PlaceholderSettings(dict[str, object]):
    """A stand-in for the guest settings during preloading. Missing keys read as ""."""

    def __missing__(self, name: str) -> str:
        """Return "" for any setting that is not available while modules are preloaded."""
        return ""


def _wrap_urandom(urandom: "Callable[[int], bytes]") -> "Callable[[int], bytes]":
    """Wrap `os.urandom` so that LOCAL_UUID_CALLERS do not use up the process's randomness."""
    shared_rng = random.Random(0)

    def wrapper(size: int) -> bytes:
        frame = sys._getframe(1).f_back  # The caller of uuid4.
        caller = frame and (frame.f_globals.get("__name__"), frame.f_code.co_name)
        return shared_rng.randbytes(size) if caller in LOCAL_UUID_CALLERS else urandom(size)

    return wrapper


def _abort_preload(*_: object) -> "NoReturn":
    """Abort the preloading of modules, because an import tried to contact the simulator."""
    raise PreloadAborted


def _import_before_main(name: str) -> None:
    """Import what `python -m NAME` imports before it runs anything."""
    spec = importlib.util.find_spec(name)
    if spec is None:
        raise PreloadAborted
    if spec.submodule_search_locations is not None:
        importlib.import_module(name)


def _run_late_imports() -> None:
    """Import the LATE_IMPORTS of the loaded modules, as far as the installed versions have them."""
    loaded = [module for module in LATE_IMPORTS if module in sys.modules]
    for module in loaded:
        for name in LATE_IMPORTS[module]:
            try:
                __import__(name)
            except ImportError:
                continue


def _preload_modules(
    statements: list[str], withheld_variables: list[str]
) -> tuple[list[str], bool]:
    """Execute those of the import `statements` that are safe to run before a fork.

    An import is unsafe if it uses process-specific state, such as the environment variables named
    in `withheld_variables`. A child process tries the imports. If all are safe, that child becomes
    the fork server. Otherwise the child reports the safe modules, and a new child tries only those.

    Returns:
        The names of the loaded modules, and whether any had to be compiled.
    """
    for attempt in range(MAX_IMPORT_ROUNDS):
        read_fd, write_fd = files._pipe()
        if not (child := clock.shim.fork()):
            monitor = ImportMonitor(withheld_variables)
            if monitor.run_imports(statements, with_late_imports=attempt == 0):
                channel._close(read_fd)
                channel._close(write_fd)
                return list(monitor.dependencies), monitor.has_compiled
            channel._write(write_fd, "\n".join(monitor.shareable_modules()).encode() + b"\n")
            channel._exit(0)
        channel._close(write_fd)
        with files._real_open(read_fd) as pipe:
            shareable = pipe.read()
        processes._waitpid(child, 0)
        if not shareable:
            channel._exit(0)
        statements = [f"__import__({name!r})" for name in shareable.split()]
    return [], False


def _serve_forks() -> "Any":
    """Run the fork server: preload modules, then fork a child for each request.

    The server process never returns from this function. Each forked child does return, with the
    arguments for `_set_up_child`, which describe the program to run.
    """
    wall, statements, withheld_variables = channel.read_frame(0)
    patch(channel, settings=_PlaceholderSettings(wall=wall, seed="template", is_scheduled=False))
    sys.argv = _PlaceholderArgv([""])
    clock.initialize(0)
    os.environ.setdefault("PYTHONUSERBASE", site.getuserbase())  # Otherwise sysconfig reads $HOME.
    channel.write_frame(0, _preload_modules(statements, withheld_variables))
    ctypes.c_void_p.in_dll(clock.shim, "weaklink_withheld_variables").value = None
    gc.freeze()  # Otherwise each child copies every page that the collector touches.
    size = clock.shim.weaklink_serve_forks()
    return marshal.loads((ctypes.c_char * size).in_dll(clock.shim, "weaklink_fork_request").raw)


def _set_up_child(
    mode: str, target: str, argv: list[str], environment: dict[str, str], cwd: str, log: str
) -> None:
    """Prepare a child of the fork server to run a program.

    This sets the child's environment, working directory, `sys.argv` and `sys.path`, and redirects
    its output to the file `log`. `mode` is Python's option "-m" or "-c", or "" for a script.
    `target` is the module, code or script to run.
    """
    files.enter_namespaces(os.path.dirname(environment[channel.SIMULATOR_ENV_VAR]))
    standard_streams = [(os.devnull, os.O_RDWR), (log, APPEND_FLAGS), (log, APPEND_FLAGS)]
    for fd, (path, flags) in enumerate(standard_streams):
        new_fd = os.open(path, flags)
        channel._dup2(new_fd, fd)
        channel._close(new_fd)

    os.chdir(cwd)
    for name in os.environ.keys() - {"LC_CTYPE"}:  # Python sets it if there is no locale.
        del os.environ[name]
    os.environ.update(environment)

    sys.argv[:] = argv
    sys.argv = list(argv)
    python_path = map(os.path.abspath, environment["PYTHONPATH"].split(os.pathsep))
    sys.path[:] = dict.fromkeys([*python_path, *sys.path])
    if not getattr(sys.flags, "safe_path", False):
        path_by_mode = {"-c": "", "-m": os.getcwd()}
        sys.path.insert(
            0, path_by_mode[mode] if mode else os.path.dirname(os.path.realpath(target))
        )

    weaklink_guest.join_simulation()
    for name in POST_FORK_FIXES.keys() & sys.modules.keys():
        POST_FORK_FIXES[name](sys.modules[name])


def _run_main(mode: str, target: str) -> None:
    """Run the program like `python -m TARGET`, `python -c TARGET` or `python TARGET`."""
    main = sys.modules["__main__"] = type(sys)("__main__")
    patch(main, __builtins__=builtins)
    if sys.version_info < (3, 14):
        main.__annotations__ = {}
    try:
        if mode == "-m":
            runpy._run_module_as_main(target)  # type: ignore[attr-defined]
        elif mode == "-c":
            exec(compile(target, "<string>", "exec", dont_inherit=True), vars(main))
        else:
            file = os.path.join(os.getcwd(), target)
            loader = machinery.SourceFileLoader("__main__", file)
            patch(main, __file__=file, __cached__=None, __loader__=loader)
            exec(compile(loader.get_data(file), file, "exec", dont_inherit=True), vars(main))
    except (SystemExit, KeyboardInterrupt):
        raise
    except BaseException as error:
        assert error.__traceback__ is not None
        error.__traceback__ = error.__traceback__.tb_next  # Hide this function.
        sys.excepthook(type(error), error, error.__traceback__)
        sys.exit(1)


if __name__ == "__main__":
    _server_module = sys.modules["__main__"]  # Keep this module alive when `__main__` is replaced.
    _launch_args = _serve_forks()
    _set_up_child(*_launch_args)
    _run_main(*_launch_args[:2])
