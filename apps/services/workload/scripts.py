"""Derive the scripts of a sweep from a workload's operations, and choose their values."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from random import Random
from typing import Any, NamedTuple, Protocol

from weaklink.apps.services.workload.sampler import SampledOperation
from weaklink.harness.history.op import Op

MAX_ALTERNATIVES = 4  # The most scripts for one operation.
MAX_ENUMERATED_RANGE = 100_000  # A larger range probably supplies identifiers.
SCRIPT_TIMEOUT_S = 86_400.0  # Replaces a client's timeouts, because its requests are held.


class OperationScript(NamedTuple):
    """The operations of one client.

    Attributes:
        required: An operation, preceded by its dependencies.
        reads: The read-only operations that follow, if they are eligible.
        alternative: The position of the value that a placeholder such as `{a|b}` gets.
    """

    required: tuple[str, ...]
    reads: tuple[str, ...]
    alternative: int


class ScriptedClient(Protocol):
    """A client without timeouts, which executes one script."""

    async def log_in(self, operations: Sequence[str]) -> str:
        """Log in if these operations need that, and return why it failed, or ""."""
        ...

    async def invoke(self, op: Op) -> Op: ...

    def abandon(self, op: Op) -> Op:
        """Return a running invocation with the fields that it has recorded so far."""
        ...

    async def close(self) -> None: ...


def derive_scripts(
    operations: Mapping[str, SampledOperation], read_only: Collection[str]
) -> dict[str, OperationScript]:
    """Return the scripts by name: "pay", and "pay#2" for its second alternative."""
    scripts: dict[str, OperationScript] = {}
    enabled = [name for name, operation in operations.items() if operation.weight]
    all_reads = [name for name in _add_dependencies(enabled, operations) if name in read_only]
    for name in sorted(enabled, key=lambda name: name in read_only):
        if any(name in script.reads for script in scripts.values()):
            continue
        required = _add_dependencies([name], operations)
        reads = list[str]()
        for read in all_reads:
            if read != name and operations[read].dependencies <= {*required, *reads}:
                reads.append(read)

        expressions = operations[name].expressions.values()
        count = max((len(expression.split("|")) for expression in expressions), default=1)
        for index in range(min(count, MAX_ALTERNATIVES)):
            key = f"{name}#{index + 1}" if index else name
            scripts[key] = OperationScript(required, tuple(reads), index)
    return scripts


def _add_dependencies(
    names: Sequence[str], operations: Mapping[str, SampledOperation]
) -> tuple[str, ...]:
    ordered: list[str] = []
    for name in names:
        ordered += [*_add_dependencies(sorted(operations[name].dependencies), operations), name]
    return tuple(dict.fromkeys(ordered))


class ScriptedRandom(Random):
    """A generator that steps through each range as `variation` grows. Seed it for each operation.

    Two draws from one range differ, as the accounts of a transfer must. Each operation gets the
    same draws, so a read finds the key that was written. Variation 0 skips the lowest value, which
    often has no effect.

    Args:
        alternative: If given, `choice` starts at this position in every variation.
    """

    def __init__(self, variation: int, alternative: int | None = None) -> None:
        self._variation = variation
        self._alternative = alternative
        super().__init__("")

    def seed(self, a: object = None, version: int = 2) -> None:
        super().seed(f"{self._variation}/{a}")
        self._draws = Counter[object]()

    def _count_draw(self, population: object) -> int:
        self._draws[population] += 1
        return self._draws[population] - 1

    def _draw_index(self, population: object, size: int) -> int:
        earlier = self._count_draw(population)
        if not earlier < size <= MAX_ENUMERATED_RANGE:
            return super().randrange(size)
        stride = 1 + self._variation // size % max(1, size - 1)
        return (self._variation + 1 + earlier * stride) % size

    def randrange(self, start: int, stop: int | None = None, step: int = 1) -> int:
        values = range(start) if stop is None else range(start, stop, step)
        if not values or values[MAX_ENUMERATED_RANGE:]:
            return super().randrange(start, stop, step)
        return values[self._draw_index(values, len(values))]

    def choice(self, seq: Any) -> Any:
        if not len(seq):
            return super().choice(seq)
        if self._alternative is None:
            return seq[self._draw_index(len(seq), len(seq))]
        return seq[(self._alternative + self._count_draw(repr(seq))) % len(seq)]
