"""Translate the flags of Maelstrom's `test` command into a plan."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from msgspec import Struct
from msgspec.structs import fields

from weaklink.harness.base.durations import SECOND, parse_duration_flag
from weaklink.harness.base.errors import (
    PlanError,
    SourceLocation,
    ValidationIssue,
    suggest_spelling,
)
from weaklink.harness.base.options import OptionCode, format_path, options_type
from weaklink.harness.build.plan_builder import find_plan_errors
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.schema import ComponentSpec, Plan, Thresholds
from weaklink.harness.results.repro_command import executable_name
from weaklink.workloads import MAELSTROM_PREFIX, REGISTRY

FAULT_BY_NEMESIS: Mapping[str, Mapping[str, Any]] = {  # The values of --nemesis.
    "partition": {
        "fault": "partition",
        "targets": {"one_of": ["one", "majority", "majorities-ring"]},
    },
    "one-way": {"fault": "partition", "targets": "one-way"},
    "ring": {"fault": "partition", "targets": "majorities-ring"},
    "kill": {"fault": "kill", "targets": {"one_of": ["one", "minority", "all"]}},
    "pause": {"fault": "pause", "targets": {"one_of": ["one", "minority", "all"]}},
    "slow": {"fault": "packet", "delay": "500ms", "jitter": "200ms", "clients": False},
    "lossy": {"fault": "packet", "loss": 0.2, "clients": False},
    "double": {"fault": "packet", "duplicate": 0.5, "clients": False},
}
# The flag that sets a plan field, for those whose names differ.
FLAG_BY_PLAN_FIELD = {
    "workload.keys": "key-count",
    "workload.max_txn_length": "max-txn-length",
    "workload.max_writes_per_key": "max-writes-per-key",
    "workload.level": "consistency-models",
}


class MaelstromFlags(Struct, frozen=True, kw_only=True):
    """The flags of `maelstrom test`. None means not given; `args` are passed to the program."""

    workload: str = "lin-kv"
    bin: str
    node_count: int = 5
    time_limit: str = "60"
    rate: float = 5.0
    concurrency: str = "1n"
    latency: float = 0.0
    latency_dist: str = "constant"
    nemesis: str = ""
    nemesis_interval: str = "10"
    availability: str | None = None
    consistency_models: str | None = None
    key_count: int | None = None
    max_txn_length: int | None = None
    max_writes_per_key: int | None = None
    topology: str | None = None
    log_stderr: bool = False
    log_net_send: bool = False
    log_net_recv: bool = False
    test_count: int = 1
    seed: int = 0
    results_dir: Path = Path("results")
    args: tuple[str, ...] = ()


def plan_from_flags(flags: MaelstromFlags) -> Plan:
    """Translate Maelstrom's command-line flags into a validated Weaklink plan.

    Raises:
        PlanError: If a flag is invalid. The error names the flag.
    """
    issues: list[ValidationIssue] = []

    def parse_flag(flag: str, parse: Any, value: Any, default: Any) -> Any:
        try:
            return parse(value)
        except (ValueError, KeyError) as error:
            location = SourceLocation(f"--{flag} {value}")
            issues.append(ValidationIssue(location, "", error.args[0], OptionCode.INVALID_VALUE))
            return default

    faults = [name.strip() for name in flags.nemesis.split(",") if name.strip()]
    plan = Plan(
        name=f"maelstrom-{flags.workload}",
        title=f"{flags.workload}: {Path(flags.bin).name}",
        system=ComponentSpec(
            "maelstrom",
            {
                "bin": flags.bin,
                "args": list(flags.args),
                "latency": f"{flags.latency:g}ms",
                "latency_dist": flags.latency_dist,
            },
        ),
        workload=_workload_from_flags(flags),
        driver=DriverMode.LIVE,
        nodes=flags.node_count,
        concurrency=parse_flag(
            "concurrency", lambda text: _parse_concurrency(text, flags), flags.concurrency, 1
        ),
        rate=flags.rate,
        time_limit=parse_flag("time-limit", parse_duration_flag, flags.time_limit, SECOND),
        recovery_time=0,  # The workloads wait for recovery themselves.
        nemesis=tuple(
            parse_flag("nemesis", lambda name: _parse_nemesis(name, flags.node_count), fault, None)
            for fault in faults
        ),
        nemesis_interval=parse_flag(
            "nemesis-interval", parse_duration_flag, flags.nemesis_interval, SECOND
        ),
        thresholds=Thresholds(min_ok_ops=1, reads_per_node=0, min_ok_ops_during_faults=0),
    )
    if not issues:
        issues = [
            ValidationIssue(
                SourceLocation(_flag_for_field(format_path(option_error.path))),
                "",
                option_error.message,
                option_error.code,
            )
            for option_error in find_plan_errors(plan)
        ]
    if issues:
        raise PlanError(issues)
    return plan


def _workload_from_flags(flags: MaelstromFlags) -> ComponentSpec:
    """Return the plan's workload. Like Maelstrom, ignore the flags that it does not use."""
    workload_name = MAELSTROM_PREFIX + flags.workload
    if workload_name not in REGISTRY:
        known_names = [
            name.removeprefix(MAELSTROM_PREFIX)
            for name in REGISTRY
            if name.startswith(MAELSTROM_PREFIX)
        ]
        hint = suggest_spelling(flags.workload, known_names)
        message = f"unknown workload {flags.workload!r}: {hint}"
        location = SourceLocation("--workload")
        raise PlanError([ValidationIssue(location, "", message, OptionCode.UNKNOWN_NAME)])

    options_class = options_type(REGISTRY[workload_name])
    known_options = options_class.__struct_fields__ if options_class else ()
    values = {
        "keys": flags.key_count,
        "max_txn_length": flags.max_txn_length,
        "max_writes_per_key": flags.max_writes_per_key,
        "level": flags.consistency_models,
        "topology": flags.topology,
        "availability": _parse_float_or_keep(flags.availability),
    }
    options = {
        name: value for name, value in values.items() if value is not None and name in known_options
    }
    return ComponentSpec(workload_name, options)


