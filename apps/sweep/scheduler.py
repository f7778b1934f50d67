"""Choose the next run of a sweep, and decide each case from the results, without I/O.

Every run starts from the same state, so cases are independent. A case waits only for the reference
runs of its request and, if it shows something new, for a control.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.intercept.observed_steps import get_steps
from weaklink.apps.intercept.steps import StepEvent
from weaklink.apps.sweep.case_results import describe_run, list_recovery_cases
from weaklink.apps.sweep.effects.harm import describe_difference
from weaklink.apps.sweep.effects.profiles import classify_with_controls, has_worked, plan_control
from weaklink.apps.sweep.effects.records import DeviationKind, Difference, TableKey
from weaklink.apps.sweep.gaps import is_recorded_write
from weaklink.apps.sweep.model import ScenarioModel
from weaklink.apps.sweep.observations import get_scenario_records
from weaklink.apps.sweep.result import CaseResult
from weaklink.apps.sweep.session_spec import (
    CaseKind,
    CaseRecord,
    ControlSpec,
    RequestId,
    StartMode,
    find_case_record,
)
from weaklink.apps.sweep.sweep_cases import SweepCase, SweepStatus, SweepTargets, list_second_faults
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.exit_codes import EXIT_UNKNOWN
from weaklink.harness.results.run_result import RunResult

REFERENCE_RUNS = 3
VALUE_CONTROLS = 3  # For a difference only in values, which may be chosen at random.
EXCUSED_NOTE = "its difference also occurs without the fault, or did not recur"
_SLOWER_MODES = {StartMode.REPLAY: StartMode.RESTORE, StartMode.RESTORE: StartMode.FRESH}
_MODE_NOTICES = {
    StartMode.RESTORE: "cannot be replayed, so each of its cases runs the scenario again",
    StartMode.FRESH: "does not work in a restored system, so each of its cases starts a new one",
}


class SweepTask(Struct, frozen=True):
    """The work of one run: a case, a control, or else a reference run.

    Attributes:
        request: None for a case under the whole workload.
        number: Tells a reference run or a control from the others. A case has 0.
        is_second_attempt: Whether the same work has ended in an error, or missed its step.
    """

    request: RequestId | None
    mode: StartMode = StartMode.FRESH
    case: SweepCase | None = None
    control: ControlSpec | None = None
    number: int = 0
    is_second_attempt: bool = False


class _Suspect(Struct):
    """A case that has run, and whose verdict depends on a control.

    Attributes:
        control: The control that it needs.
        awaited: The controls in progress that were started for it.
        has_control: Whether one of those has ended.
    """

    request: RequestId
    run: RunResult
    record: CaseRecord
    control: ControlSpec
    awaited: set[SweepTask] = set()
    has_control: bool = False


class CaseScheduler:
    """Hands out tasks, and turns their results into those of cases.

    Args:
        load_steps: The steps of the recording under the whole workload.
        can_run_scenario: Whether the scenario can be executed again, unlike a person's clicks.

    Attributes:
        results: The cases that have been decided.
        notices: What the user should learn now. The caller removes the items.
        error: A run without a fault that has failed twice, so that the sweep cannot continue.
    """

    def __init__(
        self,
        model: ScenarioModel,
        targets: SweepTargets,
        load_steps: Sequence[StepEvent] = (),
        *,
        can_run_scenario: bool = True,
    ) -> None:
        self._model = model
        self._targets = targets
        self._load_steps = load_steps
        self._can_run_scenario = can_run_scenario
        self.results: dict[SweepCase, CaseResult] = {}
        self.notices: list[str] = []
        self.error: RunResult | None = None
        self._urgent: list[SweepTask] = []  # Reference runs and controls.
        self._pending: list[SweepCase] = []
        self._running: set[SweepTask] = set()
        self._learning: dict[RequestId, dict[int, CaseRecord]] = {}
        self._suspects: dict[SweepCase, _Suspect] = {}
        self._controls = defaultdict[RequestId, list[tuple[ControlSpec, CaseRecord]]](list)
        self._control_counts = Counter[RequestId]()
        self._confirmed: set[Hashable] = set()
        self._first_attempts: dict[SweepCase, CaseResult] = {}  # Errors and misses.
        self._changed_values: dict[SweepCase, list[Difference]] = {}  # These must recur.
        self._health_check: SweepTask | None = None  # A control after a case's error.

    def learn(self, requests: Iterable[RequestId]) -> None:
        """Schedule the reference runs of some requests."""
        for name in requests:
            mode = self._model.modes[name]
            if mode is not StartMode.REPLAY and not self._can_run_scenario:
                self._model.unswept[name] = self._model.recording.checkpoint_problem
                continue
            self._learning[name] = {}
            numbers = range(1, REFERENCE_RUNS + 1)
            self._urgent += [SweepTask(name, mode, number=number) for number in numbers]

    def add(self, cases: Iterable[SweepCase]) -> None:
        """Schedule cases, in this order."""
        self._pending += cases

    def count_remaining_runs(self) -> int:
        """Return the number of runs that are known to be needed, including those in progress."""
        controls = {
            (suspect.request, replace(suspect.control, wait=0))
            for suspect in self._suspects.values()
            if not suspect.awaited
        }
        pending = [case for case in self._pending if case.request not in self._model.unswept]
        return len(self._urgent) + len(pending) + len(self._running) + len(controls)

    def is_undecided(self, case: SweepCase) -> bool:
        """Return whether a case has run, and awaits a control."""
        return case in self._suspects

    def list_unconfirmed(self) -> dict[SweepCase, CaseResult]:
        """Return the results of the cases that await another run, if the sweep ends early."""
        results = {
            case: _describe_unconfirmed(case, differences)
            for case, differences in self._changed_values.items()
            if case not in self.results
        }
        for case, suspect in self._suspects.items():
            result = describe_run(case, suspect.run)
            if result.status is not SweepStatus.FAILED:
                result = _describe_unconfirmed(case, self._classify(suspect))
            results[case] = result
        return results

    # Tasks

    def take_task(self) -> SweepTask | None:
        """Return the most urgent task, or None if there is none until a running one has ended."""
        self._plan_controls()
        task = self._urgent.pop(0) if self._urgent else self._take_case()
        if task:
            self._running.add(task)
        return task

    def _take_case(self) -> SweepTask | None:
        if self._health_check:
            return None
        for case in self._pending:
            if case.request not in self._learning and case.request not in self._model.unswept:
                self._pending.remove(case)
                mode = self._model.modes[case.request] if case.request else StartMode.FRESH
                is_second = case in self._first_attempts
                return SweepTask(case.request, mode, case, is_second_attempt=is_second)
        return None

    def _plan_controls(self) -> None:
        """Start one control for each group of similar suspects.

        A request's first finding is urgent. The others wait for its remaining cases, to share runs.
        """
        busy = {case.request for case in self._pending}
        groups = defaultdict[tuple[RequestId, ControlSpec], list[_Suspect]](list)
        for suspect in self._suspects.values():
            groups[suspect.request, replace(suspect.control, wait=0)].append(suspect)

        for (name, control), suspects in groups.items():
            if any(suspect.awaited for suspect in suspects):
                continue
            if name in busy and self._control_counts[name]:
                continue
            wait = max(suspect.control.wait for suspect in suspects)
            missing = max(map(self._count_missing_controls, suspects))
            tasks = {self._add_control(name, replace(control, wait=wait)) for _ in range(missing)}
            for suspect in suspects:
                suspect.awaited = set(tasks)

    def _add_control(self, name: RequestId, control: ControlSpec) -> SweepTask:
        self._control_counts[name] += 1
        number = REFERENCE_RUNS + self._control_counts[name]
        task = SweepTask(name, self._model.modes[name], control=control, number=number)
        self._urgent.append(task)
        return task

    # Results

    def finish_task(self, task: SweepTask, run: RunResult) -> None:
        """Process the result of a task."""
        self._running.remove(task)
        name = task.request
        if name and (task.mode is not self._model.modes[name] or name in self._model.unswept):
            # The request's start mode has changed during the run, so its result is obsolete.
            if task.case:
                self._pending.append(task.case)
        elif task.case and run.error:
            self._finish_with_error(task.case, run)
        elif task.case and name:
            self._finish_request_case(name, task.case, run)
        elif task.case:
            self._finish_load_case(task.case, run)
        else:
            self._finish_run_without_fault(task, run)

        self._conclude_learning()
        while self._resolve_suspect():
            pass

    def _finish_with_error(self, case: SweepCase, run: RunResult) -> None:
        """Try a case again, once a control has shown that the system still starts."""
        result = describe_run(case, run)
        if case in self._first_attempts:
            self.results[case] = result
            return
        self._first_attempts[case] = result
        self._pending.append(case)
        if case.request and not self._health_check:
            self._health_check = self._add_control(case.request, ControlSpec())

    def _finish_run_without_fault(self, task: SweepTask, run: RunResult) -> None:
        name = task.request
        assert name is not None
        record = find_case_record(get_scenario_records(run))
        if (record is None or record.problem) and not task.is_second_attempt:
            self._urgent.append(replace(task, is_second_attempt=True))
        elif record is None and (task.control or task.mode is StartMode.FRESH):
            self.error = run
        elif record is None or record.problem:
            self._slow_down(name, record.problem if record else run.summary)
        elif task.control:
            self._finish_control(name, replace(task, is_second_attempt=False), record)
        else:
            self._learning[name][task.number] = record

    def _conclude_learning(self) -> None:
        """Learn requests in the scenario's order, since earlier jobs can explain a mismatch."""
        for name in self._model.recorded:
            if name not in self._learning:
                continue
            runs = [run for _, run in sorted(self._learning[name].items())]
            if len(runs) < REFERENCE_RUNS:
                return
            mismatches = [self._model.find_mismatch(name, run) for run in runs]
            if any(mismatches):
                self._slow_down(name, max(mismatches))
            else:
                del self._learning[name]
                self._model.learn(name, runs)

    def _slow_down(self, name: RequestId, reason: str) -> None:
        """Reach a request in a slower way from now on, or give it up if there is none."""
        model = self._model
        self._learning.pop(name, None)
        self._controls.pop(name, None)
        self._urgent = [task for task in self._urgent if task.request != name]
        if self._health_check and self._health_check.request == name:
            self._health_check = None
        for case in [case for case in self._suspects if case.request == name]:
            del self._suspects[case]
            self._pending.append(case)

        mode = _SLOWER_MODES.get(model.modes[name])
        if mode is None or not self._can_run_scenario:
            model.unswept[name] = reason
            return
        model.modes[name] = mode
        self.notices.append(f"{model.titles[name]} {_MODE_NOTICES[mode]}: {reason}")
        self.learn([name])

    def _finish_control(self, name: RequestId, task: SweepTask, record: CaseRecord) -> None:
        assert task.control and record.faulted and record.retry
        first = record.faulted if task.control.sends_first else record.retry
        # A restart or a wait may end a client's session, but a replay has always had both.
        must_work = task.control.sends_first or task.mode is StartMode.REPLAY
        if must_work and not has_worked(self._model.profiles[name], first):
            self._slow_down(name, f"it has stopped working without a fault, and got {first.reply}")
            return

        if task == self._health_check:
            self._health_check = None
        self._controls[name].append((task.control, record))
        for suspect in self._suspects.values():
            if task in suspect.awaited:
                suspect.awaited.remove(task)
                suspect.has_control = True

    def _finish_load_case(self, case: SweepCase, run: RunResult) -> None:
        applied = run.results.get("faults-applied")
        is_missed = applied is not None and applied.has_code(FindingCode.FAULT_NOT_SCHEDULED)
        if run.exit_code == EXIT_UNKNOWN and is_missed:
            self._record_miss(
                case, get_steps(run), may_retry=is_recorded_write(case, self._load_steps)
            )
            return
        result = describe_run(case, run)
        if result.status is SweepStatus.PASSED and len(case.faults) == 1:
            second_faults = list_second_faults(
                case, get_steps(run), self._load_steps, self._targets
            )
            result = replace(result, second_faults=tuple(second_faults))
        self.results[case] = result

    def _finish_request_case(self, name: RequestId, case: SweepCase, run: RunResult) -> None:
        record = find_case_record(get_scenario_records(run))
        if record is None or record.problem:
            self._finish_with_error(case, run)
            return
        control = plan_control(self._model.profiles[name], record)
        self._suspects[case] = _Suspect(name, run, record, control)

    def _record_miss(
        self, case: SweepCase, events: Sequence[StepEvent], *, may_retry: bool
    ) -> None:
        receiver = case.faults[0].fault.step.receiver
        steps = tuple(sorted({event.step for event in events if event.step.receiver == receiver}))
        first = self._first_attempts.get(case)
        attempts = (*first.missed_attempts, steps) if first else (steps,)
        result = CaseResult(str(case), SweepStatus.NOT_REACHED, missed_attempts=attempts)
        if may_retry and first is None:
            self._first_attempts[case] = result
            self._pending.append(case)
        else:
            self.results[case] = result

    # Verdicts

    def _list_controls(self, suspect: _Suspect) -> list[tuple[ControlSpec, CaseRecord]]:
        """Return the finished controls that differ from the suspect's only in their wait."""
        own = suspect.control
        return [
            (spec, record)
            for spec, record in self._controls[suspect.request]
            if (spec.restarted, spec.sends_first) == (own.restarted, own.sends_first)
        ]

    def _classify(self, suspect: _Suspect) -> tuple[Difference, ...]:
        profile = self._model.profiles[suspect.request]
        return classify_with_controls(profile, suspect.record, self._list_controls(suspect))

    def _list_new(self, suspect: _Suspect) -> list[Difference]:
        """Return the suspect's differences that no earlier case has confirmed."""
        differences = self._classify(suspect)
        return [found for found in differences if not _list_facts([found]) <= self._confirmed]

    def _count_missing_controls(self, suspect: _Suspect) -> int:
        """Return how many more controls must run before a suspect can be decided.

        A new difference needs one control that started after the case. If only values differ, they
        may be random, so `VALUE_CONTROLS` are needed in total, including earlier controls.
        """
        new = self._list_new(suspect)
        if not (new or self._may_have_expired(suspect)):
            return 0
        missing = 0 if suspect.has_control else 1
        if _has_only_changed_values(new):
            return max(missing, VALUE_CONTROLS - len(self._list_controls(suspect)))
        return missing

    def _may_have_expired(self, suspect: _Suspect) -> bool:
        """Return whether a replay did nothing at all, as after the expiry of its token."""
        if self._model.modes[suspect.request] is not StartMode.REPLAY:
            return False
        profile = self._model.profiles[suspect.request]
        last = suspect.record.retry or suspect.record.faulted
        assert last is not None
        if profile.reference.expected:
            last = replace(last, reply=profile.reply)
        return not has_worked(profile, last)

    def _resolve_suspect(self) -> bool:
        """Decide one suspect that needs no further control, and return whether there was one."""
        for case, suspect in self._suspects.items():
            if self._count_missing_controls(suspect):
                continue
            del self._suspects[case]
            if suspect.record.is_reached:
                self._decide(case, suspect)
            else:
                self._record_miss(case, (), may_retry=case.is_required)
            return True
        return False

    def _decide(self, case: SweepCase, suspect: _Suspect) -> None:
        """Record the result of a case, or run the case again if only values differ.

        A changed value counts only if a second run changes one of the same columns.
        """
        differences = self._classify(suspect)
        new = self._list_new(suspect)
        if _has_only_changed_values(new) and not describe_run(case, suspect.run).failures:
            if case not in self._changed_values:
                self._changed_values[case] = new
                self._pending.insert(0, case)
                return
            if _list_columns(self._changed_values[case]).isdisjoint(_list_columns(new)):
                differences = tuple(found for found in differences if found not in new)

        self._confirmed |= _list_facts(differences)
        result = describe_run(case, suspect.run, differences)
        if result.status is SweepStatus.PASSED:
            result = replace(result, second_faults=self._list_second_faults(case, suspect))
            if suspect.run.exit_code or case in self._changed_values:
                result = replace(result, note=EXCUSED_NOTE)
        self.results[case] = result

    def _list_second_faults(self, case: SweepCase, suspect: _Suspect) -> tuple[SweepCase, ...]:
        if len(case.faults) > 1 or case.kind is not CaseKind.SINGLE:
            return ()
        normal = list(self._model.recording.idle_steps)
        for sample in self._model.samples[suspect.request]:
            normal += sample.steps
        return tuple(list_recovery_cases(case, suspect.record, normal, self._targets))


