"""One run: build the test, drive it, keep the history, judge it, draw it."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from weaklink.harness import build, hash_seed
from weaklink.harness.clock import Nanos
from weaklink.harness.compatibility import says_what_it_holds
from weaklink.harness.contracts.checker import (
    INVALID,
    UNKNOWN,
    VALID,
    Alarm,
    Checker,
    Online,
    Result,
)
from weaklink.harness.contracts.database import foreign
from weaklink.harness.contracts.driver import Ending, Status
from weaklink.harness.dead_end import DeadEnd
from weaklink.harness.error import UserError
from weaklink.harness.history import History
from weaklink.harness.interpreter import Interpreter
from weaklink.harness.lies.client import Lie
from weaklink.harness.listener import Listener, logged
from weaklink.harness.op import Op
from weaklink.harness.outcome import (
    EXIT_OK,
    EXIT_UNKNOWN,
    OF_THE_END,
    Judged,
    RunResult,
    decisive,
    each_once,
    headline,
    judge,
    worst_within,
    wrongs,
)
from weaklink.harness.plan.model import PROGRAM, SERVICES, Plan
from weaklink.harness.readers import etcd
from weaklink.harness.report.notes import one_sided, taken_twice, unable, unread
from weaklink.harness.secrecy import Secrets
from weaklink.harness.situations import situations
from weaklink.harness.store import HISTORY, RunFolder, open_run, remove, save_early, write_json
from weaklink.harness.trail import FILE as TRAIL

LATE = ("failures", "wrong")  # what is kept of simulated runs is known when they are over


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


def run_plan(
    plan: Plan,
    *,
    results: Path | None,
    started: datetime,
    keep: str = "all",
    on_status: Callable[[Status, Sequence[Op]], None] | None = None,
    known: Collection[str] = (),
    command: str = "",
    on_folder: Callable[[Path], None] = lambda folder: None,
    on_checked: Callable[[History, Mapping[str, Result]], None] = lambda history, results: None,
    lie: Lie | None = None,
) -> RunResult:
    """Run a plan once and judge it. `on_status` is called now and then with all ops so far,
    `on_folder` once the run has a folder, `on_checked` with its history and all that checkers said.

    `keep="all"` writes a folder and draws; "history" draws only a run that does not come out as
    expected; "failures" (campaigns) keeps no other, "wrong" not even those of which nobody knows.
    "nothing" keeps no run and draws none: processes need a folder while they run. Failures that
    are `known` by their names are not drawn, nor kept where the seed gives them again.
    `results=None` writes nothing at all. A `lie` is told to the plan's clients, and to nobody who
    judges. Raises WorldError where the cluster cannot be started, and
    KeyboardInterrupt as it comes, after what was recorded is saved.
    """
    from weaklink.checker.run import said
    from weaklink.checker.run.convergence import Convergence

    begun = time.monotonic()
    test = build.test(plan, lie)
    has_processes = build.has_processes(plan, test.setup.system)
    early = results is not None and (keep not in LATE or has_processes)
    folder = open_run(results, plan, started, command) if early and results else None
    if folder:
        on_folder(folder.path)
    secrets = Secrets(plan)
    recorder = Recorder(folder, test.online, secrets)
    tell = folder.log if folder else None
    steps = Interpreter(test.generator, plan.concurrency, recorder, tell=tell)
    try:
        ending = secrets.hidden(_drive(test, steps, folder, recorder.ops, on_status, has_processes))
    except BaseException:
        if folder:
            folder.save_history(History(recorder.ops), {})
        raise
    finally:
        if test.online:
            test.online.close()
        if folder:
            secrets.hide_in(folder.written_by_others())
    alarm = test.online.alarm if test.online else None
    history = History(recorder.ops, dumps=ending.dumps)
    if folder:
        folder.save_history(history, ending.dumps)
        if plan.workload.name == etcd.WORKLOAD:
            folder.save_etcd_report(history)
        if has_processes and (why := was_full(folder, ending)):
            ending = replace(ending, unhealthy=(), hindered=(why, *ending.unhealthy))
    is_whole = not (alarm or ending.violation or ending.hindered)
    checkers = test.checkers if is_whole else of_a_part(test.checkers)
    has_dumps = says_what_it_holds(test.setup.system)
    if is_whole and not (ending.dumps or ending.unhealthy or foreign(test.setup.system)):
        has_dumps = False  # all nodes were asked
        checkers = {n: one for n, one in checkers.items() if not isinstance(one, Convergence)}
    checkers = said.beside(checkers, history, has_patterns=_forbids_lines(test))
    checked = {**check_all(checkers, history), **_seen_by_driver(ending, has_processes)}
    notes = [] if alarm is None else [said_of(alarm, checked)]
    notes += [*ending.notes, *one_sided(history), *unread(history)]
    if plan.system.name != SERVICES:  # of which each may serve without a majority
        notes += unable(history, test.setup.system.nodes)
    notes += taken_twice(checked)
    if not hash_seed.is_fixed() and build.simulates_own_code(plan, test.setup.system):
        notes.append(hash_seed.UNFIXED)
    if not has_dumps and not plan.promises:
        how = ": `dump` of the system says how" if plan.system.name == PROGRAM else ""
        what = f"no node of this system says what it holds{how}"
        notes.append(f"convergence is not judged: {what}")
    if sent := ending.figures.get("messages_between_nodes"):
        notes.append(f"{sent / max(len(history.calls), 1):.3g} messages between nodes an operation")
    if refused := ending.figures.get("connections_refused"):
        were = "connection from others was" if refused == 1 else "connections from others were"
        notes.append(f"{refused} {were} refused")
    if missed := ending.figures.get("stood_still_s"):
        why = "stopped, or the machine asleep or too busy"
        notes.append(f"this command stood still for {missed} s ({why}): no duration includes that")
    for name, verdict in plan.expect.items():
        if name not in checked and verdict != VALID and is_whole:
            why = said.NOTHING.get(name, f"no such check is made by the {plan.driver} driver")
            checked[name] = Result(UNKNOWN, why)
    on_checked(history, checked)
    judged = {name: judge(name, result, plan.expect) for name, result in checked.items()}
    code = worst_within([j.exit for j in judged.values()])
    passes = passing(keep)
    failure = _failure_of(plan, judged)
    if folder is None and results is not None and code not in passes and failure not in known:
        try:
            folder = _keep_late(results, plan, started, command, history)
            on_folder(folder.path)
        except (UserError, OSError) as error:  # what is known is told all the same
            notes.append(f"nothing of this run could be kept: {error}")
    outcome = RunResult(
        plan=plan.name,
        title=plan.title,
        seed=plan.seed,
        driver=plan.driver,
        started=started.isoformat(),
        folder=folder.path if folder else None,
        results=judged,
        exit=code,
        duration_s=round(time.monotonic() - begun, 3),
        ops=len(history.calls),
        command=command,
        failure=failure,
        headline=headline(judged),
        figures=ending.figures,
        notes=tuple(notes),
        stopped=None if alarm is None else alarm.sentence,
        situations=situations(history),
        reached=said.reached(history),
    )
    if folder is None:
        return outcome
    comes_again = plan.driver == "sim" and failure in known
    if keep == "nothing" or (keep in LATE and (code in passes or comes_again)):
        remove(folder)
        return replace(outcome, folder=None)
    if keep == "all" or (code != EXIT_OK and failure not in known):
        save_early(folder.path, outcome)  # drawing takes long, and may be stopped
        if not has_processes and not secrets:  # messages may hold them
            notes += _keep_trail(folder.path, plan, lie, history, checked, outcome, ending)
        notes += _draw(folder.path, plan, history, checked, outcome)
        outcome = replace(outcome, notes=tuple(notes))
    if code == EXIT_OK:
        folder.drop_data()
    folder.save_results(outcome)
    if not folder.unkept:
        return outcome
    why, names = next(iter(folder.unkept.values())), ", ".join(folder.unkept)
    return replace(outcome, notes=(*notes, f"{why}: the run's folder lacks all or part of {names}"))


def was_full(folder: RunFolder, ending: Ending) -> str:
    """That a live run had no room for what it wrote, and so perhaps its nodes had none; "" where it
    had, or only what comes after it had none."""
    if HISTORY not in folder.unkept and not (folder.unkept and ending.unhealthy):
        return ""
    return f"nothing could be written while the run went on: {next(iter(folder.unkept.values()))}"


def _failure_of(plan: Plan, results: Mapping[str, Judged]) -> str:
    """What a run's failure is called: its system, what is planted in it, and what went wrong; empty
    where nothing did."""
    wrong, bugs = wrongs(results), ", ".join(build.planted_in(plan))
    who = f"{build.system_name(plan)} with {bugs}" if bugs else build.system_name(plan)
    return f"{who}: {wrong[0]}" if wrong else ""


def _drive(
    test: build.Test,
    steps: Interpreter,
    folder: RunFolder | None,
    ops: Sequence[Op],
    on_status: Callable[[Status, Sequence[Op]], None] | None,
    has_processes: bool,
) -> Ending:
    """Run the test, and end its history with what nodes wrote to their files. These need a folder,
    also where the run keeps none."""
    dead_end = DeadEnd() if foreign(test.setup.system) else None
    path = folder.path if folder else None
    with ExitStack() as stack:
        if path is None and (has_processes or _forbids_lines(test)):
            path = Path(stack.enter_context(TemporaryDirectory(prefix="weaklink-")))
        listener = Listener(steps, path, test.logs) if path and has_processes else None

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
    return any(rule.never for rule in test.logs.values())


def _keep_late(
    results: Path, plan: Plan, started: datetime, command: str, history: History
) -> RunFolder:
    """The folder of a campaign's run that failed, written after the event."""
    folder = open_run(results, plan, started, command)
    for op in history.ops:
        folder.record(op)
    folder.save_history(history, history.dumps)
    return folder


