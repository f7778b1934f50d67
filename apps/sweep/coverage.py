"""Build the table of what a sweep has tested in each service, and what it has not.

Nothing in the table changes a verdict, unless the user asks for strict coverage. What does make a
sweep unknown is in `gaps` and `scenario_gaps`.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from weaklink.apps.codes import AppGapCode
from weaklink.apps.intercept.steps import Step, StepKind
from weaklink.apps.sweep.effects.checker import list_unread_data
from weaklink.apps.sweep.effects.records import ChangeKind, Measure, TableChange
from weaklink.apps.sweep.effects.reference import count_rows
from weaklink.apps.sweep.gaps import SweepCoverage, list_housekeeping_traffic
from weaklink.apps.sweep.model import ScenarioModel
from weaklink.apps.sweep.scenario.stores.changes import MAX_RECORDED_COLUMNS
from weaklink.apps.sweep.scenario.traces import get_step_key
from weaklink.apps.sweep.session_spec import FILES_TABLE, RequestProfile, ServiceCoverage
from weaklink.apps.sweep.sweep_cases import SweepStatus
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.text import join_truncated, pluralize
from weaklink.nemesis.actions import CLIENTS

_MAX_LISTED = 3
_BROKERS = ("redis", "amqp", "nats")  # A message is checked by what its consumer does.
_NOT_INJECTED = (SweepStatus.NOT_RUN, SweepStatus.NOT_REACHED, SweepStatus.ERROR)


class CoverageTable:
    """Derives the table from what a sweep has observed and tried.

    Args:
        services: The nodes of each service.
        spared: As in `SweepTargets`.
        ignored: The services that the user has excluded from the comparison.
        has_checks: Whether written checks examine data.
    """

    def __init__(
        self,
        model: ScenarioModel,
        sweep: SweepCoverage,
        services: Mapping[str, Sequence[str]],
        spared: Mapping[str, str],
        ignored: Collection[str],
        *,
        has_checks: bool,
    ) -> None:
        self._model = model
        self._sweep = sweep
        self._services = services
        self._spared = spared
        self._ignored = ignored
        self._has_checks = has_checks
        self._stores = model.recording.stores
        events = [*sweep.recording.steps, *model.recorded_steps]
        for samples in model.samples.values():
            events += samples[0].steps
        self._caused = [
            event
            for event in events
            if event.kind is not StepKind.SETUP and get_step_key(event) not in model.idle_keys
        ]

    def list_services(self) -> list[ServiceCoverage]:
        """Return an entry for each service, and a last one for the clients' requests."""
        return [self._describe_service(name) for name in (*self._services, CLIENTS)]

    def _describe_service(self, name: str) -> ServiceCoverage:
        is_used = any(_involves(event.step, name) for event in self._caused)
        statuses = [
            entry.status
            for entry in self._sweep.cases
            if _involves(entry.case.faults[0].fault.step, name)
        ]
        untested: list[Gap] = []
        if name == CLIENTS:
            untested += self._find_unswept_requests()
            untested += self._find_uncompared_requests()
        elif name not in self._ignored:
            untested += self._find_missing_faults(name, is_used=is_used, has_cases=bool(statuses))
            untested += self._find_idle_work(name)
            untested += self._find_uncompared_data(name)
        return ServiceCoverage(
            name,
            is_used,
            len([status for status in statuses if status not in _NOT_INJECTED]),
            self._describe_data(name),
            tuple(gap for gap in untested if gap not in self._sweep.scenario_gaps),
        )

    def _describe_data(self, name: str) -> str:
        if name in self._ignored:
            return "ignored"
        if name in dict(self._stores.failed):
            return "unreadable"
        if any(store in self._stores.observed for store in (name, *self._services.get(name, ()))):
            return "compared"
        if any(step.receiver == name for step in self._model.recording.facts.outgoing):
            return "messages"
        if name == CLIENTS or name in self._stores.programs:
            return "-"
        return "not compared"

    def _find_missing_faults(self, name: str, *, is_used: bool, has_cases: bool) -> Iterator[Gap]:
        is_narrowed = self._sweep.has_deselected_cases or self._sweep.has_other_shards
        is_stub = self._spared.get(name) == ""  # Only stubs are spared without a reason.
        if not is_used and is_stub:
            remedy = "If one should, give the stub's address to the application."
            yield Gap(AppGapCode.STUB_NOT_CALLED, f"no request called the stub {name}", remedy)
        elif not is_used:
            remedy = "If it works later, raise the plan's `settle`."
            yield Gap(AppGapCode.SERVICE_NOT_SWEPT, f"no request caused work in {name}", remedy)
        elif not (has_cases or is_narrowed):
            remedy = "Reads get faults with `--thorough`, and a GET with `--request`."
            yield Gap(AppGapCode.SERVICE_NOT_SWEPT, f"no case has a fault at {name}", remedy)
        elif reason := self._spared.get(name):
            yield Gap(AppGapCode.SERVICE_NOT_SWEPT, f"{name} is never crashed: {reason}", "")

        missed = [
            entry
            for entry in self._sweep.cases
            if entry.status is SweepStatus.NOT_REACHED
            and entry.case.faults[0].fault.step.sender == name
        ]
        if missed:
            message = f"{name} did not reach the step of {pluralize(len(missed), 'case')}"
            yield Gap(AppGapCode.WRITE_NOT_REACHED, message, "The page lists them.")

    def _find_idle_work(self, name: str) -> Iterator[Gap]:
        recording = self._model.recording
        steps = {event.step for event in recording.idle_steps if event.step.sender == name}
        has_idle_writes = name in self._stores.embedded and any(
            key.store == name for key in recording.facts.busy_tables
        )
        if steps or has_idle_writes:
            yield Gap(
                AppGapCode.SERVICE_NOT_SWEPT,
                f"the scheduled or idle work of {name} was not tested",
                "`--thorough` adds faults only at the steps that recur within "
                f"{format_duration(recording.idle_time)}.",
            )
        yield from list_housekeeping_traffic(self._sweep, name)

    def _find_uncompared_data(self, name: str) -> Iterator[Gap]:
        for store in dict.fromkeys((name, *self._services[name])):
            yield from list_unread_data(self._stores, store)
        if files := self._stores.written_files.get(name):
            yield Gap(
                AppGapCode.STORE_NOT_OBSERVED,
                f"files in a volume of {name} were not compared: {_join(files)}",
                f"Add a property, or pass `--ignore {name}.{FILES_TABLE}`.",
            )

        if self._has_checks or not self._model.targets:
            return
        writes = [event for event in self._caused if event.kind is StepKind.WRITE]
        received = [event for event in writes if event.step.receiver == name]
        if not received or self._describe_data(name) in ("compared", "unreadable"):
            return

        is_server = name not in self._stores.programs and received[0].protocol not in _BROKERS
        is_final_receiver = all(event.step.sender != name for event in writes)
        if name in self._stores.unnamed:
            yield Gap(
                AppGapCode.STORE_NOT_OBSERVED,
                f"the lasting Redis keys of {name} were not compared",
                "Unless they are queues or caches, name them in `observe.redis`.",
            )
        elif is_final_receiver and (is_server or name in self._stores.opaque):
            yield Gap(
                AppGapCode.STORE_NOT_OBSERVED,
                f"{name} receives {received[0].step.request}, but its data was not compared",
                "If it stores any, replace it with a stub, or add a property.",
            )

    def _find_unswept_requests(self) -> Iterator[Gap]:
        recording = self._model.recording
        if reads := recording.writing_reads:
            yield Gap(
                AppGapCode.REQUEST_NOT_SWEPT,
                f"reads that write got no faults: {_join(reads)}",
                f"Name them, as in `--request {shlex.quote(reads[0])}`.",
            )
        if self._has_checks:  # Otherwise these are gaps.
            for script, failure in recording.failures.items():
                message = f"`{script}` does not work alone, so it was not compared: {failure}"
                yield Gap(
                    AppGapCode.REQUEST_NOT_SWEPT, message, "`--thorough` tries it under load."
                )

    def _find_uncompared_requests(self) -> Iterator[Gap]:
        model = self._model
        writes = [name for name in model.targets if not model.cannot_write(name)]
        if titles := [model.titles[name] for name in writes if _works_once(model.profiles[name])]:
            yield Gap(
                GapCode.RECOVERY_NOT_CHECKED,
                f"recovery was not tested where a second request causes no work: {_join(titles)}",
                "A workload with `{unique}` values tests it.",
            )

        if self._has_checks:
            return
        titles = [model.titles[name] for name in writes if not model.list_compared_tables(name)]
        if titles:
            message = f"no effect was compared for {_join(titles)}"
            yield Gap(AppGapCode.NO_OBSERVED_EFFECTS, message, "A property can check the result.")
        yield from self._find_masked_effects()

    def _find_masked_effects(self) -> Iterator[Gap]:
        varying: list[str] = []
        large: list[str] = []
        repeated: list[str] = []
        for name in self._model.targets:
            compared = self._model.list_compared_tables(name)
            for change in self._model.samples[name][0].effects:
                if change.key not in compared:
                    varying.append(change.key.table)
                elif _omits_values(change):
                    large.append(change.key.table)
                elif _repeats_call(change):
                    repeated.append(change.key.table)

        if varying:
            message = f"changes that vary without a fault were not compared: {_join(varying)}"
            yield Gap(AppGapCode.EFFECTS_MASKED, message, "A property can check them.")
        if large:
            message = f"too many rows or columns change to compare all values: {_join(large)}"
            yield Gap(AppGapCode.EFFECTS_MASKED, message, "Have the scenario write less.")
        if repeated:
            message = f"calls are repeated even without a fault: {_join(repeated)}"
            remedy = "Check that the application accepts the stub's response."
            yield Gap(AppGapCode.EFFECTS_MASKED, message, remedy)


def _involves(step: Step, service: str) -> bool:
    return service in (step.sender, step.receiver)


def _join(names: Iterable[str]) -> str:
    return join_truncated(list(dict.fromkeys(names)), _MAX_LISTED)


def _works_once(profile: RequestProfile) -> bool:
    """Return whether a request has effects the first time, but adds none when it is sent again."""
    if not profile.reference.expected or (profile.probe and profile.probe.expected):
        return False
    has_larger_sums = any(
        feature.measure is Measure.SUM and (feature, count) not in profile.retried.expected
        for feature, count in profile.twice.expected
    )
    return not has_larger_sums and count_rows(profile.twice) == count_rows(profile.retried)


def _omits_values(change: TableChange) -> bool:
    is_wide = any(len(row.values) >= MAX_RECORDED_COLUMNS for row in change.rows)
    return change.key.kind is not ChangeKind.DELETE and (is_wide or len(change.rows) < change.count)


def _repeats_call(change: TableChange) -> bool:
    distinct = {repr(row) for row in change.rows}
    return change.key.kind is ChangeKind.CALL and len(distinct) < len(change.rows)
