"""Add what a run observed inside an application to its result, for a sweep to use."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.apps.intercept.steps import find_step_events
from weaklink.apps.intercept.traffic import find_undecoded_traffic
from weaklink.apps.plan_sections import get_session, tracks_steps
from weaklink.apps.sweep.session_spec import ScenarioRecording, find_scenario_records
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan
from weaklink.harness.store.run_result import RunResult


def add_observations(result: RunResult, plan: Plan, history: History) -> RunResult:
    """Return `result` with the steps, the traffic and the scenario records in `history`."""
    if tracks_steps(plan):
        result = replace(
            result, steps=find_step_events(history.ops), traffic=find_undecoded_traffic(history.ops)
        )
    if get_session(plan):
        result = replace(result, scenario_records=find_scenario_records(history.ops))
    return result


def has_failed_script(result: RunResult) -> bool:
    """Return whether a part of a sweep's scenario failed while it was recorded."""
    return any(
        isinstance(record, ScenarioRecording) and record.failures
        for record in result.scenario_records
    )
