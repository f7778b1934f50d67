"""The combinators with which a custom `Workload` schedules its operations.

The names follow Jepsen's `jepsen.generator`. docs/python.md describes them.
"""

from weaklink.harness.generator import (
    Context,
    concat,
    cycle,
    delay,
    each_process,
    each_thread,
    limit,
    mix,
    on_threads,
    once,
    phases,
    repeat,
    reserve,
    sleep,
    stagger,
    time_limit,
    until_ok,
)

__all__ = [
    "Context",
    "concat",
    "cycle",
    "delay",
    "each_process",
    "each_thread",
    "limit",
    "mix",
    "on_threads",
    "once",
    "phases",
    "repeat",
    "reserve",
    "sleep",
    "stagger",
    "time_limit",
    "until_ok",
]
