"""A plan's words for the simulator."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any

from msgspec import Meta, Struct, ValidationError, convert

from weaklink.harness.base.durations import SECOND, US, Nanos, duration, moment
from weaklink.harness.base.errors import UserError

DEEPEST = 3  # The maximum schedule depth of the process simulator.


class Options(Struct, frozen=True):
    """The plan's words for the simulator, in ns. A message takes `latency` plus up to `jitter`, a
    sync half to one and a half times `fsync`. The run starts `warmup` after the nodes; they go on
    for `settle` after its end. Invariants are checked every `check_every` events, unless
    `invariants` is false. Each node's clock is true, or all through the run faster or slower by the
    share `drift`, and ahead by up to `skew`. Every `reseed`, the random streams of links, disks and
    cores begin anew. The world of programs begins at `date`; `depth` and `choices` are those of its
    schedule (harness.drivers.process_sim.scheduler)."""

    latency: Nanos = 200 * US
    jitter: Nanos = 200 * US
    fsync: Nanos = 200 * US
    warmup: Nanos = 0
    settle: Nanos = SECOND // 2
    check_every: int = 250
    invariants: bool = True
    drift: float = 0.0
    skew: Nanos = 0
    reseed: Nanos = 0
    date: Nanos | None = None
    depth: int = 0
    choices: Mapping[str, int] | None = None

    @classmethod
    def of(cls, words: Mapping[str, Any]) -> Options:
        """The options in a plan's `options`; words for the live driver are ignored. Raises
        UserError."""
        values: dict[str, Any] = {}
        try:
            for name in ("latency", "jitter", "fsync", "warmup", "settle", "skew", "reseed"):
                if name in words:
                    values[name] = duration(words[name])
            if "check_every" in words:
                name = "check_every"
                values[name] = max(1, int(words[name]))
            if "invariants" in words:
                name = "invariants"
                values[name] = convert(words[name], bool)
            if "drift" in words:
                name = "drift"
                values[name] = float(words[name])
                if not 0 <= values[name] < 1:
                    raise ValueError(f"expected a share from 0 to 1, got {words[name]!r}")
            if "date" in words:
                name = "date"
                values[name] = moment(words[name])
            if "depth" in words:
                name = "depth"
                values[name] = convert(words[name], Annotated[int, Meta(ge=0, le=DEEPEST)])
            if "choices" in words:
                name = "choices"
                values[name] = convert(words[name], dict[str, Annotated[int, Meta(ge=0)]])
        except (ValidationError, ValueError, TypeError, AttributeError) as error:
            raise UserError(f"driver_options.{name}: {error}") from error
        return cls(**values)
