"""Which cases a default sweep has, and in which order."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from weaklink.apps.intercept.steps import Step, StepEvent, StepKind
from weaklink.apps.sweep import sweep_cases
from weaklink.apps.sweep.effects.records import ChangeKind, TableChange, TableKey
from weaklink.apps.sweep.model import ScenarioModel
from weaklink.apps.sweep.options import SweepOptions
from weaklink.apps.sweep.request_cases import (
    list_request_cases,
    mark_default_load_cases,
    select_load_cases,
)
from weaklink.apps.sweep.selection import CaseSelection
from weaklink.apps.sweep.session_spec import (
    CaseKind,
    CaseRecord,
    ClientReply,
    RecordedRequest,
    RequestId,
    RequestObservation,
    ScenarioRecording,
)
from weaklink.apps.sweep.sweep_cases import SweepCase, SweepTargets
from weaklink.harness.base.durations import SECOND
from weaklink.nemesis.actions import CLIENTS


def exchange(step: Step, kind: StepKind = StepKind.WRITE) -> list[StepEvent]:
    request = StepEvent(step, kind, 1, protocol="postgres" if step.receiver == "db" else "http")
    errors = ("read-only",) if step.receiver == "db" else ("503", "429")
    return [replace(request, errors=errors), replace(request, is_reply=True)]


SELECT = exchange(Step("api", "db", "SELECT"), StepKind.READ)
INSERT = exchange(Step("api", "db", "INSERT"), StepKind.UNCOMMITTED_WRITE)
COMMIT = exchange(Step("api", "db", "COMMIT"))
CHARGE = exchange(Step("api", "pay", "POST /charges"))


def observe(
    before_reply: Sequence[StepEvent],
    after_reply: Sequence[StepEvent] = (),
    *,
    label: str = "POST /orders",
    store: str = "db",
    is_repeatable: bool = False,
) -> RequestObservation:
    request, reply = exchange(Step(CLIENTS, "api", label))
    return RequestObservation(
        RequestId("test", label),
        ClientReply(201),
        (TableChange(TableKey(store, "orders", ChangeKind.INSERT), 1),),
        steps=(replace(request, is_repeatable=is_repeatable), *before_reply, reply, *after_reply),
        is_repeatable=is_repeatable,
    )


def list_cases(*samples: RequestObservation, rows_of_two: int = 1) -> list[SweepCase]:
    requests = tuple(RecordedRequest(sample.request, sample.reply) for sample in samples)
    model = ScenarioModel(ScenarioRecording(requests=requests), ())
    for sample in samples:
        twice = tuple(replace(change, count=rows_of_two) for change in sample.effects)
        model.learn(sample.request, [CaseRecord("", sample, retry=replace(sample, effects=twice))])
    return list_request_cases(model, SweepTargets({"pay": ""}, has_disks=False), 1, lambda _: True)


def list_default_faults(sample: RequestObservation) -> dict[str, set[str]]:
    """Return the faults of the default sweep by the label of their step."""
    faults: dict[str, set[str]] = {}
    for case in list_cases(sample):
        if case.is_default:
            fault = case.faults[0].fault
            name = (fault.error or fault.effect) if case.kind is CaseKind.SINGLE else case.kind
            faults.setdefault(fault.step.request, set()).add(name)
    return faults


def test_default_has_three_faults_at_each_commit_point_and_a_double_submit() -> None:
    sample = observe([*SELECT, *INSERT, *COMMIT, *CHARGE])
    assert list_default_faults(sample) == {
        "COMMIT": {"crash-after", "lose-reply", "reset"},
        "POST /charges": {"crash-after", "lose-reply", "503"},
        "POST /orders": {"double-submit"},
    }
    assert {"SELECT", "INSERT"} < {case.faults[0].fault.step.request for case in list_cases(sample)}


def list_load_cases(events: Sequence[StepEvent]) -> list[SweepCase]:
    return sweep_cases.list_cases(events, SweepTargets({"pay": ""}, has_disks=True), SECOND, 1)


def test_default_without_single_requests_has_the_same_faults_between_services() -> None:
    events = observe([*SELECT, *INSERT, *COMMIT, *CHARGE]).steps
    faults: dict[str, set[str]] = {}
    for case in mark_default_load_cases(list_load_cases(events), events):
        if case.is_default:
            fault = case.faults[0].fault
            faults.setdefault(fault.step.request, set()).add(fault.error or fault.effect)
    assert "power-loss" in faults.pop("POST /orders")
    assert faults == {
        "COMMIT": {"crash-after", "lose-reply", "reset"},
        "POST /charges": {"crash-after", "lose-reply", "503"},
    }


def test_child_process_also_crashes_under_load_after_it_has_been_reused() -> None:
    sample = observe([replace(event, is_from_child=True) for event in CHARGE])
    request = RecordedRequest(sample.request, sample.reply)
    model = ScenarioModel(ScenarioRecording(requests=(request,)), ())
    model.learn(sample.request, [CaseRecord("", sample, retry=sample)])
    events = [
        replace(event, occurrence=occurrence, time=occurrence)
        for occurrence in (1, 2, 4)
        for event in sample.steps
    ]
    cases = select_load_cases(list_load_cases(events), events, model, SECOND)
    faults = [case.faults[0].fault for case in cases]
    assert [fault.occurrence for fault in faults if fault.effect == "crash-process"] == [4]


def test_reply_is_a_commit_point_if_work_follows_it() -> None:
    assert "crash-after-reply" in list_default_faults(observe(COMMIT, CHARGE))["POST /orders"]


def test_request_that_clients_retry_is_repeated_in_place_of_a_double_submit() -> None:
    faults = list_default_faults(observe(COMMIT, is_repeatable=True))
    assert faults["POST /orders"] == {"repeat", "repeat-concurrently"}


def test_program_with_an_embedded_database_also_crashes_before_its_steps() -> None:
    assert "crash-before" in list_default_faults(observe(CHARGE, store="api"))["POST /charges"]


def test_read_without_effects_has_no_default_case() -> None:
    read = replace(observe(SELECT, label="GET /orders"), effects=(), is_safe=True)
    assert list_default_faults(read) == {}


def test_calls_of_requests_with_several_commit_points_come_first() -> None:
    cases = list_cases(observe(CHARGE, label="POST /tips"), observe([*COMMIT, *CHARGE]))
    titles = [case.title for case in cases if case.is_default]
    assert titles == ["POST /orders"] * 7 + ["POST /tips"] * 4
    assert cases[0].faults[0].fault.step.receiver == "pay"


def test_backlog_is_a_thorough_case_for_requests_that_each_add_later_work() -> None:
    def list_backlogs(sample: RequestObservation, rows_of_two: int) -> list[SweepCase]:
        cases = list_cases(sample, rows_of_two=rows_of_two)
        return [case for case in cases if case.kind is CaseKind.BACKLOG]

    (backlog,) = list_backlogs(observe([], CHARGE), rows_of_two=2)
    assert not backlog.is_default
    assert not list_backlogs(observe([], CHARGE), rows_of_two=1)
    assert not list_backlogs(observe(CHARGE), rows_of_two=2)


@pytest.mark.parametrize(
    ("options", "has_all_cases"),
    [
        (SweepOptions(), False),
        (SweepOptions(selection=CaseSelection(requests=["/orders"], services=["api"])), False),
        (SweepOptions(selection=CaseSelection(skipped_effects=["reset"])), False),
        (SweepOptions(selection=CaseSelection(effects=["outage"])), True),
        (SweepOptions(selection=CaseSelection(steps=["SELECT"])), True),
        (SweepOptions(is_thorough=True), True),
        (SweepOptions(depth=2), True),
    ],
)
def test_options_that_name_faults_select_from_all_cases(
    options: SweepOptions, has_all_cases: bool
) -> None:
    assert options.has_all_cases == has_all_cases
