"""One run: build the test, drive it, keep the history, judge it, draw it."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from datetime import datetime
from functools import partial
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.analysis.state_coverage import situations
from weaklink.harness.base import hash_seed
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, UserError, exception_type
from weaklink.harness.base.exit_codes import EXIT_OK, worst_within
from weaklink.harness.base.log import redacting
from weaklink.harness.base.notes import NoteCode, RunNote
from weaklink.harness.contracts.checker import Alarm, Checker, Online, Result, Verdict
from weaklink.harness.contracts.driver import Ending, SetupHook, Status
from weaklink.harness.contracts.driver_kind import DriverCapabilities
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.findings import Code
from weaklink.harness.drivers.live.hosts.scratch import ScratchDirectory
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.plan.redaction import Secrets
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.warnings import one_sided, taken_twice, unable, unread
from weaklink.harness.runner import build, plan_info, seeded_bugs
from weaklink.harness.runner.built_plan import BuiltPlan, as_plan
from weaklink.harness.runner.health_check import DeadEnd
from weaklink.harness.runner.log_monitor import Listener, logged
from weaklink.harness.runner.run_options import OnStatus, Retention, RunOptions
from weaklink.harness.store.causal_trace import FILE as TRAIL
from weaklink.harness.store.error_findings import error_finding, summarize_errors
from weaklink.harness.store.run_directory import (
    HISTORY,
    RunFolder,
    open_run,
    remove,
    save_early,
    write_json,
)
from weaklink.harness.store.run_result import (
    OF_THE_END,
    Judged,
    RunResult,
    decisive,
    failure_signatures,
    headline,
    judge_results,
)
from weaklink.systems import traits_of

_DEFAULT_OPTIONS = RunOptions()


class Recorder:
    """Where the interpreter's ops go, without `secrets`: into memory, into the run's folder if
    there is one, and to who judges them while the run goes on."""

    def __init__(self, folder: RunFolder | None, online: Online | None, secrets: Secrets) -> None:
        self.ops: list[Op] = []
        self._hide = secrets.hidden_op if secrets else None
        self._write = folder.record if folder else None
        self._judge = online.feed if online else None

    def __call__(self, op: Op) -> None:
        if self._hide:
            op = self._hide(op)
        self.ops.append(op)
        if self._write:
            self._write(op)
        if self._judge:
            self._judge(op)


class _Ran(Struct, frozen=True):
    """A test that was driven to its end. `alarm` is what stopped it early, if anything did."""

    plan: Plan
    test: build.Test
    history: History
    ending: Ending
    alarm: Alarm | None

    @property
    def is_whole(self) -> bool:
        """Whether the run went on to its planned end."""
        return not (self.alarm or self.ending.violation or self.ending.infrastructure_errors)

    @property
    def is_without_dumps(self) -> bool:
        """Whether all cores were asked what they hold, and none said it."""
        is_external = isinstance(self.test.setup.system, ExternalSystem)
        has_some = self.ending.dumps or self.ending.node_failures or is_external
        return self.is_whole and not has_some


def run_plan(runnable: Plan | BuiltPlan, options: RunOptions = _DEFAULT_OPTIONS) -> RunResult:
    """Run a plan once, check its history, and save the run as `options` say.

    Raises:
        InfrastructureError: If the cluster cannot be started.
        KeyboardInterrupt: After the history so far has been saved.
    """
    begun = time.monotonic()
    started = options.started or datetime.now().astimezone()
    results, retention = options.results, options.retention
    plan, test = as_plan(runnable), _build_test(runnable, options.hook)

    def open_directory(results: Path) -> RunFolder:
        folder = open_run(results, plan, started, options.command)
        if options.on_directory:
            options.on_directory(folder.path)
        return folder

    folder = None
    if results and (test.capabilities.runs_processes or not retention.depends_on_result):
        folder = open_directory(results)

    ran = _record(plan, test, folder, options.on_status)
    checked = _check(ran)
    if options.on_checked:
        options.on_checked(ran.history, checked)
    outcome = _outcome(ran, checked, started, options.command, begun)

    is_known = outcome.failure in options.known_failures
    passed = outcome.exit in retention.passing_exit_codes
    if results and not folder and not passed and not is_known:
        try:
            folder = open_directory(results)
            for op in ran.history.ops:
                folder.record(op)
            _save_history(folder, test, ran.history)
        except (UserError, OSError) as error:  # The verdicts are still reported.
            outcome = _noted(
                outcome,
                RunNote(NoteCode.RESULTS_NOT_SAVED, f"nothing of this run could be kept: {error}"),
            )
    if folder is None:
        return outcome
    is_redundant = passed or (is_known and plan.driver.deterministic)
    if retention is Retention.NONE or (retention.depends_on_result and is_redundant):
        remove(folder)
        return outcome

    outcome = replace(outcome, folder=folder.path)
    if retention is Retention.ALL or (outcome.exit != EXIT_OK and not is_known):
        save_early(folder.path, outcome)  # Drawing is slow, and may be interrupted.
        traced = _keep_trail(folder.path, ran, checked, outcome)
        outcome = _noted(outcome, *traced, *_draw(folder.path, ran, checked, outcome))
    return _saved(folder, outcome)


def _build_test(runnable: Plan | BuiltPlan, hook: SetupHook | None) -> build.Test:
    test = build.test(runnable)
    return replace(test, setup=test.setup.with_hook(hook))


def _save_history(folder: RunFolder, test: build.Test, history: History) -> None:
    folder.save_history(history, history.dumps)
    for name, write in test.exports.items():
        folder.export(name, partial(write, history))


def _record(
    plan: Plan, test: build.Test, folder: RunFolder | None, on_status: OnStatus | None
) -> _Ran:
    """Drive the test and save its history, without secrets; also where the run breaks off."""
    secrets = Secrets(plan)
    recorder = Recorder(folder, test.online, secrets)
    tell = folder.log if folder else None
    steps = Interpreter(test.generator, plan.concurrency, recorder, tell=tell)
    try:
        with redacting(secrets.hidden):
            ending = secrets.hidden(_drive(test, steps, folder, recorder.ops, on_status))
    except BaseException:
        if folder:
            folder.save_history(History(recorder.ops), {})
        raise
    finally:
        if test.online:
            test.online.close()
        if folder:
            secrets.hide_in(folder.written_by_others())
            secrets.hide_in_names(folder.path)
    history = History(recorder.ops, dumps=ending.dumps)
    if folder:
        _save_history(folder, test, history)
        if test.capabilities.runs_processes and (error := disk_full_error(folder, ending)):
            ending = replace(
                ending, node_failures=(), infrastructure_errors=(error, *ending.node_failures)
            )
    return _Ran(plan, test, history, ending, test.online.alarm if test.online else None)


def _drive(
    test: build.Test,
    steps: Interpreter,
    folder: RunFolder | None,
    ops: Sequence[Op],
    on_status: OnStatus | None,
) -> Ending:
    """Run the test, and end its history with what nodes wrote to their files. These need a folder,
    also where the run keeps none."""
    dead_end = DeadEnd() if isinstance(test.setup.system, ExternalSystem) else None
    path = folder.path if folder else None
    with ExitStack() as stack:
        if path is None and (test.capabilities.runs_processes or _forbids_lines(test)):
            path = stack.enter_context(ScratchDirectory())
        listener = (
            Listener(steps, path, test.logs) if path and test.capabilities.runs_processes else None
        )

        def status(now: Status) -> None:
            if listener:
                listener.look(now.now)
            if dead_end:
                dead_end.look(ops, now.now)
            if on_status:
                on_status(now, ops)

        try:
            return test.driver.drive(replace(test.setup, folder=path), listener or steps, status)
        finally:
            lines = listener.close() if listener else []
            if path and not listener:  # simulated cores, whose logs are written at the end
                lines = [op for node, rule in test.logs.items() for op in logged(path, node, rule)]
            for op in lines:
                steps.observed(op, 0)


def _forbids_lines(test: build.Test) -> bool:
    return any(rule.forbid for rule in test.logs.values())


def disk_full_error(folder: RunFolder, ending: Ending) -> ErrorInfo | None:
    """Return an error if the run directory ran out of space, which may have affected the nodes.

    A failure to write only the files that follow the run does not count, unless a node failed.
    """
    if HISTORY not in folder.unkept and not (folder.unkept and ending.node_failures):
        return None
    reason = next(iter(folder.unkept.values()))
    return ErrorInfo(
        ErrorCode.DISK_FULL, f"nothing could be written while the run went on: {reason}"
    )


def _check(ran: _Ran) -> dict[str, Result]:
    """The result of every check that fits the run. One that the plan expects to fail, and that was
    not made, is unknown."""
    from weaklink.checker.run import node_reports
    from weaklink.checker.run.convergence import Convergence

    checkers = ran.test.checkers if ran.is_whole else of_a_part(ran.test.checkers)
    if ran.is_without_dumps:
        checkers = {n: one for n, one in checkers.items() if not isinstance(one, Convergence)}
    checkers = node_reports.beside(checkers, ran.history, has_patterns=_forbids_lines(ran.test))
    checked = check_all(checkers, ran.history) | _seen_by_driver(ran.ending, ran.test.capabilities)
    for name, verdict in ran.plan.expect.items():
        if name not in checked and verdict != Verdict.VALID and ran.is_whole:
            why = node_reports.NOTHING.get(
                name, f"no such check is made by the {ran.test.driver.kind} driver"
            )
            checked[name] = Result.unknown(Code.CHECK_NOT_RUN.finding(why))
    return checked


def of_a_part(checkers: Mapping[str, Checker]) -> dict[str, Checker]:
    """The checkers of a run that was ended before its time, or in which others kept a node from
    starting again: no fault had to happen, nodes could not agree, nor clients be served again."""
    from weaklink.checker.run.faults import Faults

    fitting = {name: checker for name, checker in checkers.items() if name not in OF_THE_END}
    return fitting | {"faults-applied": Faults()}


def check_all(
    checkers: Mapping[str, Checker], history: History, limit: Nanos | None = None
) -> dict[str, Result]:
    """Every checker's result, each within its own time limit; a checker that crashes is unknown,
    with the crash as its cause."""
    from weaklink.checker.base.budget import DEFAULT_TIME_LIMIT, advised, default_budget

    results: dict[str, Result] = {}
    for name, checker in checkers.items():
        try:
            result = checker.check(history, default_budget(limit or DEFAULT_TIME_LIMIT))
            results[name] = advised(
                result,
                "use `weaklink check RUN` with a longer --time-limit",
                "use `weaklink check RUN --model MODEL` with a larger --memory-limit",
            )
        except Exception as error:  # a broken checker must not hide the run
            message = f"the checker broke: {type(error).__name__}: {error}"
            results[name] = Result.unknown(
                Code.CHECKER_CRASHED.finding(message, exception=exception_type(error))
            )
    return results


def _seen_by_driver(ending: Ending, driver: DriverCapabilities) -> dict[str, Result]:
    """Return the results that only the driver can give.

    These are `invariants` for simulated state machines, and `node-crashes` for processes.
    """
    if ending.violation is not None:
        return {"invariants": Result.invalid(error_finding(ending.violation))}
    if not driver.runs_processes:
        checked = {"checked": ending.figures.get("invariants_checked", 0)}
        return {"invariants": Result(Verdict.VALID, data=checked)}
    errors = ending.node_failures or ending.infrastructure_errors
    if not errors:
        return {"node-crashes": Result(Verdict.VALID)}
    verdict = Verdict.INVALID if ending.node_failures else Verdict.UNKNOWN
    distinct = {error.message: error for error in reversed(errors)}
    findings = tuple(error_finding(error) for error in errors if distinct[error.message] is error)
    return {"node-crashes": Result(verdict, summarize_errors(errors), findings=findings)}


def _outcome(
    ran: _Ran, checked: Mapping[str, Result], started: datetime, command: str, begun: float
) -> RunResult:
    """What came of a run, as yet without a folder. It has lasted since `begun` (s, monotonic)."""
    from weaklink.checker.run import node_reports

    plan, history = ran.plan, ran.history
    judged = judge_results(checked, plan)
    return RunResult(
        plan=plan.name,
        title=plan.title,
        seed=plan.seed,
        driver=ran.test.driver.kind,
        started=started.isoformat(),
        folder=None,
        results=judged,
        exit=worst_within([one.exit for one in judged.values()]),
        duration_s=round(time.monotonic() - begun, 3),
        ops=len(history.calls),
        command=command,
        failure=run_signature(plan, judged),
        headline=headline(judged),
        figures=ran.ending.figures,
        notes=tuple(_notes(ran, checked)),
        stopped=ran.alarm.sentence if ran.alarm else None,
        situations=situations(history),
        reached=node_reports.reached(history),
    )


def run_signature(plan: Plan, results: Mapping[str, Judged]) -> str:
    """Return a run's failure signature, or "" if all results are as expected.

    The signature starts with the name of the system and of any seeded bugs.
    """
    if not (wrong := failure_signatures(results)):
        return ""
    name, bugs = plan_info.system_name(plan), ", ".join(seeded_bugs.bugs_in_plan(plan))
    return f"{name} with {bugs}: {wrong[0]}" if bugs else f"{name}: {wrong[0]}"


def _notes(ran: _Ran, checked: Mapping[str, Result]) -> Iterator[RunNote]:
    """What a reader of the run should know beside its verdicts."""
    plan, history, figures = ran.plan, ran.history, ran.ending.figures
    system = ran.test.setup.system
    if ran.alarm:
        yield _why_stopped(ran.alarm, checked)
    yield from (*ran.ending.notes, *one_sided(history), *unread(history))
    if not system.services:  # Each service may be available without a majority.
        yield from unable(history, system.nodes)
    yield from taken_twice(checked)
    if not hash_seed.is_fixed() and plan_info.simulates_own_code(plan, system):
        yield RunNote(NoteCode.HASH_SEED_NOT_FIXED, hash_seed.UNFIXED)
    if (ran.is_without_dumps or not system.reports_state) and not plan.properties:
        can_configure = traits_of(plan.system.name).plan_defines_client
        how = ": `dump` of the system says how" if can_configure else ""
        message = f"convergence is not judged: no node of this system says what it holds{how}"
        yield RunNote(NoteCode.CONVERGENCE_NOT_CHECKED, message)
    if sent := figures.get("messages_between_nodes"):
        message = f"{sent / max(len(history.calls), 1):.3g} messages between nodes an operation"
        yield RunNote(NoteCode.MESSAGES_PER_OPERATION, message)
    if refused := figures.get("connections_refused"):
        were = "connection from others was" if refused == 1 else "connections from others were"
        yield RunNote(NoteCode.CONNECTIONS_REFUSED, f"{refused} {were} refused")
    if missed := figures.get("stood_still_s"):
        why = "stopped, or the machine asleep or too busy"
        message = f"this command stood still for {missed} s ({why}): no duration includes that"
        yield RunNote(NoteCode.CONTROLLER_STALLED, message)


def _why_stopped(alarm: Alarm, results: Mapping[str, Result]) -> RunNote:
    """A note on why a run was stopped; also where its checks do not confirm that it had to be,
    which is a bug of ours."""
    note = f"stopped by stop_on: {alarm.sentence}"
    if any(result.verdict == Verdict.INVALID for result in results.values()):
        return RunNote(NoteCode.STOPPED_EARLY, note)
    message = f"{note}, WHICH NO CHECK OF THE WHOLE HISTORY CONFIRMS: please report this"
    return RunNote(NoteCode.UNCONFIRMED_VIOLATION, message)


def _noted(outcome: RunResult, *notes: RunNote) -> RunResult:
    return replace(outcome, notes=(*outcome.notes, *notes))


def _keep_trail(
    folder: Path, ran: _Ran, results: Mapping[str, Result], outcome: RunResult
) -> list[RunNote]:
    """Run simulated cores again, and keep the steps that led to the failure. Where that fails it is
    a note, never a verdict."""
    from weaklink.harness.drivers.sim.tracer import retrace
    from weaklink.harness.report.plots.swimlanes import index_calls, seen_in

    plan, history, ending = ran.plan, ran.history, ran.ending
    if ran.test.capabilities.runs_processes or Secrets(plan):  # messages may hold secrets
        return []
    anomalies = next((results[name].anomalies for name in decisive(outcome.results)), ())
    order = [anomalies[0].at, *sorted(anomalies[0].core, reverse=True)] if anomalies else []
    calls = index_calls(history, set(order))
    if not (calls or ending.violation):
        return []
    try:
        test = _build_test(plan, ran.test.setup.hook)
        again = Recorder(None, test.online, Secrets(plan))
        steps = Interpreter(test.generator, plan.concurrency, again)
        wrong = [calls[i] for i in dict.fromkeys(order) if i in calls]
        seen = seen_in(anomalies[0], history) if anomalies else []
        try:
            trail = retrace(test.setup, steps, ending, wrong, seen[-2:])
        finally:
            if test.online:
                test.online.close()
        if trail is None or again.ops != history.ops[: len(again.ops)]:
            message = "a second run with the same seed differed: something does not follow the seed"
            return [RunNote(NoteCode.NONDETERMINISTIC_RUN, message)]
        write_json(folder / TRAIL, trail)
    except Exception as error:
        message = f"the steps that led there could not be traced: {type(error).__name__}: {error}"
        return [RunNote(NoteCode.TRACE_FAILED, message)]
    return []


def _draw(
    folder: Path, ran: _Ran, results: Mapping[str, Result], outcome: RunResult
) -> list[RunNote]:
    """Pictures and report; a failure to draw is a note, never a verdict."""
    try:
        from weaklink.harness import report

        return report.draw(
            folder,
            ran.plan,
            ran.history,
            results,
            system=plan_info.describe_system(ran.plan, ran.test.driver.kind),
            judged=outcome.results,
            duration=outcome.duration_s,
            command=outcome.command,
            told=outcome.notes,
        )
    except Exception as error:
        message = f"the report could not be drawn: {type(error).__name__}: {error}"
        return [RunNote(NoteCode.REPORT_FAILED, message)]


def _saved(folder: RunFolder, outcome: RunResult) -> RunResult:
    """Write the run's results; the outcome, with a note where its folder is not whole."""
    if outcome.exit == EXIT_OK:
        folder.drop_data()
    folder.save_results(outcome)
    if not folder.unkept:
        return outcome
    why, names = next(iter(folder.unkept.values())), ", ".join(folder.unkept)
    return _noted(
        outcome,
        RunNote(
            NoteCode.RESULTS_NOT_SAVED, f"{why}: the run's folder lacks all or part of {names}"
        ),
    )
