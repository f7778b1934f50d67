"""The `driver_options` of the process simulator."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.harness.build.test_driver_options import check_invalid_option, load_with_options
from weaklink.apps.simulation.options import ProcessSimOptions
from weaklink.harness.base.durations import MS
from weaklink.harness.base.options import OptionCode
from weaklink.harness.interfaces.driver import select_options


def test_simulator_reads_its_own_options_and_defaults(tmp_path: Path) -> None:
    plan = load_with_options(tmp_path, "latency: 3ms", "base_port: 9000", "clock_skew: 1s")
    options = select_options(ProcessSimOptions, plan.driver_options)
    assert options == ProcessSimOptions(latency=3 * MS)


@pytest.mark.parametrize("driver", ["sim", "live"])
@pytest.mark.parametrize(
    ("option", "code"),
    [
        ("start_time: tomorrow", OptionCode.INVALID_VALUE),
        ("schedule_depth: 2", OptionCode.UNSUPPORTED),
    ],
)
def test_invalid_option_is_reported_under_any_driver(
    tmp_path: Path, driver: str, option: str, code: OptionCode
) -> None:
    check_invalid_option(tmp_path, driver, option, code)
