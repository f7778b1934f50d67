"""Interpreter settings for the processes that Weaklink owns."""

from __future__ import annotations

import atexit
import gc
import os
import sys


def tune_interpreter() -> None:
    """Reduce the cost of imports and of exiting. Call this before importing anything large.

    The settings affect the whole process, so library code must not call this.
    """
    # Weaklink uses no linear algebra. Importing NumPy would start a spinning thread for each CPU.
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
    # Modules and histories are long-lived, so frequent collections would find little garbage.
    gc.set_threshold(20_000, 20, 20)
    # Otherwise the interpreter traverses all objects several times while it exits.
    atexit.register(gc.freeze)
    skip_httpx_command_line()


def skip_httpx_command_line() -> None:
    """Keep httpx from importing its optional command line, which loads Rich and Pygments.

    httpx treats the resulting ImportError as a missing extra.
    """
    sys.modules.setdefault("httpx._main", None)  # type: ignore[arg-type]