def _parse_float_or_keep(text: str | None) -> float | str | None:
    """Convert `text` to a float if it is a number, and otherwise return it unchanged."""
    try:
        return None if text is None else float(text)
    except ValueError:
        return text


def _parse_concurrency(text: str, flags: MaelstromFlags) -> int:
    """Parse a client count in Jepsen's notation: "4" in total, or "4n" for 4 per node."""
    if not (match := re.fullmatch(r"([1-9]\d{0,3})(n?)", text)):
        raise ValueError('expected a number of clients, or a number per node such as "2n"')
    return int(match[1]) * (flags.node_count if match[2] else 1)


def _parse_nemesis(name: str, node_count: int) -> ComponentSpec:
    """Convert one value of Maelstrom's `--nemesis` flag to a fault entry of a plan."""
    if name not in FAULT_BY_NEMESIS:
        raise ValueError(f"unknown fault: {suggest_spelling(name, set(FAULT_BY_NEMESIS))}")
    options = dict(FAULT_BY_NEMESIS[name])
    if name == "partition" and node_count == 2:
        options["targets"] = "one"  # The only way to partition two nodes.
    return ComponentSpec(options.pop("fault"), options)


def _flag_for_field(field: str) -> str:
    """Return the Maelstrom flag that sets a plan field, or `field` itself if there is none."""
    name = FLAG_BY_PLAN_FIELD.get(field, field.rpartition(".")[2].replace("_", "-"))
    known_flags = {field.name.replace("_", "-") for field in fields(MaelstromFlags)}
    return f"--{name}" if name in known_flags else field


def format_maelstrom_command(flags: MaelstromFlags) -> str:
    """Return the shell command that reproduces a run with these flags."""
    argv = [executable_name(), "maelstrom", "test"]
    for field in fields(MaelstromFlags):
        value = getattr(flags, field.name)
        if field.name == "args" or (value == field.default and field.name != "seed"):
            continue
        argv.append(f"--{field.name.replace('_', '-')}")
        if value is not True:
            argv.append(str(value))
    if flags.args:
        argv += ["--", *flags.args]
    return shlex.join(argv)