def passing(keep: str) -> tuple[int, ...]:
    """The exit codes of runs that come out as they may, by what is kept (see run_plan): that nobody
    knows of a drawn plan is to be expected."""
    return (EXIT_OK, EXIT_UNKNOWN) if keep == "wrong" else (EXIT_OK,)


def of_a_part(checkers: Mapping[str, Checker]) -> dict[str, Checker]:
    """The checkers of a run that was ended before its time, or in which others kept a node from
    starting again: no fault had to happen, nodes could not agree, nor clients be served again."""
    from weaklink.checker.run.faults import Faults

    fitting = {name: checker for name, checker in checkers.items() if name not in OF_THE_END}
    return fitting | {"faults": Faults()}


def said_of(alarm: Alarm, results: Mapping[str, Result]) -> str:
    """A note on why a run was stopped; also where its checks do not confirm that it had to be,
    which is a bug of ours."""
    note = f"stopped by stop_on: {alarm.sentence}"
    if any(result.verdict == INVALID for result in results.values()):
        return note
    return f"{note}, WHICH NO CHECK OF THE WHOLE HISTORY CONFIRMS: please report this"


def check_all(
    checkers: Mapping[str, Checker], history: History, limit: Nanos | None = None
) -> dict[str, Result]:
    """Every checker's result, each within its own time limit; a checker that crashes is unknown,
    with the crash as its cause."""
    from weaklink.checker.budget import DEFAULT_TIME_LIMIT, advised, default_budget

    results: dict[str, Result] = {}
    for name, checker in checkers.items():
        try:
            result = checker.check(history, default_budget(limit or DEFAULT_TIME_LIMIT))
            if result.verdict not in (VALID, INVALID, UNKNOWN):
                what = f"its verdict is {result.verdict!r}, not valid, invalid or unknown"
                raise ValueError(what)
            results[name] = advised(
                result,
                "use `weaklink check RUN` with a longer --time-limit",
                "use `weaklink check RUN --model MODEL` with a larger --memory-limit",
            )
        except Exception as error:  # a broken checker must not hide the run
            results[name] = Result(UNKNOWN, f"the checker broke: {type(error).__name__}: {error}")
    return results


