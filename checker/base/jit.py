"""One source, two speeds: a kernel runs as plain Python until machine code pays.

A *kernel* is an ordinary function over NumPy arrays, whole numbers and named tuples of these. It
may call other such functions, its *parts*. Neither has a decorator, and only this file knows Numba.

Whoever calls a kernel says how much *work* the call is: about how many microseconds plain Python
takes for it, estimated from the size of the input and never from a clock. There is one rule:
machine code is used once Python has spent as much as it costs to get that code. That is COMPILING
the first time on a machine, and LOADING after that, which all kernels pay together. Towards
COMPILING also counts what earlier processes would have saved with the code.

WEAKLINK_COMPILE=always or =never in the environment takes the place of the rule. Within a process,
set `COMPILE_MODE`.
"""

from __future__ import annotations

import atexit
import os
import shutil
import sys
import tempfile
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import chdir, nullcontext, suppress
from functools import cache
from hashlib import sha256
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

from weaklink.checker.base.budget import exclude_compile_time

Kernel = Callable[..., Any]

LOAD_COST_US = 400_000  # microseconds to import Numba and to load code that is on disk
COMPILE_COST_US = 5_000_000  # microseconds to compile a kernel
COMPILE_MODE = os.environ.get("WEAKLINK_COMPILE", "")

# what Python has spent in this process, by kernel
_interpreted_us: Counter[Kernel | None] = Counter()
_loaded_kernels: set[Kernel] = set()  # the kernels that have machine code in this process
_compile_lock = threading.Lock()


def maybe_compile(kernel: Kernel, work_us: int) -> Kernel:
    """The kernel for a call of so much work: as machine code if that pays, else as plain Python."""
    return compile_kernel(kernel) if should_compile(kernel, work_us) else _interpret_kernel(kernel)


def should_compile(kernel: Kernel, work_us: int) -> bool:
    """Whether machine code pays for a call of so much work. If not, Python is taken to do the work,
    with this kernel or in any other way."""
    if COMPILE_MODE in ("always", "never"):
        return COMPILE_MODE == "always"
    if kernel in _loaded_kernels:
        return True
    _interpreted_us[kernel] += work_us
    if _interpreted_us.total() < LOAD_COST_US:
        return False
    return (
        _is_cached(kernel) or _interpreted_us[kernel] + _load_past_work(kernel) >= COMPILE_COST_US
    )


def may_compile(work_us: int) -> bool:
    """False if no kernel's machine code pays yet; Python is then taken to do the work. Ask this
    before you import a kernel, so that a small check does not even wait for NumPy."""
    if COMPILE_MODE in ("always", "never"):
        return COMPILE_MODE == "always"
    if _loaded_kernels or _interpreted_us.total() + work_us >= LOAD_COST_US:
        return True
    _interpreted_us[None] += work_us
    return False


@cache
def compile_kernel(kernel: Kernel) -> Kernel:
    """The kernel as machine code, whether that pays or not. It is loaded or compiled when it is
    called, once for each combination of the arguments' types."""
    compiled: Kernel | None = None

    def call(*args: Any) -> Any:
        nonlocal compiled
        if compiled is not None:
            try:
                return compiled(*args)
            except TypeError:
                pass  # this code is for arguments of other types
        _find_cache_root()  # while we are still in the working folder
        with _compile_lock, _ignore_local_numba_config():
            compiled = _load_or_compile(kernel, _numba_types(args))
        _loaded_kernels.add(kernel)
        return compiled(*args)

    return call


@cache
def _interpret_kernel(kernel: Kernel) -> Kernel:
    """The kernel as plain Python. Numbers wrap around in silence, as they do in machine code."""
    import numpy as np

    return lambda *args: np.errstate(over="ignore")(kernel)(*args)


# Compiling.


def _numba_types(args: tuple[Any, ...]) -> tuple[Any, ...]:
    """Numba's types of the arguments. Every whole number is an int64, so that none is cut short."""
    import numba
    import numpy as np

    typeof: Any = numba.typeof
    return tuple(numba.int64 if isinstance(arg, int | np.integer) else typeof(arg) for arg in args)


