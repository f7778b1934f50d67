"""The marks that applications add to a run's page."""

from __future__ import annotations

from pathlib import Path

from tests.support.run_page import read_page_data, write_page
from tests.unit.harness.report.page.test_run_page import write_files
from weaklink.apps.intercept.steps import Step, StepEvent, StepKind
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, WATCH, Op


def test_intercepted_step_is_marked_on_the_lane_of_its_sender(tmp_path: Path) -> None:
    event = StepEvent(Step("api", "db", "COMMIT"), next(iter(StepKind)), 1).to_op()
    write_files(tmp_path, {"api1/node.log": ""})
    history = History([Op(0, 5, WATCH, INFO, event.f, event.value)])
    (mark,) = read_page_data(write_page(tmp_path, history)).marks
    assert (mark.time, mark.lane, mark.text) == (5, "api1", "sends COMMIT to db")