def _seen_by_driver(ending: Ending, has_processes: bool) -> dict[str, Result]:
    """What only the driver can judge: the invariants of simulated cores; of processes, whether
    each ran until it was stopped."""
    if ending.violation is not None:
        return {"invariants": Result(INVALID, ending.violation)}
    if not has_processes:
        checked = {"checked": ending.figures.get("invariants_checked", 0)}
        return {"invariants": Result(VALID, data=checked)}
    if ending.unhealthy:
        return {"nodes": Result(INVALID, each_once(ending.unhealthy))}
    if ending.hindered:
        return {"nodes": Result(UNKNOWN, each_once(ending.hindered))}
    return {"nodes": Result(VALID)}


def _keep_trail(
    folder: Path,
    plan: Plan,
    lie: Lie | None,
    history: History,
    results: Mapping[str, Result],
    outcome: RunResult,
    ending: Ending,
) -> list[str]:
    """Run simulated cores again, and keep the steps that led to the failure. Where that fails it is
    a note, never a verdict."""
    from weaklink.harness.report.lanes import index_calls, seen_in
    from weaklink.harness.sim.tracer import retrace

    anomalies = next((results[name].anomalies for name in decisive(outcome.results)), ())
    order = [anomalies[0].at, *sorted(anomalies[0].core, reverse=True)] if anomalies else []
    calls = index_calls(history, set(order))
    if not (calls or ending.violation):
        return []
    try:
        test = build.test(plan, lie)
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
            return ["a second run with the same seed differed: something does not follow the seed"]
        write_json(folder / TRAIL, trail)
    except Exception as error:
        return [f"the steps that led there could not be traced: {type(error).__name__}: {error}"]
    return []


def _draw(
    folder: Path, plan: Plan, history: History, results: Mapping[str, Result], outcome: RunResult
) -> list[str]:
    """Pictures and report; a failure to draw is a note, never a verdict."""
    try:
        from weaklink.harness import report

        return report.draw(
            folder,
            plan,
            history,
            results,
            judged=outcome.results,
            seed=outcome.seed,
            driver=outcome.driver,
            duration=outcome.duration_s,
            command=outcome.command,
            told=outcome.notes,
        )
    except Exception as error:
        return [f"the report could not be drawn: {type(error).__name__}: {error}"]
