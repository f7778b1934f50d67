"""Assign a sweep's cases to clusters, and decide each case from their results, without I/O.

A shared cluster only screens its cases. A case that looks wrong there is a suspect until it, or one
with the same findings, has run alone. Any case may have had a late effect, so those before one run
again: together if a suspect may explain it, and otherwise in halves.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Hashable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.effects.checker import describe_difference
from weaklink.checker.effects.outcomes import classify_case
from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.effects import (
    MAX_RECORDED_ROWS,
    ChangeKind,
    DeviationKind,
    Difference,
    EffectOutcome,
    Effects,
    TableKey,
)
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.contracts.scenarios import (
    EFFECTS_CHECK,
    CaseRecord,
    LateEffectsRecord,
    ProfileRecord,
    Repeatability,
    SessionEndRecord,
    SessionSpec,
)
from weaklink.harness.contracts.steps import StepEffect, StepEvent
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.scenario.late_effects import drop_masked
from weaklink.harness.scenario.timing import SHARED_WINDOWS, WatchPeriods
from weaklink.harness.search import sweep_cases, sweep_gaps
from weaklink.harness.search.request_cases import make_case_spec
from weaklink.harness.search.scenario_model import ScenarioModel
from weaklink.harness.search.sweep_cases import SweepCase, SweepStatus, SweepTargets
from weaklink.harness.search.sweep_result import STATUS_BY_EXIT_CODE, CaseResult
from weaklink.harness.store.run_result import RunResult
from weaklink.harness.store.signature import FailureSignature

MAX_CASES_PER_CLUSTER = 40  # Tables and properties grow with each case.
_LIVE_CASE_TIME, _MIN_CLUSTER_TIME, _MAX_CLUSTER_TIME = 2 * SECOND, 40 * SECOND, 160 * SECOND
_LONGEST_FAULT = max(sweep_cases.DURATIONS.values())
_CHANCE_CONTROLS = 10  # A coin then passes for a constant in 1 of 500 clusters.
_STALLS = (EffectOutcome.LOST, EffectOutcome.NOT_RECOVERED)
REPAIRED_NOTE = "{} failed after some of its inserts, and a retry completed it"
WORN_OUT_NOTE = "the scenario stopped working in a shared cluster, as it does without faults"
UNCONFIRMED_NOTE = "a difference did not recur alone in a new cluster, or was only late"


class ClusterTask(Struct, frozen=True):
    """The work of one run.

    Attributes:
        cases: A control has none.
        session: None if the only case runs under the whole workload.
        is_second_attempt: Whether that case has missed its step before.
    """

    cases: tuple[SweepCase, ...]
    session: SessionSpec | None
    is_second_attempt: bool = False

    @property
    def is_decisive(self) -> bool:
        """Whether it runs one case alone."""
        return self.session is None or self.session.is_isolated


class _SharedRun(Struct):
    """The cases of a shared cluster that await its suspects or a control.

    Attributes:
        records: The cases that ran, in order.
        late: Each late effect, with the number of cases that may have caused it.
        doubted: How many of the first cases may have caused another unexplained problem.
    """

    records: dict[SweepCase, CaseRecord] = {}
    late: list[tuple[int, Effects]] = []
    doubted: int = 0


class _Suspect(Struct, frozen=True):
    record: CaseRecord
    failures: tuple[tuple[str, str], ...] = ()
    shared: _SharedRun | None = None
    run: RunResult | None = None
    prelude: tuple[SweepCase, ...] | None = None  # Set once it has passed alone.
    changed_alone: frozenset[Hashable] = frozenset()  # The columns that differed when it ran alone.


class CaseScheduler:
    """Hands out tasks, and turns their results into those of cases.

    Args:
        load_steps: The steps of the recording under the whole workload.
        jobs: The number of parallel runs.
        is_isolated: Whether every case gets a new cluster.
        needs_all_scripts: Whether each cluster must perform all operations, for its properties.
    """

    def __init__(
        self,
        model: ScenarioModel,
        periods: WatchPeriods,
        targets: SweepTargets,
        load_steps: Sequence[StepEvent],
        *,
        jobs: int,
        is_simulated: bool,
        is_isolated: bool = False,
        needs_all_scripts: bool = False,
    ) -> None:
        self._model, self._periods, self._targets = model, periods, targets
        self._load_steps, self._jobs, self._is_simulated = load_steps, jobs, is_simulated
        self._is_isolated, self._needs_all_scripts = is_isolated, needs_all_scripts
        self._pending: list[SweepCase] = []
        self._groups = deque[Sequence[SweepCase]]()  # Doubted cases, to be run again.
        self._doubted = set[SweepCase]()  # These get a long watch.
        self._suspects: dict[SweepCase, _Suspect] = {}
        self._confirming = set[SweepCase]()
        self._open_runs: list[_SharedRun] = []
        self._results: dict[SweepCase, CaseResult] = {}
        self._misses: dict[SweepCase, CaseResult] = {}
        self._confirmed: dict[Hashable, CaseResult] = {}  # By each fact that a case has shown.
        self._known = set[tuple[str, EffectOutcome]]()
        self._effect_timeout = 0  # Grows if the system proves to need long to recover.
        self._has_started_control = self._has_control = self._wears_out = False

    def add(self, cases: Sequence[SweepCase]) -> None:
        """Schedule cases."""
        self._pending = sorted([*cases, *self._pending], key=lambda it: it.cost)

    def list_notes(self) -> list[str]:
        """Return how many passes have each note, and how long late effects were awaited."""
        counts = Counter(it.note for it in self._results.values() if it.note)
        notes = [f"in {pluralize(count, 'case')}, {note}" for note, count in counts.items()]
        settle = f"late effects were awaited for at least {format_duration(self._periods.settle)}"
        return notes + [settle] * any(it.request for it in self._results)

    def list_unconfirmed(self) -> dict[SweepCase, CaseResult]:
        """Return an unknown result for each case that is still under suspicion."""
        summary = "it may have caused a problem in a shared cluster, but has not run alone"
        groups = *self._groups, *map(self._list_doubted, self._open_runs)
        doubted = [case for it in groups for case in it]
        remedy = "Continue the sweep with `--resume`."
        return {
            case: CaseResult(str(case), SweepStatus.UNKNOWN, summary=summary, remedy=remedy)
            for case in (*self._suspects, *doubted)
            if case not in self._results
        }

    # Tasks

    def take_task(self) -> ClusterTask | None:
        """Return the most urgent task, or None if there is none until a running one has ended."""
        ready = [case for case, it in self._suspects.items() if not self._needs_control(it.record)]
        is_blocked = len(ready) < len(self._suspects) or any(
            map(self._awaits_control, self._open_runs)
        )
        if is_blocked and not self._has_started_control:
            self._has_started_control = True
            duration = _LONGEST_FAULT + max(self._periods.effect_timeout, self._periods.settle)
            return ClusterTask((), replace(self._make_session(()), final_watch=duration))
        expected = {fact for case in self._confirming for fact in self._list_suspected(case)}
        ready.sort(key=lambda it: not self._suspects[it].changed_alone)
        for case in sorted(ready, key=lambda it: -len(self._list_suspected(it))):
            if not self._list_suspected(case) <= expected | self._confirmed.keys():
                self._confirming.add(case)
                suspect = self._suspects[case]
                session = self._make_session([case], suspect.prelude or ())
                is_last = suspect.changed_alone or suspect.failures
                controls = _CHANCE_CONTROLS * bool(
                    is_last and self._list_changed_columns(suspect.record)
                )
                return ClusterTask((case,), replace(session, extra_controls=controls))
        if self._groups:
            return self._make_task(self._groups.popleft())
        return self._make_task(self._take_similar_cases()) if self._pending else None

    def _take_similar_cases(self) -> list[SweepCase]:
        first = self._pending[0]
        similar = [it for it in self._pending if self._get_group(it) == self._get_group(first)]
        share = sum(map(_estimate_time, self._pending)) // self._jobs
        budget, taken = min(max(share, _MIN_CLUSTER_TIME), _MAX_CLUSTER_TIME), []
        for case in similar[:MAX_CASES_PER_CLUSTER]:
            if budget > 0 or self._is_simulated:
                taken.append(case)
                self._pending.remove(case)
                budget -= _estimate_time(case)
        return taken

    def _get_group(self, case: SweepCase) -> Hashable:
        """Return a value that is equal for cases that may share a cluster.

        A restart would cancel a retry that a program has scheduled, and an outage would swallow it.
        """
        if self._is_isolated or not case.request:
            return case
        if self._model.scripts[case.request.script] is Repeatability.NEVER:
            return case
        effects = [it.fault.effect for it in case.faults]
        stops_node = any(it.is_crash or it is StepEffect.TERMINATE for it in effects)
        is_slow = _estimate_time(case) > _LONGEST_FAULT and not self._is_simulated
        return stops_node, is_slow or any(it.is_lasting for it in effects)

    def _make_task(self, cases: Sequence[SweepCase]) -> ClusterTask:
        session = self._make_session(cases) if cases[0].request else None
        return ClusterTask((*cases,), session, cases[0] in self._misses)

    def _make_session(
        self, cases: Sequence[SweepCase], prelude: Sequence[SweepCase] = ()
    ) -> SessionSpec:
        model, used = self._model, {it.request.script for it in (*prelude, *cases) if it.request}
        scripts = {
            name: mode
            for name, mode in model.scripts.items()
            if name in used or not cases or self._needs_all_scripts
        }
        effect_timeout = max(self._effect_timeout, SHARED_WINDOWS * model.window)
        return SessionSpec(
            scripts=scripts,
            profiles=tuple(it for name, it in model.profiles.items() if name.script in scripts),
            window=model.window,
            idle_steps=(*sorted(model.idle_keys),),
            cases=tuple(make_case_spec(it, effect_timeout) for it in cases),
            prelude=tuple(make_case_spec(it, effect_timeout) for it in prelude),
            is_isolated=len(cases) == 1,
            known=(*sorted(self._known),) if cases[1:] else (),
            effect_timeout=effect_timeout,
            final_watch=0 if self._doubted.isdisjoint(cases) else self._periods.effect_timeout,
        )

    # Results

    def finish_task(self, task: ClusterTask, run: RunResult) -> dict[SweepCase, CaseResult]:
        """Process the result of a task, and return the cases that are decided by it."""
        before = dict(self._results)
        for record in run.scenario_records:
            if isinstance(record, ProfileRecord):
                self._model.adopt_masks(record.profiles)
            elif isinstance(record, LateEffectsRecord) and not task.cases:
                self._model.mask_late_changes(record.effects)
        if not task.cases:
            self._has_control = True
        elif not task.session:
            self._finish_load_case(task.cases[0], run)
        elif task.is_decisive:
            self._finish_isolated_case(task.cases[0], run)
        else:
            self._finish_shared_run(task.cases, run)
        self._resolve_suspects()
        self._open_runs = [it for it in self._open_runs if not self._close_run(it)]
        return {case: it for case, it in self._results.items() if before.get(case) is not it}

    def _finish_load_case(self, case: SweepCase, run: RunResult) -> None:
        applied = run.results.get("faults-applied")
        if (
            run.exit_code == EXIT_UNKNOWN
            and applied
            and applied.has_code(FindingCode.FAULT_NOT_SCHEDULED)
        ):
            may_retry = sweep_gaps.is_recorded_write(case, self._load_steps)
            self._record_miss(case, run.steps, may_retry=may_retry)
        elif run.exit_code == EXIT_OK:
            result = self._make_pass(case, run.steps, self._load_steps)
            self._results[case] = replace(result, gaps=run.gaps)
        else:
            self._confirm(case, _describe_run(case, run))

    def _finish_isolated_case(self, case: SweepCase, run: RunResult) -> None:
        self._confirming.discard(case)
        suspect = self._suspects.pop(case, None)
        record = next((it for it in run.scenario_records if isinstance(it, CaseRecord)), None)
        differences = self._classify(record) if record else ()
        if suspect and suspect.prelude:
            if not (record or run.error):
                self._wears_out = True
                self._results[case] = CaseResult(str(case), SweepStatus.PASSED, note=WORN_OUT_NOTE)
                return
            earlier = f", but only after {pluralize(len(suspect.prelude), 'other fault')}"
            differences = tuple(replace(it, context=it.context + earlier) for it in differences)
        failures = _list_failures(run)
        if record and differences and all(check == EFFECTS_CHECK for check, _ in failures):
            pending = suspect or _Suspect(record)
            changed = pending.changed_alone | self._list_changed_columns(record)
            if self._needs_control(record) or changed != pending.changed_alone:
                pending = replace(pending, failures=pending.failures or failures)
                self._suspects[case] = replace(pending, record=record, changed_alone=changed)
                return
        if not record or record.problem or differences or _has_other_problem(run):
            self._confirm(case, _describe_run(case, run, differences, record))
            for fact in _list_late_facts(case, suspect, differences) if suspect else ():
                self._confirmed.setdefault(fact, self._results[case])
        elif suspect and suspect.run and _has_proven_failure(suspect):
            # The violation is real, although it needs the earlier cases or a rare timing.
            self._confirm(case, _describe_run(case, suspect.run))
        elif not record.is_reached:
            self._record_miss(case, (), may_retry=case.is_required)
        elif suspect and suspect.shared and self._may_need_prelude(case, suspect, record):
            cases = [*suspect.shared.records]
            self._suspects[case] = replace(suspect, prelude=(*cases[: cases.index(case)],))
            return
        else:
            result = replace(self._make_request_pass(case, record), gaps=run.gaps)
            self._results[case] = replace(result, note=UNCONFIRMED_NOTE) if suspect else result
            if suspect:
                self._effect_timeout = max(
                    self._effect_timeout, 3 * _measure_recovery(case, record) // 2
                )
        if suspect and suspect.shared and self._blames_earlier_cases(case, suspect):
            position = [*suspect.shared.records].index(case)
            suspect.shared.doubted = max(suspect.shared.doubted, position)

    def _may_need_prelude(self, case: SweepCase, suspect: _Suspect, alone: CaseRecord) -> bool:
        """Return whether damage may have accumulated, as when each error leaks a connection."""
        has_stalled = any(it.outcome in _STALLS for it in self._classify(suspect.record))
        is_slow = _measure_recovery(case, alone) > self._model.window
        return has_stalled and suspect.prelude is None and not (is_slow or self._wears_out)

    def _blames_earlier_cases(self, case: SweepCase, suspect: _Suspect) -> bool:
        """Return whether a suspect had something that did not recur, and that no delay explains."""
        differences = [it for it in self._classify(suspect.record) if it.outcome not in _STALLS]
        return not _list_facts(case, differences, suspect.failures) <= self._confirmed.keys()

    def _finish_shared_run(self, cases: Sequence[SweepCase], run: RunResult) -> None:
        shared, by_key = _SharedRun(), {it.key: it for it in cases}
        for record in run.scenario_records:
            if isinstance(record, LateEffectsRecord):
                shared.late.append((len(shared.records) + 1, record.effects))
            elif isinstance(record, CaseRecord):
                case, differences = by_key[record.key], self._classify(record)
                shared.records[case] = record
                self._known |= {(it.request, it.outcome) for it in differences}
                is_last = record.has_failed_check or record.has_recovered is False
                if differences or is_last or record.problem:
                    failures = _list_failures(run) if is_last else ()
                    if record.is_spoiled:
                        failures = tuple(
                            it for it in failures if not run.results[it[0]].is_property
                        )
                    self._suspects[case] = _Suspect(record, failures, shared, run)
        if not shared.records:
            self._retry_doubted(cases)
            return
        has_ended = any(isinstance(it, SessionEndRecord) for it in run.scenario_records)
        is_explained = any(
            it.has_failed_check or it.has_recovered is False for it in shared.records.values()
        )
        if not has_ended or (_has_other_problem(run) and not is_explained):
            shared.doubted = len(shared.records)
        self._open_runs.append(shared)
        self.add([it for it in cases if it not in shared.records])

    def _resolve_suspects(self) -> None:
        """Decide the suspects whose findings another case has confirmed, or that are now masked."""
        for case, suspect in [*self._suspects.items()]:
            facts = self._list_suspected(case)
            if case in self._confirming or not facts <= self._confirmed.keys():
                continue
            del self._suspects[case]
            if not facts:
                if not suspect.shared:  # Otherwise it may still have had a late effect.
                    self._results[case] = self._make_request_pass(case, suspect.record)
                continue
            differences = self._classify(suspect.record)
            outcomes = {(it.request, it.outcome) for it in differences}
            main = _list_facts(case, (), suspect.failures[:1]) or outcomes or facts
            example = next(result for fact, result in self._confirmed.items() if fact in main)
            self._results[case] = replace(
                example,
                description=str(case),
                status=SweepStatus.FAILED if suspect.failures else SweepStatus.DIFFERENT,
                summary=example.summary
                if suspect.failures
                else describe_difference(differences[0]),
                failed_case=case,
                differences=differences,
                failures=suspect.failures,
                is_confirmed=False,
                record=None,
            )

    def _close_run(self, shared: _SharedRun) -> bool:
        """Pass or bisect the other cases of a shared cluster, or return False if it is too soon."""
        if any(it.shared is shared for it in self._suspects.values()) or self._awaits_control(
            shared
        ):
            return False
        doubted = self._list_doubted(shared)
        for case, record in shared.records.items():
            if case in doubted or self._is_settled(case):
                continue
            if not record.is_reached:
                self._record_miss(case, (), may_retry=case.is_required or not record.faulted)
            elif case not in self._results:
                self._results[case] = self._make_request_pass(case, record)
        has_culprit = not (shared.doubted or self._has_unexplained_effect(shared))
        self._retry_doubted(doubted, splits=not has_culprit or len(doubted) == len(shared.records))
        return True

    def _is_settled(self, case: SweepCase) -> bool:
        result = self._results.get(case)
        return bool(result and result.is_confirmed) or case in self._pending

    def _list_doubted(self, shared: _SharedRun) -> list[SweepCase]:
        """Return the cases that may have caused a problem for which they are not reported.

        One case's duplicate does not excuse the others: a late row in that table can be theirs.
        """
        late, surplus = self._list_late_keys(shared), self._list_unconfirmed_surplus(shared)
        reported = [self._results[it] for it in shared.records if it in self._results]
        doubled = {
            (found.request, it.key)
            for result in reported
            for found in result.differences
            for it in found.deviations
            if (found.outcome, it.kind) == (EffectOutcome.DOUBLED, DeviationKind.SURPLUS)
        }
        doubted = []
        for position, (case, record) in enumerate(shared.records.items()):
            assert case.request
            normal = {it.key for it, _ in self._model.profiles[case.request].reference.expected}
            keys = {key for count, key in late if count > position}
            keys |= {key for count, key in surplus if count > position} & normal
            keys -= self._list_deviating_keys(record)
            is_open = any((case.request.label, key) not in doubled for key in keys)
            if (is_open or position < shared.doubted) and not self._is_settled(case):
                doubted.append(case)
        return doubted

    def _list_late_keys(self, shared: _SharedRun) -> list[tuple[int, TableKey]]:
        profiles = self._model.profiles.values()
        return [
            (count, it.key) for count, late in shared.late for it in drop_masked(late, profiles)
        ]

    def _list_unconfirmed_surplus(self, shared: _SharedRun) -> list[tuple[int, TableKey]]:
        """Return each surplus that may be a late effect, with the number of cases before it."""
        surplus = []
        for position, (case, record) in enumerate(shared.records.items()):
            result = self._results.get(case)
            alone = result.differences if result and result.is_confirmed else ()
            own = {it for found in alone for it in found.deviations}
            seen = {it for found in self._classify(record) for it in found.deviations}
            surplus += [(position, it.key) for it in seen - own if it.kind is DeviationKind.SURPLUS]
        return surplus

    def _list_deviating_keys(self, record: CaseRecord) -> set[TableKey]:
        own = (it for it in self._classify(record) if not it.is_in_probe)
        return {it.key for found in own for it in found.deviations}

    def _has_unexplained_effect(self, shared: _SharedRun) -> bool:
        """Return whether a late effect follows no request that deviates in the same table."""
        deviating = [*map(self._list_deviating_keys, shared.records.values())]
        return any(
            all(key not in keys for keys in deviating[:count])
            for count, key in self._list_late_keys(shared)
        )

    def _retry_doubted(self, cases: Sequence[SweepCase], *, splits: bool = True) -> None:
        self._doubted.update(cases)
        middle = len(cases) // 2 * splits
        self._groups.extend(filter(None, (cases[:middle], cases[middle:])))

    def _awaits_control(self, shared: _SharedRun) -> bool:
        return not self._has_control and self._has_unexplained_effect(shared)

    def _needs_control(self, record: CaseRecord) -> bool:
        """Return whether the passing of time, without any fault, could explain a difference."""
        if self._has_control:
            return False
        differences = self._classify(record)
        is_late = record.faulted is not None and record.faulted.latency > self._model.idle_time
        return bool(differences and self._list_changed_columns(record)) or any(
            is_late or found.is_in_probe or it.kind is DeviationKind.UNEXPECTED
            for found in differences
            for it in found.deviations
            if it.kind is not DeviationKind.MISSING or it.key.kind is not ChangeKind.CALL
        )

    def _list_changed_columns(self, record: CaseRecord) -> set[Hashable]:
        """Return the columns of each difference in mere values, which may vary without a fault."""
        differences = *self._classify(record), *self._classify(replace(record, retry=None))
        return {
            (it.key, it.column)
            for found in differences
            if {it.kind for it in found.deviations} == {DeviationKind.CHANGED}
            for it in found.deviations
        }

    def _classify(self, record: CaseRecord) -> tuple[Difference, ...]:
        return classify_case(self._model.profiles, record)

    def _list_suspected(self, case: SweepCase) -> set[Hashable]:
        record, failures = self._suspects[case].record, self._suspects[case].failures
        facts = _list_facts(case, self._classify(record), failures)
        facts |= _list_late_facts(case, self._suspects[case], self._classify(record))
        has_failed = record.has_failed_check or record.has_recovered is False
        return facts | {case} if record.problem or (has_failed and not facts) else facts

    def _confirm(self, case: SweepCase, result: CaseResult) -> None:
        self._results[case] = result
        self._known |= {(it.request, it.outcome) for it in result.differences}
        for fact in _list_facts(case, result.differences, result.failures):
            self._confirmed.setdefault(fact, result)

    def _record_miss(
        self, case: SweepCase, events: Sequence[StepEvent], *, may_retry: bool
    ) -> None:
        receiver = case.faults[0].fault.step.receiver
        steps = (*sorted({it.step for it in events if it.step.receiver == receiver}),)
        earlier = self._misses[case].missed_attempts if case in self._misses else ()
        result = CaseResult(str(case), SweepStatus.NOT_REACHED, missed_attempts=(*earlier, steps))
        self._misses[case] = result
        if may_retry and not earlier:
            self._pending.append(case)
        else:
            self._results[case] = result

    def _make_request_pass(self, case: SweepCase, record: CaseRecord) -> CaseResult:
        assert case.request and record.faulted
        normal = [event for it in self._model.samples[case.request] for event in it.steps]
        steps = [replace(it, time=position) for position, it in enumerate(record.faulted.steps)]
        result = self._make_pass(case, steps, [*normal, *self._model.idle_steps])
        # Unlike a workload, a single request performs a step again only if something retries it.
        reached = {(it.step, it.is_reply, it.occurrence) for it in steps}
        seconds = (
            it
            for it in result.second_faults
            if (last := it.faults[-1].fault).after
            or (last.step, last.is_at_reply, last.occurrence) in reached
        )
        result = replace(result, second_faults=(*seconds,))
        is_repaired = bool(record.retry and self._classify(replace(record, retry=None)))
        return replace(result, note=REPAIRED_NOTE.format(case.title) * is_repaired)

    def _make_pass(
        self, case: SweepCase, steps: Sequence[StepEvent], normal: Sequence[StepEvent]
    ) -> CaseResult:
        seconds = (
            []
            if case.faults[1:]
            else sweep_cases.list_second_faults(case, steps, normal, self._targets)
        )
        return CaseResult(str(case), SweepStatus.PASSED, second_faults=(*seconds,))


def _estimate_time(case: SweepCase) -> Nanos:
    return _LIVE_CASE_TIME + sum(it.duration for it in case.faults)


def _measure_recovery(case: SweepCase, record: CaseRecord) -> Nanos:
    latency = record.faulted.latency if record.faulted else 0
    return max(latency - case.faults[0].duration, record.probe_time)


def _has_proven_failure(suspect: _Suspect) -> bool:
    """Return whether a check failed that neither a retry nor a shortened wait can have misled."""
    has_retries = suspect.shared and any(it.retry for it in suspect.shared.records.values())
    return (
        bool(suspect.failures) and not has_retries and EFFECTS_CHECK not in dict(suspect.failures)
    )


def _list_facts(
    case: SweepCase, differences: Sequence[Difference], failures: Sequence[tuple[str, str]]
) -> set[Hashable]:
    """Return what a confirmation must show, so that it also stands for this case."""
    facts: set[Hashable] = {(case.request and case.request.label, *it) for it in failures}
    for found in differences:
        facts.add((found.request, found.outcome))
        for it in found.deviations:
            if it.kind is DeviationKind.UNEXPECTED:
                # Work such as indexing after a restart depends on earlier data, not on the request.
                facts.add((it.key, it.kind, it.column))
                continue
            smaller = range(1, min(it.size, MAX_RECORDED_ROWS))
            for detail in (*smaller, it.size, *it.values):
                facts.add((found.request, found.outcome, it.key, it.kind, it.column, detail))
    return facts


def _describe_failures(run: RunResult) -> dict[tuple[str, str], str]:
    """Return a message for each check and code, so that an accepted failure hides no other."""
    failures = {}
    for name, check in run.results.items():
        codes: set[str] = {FindingCode.EFFECTS_DIFFER}
        for finding in check.findings if check.verdict is Verdict.INVALID else ():
            if finding.code not in codes:
                codes.add(finding.code)
                signature = FailureSignature.from_finding(name, check.verdict, finding)
                failures[name, str(signature)] = f'"{name}" fails: {finding.message}'
    return failures


def _list_late_facts(
    case: SweepCase, suspect: _Suspect, differences: Sequence[Difference]
) -> set[Hashable]:
    """Return a further fact for each missing effect that may only have been late."""
    if not suspect.shared:
        return set()
    position = [*suspect.shared.records].index(case)
    late = {it.key for count, effects in suspect.shared.late if count > position for it in effects}
    return {
        (found.request, found.outcome, it.key, case.faults[0].fault.effect.is_lasting)
        for found in differences
        for it in found.deviations
        if it.kind is DeviationKind.MISSING and it.key in late
    }


def _list_failures(run: RunResult) -> tuple[tuple[str, str], ...]:
    return (*_describe_failures(run),)


def _has_other_problem(run: RunResult) -> bool:
    others = (it for name, it in run.results.items() if name != EFFECTS_CHECK)
    return bool(run.error) or any(it.exit_code != EXIT_OK for it in others)


def _describe_run(
    case: SweepCase,
    run: RunResult,
    differences: tuple[Difference, ...] = (),
    record: CaseRecord | None = None,
) -> CaseResult:
    failures, saved = _list_failures(run), run.directory
    status = STATUS_BY_EXIT_CODE.get(run.exit_code, SweepStatus.ERROR)
    if run.exit_code == EXIT_FAILED and not failures:
        status = SweepStatus.DIFFERENT if differences else SweepStatus.UNKNOWN
    return CaseResult(
        str(case),
        status,
        run.signature,
        run.summary,
        run.reproduce,
        f"{saved.parent.name}/{saved.name}" if saved else "",
        remedy=run.remedy,
        gaps=run.gaps,
        failed_case=case if failures or differences else None,
        differences=differences,
        failures=failures,
        messages={signature: text for (_, signature), text in _describe_failures(run).items()},
        record=record,
    )
