"""What a sweep has learned about a scenario from its surveys, and what it cannot compare."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from http import HTTPStatus

from msgspec.structs import replace

from weaklink.checker.effects.checker import find_store_gaps
from weaklink.checker.effects.reference import (
    describe_masks,
    describe_reference,
    find_varying_amounts,
    learn_reference,
    mask_late_changes,
    merge_references,
)
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.contracts.effects import ChangeKind, Effects, TableChange, TableKey
from weaklink.harness.contracts.gaps import Gap, GapCode
from weaklink.harness.contracts.scenarios import (
    FILES_TABLE,
    Repeatability,
    RequestId,
    RequestObservation,
    RequestProfile,
    RequestSummary,
    StoreCoverage,
    SurveyRecord,
)
from weaklink.harness.contracts.steps import CLIENTS, DISK, Step, StepEvent, StepKind
from weaklink.harness.history.formatting import join_truncated
from weaklink.harness.scenario.stores.changes import MAX_RECORDED_COLUMNS
from weaklink.harness.scenario.traces import get_step_key
from weaklink.harness.search.commit_gaps import find_commit_gaps
from weaklink.harness.store.run_result import RunResult

_NO_SURVEY = SurveyRecord({}, (), (), (), (), 0, 0, StoreCoverage())
_MAX_LISTED = 4


class ScenarioModel:
    """The normal behavior of a scenario.

    Args:
        runs: The survey, followed by those that repeated a script in a new cluster.

    Attributes:
        samples: The executions of each request that occurs every time.
        profiles: What those requests normally do. Later runs can add masks.
        targets: The requests that get faults, each with a unique title.
        recorded_steps: The steps in the histories of `runs`.
    """

    def __init__(self, runs: Sequence[RunResult]) -> None:
        self._runs = runs
        surveys = [it for run in runs if run.exit_code == EXIT_OK for it in _list_surveys(run)]
        self._survey = first = surveys[0] if surveys else _NO_SURVEY
        self.scripts, self.window, self.idle_time = first.scripts, first.window, first.idle_time
        self.durable_stores = {
            name for run in runs for it in _list_surveys(run) for name in it.stores.durable
        }
        self.idle_steps = first.idle_steps
        self.idle_keys = {*map(get_step_key, first.idle_steps)}
        self.recorded_steps = [step for run in runs for step in run.steps]
        executions = [it for survey in surveys for it in survey.executions if it]
        counts = Counter(it[0].request.script for it in executions)
        self._seen: dict[RequestId, list[RequestObservation]] = {}
        for observed in (it for execution in executions for it in execution):
            self._seen.setdefault(observed.request, []).append(observed)
        self.samples = {
            name: seen for name, seen in self._seen.items() if len(seen) == counts[name.script]
        }
        self._background = [it for survey in surveys for it in survey.background]
        self.profiles = {name: self._learn_profile(name) for name in self.samples}
        self._surveyed = dict(self.profiles)
        self.targets = self._select_targets()

    def _learn_profile(self, name: RequestId) -> RequestProfile:
        seen = self.samples[name]
        reference = learn_reference(
            [it.effects for it in seen],
            self._background,
            has_repeated_ids=self.scripts[name.script] is Repeatability.NEVER,
        )
        latency, has_error = max(it.latency for it in seen), any(it.reply.has_error for it in seen)
        return RequestProfile(name, seen[-1].reply.status, reference, latency, has_error)

    def _select_targets(self) -> dict[RequestId, str]:
        """Return one of the requests that have the same label, tables and steps."""
        distinct: dict[Hashable, RequestId] = {}
        for name, seen in self.samples.items():
            tables, steps = self._list_compared_tables(name), self._list_caused(seen[-1])
            if tables or steps or not seen[-1].is_safe:
                common = frozenset.intersection(
                    *(frozenset(map(get_step_key, self._list_caused(it))) for it in seen)
                )
                distinct.setdefault((name.label, frozenset(tables), common), name)
        titles, counts = {}, Counter[str]()
        for name in distinct.values():
            counts[name.label] += 1
            titles[name] = name.label + f" #{counts[name.label]}" * (counts[name.label] > 1)
        return titles

    def _list_compared_tables(self, name: RequestId) -> set[TableKey]:
        return {feature.key for feature, _ in self.profiles[name].reference.expected}

    def _list_caused(self, observed: RequestObservation) -> list[StepEvent]:
        events = (it for it in observed.steps if it.step.sender != CLIENTS)
        return [it for it in events if get_step_key(it) not in self.idle_keys]

    def is_read(self, name: RequestId) -> bool:
        """Return whether a request has no effects, and nothing suggests that it writes."""
        last = self.samples[name][-1]
        kinds = {it.kind for it in self._list_caused(last)}
        only_reads = StepKind.READ in kinds and StepKind.WRITE not in kinds
        is_harmless = (
            last.is_safe or only_reads or last.reply.status >= HTTPStatus.TEMPORARY_REDIRECT
        )
        return is_harmless and not self._list_compared_tables(name)

    def cannot_write(self, name: RequestId) -> bool:
        """Return whether no fault should make a read write. A refused write might get through."""
        last = self.samples[name][-1]
        return self.is_read(name) and (last.is_safe or last.reply.status // 100 == 3)

    def adopt_masks(self, profiles: Iterable[RequestProfile]) -> None:
        """Mask what the control executions of another cluster have shown to vary."""
        for profile in profiles:
            own = self.profiles[profile.request]
            reference = merge_references(own.reference, profile.reference)
            self.profiles[profile.request] = replace(own, reference=reference)

    def mask_late_changes(self, effects: Effects) -> None:
        """Mask what has changed during a long watch without a fault."""
        for name, it in self.profiles.items():
            self.profiles[name] = replace(it, reference=mask_late_changes(it.reference, effects))

    def require_working_command(self) -> None:
        """Raise UserError if the command failed without a fault, or sent no request."""
        run, stub_codes = self._runs[0], (GapCode.STUB_REQUEST_INVALID, GapCode.STUB_ROUTE_MISSING)
        causes = [it.message for it in run.notes if it.code == NoteCode.SERVICE_UNREACHABLE]
        causes += [f"{it.message}. {it.remedy}" for it in run.gaps if it.code in stub_codes]
        if run.directory:
            causes.append(f"The services' logs: {run.directory}/*/node.log")
        for survey in _list_surveys(run):
            for failure in survey.failures.values():
                raise UserError("\n".join([f"without any fault, {failure}", *causes]))

    def summarize_requests(self) -> list[RequestSummary]:
        """Describe the references of the targets."""
        summaries = []
        for name in self.targets:
            reference = self.profiles[name].reference
            counts, columns = describe_masks(reference)
            normal = (*describe_reference(reference),)
            summaries.append(RequestSummary(name.label, normal, (*counts,), (*columns,), True))
        return summaries

    def find_gaps(self, selected: Sequence[str], *, has_checks: bool) -> list[Gap]:
        """Return what should have been compared.

        Args:
            selected: Parts of the labels of the requests in question. If empty, all are.
            has_checks: Whether written checks examine data, so that no verdict needs the effects.
        """
        names = [
            name
            for name in self.targets
            if not selected or any(it.lower() in name.label.lower() for it in selected)
        ]
        commits = (gap for it in names for gap in find_commit_gaps(self.samples[it], self._survey))
        store_gaps = [*find_store_gaps(self._survey.stores), *dict.fromkeys(commits)]
        if has_checks:
            return [*store_gaps, *self._find_survey_gaps()]
        remedy = "Make it work alone, with the same requests each time, or add properties."
        gaps = [Gap(GapCode.REQUEST_NOT_SWEPT, it, remedy) for it in self._describe_unswept()]
        for name in names:
            gaps += self._find_target_gaps(name)
        if self.targets and all(map(self.is_read, self.targets)):
            gaps.append(_make_unobserved_gap("the scenario"))
        gaps += self._find_unswept_services() if self.targets else ()
        gaps += (_make_file_gap(*it) for it in self._survey.stores.written_files.items())
        return [*store_gaps, *dict.fromkeys(gaps)]

    def _find_unswept_services(self) -> Iterator[Gap]:
        """Yield gaps for the programs without a step, and the links that only a warm-up used."""
        links = self._list_links(it for seen in self.samples.values() for it in seen)
        early = self._list_links(self._survey.warm_ups) - links
        active = {name for link in links | early for name in link}
        if idle := [it for it in self._survey.stores.programs if it not in active]:
            yield Gap(
                GapCode.SERVICE_NOT_SWEPT,
                f"no request was seen to cause work in {', '.join(idle)}",
                "If a service works later, shorten its interval, or raise the plan's `settle`. If "
                "it uses only files, test it with a property and `weaklink fuzz`. If the scenario "
                f"does not need it, {_suggest_ignoring(*(f'{it}.*' for it in idle))}",
            )
        for sender, receiver in sorted(it for it in early if it[0] != CLIENTS and it[1] != DISK):
            yield Gap(
                GapCode.REQUEST_NOT_SWEPT,
                f"{sender} did not call {receiver} again after the first execution, so that link "
                "got no faults",
                "Turn off the cache of that call, or have the scenario use new inputs each time.",
            )

    def _list_links(self, requests: Iterable[RequestObservation]) -> set[tuple[str, str]]:
        return {
            (it.step.sender, it.step.receiver)
            for request in requests
            for it in request.steps
            if it.kind is not StepKind.SETUP and get_step_key(it) not in self.idle_keys
        }

    def find_late_work(self) -> Iterator[Gap]:
        """Yield a gap for each table whose new rows may have been processed only after the survey.

        Such changes are masked to avoid false findings, so they get no faults and no comparison.
        """
        for name in self.targets:
            reference = self._surveyed[name].reference
            known = {it.key for it in (*dict(reference.expected), *reference.masked)}
            inserts = (it.key for it, _ in reference.expected if it.key.kind is ChangeKind.INSERT)
            filled = {(it.store, it.table) for it in inserts}
            for key in sorted({it.key for it in self.profiles[name].reference.masked} - known):
                if (key.store, key.table) in filled:
                    yield Gap(
                        GapCode.EFFECTS_MASKED,
                        f"{name.label} inserts into {key.table}, which changes again later, so a "
                        "periodic job may finish its work without faults",
                        "Shorten the job's interval, or raise the plan's `settle`. If the table "
                        f"does not matter, {_suggest_ignoring(key.table)}",
                    )

    def _find_survey_gaps(self) -> Iterator[Gap]:
        """Yield a gap for a survey that did not pass. Cases under load do not excuse that."""
        for run in (it for it in self._runs if it.exit_code != EXIT_OK):
            if run.exit_code == EXIT_UNKNOWN and any(not it.scripts for it in _list_surveys(run)):
                continue  # The checks had nothing to check, as when no operation uses HTTP/1.
            message = f"single requests did not pass without faults: {run.summary}"
            yield Gap(GapCode.REQUEST_NOT_SWEPT, message, f"To investigate: {run.reproduce}")

    def _describe_unswept(self) -> Iterator[str]:
        for run in (it for it in self._runs if it.exit_code != EXIT_OK):
            yield f"no effects were compared, because single requests did not pass: {run.summary}"
        for script, failure in self._survey.failures.items():
            yield f"the effects of `{script}` were not compared: {failure}"
        regular = {name.label for name in self.samples}
        labels = {name.label for name, seen in self._seen.items() if not seen[0].is_safe} - regular
        if labels:
            yield f"{join_truncated(sorted(labels), _MAX_LISTED)} did not occur in every execution"

    def _find_target_gaps(self, name: RequestId) -> Iterator[Gap]:
        seen, compared = self.samples[name], self._list_compared_tables(name)
        busy = {it.key for effects in self._background for it in effects}
        regular = set.intersection(*({it.key for it in sample.effects} for sample in seen))
        if masked := sorted({key.table for key in regular - compared - busy}):
            yield Gap(
                GapCode.EFFECTS_MASKED,
                f"what {name.label} does to {join_truncated(masked, _MAX_LISTED)} varies without "
                "a fault, and was not compared",
                "Have the scenario do the same each time. If the effects take long, set the plan's "
                f"`settle`. If they do not matter, add `observe: {{ignore: [{masked[0]}]}}`.",
            )
        elif not (compared or self.is_read(name) or self._has_observed_twin(name)):
            yield _make_unobserved_gap(name.label)
        changes = (it for sample in seen for it in sample.effects if it.key in compared)
        if cut := sorted({it.key.table for it in changes if _omits_values(it)}):
            yield Gap(
                GapCode.EFFECTS_MASKED,
                f"{name.label} writes too many rows or columns of "
                f"{join_truncated(cut, _MAX_LISTED)} for all values to be compared",
                "Have the scenario write less, add columns to `observe.ignore`, or add a property.",
            )
        for key in sorted(set.intersection(*(_list_repeated_calls(it.effects) for it in seen))):
            yield Gap(
                GapCode.EFFECTS_MASKED,
                f"{name.label} repeats its call {key.table} to {key.store} even without a fault, "
                "so a retry would pass",
                "If the application rejects the stub's response, correct the route's `status` and "
                "`json`. Otherwise, check that it is meant to send the same call again.",
            )
        amounts = find_varying_amounts(self.profiles[name].reference, [it.effects for it in seen])
        if amounts:
            yield Gap(
                GapCode.EFFECTS_MASKED,
                f"{name.label} changes {join_truncated(amounts, _MAX_LISTED)} by another amount "
                "each time, so a doubled change would pass",
                "Use the same amounts in every execution. If it is no counter or balance, add "
                f"`observe: {{ignore: [{amounts[0]}]}}`.",
            )
        writes = [
            {it.step for it in self._list_caused(sample) if it.kind is StepKind.WRITE}
            for sample in seen
        ]
        yield from find_uncompared_writes(sorted(writes[-1]), self._survey.stores)
        if compared:  # Otherwise it is a read, or has a gap already.
            events = [it for sample in seen for it in sample.steps]
            yield from find_opaque_writes(set.intersection(*writes), events, self._survey.stores)
        if services := find_alternating_services(writes):
            yield Gap(
                GapCode.WRITE_NOT_REACHED,
                f"{name.label} alternates between {', '.join(services)}, so a fault can miss them",
                "Route the scenario to one at a time, or make them replicas of one service.",
            )
        counts = Counter(step for steps in writes for step in steps)
        unique = [sorted(it for it in steps if counts[it] == 1) for steps in writes]
        if all(unique) and unique[1:]:
            yield Gap(
                GapCode.WRITE_NOT_REACHED,
                f"{name.label} has a write with a new label each time: {unique[0][0].request}",
                "If that label contains a random ID, put a digit in the IDs to have them masked.",
            )

    def _has_observed_twin(self, name: RequestId) -> bool:
        """Return whether the same request and steps have effects elsewhere, as with new values."""
        steps = {
            other: {it.step for it in self._list_caused(seen[-1]) if it.kind is StepKind.WRITE}
            for other, seen in self.samples.items()
            if other.label == name.label
        }
        return any(steps[it] == steps[name] and self._list_compared_tables(it) for it in steps)

    def describe_unrepeated_writes(self) -> list[str]:
        """Return a note if a command has writes that the sweep does not send twice."""
        writes = (it for it in self.targets if not self.is_read(it))
        labels = [it.label for it in writes if not self.samples[it][-1].is_repeatable]
        advice = (
            "if clients retry a request, as with a webhook, add it to the workload's `repeated`"
        )
        return [f"{join_truncated(sorted({*labels}), 1)} was not repeated: {advice}"] * bool(labels)

    def list_notes(self) -> list[str]:
        """Return what else was not compared."""
        notes = [*self._survey.stores.omitted, *self._describe_unswept()]
        later = {it.key.table for seen in self._seen.values() for one in seen for it in one.effects}
        later |= {it.key.table for effects in self._background for it in effects}
        if (
            once := {it.key.table for first in self._survey.warm_ups for it in first.effects}
            - later
        ):
            tables = join_truncated(sorted(once), _MAX_LISTED)
            notes.append(f"only the first execution changed {tables}, so that was not swept")
        if Repeatability.NEVER in self.scripts.values():
            notes.append(
                "the scenario works only once in a cluster, so its recovery was not probed: random "
                "names would allow that, and make the sweep much faster"
            )
        if Repeatability.AFTER_TEARDOWN in self.scripts.values():
            notes.append(
                "the command works only after its teardown, so a failed probe after a failed "
                "execution was not reported: use random names"
            )
        if self.targets:
            notes.append(
                "the bodies of responses and the order of calls were not compared: that needs a "
                "workload's checks"
            )
            notes.append(
                f"effects that normally take over {format_duration(self.idle_time)} were not "
                "learned: the plan's `settle` extends this, and the watch for late duplicates"
            )
        return notes


def _omits_values(change: TableChange) -> bool:
    is_wide = any(len(row.values) >= MAX_RECORDED_COLUMNS for row in change.rows)
    return change.key.kind is not ChangeKind.DELETE and (is_wide or len(change.rows) < change.count)


def _list_surveys(run: RunResult) -> list[SurveyRecord]:
    return [it for it in run.scenario_records if isinstance(it, SurveyRecord)]


def find_alternating_services(executions: Sequence[set[Step]]) -> list[str]:
    """Return the services that take turns to send or receive a write that every execution has."""
    regular = set.intersection(*executions)
    irregular = [steps - regular for steps in executions]
    sent = set.intersection(*({(it.sender, it.request) for it in steps} for steps in irregular))
    received = set.intersection(
        *({(it.receiver, it.request) for it in steps} for steps in irregular)
    )
    steps = set.union(*irregular)
    receivers = {it.receiver for it in steps if (it.sender, it.request) in sent}
    return sorted(receivers | {it.sender for it in steps if (it.receiver, it.request) in received})


def find_uncompared_writes(writes: Sequence[Step], stores: StoreCoverage) -> Iterator[Gap]:
    """Yield a gap for each write to durable data that no snapshot includes."""
    for step in writes:
        if (store := step.receiver) in stores.unnamed:
            yield Gap(
                GapCode.STORE_NOT_OBSERVED,
                f"requests write to {store}, whose lasting Redis keys were not compared",
                'Name them, as in `observe: {redis: ["*"]}`. If it has only queues and caches, '
                + _suggest_ignoring(f"{store}.*"),
            )


def find_opaque_writes(
    writes: Collection[Step], events: Sequence[StepEvent], stores: StoreCoverage
) -> Iterator[Gap]:
    """Yield a gap for each of the HTTP `writes` whose receiver has no data or write to observe.

    Such a service is stateless, or stores the data where no snapshot includes it.
    """
    onward = (it.step for it in events if it.kind in (StepKind.WRITE, StepKind.UNCOMMITTED_WRITE))
    redis_links = {(it.step.sender, it.step.receiver) for it in events if it.protocol == "redis"}
    users = Counter(receiver for _, receiver in redis_links)  # A queue also has a consumer.
    unseen = {DISK, *(name for name, count in users.items() if count == 1)} - {*stores.observed}
    forwarders = {it.sender for it in onward if it.receiver not in (it.sender, *unseen)}
    ends = {*stores.opaque} - forwarders
    for step in sorted({it.step for it in events if it.protocol in ("http", "http2")}):
        if step in writes and (name := step.receiver) in ends:
            yield Gap(
                GapCode.STORE_NOT_OBSERVED,
                f"{step.sender} sends {step.request} to {name}, whose data was not compared",
                f"If {name} stores it, replace that service with a stub, or add a property. "
                f"Otherwise {_suggest_ignoring(f'{name}.*')}",
            )


def _make_file_gap(service: str, files: Sequence[str]) -> Gap:
    return Gap(
        GapCode.STORE_NOT_OBSERVED,
        f"files in a volume of {service} change, but were not compared: "
        + join_truncated(files, _MAX_LISTED),
        "Check them with a property. If they are only logs and caches, "
        + _suggest_ignoring(f"{service}.{FILES_TABLE}"),
    )


def _suggest_ignoring(*patterns: str) -> str:
    options = " ".join(f"--ignore {shlex.quote(it)}" for it in patterns)
    return f"pass `{options}`, or extend the plan's `observe.ignore`."


def _list_repeated_calls(effects: Effects) -> set[TableKey]:
    calls = (it for it in effects if it.key.kind is ChangeKind.CALL)
    return {it.key for it in calls if len({*map(repr, it.rows)}) < len(it.rows)}


def _make_unobserved_gap(subject: str) -> Gap:
    return Gap(
        GapCode.NO_OBSERVED_EFFECTS,
        f"{subject} changes nothing that is observed, so only its recovery was checked",
        "Name its Redis keys in the plan's `observe`, replace the service that it calls with a "
        "stub, or add a property.",
    )
