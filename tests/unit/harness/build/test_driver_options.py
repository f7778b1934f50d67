"""A plan's `driver_options`: validation, and what each driver reads."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.options import OptionCode
from weaklink.harness.build.build import load_plan
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.sim.options import SimOptions
from weaklink.harness.interfaces.driver import select_options
from weaklink.harness.plan.schema import Plan

FIRST_OPTION_LINE = 5


def load_with_options(
    directory: Path, *options: str, system: str = "toy", driver: str = "sim"
) -> Plan:
    lines = [f"system: {system}", "workload: register", f"driver: {driver}", "driver_options:"]
    path = directory / "plan.yaml"
    path.write_text("\n".join([*lines, *(f"  {option}" for option in options)]))
    return load_plan(path)


def test_each_driver_reads_its_own_options_and_defaults(tmp_path: Path) -> None:
    options = load_with_options(
        tmp_path, "latency: 3ms", "base_port: 9000", "clock_skew: 1s"
    ).driver_options
    assert select_options(SimOptions, options) == SimOptions(latency=3 * MS, clock_skew=SECOND)
    assert select_options(LiveOptions, options) == LiveOptions(base_port=9000)


def check_invalid_option(tmp_path: Path, driver: str, option: str, code: OptionCode) -> None:
    with pytest.raises(PlanError) as raised:
        load_with_options(tmp_path, "warmup: 1s", option, driver=driver)
    (issue,) = raised.value.issues
    assert issue.code == code
    assert issue.location.line == FIRST_OPTION_LINE + 1


@pytest.mark.parametrize("driver", ["sim", "live"])
@pytest.mark.parametrize(
    ("option", "code"),
    [
        ("latancy: 1ms", OptionCode.UNKNOWN_KEY),
        ("invariants: maybe", OptionCode.WRONG_TYPE),
        ("clock_drift: 1", OptionCode.OUT_OF_RANGE),
        ("network: 10.0.0.0/30", OptionCode.INVALID_VALUE),
        ("base_port: 65535", OptionCode.OUT_OF_RANGE),
        ("disk_backend: lazyfs", OptionCode.INVALID_VALUE),
    ],
)
def test_invalid_option_is_reported_at_its_line_under_any_driver(
    tmp_path: Path, driver: str, option: str, code: OptionCode
) -> None:
    check_invalid_option(tmp_path, driver, option, code)
