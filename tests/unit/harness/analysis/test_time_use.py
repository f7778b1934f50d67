"""The division of a run's time agrees with classifying each of its seconds."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from weaklink.harness.analysis.time_use import TimeUse, divide_run_clock
from weaklink.harness.base.durations import SECOND
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, INVOKE, NEMESIS, OK, Op

TIME_LIMIT_S = 20
END_S = 50


def make_history(responses: range, faults: list[tuple[int, int, bool]]) -> History:
    """Return a history with reads at `responses`, and faults as `(start, end, is_applied)`."""
    events = []
    for second in responses:
        events += [(second, 0, INVOKE, "read", None), (second, 0, OK, "read", 1)]
    for index, (start, end, is_applied) in enumerate(faults):
        request = {"package": f"kill-{index}"}
        for second, name, state in ((start, "kill", "installed"), (end, "start", "healed")):
            report = {**request, "fault": "kill", "state": state if is_applied else "skipped"}
            events += [(second, NEMESIS, INFO, name, value) for value in (request, report)]
    events.sort(key=lambda event: event[0])
    return History(
        [
            Op(index=index, time=second * SECOND, process=process, type=kind, f=name, value=value)
            for index, (second, process, kind, name, value) in enumerate(events)
        ]
    )


@pytest.mark.slow
def test_division_agrees_with_a_count_of_seconds() -> None:
    rng = Random(0)
    for _ in range(300):
        responses = range(rng.randrange(6), rng.randrange(10, 40))
        starts = rng.sample(range(20), rng.randrange(4))
        faults = [(start, start + rng.randrange(1, 15), rng.random() < 0.7) for start in starts]
        awaits_startup = rng.random() < 0.5
        delay = responses[0] if awaits_startup and responses[0] > 1 else 0

        expected = Counter[str]()
        for second in range(END_S):
            if second < responses[0]:
                expected["start_s"] += 1
            elif second - delay >= TIME_LIMIT_S or second >= responses[-1]:
                expected["recovery_s"] += 1
            elif any(is_applied and second < end for _, end, is_applied in faults):
                expected["faults_s"] += 1
            else:
                expected["fault_free_s"] += 1

        history = make_history(responses, faults)
        assert TimeUse(**expected) == divide_run_clock(
            history, TIME_LIMIT_S * SECOND, END_S * SECOND, awaits_startup=awaits_startup
        )


def test_faults_do_not_count_if_the_system_never_served() -> None:
    history = make_history(range(0), [(1, 9, True)])
    time_use = divide_run_clock(history, 10 * SECOND, 15 * SECOND, awaits_startup=True)
    assert time_use == TimeUse(start_s=15)


def test_description_omits_empty_parts() -> None:
    assert TimeUse(faults_s=30, start_s=10).describe() == (
        "time: 75% under the workload with faults scheduled, 25% start"
    )
