"""Run kernels as plain Python until the work justifies compiling them with Numba.

A *kernel* is an ordinary function over NumPy arrays, integers and named tuples of these. It may
call other such functions, its *helpers*. Neither needs a decorator, and only this module imports
Numba.

The caller of a kernel passes the *work* of the call: the approximate number of microseconds that it
takes in plain Python. Work is estimated from the input size and never measured with a clock. A
kernel is compiled once the accumulated work equals the cost of obtaining compiled code. That cost
is COMPILE_COST_US the first time on a machine. Once the code is cached on disk it is LOAD_COST_US,
which all kernels share. Work that earlier processes would have saved also counts toward
COMPILE_COST_US.

To override this rule, set WEAKLINK_COMPILE to `always` or `never` in the environment, or set
`COMPILE_MODE` within a process.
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

LOAD_COST_US = 400_000  # To import Numba and load cached code.
COMPILE_COST_US = 5_000_000  # To compile one kernel.
COMPILE_MODE = os.environ.get("WEAKLINK_COMPILE", "")

# The work done in plain Python in this process, by kernel.
_interpreted_us: Counter[Kernel | None] = Counter()
_loaded_kernels: set[Kernel] = set()  # Kernels with compiled code in this process.
_compile_lock = threading.Lock()


def maybe_compile(kernel: Kernel, work_us: int) -> Kernel:
    """Return `kernel` compiled with Numba if that pays off, and otherwise as plain Python.

    `work_us` estimates how long the upcoming call would take in plain Python, in microseconds.
    """
    return compile_kernel(kernel) if should_compile(kernel, work_us) else _interpret_kernel(kernel)


def should_compile(kernel: Kernel, work_us: int) -> bool:
    """Return whether enough work has accumulated to justify compiling `kernel` with Numba.

    `work_us` estimates how long the upcoming call would take in plain Python, in microseconds. It
    is added to the kernel's running total, even if the caller then does not call the kernel.
    """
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
    """Return whether this process has done enough work that Numba could pay off.

    `work_us` estimates the upcoming work in plain Python, in microseconds. If the answer is False,
    `work_us` is added to the process's total, so a later call may return True.

    Call this before importing any compilable code, so that a small check does not even import
    NumPy.
    """
    if COMPILE_MODE in ("always", "never"):
        return COMPILE_MODE == "always"
    if _loaded_kernels or _interpreted_us.total() + work_us >= LOAD_COST_US:
        return True
    _interpreted_us[None] += work_us
    return False


@cache
def compile_kernel(kernel: Kernel) -> Kernel:
    """Return a version of `kernel` that is compiled with Numba, whether or not that pays off.

    The code is loaded or compiled on the first call with each combination of argument types.
    """
    compiled: Kernel | None = None

    def call(*args: Any) -> Any:
        nonlocal compiled
        if compiled is not None:
            try:
                return compiled(*args)
            except TypeError:
                pass  # The code was compiled for other argument types.
        _find_cache_root()  # Resolve relative paths before the working directory changes.
        with _compile_lock, _ignore_local_numba_config():
            compiled = _load_or_compile(kernel, _numba_types(args))
        _loaded_kernels.add(kernel)
        return compiled(*args)

    return call


@cache
def _interpret_kernel(kernel: Kernel) -> Kernel:
    """Wrap a kernel to run as plain Python, with silent integer overflow as in compiled code."""
    import numpy as np

    return lambda *args: np.errstate(over="ignore")(kernel)(*args)


# Compilation.


def _numba_types(args: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return the Numba types of the arguments. All integers are int64, to avoid truncation."""
    import numba
    import numpy as np

    typeof: Any = numba.typeof
    return tuple(numba.int64 if isinstance(arg, int | np.integer) else typeof(arg) for arg in args)


@cache
def _load_or_compile(kernel: Kernel, types: tuple[Any, ...]) -> Kernel:
    """Load a kernel for these argument types from the disk cache, or compile and cache it.

    Each combination of types has a separate directory. Processes that compile concurrently
    therefore write identical files, and Numba replaces each file atomically.
    """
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
        except Exception:  # A corrupt file can raise anything, and the disk may be full.
            shutil.rmtree(directory, ignore_errors=True)
        finally:
            config.CACHE_DIR = previous_dir
    with exclude_compile_time():
        return njit(types)(kernel)


@cache
def _register_helper(helper: Kernel) -> None:
    """Make a helper callable from compiled code.

    The helper is inlined, because Numba updates the reference count of every array passed in a
    call. Without inlining, a search takes twice as long.
    """
    from numba.extending import register_jitable

    register_jitable(forceinline=True)(helper)


def _ignore_local_numba_config() -> Any:
    """Return a context that hides any `.numba_config.yaml` in the working directory from Numba.

    The file may be untrusted and can name code to run. If it exists, the context changes the
    working directory temporarily.
    """
    return chdir(os.sep) if os.path.exists(".numba_config.yaml") else nullcontext()


# The disk cache.


@cache
def _is_cached(kernel: Kernel) -> bool:
    """Return whether the disk cache holds compiled code for `kernel`."""
    directory = _kernel_cache_dir(kernel)
    return directory is not None and _has_compiled_code(directory)


@cache
def _load_past_work(kernel: Kernel) -> int:
    """Return how many microseconds earlier processes lost by running `kernel` uncompiled.

    The total is read from the kernel's cache directory, and is 0 if none was recorded.
    """
    with suppress(OSError, ValueError):
        if directory := _kernel_cache_dir(kernel):
            return sum(map(int, (directory / "work").read_text().split()))
    return 0


@atexit.register
def _save_work() -> None:
    """Record on disk how much time this process lost by running each kernel uncompiled.

    Later processes count that time when they decide whether to compile the kernel.
    """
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
    """Return the cache directory of a kernel, or None if there is no usable cache.

    Numba only detects changes to the file that defines the kernel, so the directory name includes a
    digest of all dependencies.
    """
    root = _find_cache_root()
    return root and root / f"{kernel.__name__}-{_find_dependencies(kernel)[1]}"


@cache
def _find_cache_root() -> Path | None:
    """Return the first cache location that only this user can write to, or None.

    The location must be private because cached code is executed. The candidates are
    NUMBA_CACHE_DIR, this package's `__pycache__`, and the user's cache directory.
    """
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
    """Return the functions that `kernel` calls, and a digest of their source and constants.

    Indirect calls are included, and the digest also covers `kernel` itself.
    """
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
    """Yield the globals that a function references, directly or through a Weaklink module."""
    names = function.__code__.co_names
    namespaces = [function.__globals__]
    for namespace in namespaces:
        for value in (namespace[name] for name in names if name in namespace):
            if not isinstance(value, ModuleType):
                yield value
            elif namespace is namespaces[0] and value.__name__.startswith("weaklink."):
                namespaces.append(vars(value))


def _digest(*texts: str) -> str:
    """Return the first 16 hex digits of the SHA-256 hash of the joined strings."""
    return sha256("\n".join(texts).encode()).hexdigest()[:16]