def _describe_unconfirmed(case: SweepCase, differences: Sequence[Difference]) -> CaseResult:
    summary = "the sweep ended before its control"
    if differences:
        summary += f": {describe_difference(differences[0])}"
    return CaseResult(
        str(case),
        SweepStatus.UNKNOWN,
        summary=summary,
        remedy="Continue the sweep with `--resume`.",
    )


def _list_facts(differences: Iterable[Difference]) -> set[Hashable]:
    """Split differences into keys that identify the same deviation in other cases.

    Once a control has confirmed a key, later cases with that key need no further control.
    """
    facts: set[Hashable] = set()
    for found in differences:
        for deviation in found.deviations:
            place = (deviation.key, deviation.column)
            facts.add((found.request, found.outcome, place, deviation.kind, deviation.expected))
        if not found.deviations:
            facts.add((found.request, found.outcome))
    return facts


def _list_columns(differences: Iterable[Difference]) -> set[tuple[TableKey, str]]:
    return {
        (deviation.key, deviation.column) for found in differences for deviation in found.deviations
    }


def _has_only_changed_values(differences: Sequence[Difference]) -> bool:
    return bool(differences) and all(
        {deviation.kind for deviation in (*found.deviations, *found.unfinished)}
        == {DeviationKind.CHANGED}
        for found in differences
    )
