"""What a sweep has learned about a scenario from its recording and its reference runs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence

from weaklink.apps.intercept.steps import StepEvent, StepKind
from weaklink.apps.sweep.effects.outcomes import is_like
from weaklink.apps.sweep.effects.profiles import learn_profile
from weaklink.apps.sweep.effects.records import ChangeKind, TableKey
from weaklink.apps.sweep.effects.reference import describe_masks, describe_reference
from weaklink.apps.sweep.scenario.traces import get_step_key
from weaklink.apps.sweep.session_spec import (
    CaseRecord,
    RecordedRequest,
    RequestId,
    RequestObservation,
    RequestProfile,
    RequestSummary,
    ScenarioRecording,
    StartMode,
)
from weaklink.apps.sweep.sweep_cases import DATASTORES
from weaklink.harness.base.durations import MS
from weaklink.harness.base.text import join_truncated
from weaklink.nemesis.actions import CLIENTS


class ScenarioModel:
    """The normal behavior of a scenario.

    Args:
        recording: One execution of the scenario.
        recorded_steps: The steps in the history of that run.

    Attributes:
        recorded: One of each group of requests with the same label, tables and writes.
        titles: A unique name for each of them.
        modes: How runs reach each of them.
        samples: The first attempt of each reference run, for the requests that have been learned.
        probes: Those requests in a further execution of a workload's script, where that worked.
        profiles: What those requests normally do.
        unswept: Why each request that no run can repeat gets no faults.
    """

    def __init__(self, recording: ScenarioRecording, recorded_steps: Sequence[StepEvent]) -> None:
        self.recording = recording
        self.recorded_steps = recorded_steps
        self.idle_keys = set(recording.facts.idle_steps)
        distinct: dict[Hashable, RecordedRequest] = {}
        for recorded in recording.requests:
            distinct.setdefault(_describe_shape(recorded), recorded)
        self.recorded = {recorded.request: recorded for recorded in distinct.values()}
        self.titles = _choose_titles(list(self.recorded))
        self.modes = {name: self._choose_mode(name) for name in self.recorded}
        self.samples: dict[RequestId, list[RequestObservation]] = {}
        self.probes: dict[RequestId, list[RequestObservation]] = {}
        self.profiles: dict[RequestId, RequestProfile] = {}
        self.unswept: dict[RequestId, str] = {}

    @property
    def targets(self) -> list[RequestId]:
        """The requests that have been learned and do any work, in the order of the scenario."""
        return [name for name in self.recorded if name in self.profiles and self._does_work(name)]

    def _does_work(self, name: RequestId) -> bool:
        """Return False for a read without steps or effects, such as that of a static page."""
        sample = self.samples[name][0]
        return bool(
            not sample.is_safe or self.list_compared_tables(name) or self.list_caused(sample)
        )

    def _choose_mode(self, name: RequestId) -> StartMode:
        if self.recorded[name].checkpoint:
            return StartMode.REPLAY
        return StartMode.RESTORE if self.recording.has_first_checkpoint else StartMode.FRESH

    def find_mismatch(self, name: RequestId, run: CaseRecord) -> str:
        """Return how a reference run has failed to repeat the recorded request, or ""."""
        recorded = self.recorded[name]
        if run.faulted is None:
            return run.problem
        if not is_like(run.faulted.reply, recorded.reply):
            return f"it got {run.faulted.reply}, but {recorded.reply} in the recording"
        if self.modes[name] is StartMode.FRESH:  # No state can have been lost.
            return ""

        changed = {change.key for change in run.faulted.effects}
        missing = {key.table for key in recorded.tables if key not in changed}
        has_writes = any(event.kind is StepKind.WRITE for event in self.list_caused(run.faulted))
        if has_writes or changed - set(self.recording.facts.busy_tables):
            missing -= self._list_earlier_work(name) | self._list_undone_work(recorded)
        if missing:
            return (
                f"it did not change {join_truncated(sorted(missing))}, as it did in the recording"
            )
        return ""

    def _list_undone_work(self, recorded: RecordedRequest) -> set[str]:
        """Return the tables whose changes may not have lasted, as with the row of a job."""
        tables = {key.table for key in recorded.late_tables}
        later = self.recording.requests[self.recording.requests.index(recorded) + 1 :]
        for request in later:
            keys = (*request.tables, *request.late_tables)
            tables |= {key.table for key in keys if key.kind is ChangeKind.DELETE}
        return tables

    def _list_earlier_work(self, name: RequestId) -> set[str]:
        """Return the tables that earlier requests' jobs may have changed during a recorded one."""
        tables: set[str] = set()
        for earlier, recorded in self.recorded.items():
            if earlier == name:
                break
            if earlier not in self.samples:  # It is not selected, so its jobs are unknown.
                tables |= {key.table for key in (*recorded.tables, *recorded.late_tables)}
                continue
            keys = {change.key for sample in self.samples[earlier] for change in sample.effects}
            if keys - set(recorded.tables) or self.has_later_work(earlier):
                tables |= {key.table for key in keys}
        return tables

    def has_later_work(self, name: RequestId) -> bool:
        """Return whether a request has writes or effects after its reply."""
        for sample in self.samples[name]:
            has_replied = False
            for event in sample.steps:
                if has_replied and event.kind is StepKind.WRITE:
                    return True
                if event.step.sender == CLIENTS and event.is_reply:
                    has_replied = True
            if sample.latency > MS:
                return True
        return False

    def learn(self, name: RequestId, runs: Sequence[CaseRecord]) -> None:
        """Derive a request's profile from reference runs that have no mismatch."""
        self.samples[name] = [run.faulted for run in runs if run.faulted]
        self.profiles[name] = learn_profile(runs, self.recording.background)
        if self.profiles[name].probe:
            self.probes[name] = [run.probe for run in runs if run.probe]

    def list_compared_tables(self, name: RequestId) -> set[TableKey]:
        """Return the tables in which a request has a constant effect."""
        return {feature.key for feature, _ in self.profiles[name].reference.expected}

    def list_caused(self, observed: RequestObservation) -> list[StepEvent]:
        """Return the steps of services that an idle system does not perform."""
        return [
            event
            for event in observed.steps
            if event.step.sender != CLIENTS and get_step_key(event) not in self.idle_keys
        ]

    def cannot_write(self, name: RequestId) -> bool:
        """Return whether a request is a read or a redirect that changes no compared table.

        A rejected write does not qualify, because a fault might let it through.
        """
        sample = self.samples[name][0]
        is_redirect = 300 <= sample.reply.status < 400
        is_read = sample.is_safe or is_redirect
        return is_read and not self.list_compared_tables(name)

    def summarize_requests(self) -> list[RequestSummary]:
        """Describe the references of the targets."""
        summaries = []
        for name in self.targets:
            reference = self.profiles[name].reference
            counts, columns = describe_masks(reference)
            normal = tuple(describe_reference(reference))
            summaries.append(
                RequestSummary(
                    name.label, normal, tuple(counts), tuple(columns), True, self.titles[name]
                )
            )
        return summaries


def _describe_shape(recorded: RecordedRequest) -> Hashable:
    """Return what equivalent requests share. Their queries may differ because of caches."""
    steps = frozenset(
        get_step_key(event)
        for event in recorded.steps
        if event.step.sender != CLIENTS
        and event.kind is not StepKind.SETUP
        and (event.kind is StepKind.WRITE or event.protocol not in DATASTORES)
    )
    tables = frozenset((*recorded.tables, *recorded.late_tables))
    return recorded.request.label, recorded.reply.status, tables, steps


def _choose_titles(names: Sequence[RequestId]) -> dict[RequestId, str]:
    titles = {}
    counts = Counter[str]()
    for name in names:
        counts[name.label] += 1
        number = counts[name.label]
        titles[name] = name.label if number == 1 else f"{name.label} #{number}"
    return titles
