"""Run the scheduler against a model that knows what each fault really does."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from random import Random

import pytest
from msgspec.structs import replace

from apps.tests.support.sweep_findings import make_case
from tests.support.seeds import Seeds
from weaklink.apps.sweep.effects.records import ChangeKind, RowChange, TableChange, TableKey
from weaklink.apps.sweep.model import ScenarioModel
from weaklink.apps.sweep.observations import ScenarioObservations
from weaklink.apps.sweep.scheduler import REFERENCE_RUNS, VALUE_CONTROLS, CaseScheduler, SweepTask
from weaklink.apps.sweep.session_spec import (
    CaseRecord,
    ClientReply,
    ControlSpec,
    RecordedRequest,
    RequestId,
    RequestObservation,
    ScenarioRecording,
    StartMode,
)
from weaklink.apps.sweep.sweep_cases import SweepCase, SweepStatus, SweepTargets
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_OK
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.results.run_result import RunResult

ORDER = RequestId("test", "POST /orders")
REFUND = RequestId("test", "POST /refunds")
ROW = TableKey("db", "orders", ChangeKind.INSERT)
CHARGE = TableKey("pay", "POST /charges", ChangeKind.CALL)
START_UP_ROW = TableKey("db", "starts", ChangeKind.INSERT)
CRON_ROW = TableKey("db", "ticks", ChangeKind.INSERT)
CRON_PERIOD = 60 * SECOND
NEVER = 10**6
PASSED_RUN = RunResult("", "", 0, DriverKind.LIVE, "", None, {}, EXIT_OK, 0, 0, "")
BROKEN_RUN = replace(
    PASSED_RUN, exit_code=EXIT_ERROR, error=ErrorInfo(ErrorCode.NODE_CRASHED, "api1 did not start")
)


class Harm(Enum):
    """What a fault does to its request."""

    NONE = auto()
    ROLLBACK = auto()
    DUPLICATE = auto()
    LOSS = auto()
    HALF_DONE = auto()
    WRONG_VALUE = auto()
    STEP_MISSED = auto()
    BROKEN_RUN = auto()


VERDICTS = {
    Harm.NONE: "passed",
    Harm.ROLLBACK: "passed",
    Harm.DUPLICATE: "doubled",
    Harm.LOSS: "lost",
    Harm.HALF_DONE: "partial",
    Harm.WRONG_VALUE: "changed",
    Harm.STEP_MISSED: "not reached",
    Harm.BROKEN_RUN: "error",
}
FIRST_ATTEMPTS = {
    Harm.ROLLBACK: (500, []),
    Harm.DUPLICATE: (201, [ROW, CHARGE, CHARGE]),
    Harm.LOSS: (201, [ROW]),
    Harm.HALF_DONE: (500, [ROW]),
}


@dataclass(frozen=True)
class Fault:
    """The truth about a case. With `is_flaky`, only its first run has the harm."""

    harm: Harm = Harm.NONE
    is_flaky: bool = False
    restarted: tuple[str, ...] = ()
    duration: Nanos = SECOND
    request: RequestId = ORDER
    wrong_value: str = "odd"


def observe(
    request: RequestId, status: int, tables: Sequence[TableKey], state: str = "new"
) -> RequestObservation:
    row = RowChange({"state": state})
    counts = sorted(Counter(tables).items())
    effects = tuple(TableChange(key, count, (row,) * count) for key, count in counts)
    return RequestObservation(request, ClientReply(status), effects)


@dataclass
class ModelSweep:
    """A sweep of an idempotent application, which also writes at each start and once a minute.

    Attributes:
        refusing_modes: In these modes, the application refuses the client's token.
        expires_at: The number of the first run in which it does so.
        breaks_at: The number of the first run in which the system does not start anymore.
        odd_controls: The numbers of the controls that store another value by chance, from 1.
        start_up_effect: What each restart does.
        value: What a request normally stores. `{run}` stands for the number of the run.
    """

    faults: Sequence[Fault]
    refusing_modes: Collection[StartMode] = ()
    expires_at: int = 0
    breaks_at: int = NEVER
    odd_controls: Collection[int] = ()
    start_up_effect: TableKey = START_UP_ROW
    can_run_scenario: bool = True
    value: str = "new"

    def __post_init__(self) -> None:
        self.cases = {
            replace(make_case(index), request=fault.request, is_required=True): fault
            for index, fault in enumerate(self.faults)
        }
        requests = tuple(
            RecordedRequest(name, ClientReply(201), (ROW, CHARGE), checkpoint=name.label)
            for name in sorted({fault.request for fault in self.faults})
        )
        recording = ScenarioRecording(requests=requests, has_first_checkpoint=True)
        self.model = ScenarioModel(recording, ())
        self.scheduler = CaseScheduler(
            self.model, SweepTargets({}, has_disks=False), can_run_scenario=self.can_run_scenario
        )
        self.scheduler.learn(self.model.recorded)
        self.scheduler.add(self.cases)
        self.tasks: list[SweepTask] = []

    def run(self, *, jobs: int = 1, seed: int = 0, max_runs: int = NEVER) -> list[str]:
        """Finish the runs in a random order, and return the verdict of each case."""
        rng = Random(seed)
        running: list[tuple[SweepTask, RunResult]] = []
        while self.scheduler.error is None:
            may_start = len(running) < jobs and len(self.tasks) < max_runs
            if may_start and (task := self.scheduler.take_task()):
                running.append((task, self._execute(task)))
                self.tasks.append(task)
                assert len(self.tasks) < 40 + 10 * len(self.faults), "the sweep does not end"
            elif running:
                self.scheduler.finish_task(*running.pop(rng.randrange(len(running))))
            else:
                break
        return [self._get_verdict(case) for case in self.cases]

    @property
    def controls(self) -> list[ControlSpec]:
        return [task.control for task in self.tasks if task.control]

    @property
    def case_runs(self) -> list[SweepCase]:
        return [task.case for task in self.tasks if task.case]

    def _get_verdict(self, case: SweepCase) -> str:
        result = self.scheduler.results.get(case)
        if result is None:
            return "not run"
        return result.differences[0].outcome if result.differences else result.status

    def _execute(self, task: SweepTask) -> RunResult:
        assert task.request is not None
        record: CaseRecord | None
        if len(self.tasks) >= self.breaks_at:
            record = None
        elif task.mode in self.refusing_modes and len(self.tasks) >= self.expires_at:
            refused = observe(task.request, 401, [])
            record = CaseRecord("", refused, is_reached=task.case is None, retry=refused)
        elif task.case:
            record = self._execute_case(task.case)
        else:
            record = self._execute_without_fault(task.request, task)
        return (
            replace(PASSED_RUN, sections=(ScenarioObservations((record,)),))
            if record
            else BROKEN_RUN
        )

    def _make_value(self) -> str:
        return self.value.format(run=len(self.tasks))

    def _list_noise(self, restarted: Sequence[str], duration: Nanos) -> list[TableKey]:
        return [self.start_up_effect] * len(restarted) + [CRON_ROW] * (duration // CRON_PERIOD)

    def _execute_without_fault(self, request: RequestId, task: SweepTask) -> CaseRecord:
        control = task.control or ControlSpec()
        noise = self._list_noise(control.restarted, control.wait)
        state = "odd" if task.number - REFERENCE_RUNS in self.odd_controls else self._make_value()
        done = observe(request, 201, [ROW, CHARGE, *noise], state)
        first = done if control.sends_first else observe(request, 0, noise)
        return CaseRecord("", first, retry=done)

    def _execute_case(self, case: SweepCase) -> CaseRecord | None:
        fault = self.cases[case]
        harm = Harm.NONE if fault.is_flaky and case in self.case_runs else fault.harm
        if harm is Harm.BROKEN_RUN:
            return None
        noise = self._list_noise(fault.restarted, fault.duration)
        status, tables = FIRST_ATTEMPTS.get(harm, (201, [ROW, CHARGE]))
        state = fault.wrong_value if harm is Harm.WRONG_VALUE else self._make_value()
        first = observe(fault.request, status, [*tables, *noise], state)
        return CaseRecord(
            str(case),
            replace(first, latency=fault.duration),
            is_reached=harm is not Harm.STEP_MISSED,
            restarted=fault.restarted,
            elapsed=fault.duration,
            retry=observe(fault.request, 201, [ROW, CHARGE, *noise]) if status == 500 else None,
        )


@pytest.mark.slow
def test_verdicts_depend_neither_on_the_order_of_runs_nor_on_an_expiry(seeds: Seeds) -> None:
    for seed in seeds(40):
        rng = Random(seed)
        faults = [
            Fault(
                rng.choice(list(Harm)),
                restarted=rng.choice([(), ("api1",)]),
                duration=rng.choice([SECOND, SECOND, CRON_PERIOD]),
                request=rng.choice([ORDER, REFUND]),
            )
            for _ in range(rng.randint(1, 8))
        ]
        modes = [StartMode.REPLAY] if rng.random() < 0.7 else []
        sweep = ModelSweep(faults, refusing_modes=modes, expires_at=rng.randrange(20))
        verdicts = sweep.run(jobs=rng.randint(1, 6), seed=seed)
        assert verdicts == [VERDICTS[fault.harm] for fault in faults]
        assert sweep.scheduler.count_remaining_runs() == 0


def test_case_without_a_difference_costs_one_run() -> None:
    sweep = ModelSweep([Fault(), Fault(Harm.ROLLBACK)])
    assert sweep.run() == ["passed", "passed"]
    assert len(sweep.tasks) == REFERENCE_RUNS + 2


def test_control_has_the_restarts_and_the_wait_of_its_cases() -> None:
    sweep = ModelSweep([Fault(restarted=("api1",), duration=CRON_PERIOD)] * 3)
    assert sweep.run() == ["passed"] * 3
    assert sweep.controls == [ControlSpec(("api1",), wait=CRON_PERIOD)]


def test_call_that_every_restart_repeats_is_not_excused() -> None:
    assert ModelSweep([Fault(restarted=("api1",))], start_up_effect=CHARGE).run() == ["doubled"]


def test_observed_duplicate_needs_one_control_and_need_not_recur() -> None:
    sweep = ModelSweep([Fault(Harm.DUPLICATE, is_flaky=True)] * 5)
    assert sweep.run(max_runs=REFERENCE_RUNS + 2)[0] == "doubled"
    assert sweep.run() == ["doubled"] * 5
    assert (len(sweep.case_runs), len(sweep.controls)) == (5, 1)


@pytest.mark.parametrize("harm", [Harm.WRONG_VALUE, Harm.STEP_MISSED, Harm.BROKEN_RUN])
def test_other_value_miss_or_error_counts_only_if_it_recurs(harm: Harm) -> None:
    assert ModelSweep([Fault(harm, is_flaky=True)]).run() == ["passed"]
    sweep = ModelSweep([Fault(harm)])
    assert sweep.run() == [VERDICTS[harm]]
    assert len(sweep.case_runs) == 2


def test_confirmed_change_of_a_text_does_not_confirm_another_one() -> None:
    real = Fault(Harm.WRONG_VALUE, wrong_value="early")
    by_chance = Fault(Harm.WRONG_VALUE, is_flaky=True, wrong_value="paid late")
    sweep = ModelSweep([real, by_chance], value="paid early {run}")
    assert sweep.run() == ["changed", "passed"]


def test_controls_of_earlier_cases_count_as_samples_of_a_value() -> None:
    sweep = ModelSweep([Fault(Harm.DUPLICATE), Fault(Harm.WRONG_VALUE)])
    assert sweep.run() == ["doubled", "changed"]
    assert len(sweep.controls) == VALUE_CONTROLS + 1  # The last follows the case's second run.


@pytest.mark.parametrize("number", range(1, VALUE_CONTROLS + 1))
def test_value_that_any_control_has_too_is_no_finding(number: int) -> None:
    assert ModelSweep([Fault(Harm.WRONG_VALUE)], odd_controls=[number]).run() == ["passed"]


@pytest.mark.parametrize("harm", [Harm.WRONG_VALUE, Harm.DUPLICATE, Harm.ROLLBACK])
def test_token_that_expires_before_any_run_changes_no_verdict(harm: Harm) -> None:
    for expires_at in range(12):
        sweep = ModelSweep([Fault(harm)], [StartMode.REPLAY], expires_at)
        assert sweep.run() == [VERDICTS[harm]], expires_at


@pytest.mark.parametrize("count", [1, 2])
def test_request_is_reached_in_the_quickest_way_that_works(count: int) -> None:
    modes = list(StartMode)
    sweep = ModelSweep([Fault(Harm.LOSS)], refusing_modes=modes[:count])
    assert sweep.run() == ["lost"]
    assert [task.mode for task in sweep.tasks if task.case] == [modes[count]]
    assert len(sweep.scheduler.notices) == count


@pytest.mark.parametrize("expires_at", [0, REFERENCE_RUNS])
@pytest.mark.parametrize("can_run_scenario", [False, True])
def test_request_that_cannot_be_reached_has_a_reason_and_no_verdict(
    expires_at: int, can_run_scenario: bool
) -> None:
    modes = list(StartMode) if can_run_scenario else [StartMode.REPLAY]
    sweep = ModelSweep([Fault()] * 2, modes, expires_at, can_run_scenario=can_run_scenario)
    assert sweep.run() == ["not run"] * 2
    assert "401" in sweep.model.unswept[ORDER]
    assert sweep.scheduler.count_remaining_runs() == 0


@pytest.mark.parametrize("jobs", [1, 4])
@pytest.mark.parametrize("breaks_at", [0, REFERENCE_RUNS, REFERENCE_RUNS + 2])
def test_system_that_stops_starting_ends_the_sweep_and_blames_no_case(
    breaks_at: int, jobs: int
) -> None:
    sweep = ModelSweep([Fault()] * 20, breaks_at=breaks_at)
    assert set(sweep.run(jobs=jobs)) <= {"passed", "not run"}
    assert sweep.scheduler.error is BROKEN_RUN
    assert len(sweep.case_runs) < 10


@pytest.mark.parametrize(
    ("harm", "runs"), [(Harm.DUPLICATE, 1), (Harm.WRONG_VALUE, 1 + VALUE_CONTROLS)]
)
def test_unconfirmed_difference_is_unknown_if_the_sweep_ends_early(harm: Harm, runs: int) -> None:
    sweep = ModelSweep([Fault(harm)])
    sweep.run(max_runs=REFERENCE_RUNS + runs)
    (result,) = sweep.scheduler.list_unconfirmed().values()
    assert result.status is SweepStatus.UNKNOWN
    assert "POST /charges" in result.summary
    assert sweep.run() == [VERDICTS[harm]]
    assert not sweep.scheduler.list_unconfirmed()
