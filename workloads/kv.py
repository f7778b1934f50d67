"""The `kv` workload: registers, lists and counters in one key-value store.

Each key has one type, which keeps its history fast to check. Registers are read, written and
compared-and-set with unique values. Lists receive unique elements. Counters are incremented by one,
and each increment returns the new value.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count
from random import Random
from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from weaklink.checker.bounded_staleness import BoundedStalenessChecker
from weaklink.checker.interface import Checker
from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.models.kv import KvModel
from weaklink.harness import generator as gen
from weaklink.harness.base.options import (
    Count,
    Duration,
    OptionCode,
    OptionError,
    Probability,
    dump_options,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.workload import Workload
from weaklink.workloads.checkpoint import read_through_each_node, sample_keys
from weaklink.workloads.keys import REGISTER_WRITES_PER_KEY, KeyPool
from weaklink.workloads.register import (
    FeedbackGenerator,
    ReadRoutingOptions,
    RegisterOpGenerator,
    RegisterOpMix,
    read_key,
    read_keys_on_each_node,
    route_reads,
)

REGISTER = "register"
LIST = "list"
COUNTER = "counter"
OPS_BY_KEY_TYPE = {
    REGISTER: frozenset({"read", "write", "cas"}),
    LIST: frozenset({"read", "append"}),
    COUNTER: frozenset({"read", "increment"}),
}
FORWARDED_OPTIONS = ("read_mode", "bound", "bound_versions")


class KvOptions(ReadRoutingOptions):
    """Operate on a mix of registers, lists and counters.

    Attributes:
        keys: The number of keys that are active at a time.
        kinds: The kinds of value, which are assigned to the keys in turn.
        read_ratio: The fraction of operations that are reads.
        cas_ratio: The fraction of a register's updates that are compare-and-sets.
        delete_ratio: The fraction of a register's updates that deletes replace. It is 0.2 if your
            own client defines `delete`, and `cas_ratio` is 0.
        hot_ratio: The fraction of operations that are confined to the hot keys.
        hot_keys: The number of hot keys.
        read_mode: Passed on to the system. Strong reads, the default, are checked for
            linearizability, eventual reads for monotonicity, and bounded reads for staleness.
        bound: With bounded reads, the maximum staleness in time.
        bound_versions: With bounded reads, the maximum staleness in versions.
    """

    keys: Count = 9
    kinds: Annotated[tuple[Literal["register", "list", "counter"], ...], Meta(min_length=1)] = (
        "register",
        "list",
        "counter",
    )
    read_ratio: Probability = 0.5
    cas_ratio: Probability = 0.5
    delete_ratio: Probability = 0.0
    hot_ratio: Probability = 0.0
    hot_keys: Count = 1
    read_mode: Literal["strong", "eventual", "bounded"] | UnsetType = UNSET
    bound: Duration | None = None
    bound_versions: Annotated[int, Meta(ge=0)] | None = None

    def find_errors(self) -> Iterator[OptionError]:
        if self.hot_keys > self.keys:
            message = f"expected at most {self.keys}, the number of `keys`"
            yield OptionError(("hot_keys",), message, OptionCode.OUT_OF_RANGE)
        if self.delete_ratio and self.read_mode not in (UNSET, "strong"):
            message = (
                f"cannot be combined with `read_mode: {self.read_mode}`, whose check needs each "
                "read to identify one version"
            )
            yield OptionError(("delete_ratio",), message, OptionCode.CONFLICT)
        bounds = [name for name in ("bound", "bound_versions") if getattr(self, name) is not None]
        if bounds and self.read_mode != "bounded":
            yield OptionError((bounds[0],), "requires `read_mode: bounded`", OptionCode.CONFLICT)
        if not bounds and self.read_mode == "bounded":
            message = "`bounded` requires `bound` or `bound_versions`"
            yield OptionError(("read_mode",), message, OptionCode.MISSING_KEY)


class KvOpMix(Struct, frozen=True):
    """The proportions of the generated operations.

    Attributes:
        read_ratio: The fraction of operations that are reads.
        cas_ratio: The fraction of register updates that are compare-and-sets.
        hot_ratio: The fraction of operations that are confined to the hot keys. The other
            operations choose from all keys, including the hot ones.
        hot_keys: The number of hot keys, starting from the first key.
        delete_ratio: The fraction of register updates that deletes replace.
    """

    read_ratio: float
    cas_ratio: float
    hot_ratio: float
    hot_keys: int
    delete_ratio: float


class KvOpGenerator:
    """Generates operations on random keys, according to each key's type."""

    def __init__(self, pool: KeyPool, key_types: Sequence[str], mix: KvOpMix, rng: Random) -> None:
        self._pool = pool
        self._key_types = key_types
        self._mix = mix
        self._rng = rng
        self._elements = count(1)
        register_mix = RegisterOpMix(0.0, 1 - mix.cas_ratio, mix.delete_ratio)
        self._registers = RegisterOpGenerator(pool, register_mix, rng, self._elements)

    def __call__(self, ctx: gen.Context) -> Op:
        """Return a read or an update of a random key, suited to that key's data type."""
        rng = self._rng
        mix = self._mix
        key = self._pool.choose_key(mix.hot_keys if rng.random() < mix.hot_ratio else None)
        if rng.random() < mix.read_ratio:
            return invoke("read", key=self._pool.redirect_read(key))
        key_type = self._get_type(key)
        if key_type == LIST:
            return invoke("append", next(self._elements), key=key)
        if key_type == COUNTER:
            return invoke("increment", 1, key=key)
        rng.random()  # Without this draw, the seeds of saved failures would give other operations.
        return self._registers.make_op(key)

    def on_event(self, event: Op) -> None:
        """Count an acknowledged update of any type of key, and remember the values of registers."""
        self._registers.on_event(event)

    def make_service_sequence(self) -> ServiceSequence:
        """Return the service sequence. Each of its "keys" is a tuple with a key of each type."""
        pool = self._pool
        width = len(self._key_types)

        def list_keys() -> list[tuple[int, ...]]:
            keys = pool.sample_used_keys()
            return [tuple(keys[start : start + width]) for start in range(0, len(keys), width)]

        def create_keys() -> tuple[int, ...]:
            return tuple(map(pool.create_key, range(width)))

        return ServiceSequence(
            self._check_service,
            list_keys,
            lambda keys: read_key(keys[0]),
            create_keys if pool.replaces_keys else None,
            sends_reads=self._mix.read_ratio > 0,
        )

    def _check_service(self, keys: Sequence[int]) -> ServiceSteps:
        for key in keys:
            yield from self._update_and_read(key)

    def _update_and_read(self, key: int) -> ServiceSteps:
        key_type = self._get_type(key)
        if key_type == REGISTER:
            yield from self._registers.check_service(key)
            return
        if key_type == LIST:
            yield ServiceStep(lambda: invoke("append", next(self._elements), key=key))
        else:
            yield ServiceStep(invoke("increment", 1, key=key))
        yield from read_key(key)

    def _get_type(self, key: int) -> str:
        return self._key_types[self._pool.find_slot(key) % len(self._key_types)]


