"""The `load` workload, which measures throughput and latency with readers and writers."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import count
from random import Random
from typing import Annotated

from msgspec import UNSET, Meta, UnsetType

from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.models.register import RegisterModel
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import Count, OptionCode, OptionError, Probability
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.workload import ValueSize, Workload, WorkloadOptions, numbered_keys
from weaklink.workloads.register import read_key


class _LoadOpGenerator:
    """Generates operations on keys 1 to `key_count`, with unique, increasing values."""

    def __init__(self, key_count: int, rng: Random) -> None:
        self._key_count = key_count
        self._rng = rng
        self._values = count(1)

    def read(self, ctx: gen.Context) -> Op:
        """Return a read of a random key."""
        return invoke("read", key=self._random_key())

    def write(self, ctx: gen.Context) -> Op:
        """Return a write to a random key."""
        return invoke("write", next(self._values), key=self._random_key())

    def mix_ops(self, read_ratio: float) -> Callable[[gen.Context], Op]:
        """Return a function that generates a read with probability `read_ratio`, else a write."""
        return lambda ctx: self.read(ctx) if self._rng.random() < read_ratio else self.write(ctx)

    def write_and_read(self, key: int) -> ServiceSteps:
        yield ServiceStep(lambda: invoke("write", next(self._values), key=key))
        yield from read_key(key)

    def _random_key(self) -> int:
        return 1 + int(self._rng.random() * self._key_count)


class LoadOptions(WorkloadOptions):
    """Put registers under load, to measure throughput and latency. There are no final reads.

    Attributes:
        keys: The number of registers.
        writers: The number of clients that only write. The other clients only read.
        write_rate: The writes per second of all writers together. 0, the default, is unlimited.
        read_ratio: Make every client both read and write, with this fraction of reads.
        value_size: The size of each written value, such as `100KB`. The history still has only its
            number.
    """

    keys: Count = 1
    writers: Annotated[int, Meta(ge=0)] | UnsetType = UNSET
    write_rate: Annotated[float, Meta(ge=0)] | UnsetType = UNSET
    read_ratio: Probability | UnsetType = UNSET
    value_size: ValueSize = 0

    def find_errors(self) -> Iterator[OptionError]:
        if self.writers and self.read_ratio is not UNSET:
            yield OptionError(
                ("writers",), "cannot be combined with `read_ratio`", OptionCode.CONFLICT
            )
        if self.write_rate is not UNSET and self.writers is UNSET:
            yield OptionError(("write_rate",), "requires `writers`", OptionCode.MISSING_KEY)


def build_load_workload(options: LoadOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload that puts registers under load."""
    source = _LoadOpGenerator(options.keys, rng)
    if options.read_ratio is not UNSET:
        ops = gen.to_generator(source.mix_ops(options.read_ratio))
    elif options.writers:
        writes = gen.to_generator(source.write)
        if options.write_rate:
            writes = gen.stagger(round(SECOND / options.write_rate), writes, rng)
        ops = gen.reserve(options.writers, writes, gen.to_generator(source.read))
    else:
        ops = gen.to_generator(source.read)

    keys = partial(numbered_keys, options.keys)
    sequence = ServiceSequence(read_key, keys)
    if options.writers or options.read_ratio not in (UNSET, 1):
        sequence = ServiceSequence(source.write_and_read, keys, read_key)
    return Workload(
        name="load",
        required_operations=frozenset({"read", "write"}),
        generator=ops,
        final_generator=None,
        checkers={"linearizable": LinearizabilityChecker(RegisterModel())},
        supports_op_list=True,
        supports_pinned_clients=True,
        service_sequence=sequence,
        value_size=options.value_size,
    )
