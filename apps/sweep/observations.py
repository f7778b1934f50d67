"""What a run observed for a sweep, as a section of its result."""

from __future__ import annotations

from weaklink.apps.sweep.session_spec import ScenarioRecord, ScenarioRecording
from weaklink.harness.results.run_result import ResultSection, RunResult


class ScenarioObservations(ResultSection, frozen=True):
    """The records of a sweep's session. `has_command` says whether its scenario is a command."""

    records: tuple[ScenarioRecord, ...]
    has_command: bool = False

    @property
    def needs_logs(self) -> bool:
        """Whether a part of the user's command failed while it was recorded."""
        return self.has_command and any(
            isinstance(record, ScenarioRecording) and record.failures for record in self.records
        )


def get_scenario_records(result: RunResult) -> tuple[ScenarioRecord, ...]:
    """Return what a run observed for a sweep."""
    section = result.find_section(ScenarioObservations)
    return section.records if section else ()
