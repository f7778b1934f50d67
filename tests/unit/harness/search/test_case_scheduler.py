"""The scheduler against a model of clusters. The isolated mode is the oracle for shared ones."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Sequence
from typing import NamedTuple

from hypothesis import example, given, settings, strategies as st
from msgspec.structs import replace

from tests.support.sweep_findings import make_case
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.effects import ChangeKind, Effects, RowChange, TableChange, TableKey
from weaklink.harness.contracts.scenarios import (
    CaseRecord,
    ClientReply,
    LateEffectsRecord,
    Repeatability,
    RequestId,
    RequestObservation,
    ScenarioRecord,
    SessionEndRecord,
    StoreCoverage,
    SurveyRecord,
)
from weaklink.harness.scenario.timing import WatchPeriods
from weaklink.harness.search.sweep_cases import SweepCase, SweepTargets
from weaklink.harness.store.run_result import RunResult
from weaklink.harness.sweep.model import ScenarioModel
from weaklink.harness.sweep.result import CaseResult
from weaklink.harness.sweep.scheduler import CaseScheduler, ClusterTask

TABLES = {"order": ("orders", "mails"), "refund": ("refunds", "mails"), "invite": ("mails",)}
END = SessionEndRecord(StoreCoverage())
FINAL_WATCH = 1000


class Truth(NamedTuple):
    """What a fault does to a request.

    Attributes:
        doubled: A table that gets a second row at once.
        missing: A table that gets no row at once.
        late: A table that gets a row after `delay` phases. A case has three: its request, its
            probe, and a pause.
        odd_in: The clusters in which the rows have another value, counted from 1.
    """

    script: str
    doubled: str = ""
    missing: str = ""
    late: str = ""
    delay: int = FINAL_WATCH
    odd_in: Container[int] = ()


@st.composite
def truths(draw: st.DrawFn) -> Truth:
    script = draw(st.sampled_from([*TABLES]))
    table = st.sampled_from(["", "", *TABLES[script]])
    wrong = {draw(st.sampled_from(["doubled", "missing"])): draw(table)}
    return Truth(script, **wrong, late=draw(table), delay=draw(st.integers(1, 15)))


def make_effects(rows: Counter[str], state: str = "new") -> Effects:
    row = RowChange({"state": state})
    return tuple(
        TableChange(TableKey("db", table, ChangeKind.INSERT), count, (row,) * count)
        for table, count in sorted((+rows).items())
    )


def observe(
    script: str, extra: Counter[str] | None = None, state: str = "new"
) -> RequestObservation:
    rows = Counter(TABLES[script])
    rows.update(extra)
    return RequestObservation(
        RequestId(script, script), ClientReply(201), make_effects(rows, state)
    )


def make_run(*records: ScenarioRecord) -> RunResult:
    run = RunResult("", "", 0, DriverKind.SIM, "", None, {}, EXIT_OK, 0, 0, "")
    return replace(run, scenario_records=records)


class ModelSweep:
    """Runs a scheduler, and synthesizes the records of each cluster as `CaseRunner` would."""

    def __init__(self, truths: Sequence[Truth], *, is_isolated: bool = False, jobs: int = 1):
        self.truths = {
            replace(make_case(index), request=RequestId(it.script, it.script)): it
            for index, it in enumerate(truths)
        }
        scripts = dict.fromkeys(TABLES, Repeatability.SAME_INPUTS)
        executions = tuple((observe(it),) for it in TABLES)
        survey = SurveyRecord(scripts, executions, (), (), (), SECOND, SECOND, StoreCoverage())
        self.scheduler = CaseScheduler(
            ScenarioModel([make_run(survey)]),
            WatchPeriods(*[SECOND] * 5),
            SweepTargets({}, has_disks=False),
            (),
            jobs=jobs,
            is_simulated=True,
            is_isolated=is_isolated,
        )
        self.scheduler.add([*self.truths])
        self.tasks: list[ClusterTask] = []
        self.results: dict[SweepCase, CaseResult] = {}
        running: list[ClusterTask] = []
        while True:
            while len(running) < jobs and (task := self.scheduler.take_task()):
                running.append(task)
            if not running:
                break
            self.tasks.append(task := running.pop(0))
            records = self.run_alone(*task.cases) if task.is_decisive else self.run_shared(task)
            self.results |= self.scheduler.finish_task(task, make_run(*records, END))
            assert len(self.tasks) <= 5 * len(truths)
        assert self.results.keys() == self.truths.keys()

    @property
    def findings(self) -> set[tuple[str, str, str]]:
        differences = (it for result in self.results.values() for it in result.differences)
        return {(it.request, it.outcome, d.key.table) for it in differences for d in it.deviations}

    def record_case(self, case: SweepCase, arrivals: Counter[str]) -> CaseRecord:
        truth, extra = self.truths[case], arrivals.copy()
        extra.update({truth.doubled: 1, truth.missing: -1})
        del extra[""]
        seen = observe(truth.script, extra, "odd" if len(self.tasks) in truth.odd_in else "new")
        return CaseRecord(case.key, str(case), seen, has_recovered=True)

    def run_alone(self, case: SweepCase) -> list[ScenarioRecord]:
        return [self.record_case(case, Counter([self.truths[case].late]))]

    def run_shared(self, task: ClusterTask) -> list[ScenarioRecord]:
        records: list[ScenarioRecord] = []
        due: list[tuple[int, str]] = []

        def take_arrivals(phase: int, tables: Sequence[str] | None = None) -> Counter[str]:
            arrived = [it for it in due if it[0] <= phase and (tables is None or it[1] in tables)]
            due[:] = [it for it in due if it not in arrived]
            return Counter(table for _, table in arrived)

        def report_late(rows: Counter[str]) -> None:
            records.extend([LateEffectsRecord(make_effects(rows))] * bool(rows))

        for index, case in enumerate(task.cases):
            truth, phase = self.truths[case], 3 * index
            report_late(take_arrivals(phase - 1))
            arrivals = take_arrivals(phase, TABLES[truth.script])
            if arrivals[truth.missing]:  # The counts agree, and only `IdentityLog` can tell.
                report_late(Counter([truth.missing]))
            record = self.record_case(case, arrivals)
            due += [(phase + truth.delay, truth.late)] * bool(truth.late)
            if in_probe := take_arrivals(phase + 1, TABLES[truth.script]):
                report_late(in_probe + Counter([*in_probe]))
                record = replace(record, failed_probes=(observe(truth.script, in_probe),))
            records.append(record)
        report_late(take_arrivals(2 * FINAL_WATCH))
        return records


@given(st.lists(truths(), min_size=2, max_size=12), st.integers(1, 3))
@example([Truth("order", doubled="mails"), Truth("refund", late="mails")], 1)
@example([Truth("refund", late="mails", delay=3), Truth("order"), Truth("order", "mails")], 1)
@settings(max_examples=100, deadline=None)
def test_shared_clusters_find_what_isolated_ones_find(cases: list[Truth], jobs: int) -> None:
    assert ModelSweep(cases, jobs=jobs).findings == ModelSweep(cases, is_isolated=True).findings


def test_cases_with_the_same_duplicate_need_one_confirmation() -> None:
    cases = [Truth("order"), Truth("order", doubled="orders"), Truth("refund")] * 10
    assert len(ModelSweep(cases).tasks) == 2


def test_late_effects_that_known_cases_may_explain_cost_one_cluster() -> None:
    cases = [Truth("refund"), Truth("order", doubled="mails", late="mails")] * 10
    assert len(ModelSweep(cases).tasks) == 3


def test_changed_value_needs_a_control_and_two_confirmations() -> None:
    sweep = ModelSweep([Truth("invite", odd_in=range(9))] * 3)
    assert sweep.findings == {("invite", "changed", "mails")}
    assert [len(it.cases) for it in sweep.tasks] == [3, 0, 1, 1]


def test_changed_value_that_one_confirmation_lacks_is_no_finding() -> None:
    assert not ModelSweep([Truth("invite", odd_in=(1, 3)), Truth("invite")]).findings
    assert not ModelSweep([Truth("invite", odd_in=(1,))], is_isolated=True).findings
