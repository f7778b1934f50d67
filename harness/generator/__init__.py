"""Generators: immutable, composable values that decide which operation comes next.

    phases(
        time_limit(20 * SECOND, any(clients(stagger(10 * MS, mix([read, write], rng), rng)),
                                    nemesis(cycle([sleep(5 * SECOND), start, ...])))),
        nemesis(stop),
        sleep(5 * SECOND),
        clients(final_reads),
    )

The names follow Jepsen's `jepsen.generator`. The combinators also accept an Op (emitted once), a
function of the context (called for each op), an iterable (each element in turn) and None (no ops).
"""

from weaklink.harness.generator.base import (
    FOREVER,
    NOTHING,
    PENDING,
    Context,
    Generator,
    GeneratorLike,
    GeneratorStep,
    LazyList,
    Pending,
    fill_in_op,
    sequence,
    to_generator,
)
from weaklink.harness.generator.pinned_clients import with_pinned_clients
from weaklink.harness.generator.recovery import until_recovered
from weaklink.harness.generator.threads import (
    any_of as any,
    clients,
    concurrent,
    each_process,
    each_thread,
    flip_flop,
    mix,
    nemesis,
    on_threads,
    reserve,
    sequential,
)
from weaklink.harness.generator.timing import (
    at_times,
    bursts,
    cycle_times,
    delay,
    sleep,
    stagger,
    stoppable,
    synchronize,
    time_limit,
    timetable,
    until,
    when,
)
from weaklink.harness.generator.transforms import (
    check_op,
    cycle,
    f_map,
    filter_ops as filter,
    limit,
    log,
    map_ops as map,
    once,
    process_limit,
    repeat,
    retry,
    trace,
    until_ok,
    validate,
)


def concat(*sources: GeneratorLike) -> Generator:
    """Run each source once the previous one is exhausted, even if its ops are still pending."""
    return sequence(sources)


def phases(*sources: GeneratorLike) -> Generator:
    """Run each source once all ops of the previous one have completed."""
    return sequence([synchronize(source) for source in sources])


def then(first: GeneratorLike, second: GeneratorLike) -> Generator:
    """Run `first`, wait for all its ops to complete, and then run `second`."""
    return sequence([first, synchronize(second)])


__all__ = [
    "FOREVER",
    "NOTHING",
    "PENDING",
    "Context",
    "Generator",
    "GeneratorLike",
    "GeneratorStep",
    "LazyList",
    "Pending",
    "any",
    "at_times",
    "bursts",
    "check_op",
    "clients",
    "concat",
    "concurrent",
    "cycle",
    "cycle_times",
    "delay",
    "each_process",
    "each_thread",
    "f_map",
    "fill_in_op",
    "filter",
    "flip_flop",
    "limit",
    "log",
    "map",
    "mix",
    "nemesis",
    "on_threads",
    "once",
    "phases",
    "process_limit",
    "repeat",
    "reserve",
    "retry",
    "sequence",
    "sequential",
    "sleep",
    "stagger",
    "stoppable",
    "synchronize",
    "then",
    "time_limit",
    "timetable",
    "to_generator",
    "trace",
    "until",
    "until_ok",
    "until_recovered",
    "validate",
    "when",
    "with_pinned_clients",
]
