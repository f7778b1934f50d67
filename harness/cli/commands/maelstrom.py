"""`weaklink maelstrom test`: Maelstrom's own command line, made into a plan."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from functools import partial
from importlib import import_module
from pathlib import Path
from threading import Thread
from typing import Any

from msgspec import Struct
from msgspec.structs import fields, replace

from weaklink.harness.base.durations import SECOND, typed
from weaklink.harness.base.errors import PlanError, SourceLocation, ValidationIssue, nearest
from weaklink.harness.base.exit_codes import worst_across
from weaklink.harness.base.options import OptionCode, format_path, options_type
from weaklink.harness.cli.commands import run
from weaklink.harness.cli.legacy_results import convert_signatures, has_same_components
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.plan.schema import Named, Plan, Thresholds
from weaklink.harness.runner import build, plan_loader
from weaklink.harness.runner.repro_command import program
from weaklink.workloads.maelstrom import MAELSTROM

FAULTS: Mapping[str, Mapping[str, Any]] = {  # what --nemesis may name, as plans have it
    "partition": {"fault": "partition", "targets": ["one", "majority", "majorities-ring"]},
    "one-way": {"fault": "partition", "targets": "one-way"},
    "ring": {"fault": "partition", "targets": "majorities-ring"},
    "kill": {"fault": "kill", "targets": ["one", "minority", "all"]},
    "pause": {"fault": "pause", "targets": ["one", "minority", "all"]},
    "slow": {"fault": "packet", "delay": "500ms", "jitter": "200ms", "clients": False},
    "lossy": {"fault": "packet", "loss": 0.2, "clients": False},
    "double": {"fault": "packet", "duplicate": 0.5, "clients": False},
}
# Flags by the field of the plan that they set, where it has another name.
FIELDS = {
    "workload.name": "workload",
    "workload.keys": "key-count",
    "workload.max_txn_length": "max-txn-length",
    "workload.max_writes_per_key": "max-writes-per-key",
    "workload.level": "consistency-models",
}


class Flags(Struct, frozen=True, kw_only=True):
    """What was typed; None: not given. `args` go to the program."""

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
    results: Path = Path("results")
    args: tuple[str, ...] = ()


def carry_out(flags: Flags, *, json: bool) -> int:
    """Run the plan that the flags stand for; the exit code."""
    plan = plan_of(flags)
    # What draws takes long to import: meanwhile the nodes start.
    Thread(target=import_module, args=["matplotlib.figure"], daemon=True).start()
    convert_signatures(flags.results, partial(has_same_components, others=[plan]))
    outcomes = []
    try:
        for seed in range(flags.seed, flags.seed + flags.test_count):
            again = command(replace(flags, seed=seed, test_count=1))
            run_flags = plan_loader.Flags(results=flags.results)
            outcomes.append(run.one(replace(plan, seed=seed), run_flags, json=json, command=again))
    finally:
        run.finish(outcomes, flags.results, None)
    return worst_across([outcome.exit for outcome in outcomes])


def plan_of(flags: Flags) -> Plan:
    """The plan. Raises PlanError that names the flags that are wrong."""
    mistakes: list[ValidationIssue] = []

    def read(flag: str, make: Any, value: Any, default: Any) -> Any:
        try:
            return make(value)
        except (ValueError, KeyError) as error:
            location = SourceLocation(f"--{flag} {value}")
            mistakes.append(ValidationIssue(location, "", error.args[0], OptionCode.INVALID_VALUE))
            return default

    declared = options_type(MAELSTROM[flags.workload]) if flags.workload in MAELSTROM else None
    known = declared.__struct_fields__ if declared else ()
    faults = [name.strip() for name in flags.nemesis.split(",") if name.strip()]
    plan = Plan(
        name=f"maelstrom-{flags.workload}",
        title=f"{flags.workload}: {Path(flags.bin).name}",
        system=Named(
            "maelstrom",
            {
                "bin": flags.bin,
                "args": list(flags.args),
                "latency": f"{flags.latency:g}ms",
                "latency_dist": flags.latency_dist,
            },
        ),
        workload=Named(
            flags.workload,
            {
                option: value
                for option, value in (
                    ("keys", flags.key_count),
                    ("max_txn_length", flags.max_txn_length),
                    ("max_writes_per_key", flags.max_writes_per_key),
                    ("level", flags.consistency_models),
                    ("topology", flags.topology),
                    ("availability", _number_or_text(flags.availability)),
                )
                if value is not None and option in known  # as there, others have no effect
            },
        ),
        driver=DriverMode.LIVE,
        nodes=flags.node_count,
        concurrency=read("concurrency", lambda text: _clients(text, flags), flags.concurrency, 1),
        rate=flags.rate,
        time_limit=read("time-limit", typed, flags.time_limit, SECOND),
        recovery_time=0,  # the workloads see to it
        nemesis=tuple(
            read("nemesis", lambda name: _fault(name, flags.node_count), fault, None)
            for fault in faults
        ),
        nemesis_interval=read("nemesis-interval", typed, flags.nemesis_interval, SECOND),
        thresholds=Thresholds(min_ok_ops=1, reads_per_node=0, min_ok_ops_during_faults=0),
    )
    if not mistakes:
        mistakes = [
            ValidationIssue(SourceLocation(_flag(format_path(it.path))), "", it.message, it.code)
            for it in build.validate(plan)
        ]
    if mistakes:
        raise PlanError(mistakes)
    return plan


def _number_or_text(text: str | None) -> float | str | None:
    try:
        return None if text is None else float(text)
    except ValueError:
        return text


def _clients(text: str, flags: Flags) -> int:
    """As Jepsen has it: a number, or "4n", so many for each node."""
    if not (match := re.fullmatch(r"([1-9]\d{0,3})(n?)", text)):
        raise ValueError('expected a number, or one for each node, such as "2n"')
    return int(match[1]) * (flags.node_count if match[2] else 1)


def _fault(name: str, nodes: int) -> Named:
    if name not in FAULTS:
        raise ValueError(f"unknown fault: {nearest(name, set(FAULTS))}")
    options = dict(FAULTS[name])
    if name == "partition" and nodes == 2:
        options["targets"] = "one"  # two can be parted in this way alone
    return Named(options.pop("fault"), options)


def _flag(field: str) -> str:
    name = FIELDS.get(field, field.rpartition(".")[2].replace("_", "-"))
    known = {field.name.replace("_", "-") for field in fields(Flags)}
    return f"--{name}" if name in known else field


def command(flags: Flags) -> str:
    """What to type for these flags."""
    words = [program(), "maelstrom", "test"]
    for field in fields(Flags):
        value = getattr(flags, field.name)
        if field.name == "args" or (value == field.default and field.name != "seed"):
            continue
        words.append(f"--{field.name.replace('_', '-')}")
        words += [] if value is True else [str(value)]
    return shlex.join([*words, *(["--", *flags.args] if flags.args else [])])
