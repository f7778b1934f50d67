"""The parts of a run that are recorded if it passes or gets stuck."""

import pytest

from tests.support.builders.anomalies import AnomalyBuilder
from tests.support.builders.histories import build_history, ok_op
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO
from weaklink.harness.recording.focus import choose_focus, choose_watched_focus, is_in_windows


def make_history() -> History:
    builder = AnomalyBuilder()
    for second, f in [(1, "write"), (2, "write"), (3, "read"), (5, "write"), (40, "read")]:
        builder.add_op(0, f, 1, second * SECOND, second * SECOND + MS)
    builder.add_fault("kill", 4 * SECOND, {"state": "installed", "targets": ["n1"]})
    builder.add_op(1, "write", 1, 30 * SECOND, 31 * SECOND, INFO, error="timeout")
    return builder.build_history()


def test_last_write_before_the_first_fault_is_watched() -> None:
    assert choose_watched_focus(make_history()).time == 2 * SECOND
    assert choose_watched_focus(History([])).watched_op is None


@pytest.mark.parametrize(
    ("code", "stuck_s"),
    [
        (FindingCode.CLUSTER_STALLED, 25),
        (FindingCode.MEMBER_NOT_BACK, 25),
        (FindingCode.RECOVERED_LATE, 15),
        (FindingCode.SERVICE_STOPPED, 30),
    ],
)
def test_start_of_a_liveness_failure_and_the_stuck_state_are_recorded(
    code: FindingCode, stuck_s: int
) -> None:
    finding = code.finding("", time_ns=5 * SECOND, duration_ns=20 * SECOND, limit_ns=10 * SECOND)
    focus = choose_focus(
        make_history(), {"any": CheckResult(Verdict.INVALID, findings=(finding,))}, {}
    )
    assert focus and focus.stuck_times == (stuck_s * SECOND,)
    windows = focus.fit_windows(lambda windows: True, SECOND)
    assert is_in_windows(5 * SECOND, windows) and is_in_windows(stuck_s * SECOND, windows)


@pytest.mark.parametrize(("message", "keys"), [("n1 lost key 4", (4,)), ("entry 4, key 41", ())])
def test_keys_that_a_violation_names_are_recorded(message: str, keys: tuple[int, ...]) -> None:
    history = build_history(ok_op(0, 1, 0, "write", 1, key=4), ok_op(2, 3, 0, "write", 1, key=5))
    focus = choose_focus(history, {"any": CheckResult.invalid(Finding("rule", message))}, {})
    assert focus and focus.keys == keys
