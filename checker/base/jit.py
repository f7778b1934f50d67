"""One source, two speeds: a kernel runs as plain Python until machine code pays.

A *kernel* is an ordinary function over NumPy arrays, whole numbers and named tuples of these. It
may call other such functions, its *parts*. Neither has a decorator, and only this file knows Numba.

Whoever calls a kernel says how much *work* the call is: about how many microseconds plain Python
takes for it, estimated from the size of the input and never from a clock. There is one rule:
machine code is used once Python has spent as much as it costs to get that code. That is COMPILING
the first time on a machine, and LOADING after that, which all kernels pay together. Towards
COMPILING also counts what earlier processes would have saved with the code.

WEAKLINK_COMPILE=always or =never in the environment takes the place of the rule. Within a process,
set `MODE`.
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

from weaklink.checker.base.budget import compiling

Kernel = Callable[..., Any]

LOADING = 400_000  # microseconds to import Numba and to load code that is on disk
COMPILING = 5_000_000  # microseconds to compile a kernel
MODE = os.environ.get("WEAKLINK_COMPILE", "")

_work: Counter[Kernel | None] = Counter()  # what Python has spent in this process, by kernel
_in_use: set[Kernel] = set()  # the kernels that have machine code in this process
_one_at_a_time = threading.Lock()


def compiled(kernel: Kernel, work: int) -> Kernel:
    """The kernel for a call of so much work: as machine code if that pays, else as plain Python."""
    return machine_code(kernel) if pays(kernel, work) else _plain(kernel)


def pays(kernel: Kernel, work: int) -> bool:
    """Whether machine code pays for a call of so much work. If not, Python is taken to do the work,
    with this kernel or in any other way."""
    if MODE in ("always", "never"):
        return MODE == "always"
    if kernel in _in_use:
        return True
    _work[kernel] += work
    if _work.total() < LOADING:
        return False
    return _is_on_disk(kernel) or _work[kernel] + _earlier_work(kernel) >= COMPILING


def may_pay(work: int) -> bool:
    """False if no kernel's machine code pays yet; Python is then taken to do the work. Ask this
    before you import a kernel, so that a small check does not even wait for NumPy."""
    if MODE in ("always", "never"):
        return MODE == "always"
    if _in_use or _work.total() + work >= LOADING:
        return True
    _work[None] += work
    return False


@cache
def machine_code(kernel: Kernel) -> Kernel:
    """The kernel as machine code, whether that pays or not. It is loaded or compiled when it is
    called, once for each combination of the arguments' types."""
    code: Kernel | None = None

    def call(*arguments: Any) -> Any:
        nonlocal code
        if code is not None:
            try:
                return code(*arguments)
            except TypeError:
                pass  # this code is for arguments of other types
        _root()  # while we are still in the working folder
        with _one_at_a_time, _without_local_settings():
            code = _code(kernel, _types(arguments))
        _in_use.add(kernel)
        return code(*arguments)

    return call


@cache
def _plain(kernel: Kernel) -> Kernel:
    """The kernel as plain Python. Numbers wrap around in silence, as they do in machine code."""
    import numpy as np

    return lambda *arguments: np.errstate(over="ignore")(kernel)(*arguments)


# Compiling.


def _types(arguments: tuple[Any, ...]) -> tuple[Any, ...]:
    """Numba's types of the arguments. Every whole number is an int64, so that none is cut short."""
    import numba
    import numpy as np

    typeof: Any = numba.typeof
    return tuple(numba.int64 if isinstance(a, int | np.integer) else typeof(a) for a in arguments)


@cache
def _code(kernel: Kernel, types: tuple[Any, ...]) -> Kernel:
    """The kernel's machine code for arguments of these types: from disk, or compiled and saved.

    Each combination of types has its own folder. So processes that compile at the same time write
    the same files, each of which Numba puts in place whole."""
    import numba

    for part in _reached(kernel)[0]:
        _register(part)
    njit: Callable[..., Callable[[Kernel], Kernel]] = numba.njit
    home = _folder(kernel)
    if home is not None:
        folder = home / _digest(numba.__version__, *map(str, types))
        config: Any = numba.config
        was, config.CACHE_DIR = config.CACHE_DIR, str(folder)
        try:
            with compiling(is_long=not _has_code(folder)):
                return njit(types, cache=True)(kernel)
        except Exception:  # a damaged file may raise anything, and a disk may be full
            shutil.rmtree(folder, ignore_errors=True)
        finally:
            config.CACHE_DIR = was
    with compiling():
        return njit(types)(kernel)