def build_kv_workload(options: KvOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of reads, writes, compare-and-sets, appends and increments."""
    pool = KeyPool(options, REGISTER_WRITES_PER_KEY, rng)
    kinds = options.kinds[: options.keys]
    mix = KvOpMix(
        options.read_ratio,
        options.cas_ratio,
        options.hot_ratio,
        options.hot_keys,
        options.delete_ratio,
    )
    source = KvOpGenerator(pool, kinds, mix, rng)
    ops: Any = FeedbackGenerator(source, gen.to_generator(source))
    ops, roles = route_reads(ops, options, pool, nodes, rng)
    required_ops = frozenset[str]().union(*(OPS_BY_KEY_TYPE[kind] for kind in kinds))
    if options.delete_ratio and REGISTER in kinds:
        required_ops |= {"delete"}

    def make_checkpoint() -> gen.Generator:
        reads = [invoke("read", key=key) for key in sample_keys(pool, rng)]
        return read_through_each_node(reads, nodes)

    return Workload(
        name="kv",
        keys=options.keys,
        replaces_keys=pool.replaces_keys,
        required_operations=required_ops if mix.cas_ratio else required_ops - {"cas"},
        generator=ops,
        supports_pinned_clients=True,
        final_generator=read_keys_on_each_node(pool, nodes),
        checkpoint_reads=make_checkpoint if options.read_ratio else None,
        checkers=_select_checkers(options),
        system_options={
            name: value
            for name, value in dump_options(options).items()
            if name in FORWARDED_OPTIONS
        },
        roles=roles,
        supports_op_list=True,
        service_sequence=source.make_service_sequence(),
    )


def _select_checkers(options: KvOptions) -> dict[str, Checker]:
    """Return the checker, by name, for the consistency that `options.read_mode` guarantees."""
    if options.read_mode in (UNSET, "strong"):
        return {"linearizable": LinearizabilityChecker(KvModel())}
    checker = BoundedStalenessChecker(
        bound=options.bound,
        versions=options.bound_versions,
        monotone=options.read_mode == "eventual",
    )
    return {checker.name: checker}