@cache
def _load_or_compile(kernel: Kernel, types: tuple[Any, ...]) -> Kernel:
    """The kernel's machine code for arguments of these types: from disk, or compiled and saved.

    Each combination of types has its own folder. So processes that compile at the same time write
    the same files, each of which Numba puts in place whole."""
    import numba

    for helper in _find_dependencies(kernel)[0]:
        _register_helper(helper)
    njit: Callable[..., Callable[[Kernel], Kernel]] = numba.njit
    kernel_dir = _kernel_cache_dir(kernel)
    if kernel_dir is not None:
        directory = kernel_dir / _digest(numba.__version__, *map(str, types))
        config: Any = numba.config
        previous_dir, config.CACHE_DIR = config.CACHE_DIR, str(directory)
        try:
            with exclude_compile_time(notify=not _has_compiled_code(directory)):
                return njit(types, cache=True)(kernel)
        except Exception:  # a damaged file may raise anything, and a disk may be full
            shutil.rmtree(directory, ignore_errors=True)
        finally:
            config.CACHE_DIR = previous_dir
    with exclude_compile_time():
        return njit(types)(kernel)


@cache
def _register_helper(helper: Kernel) -> None:
    """Let machine code call a part. Its code is copied into the caller's, since Numba counts
    references to every array that a call passes. With calls, a search takes twice as long."""
    from numba.extending import register_jitable

    register_jitable(forceinline=True)(helper)


def _ignore_local_numba_config() -> Any:
    """Numba obeys a file in the working folder, which may be a stranger's and can name code to run.
    Where there is such a file, we leave the folder while Numba works."""
    return chdir(os.sep) if os.path.exists(".numba_config.yaml") else nullcontext()


# Keeping machine code on disk.


@cache
def _is_cached(kernel: Kernel) -> bool:
    directory = _kernel_cache_dir(kernel)
    return directory is not None and _has_compiled_code(directory)


@cache
def _load_past_work(kernel: Kernel) -> int:
    """What earlier processes would have saved if the kernel's code had been on disk."""
    with suppress(OSError, ValueError):
        if directory := _kernel_cache_dir(kernel):
            return sum(map(int, (directory / "work").read_text().split()))
    return 0


@atexit.register
def _save_work() -> None:
    for kernel, work_us in _interpreted_us.items():
        if (
            kernel
            and work_us > LOAD_COST_US
            and kernel not in _loaded_kernels
            and (directory := _kernel_cache_dir(kernel))
        ):
            with suppress(OSError):
                directory.mkdir(exist_ok=True)
                with (directory / "work").open("a") as file:
                    file.write(f"{work_us - LOAD_COST_US}\n")


def _has_compiled_code(directory: Path) -> bool:
    return any(directory.rglob("*.nbc"))


def _kernel_cache_dir(kernel: Kernel) -> Path | None:
    """Where a kernel's code is kept. Numba notices only a change to the kernel's own file, so the
    folder is named after everything that the kernel reaches."""
    root = _find_cache_root()
    return root and root / f"{kernel.__name__}-{_find_dependencies(kernel)[1]}"


@cache
def _find_cache_root() -> Path | None:
    """The first place that we can write to and nobody else can, since what is kept there is run:
    in NUMBA_CACHE_DIR, beside the sources, or in the user's cache. None if there is none."""
    from weaklink.harness.base.path_permissions import is_private_path

    user_cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    configured_dir = os.environ.get("NUMBA_CACHE_DIR", "")
    for parent in (
        configured_dir and os.path.abspath(configured_dir),
        str(Path(__file__).with_name("__pycache__")),
        user_cache,
    ):
        root = Path(parent, "weaklink-kernels")
        with suppress(OSError):
            if root.is_absolute():
                root.mkdir(mode=0o700, parents=True, exist_ok=True)
                tempfile.TemporaryFile(dir=root).close()
                if is_private_path(str(root)):
                    return root
    return None


@cache
def _find_dependencies(kernel: Kernel) -> tuple[list[Kernel], str]:
    """The kernel's parts, and a digest of its and their source files and constants."""
    functions, constants = [kernel], [sys.version]
    for function in functions:
        for value in _referenced_globals(function):
            if not isinstance(value, FunctionType):
                constants.append(repr(getattr(value, "_fields", value)))
            elif value not in functions:
                functions.append(value)
    files = {__file__, *(function.__code__.co_filename for function in functions)}
    return functions[1:], _digest(
        *constants, *(Path(file).read_text("utf-8") for file in sorted(files))
    )


def _referenced_globals(function: Kernel) -> Iterator[Any]:
    """The global values that a function names, directly or as members of our own modules."""
    names = function.__code__.co_names
    namespaces = [function.__globals__]
    for namespace in namespaces:
        for value in (namespace[name] for name in names if name in namespace):
            if not isinstance(value, ModuleType):
                yield value
            elif namespace is namespaces[0] and value.__name__.startswith("weaklink."):
                namespaces.append(vars(value))


def _digest(*texts: str) -> str:
    return sha256("\n".join(texts).encode()).hexdigest()[:16]