@cache
def _register(part: Kernel) -> None:
    """Let machine code call a part. Its code is copied into the caller's, since Numba counts
    references to every array that a call passes. With calls, a search takes twice as long."""
    from numba.extending import register_jitable

    register_jitable(forceinline=True)(part)


def _without_local_settings() -> Any:
    """Numba obeys a file in the working folder, which may be a stranger's and can name code to run.
    Where there is such a file, we leave the folder while Numba works."""
    return chdir(os.sep) if os.path.exists(".numba_config.yaml") else nullcontext()


# Keeping machine code on disk.


@cache
def _is_on_disk(kernel: Kernel) -> bool:
    folder = _folder(kernel)
    return folder is not None and _has_code(folder)


@cache
def _earlier_work(kernel: Kernel) -> int:
    """What earlier processes would have saved if the kernel's code had been on disk."""
    with suppress(OSError, ValueError):
        if folder := _folder(kernel):
            return sum(map(int, (folder / "work").read_text().split()))
    return 0


@atexit.register
def _keep_work() -> None:
    for kernel, work in _work.items():
        if kernel and work > LOADING and kernel not in _in_use and (folder := _folder(kernel)):
            with suppress(OSError):
                folder.mkdir(exist_ok=True)
                with (folder / "work").open("a") as file:
                    file.write(f"{work - LOADING}\n")


def _has_code(folder: Path) -> bool:
    return any(folder.rglob("*.nbc"))


def _folder(kernel: Kernel) -> Path | None:
    """Where a kernel's code is kept. Numba notices only a change to the kernel's own file, so the
    folder is named after everything that the kernel reaches."""
    root = _root()
    return root and root / f"{kernel.__name__}-{_reached(kernel)[1]}"


@cache
def _root() -> Path | None:
    """The first place that we can write to and nobody else can, since what is kept there is run:
    in NUMBA_CACHE_DIR, beside the sources, or in the user's cache. None if there is none."""
    from weaklink.harness.base.permissions import is_private

    user = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    given = os.environ.get("NUMBA_CACHE_DIR", "")
    for parent in (
        given and os.path.abspath(given),
        str(Path(__file__).with_name("__pycache__")),
        user,
    ):
        root = Path(parent, "weaklink-kernels")
        with suppress(OSError):
            if root.is_absolute():
                root.mkdir(mode=0o700, parents=True, exist_ok=True)
                tempfile.TemporaryFile(dir=root).close()
                if is_private(str(root)):
                    return root
    return None


@cache
def _reached(kernel: Kernel) -> tuple[list[Kernel], str]:
    """The kernel's parts, and a digest of its and their source files and constants."""
    functions, facts = [kernel], [sys.version]
    for function in functions:
        for value in _named_by(function):
            if not isinstance(value, FunctionType):
                facts.append(repr(getattr(value, "_fields", value)))
            elif value not in functions:
                functions.append(value)
    files = {__file__, *(function.__code__.co_filename for function in functions)}
    return functions[1:], _digest(
        *facts, *(Path(file).read_text("utf-8") for file in sorted(files))
    )


def _named_by(function: Kernel) -> Iterator[Any]:
    """The global values that a function names, directly or as members of our own modules."""
    names = function.__code__.co_names
    spaces = [function.__globals__]
    for space in spaces:
        for value in (space[name] for name in names if name in space):
            if not isinstance(value, ModuleType):
                yield value
            elif space is spaces[0] and value.__name__.startswith("weaklink."):
                spaces.append(vars(value))


def _digest(*texts: str) -> str:
    return sha256("\n".join(texts).encode()).hexdigest()[:16]
