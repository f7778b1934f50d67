"""The key `fuzz` of a plan, which declares what a search may do to the plan's system."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Annotated, Any, Literal

from msgspec import Meta
from msgspec.structs import asdict

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import (
    OneOrMany,
    OptionCode,
    OptionError,
    Options,
    PositiveDuration,
    ScalarType,
)
from weaklink.harness.interfaces.guarantees import SafeValues, SettingRange
from weaklink.nemesis.catalog import FAULT_TYPES, PROGRAM_FAULTS, STALL

MAX_NODES = 100


def _parse_safe_values(data: list[Any] | Mapping[str, Any]) -> SafeValues:
    if isinstance(data, Mapping):
        if data.keys() != {"min", "max"}:
            raise ValueError("a range needs the keys `min` and `max`, and no others")
        return SettingRange(**data)
    if not data:
        raise ValueError("expected at least one value")
    return tuple(data)


_SafeValues = Annotated[
    SafeValues,
    ScalarType(
        "a list of values, or a range with `min` and `max`",
        {"type": ["array", "object"]},
        _parse_safe_values,
        lambda values: asdict(values) if isinstance(values, SettingRange) else list(values),
    ),
]


class LimitedFault(Options):
    """A fault that the system tolerates only to some extent.

    Attributes:
        fault: The name of the fault.
        minority_only: Whether it may affect only a minority of the replicas.
        max_clock_step: For a clock fault, how far a clock may be set forward or back.
        files: For `corrupt-file` and `io-error`, globs for the only files that may be affected.
        modes: For `corrupt-file`, the only kinds of damage.
    """

    fault: str
    minority_only: bool = False
    max_clock_step: PositiveDuration | None = None
    files: OneOrMany[str] = ()
    modes: OneOrMany[Literal["bitflip", "truncate"]] = ()

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each limit that does not apply to the fault."""
        for limit in ("max_clock_step", "files", "modes"):
            faults = sorted(name for name, fault in FAULT_TYPES.items() if limit in fault.limits)
            if getattr(self, limit) and self.fault not in faults:
                message = f"applies only to {' and '.join(faults)}"
                yield OptionError((limit,), message, OptionCode.CONFLICT)


class FuzzOptions(Options):
    """What `weaklink fuzz` may do to a program or a database without breaking its guarantees.

    Attributes:
        tolerated_faults: More faults to generate, each as a name or with its limits.
        excluded_faults: The faults not to generate in any case, each with the reason.
        excluded_features: The spellings and tasks not to use, each with the reason.
        safe_settings: The settings to vary, by their path in `system`, each with a list of values
            or `{min: ..., max: ...}`.
        cluster_sizes: The values of `nodes` to use.
    """

    tolerated_faults: tuple[str | LimitedFault, ...] = ()
    excluded_faults: Mapping[str, str] = {}
    excluded_features: Mapping[str, str] = {}
    safe_settings: Mapping[str, _SafeValues] = {}
    cluster_sizes: OneOrMany[Annotated[int, Meta(ge=1, le=MAX_NODES)]] = ()

    def list_tolerated(self) -> list[LimitedFault]:
        """Return the entries of `tolerated_faults` in their long form."""
        return [
            LimitedFault(fault=entry) if isinstance(entry, str) else entry
            for entry in self.tolerated_faults
        ]

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each unknown fault."""
        for index, entry in enumerate(self.list_tolerated()):
            path = ("tolerated_faults", index)
            if entry.fault not in PROGRAM_FAULTS:
                yield OptionError(path, _describe_unknown(entry.fault), OptionCode.UNKNOWN_NAME)
        for name in self.excluded_faults:
            if name not in (*PROGRAM_FAULTS, STALL.name):
                message = _describe_unknown(name)
                yield OptionError(("excluded_faults", name), message, OptionCode.UNKNOWN_NAME)


def _describe_unknown(name: str) -> str:
    return f"`fuzz` generates no fault {name!r}: {suggest_spelling(name, PROGRAM_FAULTS)}"


NO_FUZZ_OPTIONS = FuzzOptions()
