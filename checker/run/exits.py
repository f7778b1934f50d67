"""Judge the exit of a node: one ordered table, in which the first rule that applies decides.

docs/verdicts.md summarizes the rules under "Crashes". The live driver calls `judge_exit` during a
run, to learn whether to restart the node. `node_crashes.py` calls it on the facts that the driver
has saved in exits.json. A process that exits while it starts is reported twice: when it ends, and
when its start fails.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import StrEnum
from typing import NamedTuple

from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.fatal_signals import (
    PROGRAM_ERROR_SIGNALS,
    find_fatal_signal,
    may_be_refusal,
)
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.interfaces.node_exits import (
    DiskTrouble,
    ExitResult,
    ExitVerdict,
    Membership,
    NodeExit,
    Occasion,
    Restart,
    RestartPolicy,
)

MAX_UNEXPLAINED_EXITS = 2  # One more is a crash loop.
# A crash loop is a violation, so a database that is merely slow to restart must not cause one.
MIN_FAULT_AFTERMATH = 10 * SECOND
# At the end of a run, a node is watched if its last process exited sooner than this.
SHORT_LIFETIME = 10 * SECOND
SHORT_EXPLAINED_LIFETIME = 5 * SECOND
STABILITY_MARGIN = 3 * SECOND  # It is watched for that lifetime plus this, to cover the restart.

RESTART_HINT = "If a service manager restarts it in production, set `restart: always`"
EXHAUSTED_HINT = "Its restart policy does not restart it in this case"
ONESHOT_HINT = "If it is a job that runs once, set `oneshot: true` for it in the plan's `services`"


class ExitRule(StrEnum):
    """The name of a row of `RULES`."""

    FATAL_SIGNAL = "fatal-signal"
    STOPPED = "stopped"
    FAILS_WHEN_HEALTHY = "fails-when-healthy"
    RETRY_UNCLEAR = "retry-unclear"
    START_REFUSED = "start-refused"
    DISK_FULL = "disk-full"
    IO_ERROR = "after-io-error"
    ALREADY_JUDGED = "already-judged"
    RESTART_TIMEOUT = "restart-timeout"
    RESTART_IMPOSSIBLE = "restart-impossible"
    FINISHED_JOB = "finished-job"
    ABSENT_START = "absent-start"
    ABSENT_DAMAGED = "absent-damaged"
    ABSENT_UNEXPLAINED = "absent-unexplained"
    ABSENT = "absent"
    FAULT_TARGET = "fault-target"
    DAMAGED = "damaged"
    CLEAN_EXIT = "clean-exit"
    AFTER_FAULT = "after-fault"
    AFTER_STALL = "after-stall"
    PORT_LOOP = "port-loop"
    CRASH_LOOP = "crash-loop"
    RESTARTED = "restarted"
    PORT_TAKEN = "port-taken"
    START_TIMEOUT = "start-timeout"
    CUT_OFF = "cut-off"
    UNEXPLAINED = "unexplained"


# The rules of the exits that count toward a crash loop.
LOOP_RULES = frozenset({ExitRule.RESTARTED, ExitRule.CRASH_LOOP, ExitRule.PORT_LOOP})


class _Case:
    """An exit, with the questions that the rules ask about it."""

    def __init__(self, exit: NodeExit, earlier: Sequence[ExitVerdict]) -> None:
        self.exit = exit
        self._earlier = [verdict for verdict in earlier if verdict.exit.node == exit.node]
        is_of_start = exit.occasion not in (Occasion.RUNNING, Occasion.STOPPING)
        # The verdicts on the same process, if its start reports its exit a second time.
        self._first_reports = [
            verdict for verdict in self._earlier if is_of_start and verdict.exit.start == exit.start
        ]

    def is_during(self, *occasions: Occasion) -> bool:
        return self.exit.occasion in occasions

    def is_new_crash(self) -> bool:
        return self._is_crash() and not self._first_reports

    def _is_crash(self) -> bool:
        """Return whether the node died of a fatal signal that no fault has sent or caused.

        An `exec` fault may send a signal such as SIGKILL, and a full, failing or damaged disk may
        cause SIGABRT or SIGBUS. Those count as ordinary exits.
        """
        exit = self.exit
        fatal_signal = find_fatal_signal(exit.status)
        if fatal_signal is None:
            return False
        if fatal_signal not in PROGRAM_ERROR_SIGNALS:
            return not exit.may_be_signaled
        return not (may_be_refusal(exit.status) and self._has_bad_disk())

    def _has_bad_disk(self) -> bool:
        return self.exit.is_damaged or self.exit.disk is not DiskTrouble.NONE

    def fails_when_healthy(self) -> bool:
        exit = self.exit
        has_excuse = exit.is_damaged or exit.port_conflict
        return self.is_during(Occasion.RETRY) and exit.has_exited and not has_excuse

    def refuses_to_start(self) -> bool:
        return self.is_during(Occasion.START, Occasion.RESTART) and self._has_bad_disk()

    def gives_up_on(self, trouble: DiskTrouble) -> bool:
        return self.exit.disk is trouble and may_be_refusal(self.exit.status)

    def is_already_judged(self) -> bool:
        """Return whether this second report of an exit adds nothing to the first."""
        if self.is_during(Occasion.RESTART) and self.exit.has_exited:
            return True
        return any(
            self._is_crash() or verdict.restart is Restart.SOON for verdict in self._first_reports
        )

    def has_timed_out(self) -> bool:
        return self.exit.error.code == ErrorCode.NODE_START_TIMEOUT

    def has_restart_timed_out(self) -> bool:
        return self.is_during(Occasion.RESTART) and self.has_timed_out()

    def looks_like_job(self) -> bool:
        exit = self.exit
        has_finished = exit.status == 0 and not exit.peers.may_lack_any
        return exit.may_be_job and has_finished and not self.is_restarted()

    def is_absent(self) -> bool:
        return self.exit.membership is not Membership.FULL

    def is_absent_start(self) -> bool:
        return self.is_absent() and self.is_during(Occasion.START)

    def is_absent_and_damaged(self) -> bool:
        return self.is_absent() and self.exit.is_damaged

    def is_absent_without_excuse(self) -> bool:
        """Return whether neither a removal nor a missing peer can explain the exit."""
        exit = self.exit
        could_join = exit.membership is Membership.JOINING and not exit.peers.may_lack_any
        return self.is_absent() and bool(could_join or exit.error.fields.get("fatal_error"))

    def is_fault_target(self) -> bool:
        return self.exit.is_fault_target and self.exit.is_down

    def rejects_damage(self) -> bool:
        return self.exit.is_external and self.exit.is_damaged and not self.is_port_taken()

    def is_restarted(self) -> bool:
        return self.exit.restart_policy is RestartPolicy.ALWAYS and self.exit.is_down

    def is_restarted_after_clean_exit(self) -> bool:
        return self.is_restarted() and self.exit.status == 0

    def is_restarted_after_fault(self) -> bool:
        age = self.exit.age
        return self.is_restarted() and (age is None or self._explains(age.since_fault))

    def is_restarted_after_stall(self) -> bool:
        age = self.exit.age
        return self.is_restarted() and age is not None and self._explains(age.since_stall)

    def _explains(self, since_fault: Nanos | None) -> bool:
        """Return whether a fault was active during the process's life, or shortly before it."""
        age = self.exit.age
        if age is None or since_fault is None:
            return False
        return since_fault < age.lifetime + max(age.recovery_time, MIN_FAULT_AFTERMATH)

    def completes_loop(self) -> bool:
        """Return whether this is the one exit of its node that is one too many."""
        count = sum(verdict.rule in LOOP_RULES for verdict in self._earlier)
        return self.is_restarted() and count == MAX_UNEXPLAINED_EXITS

    def completes_port_loop(self) -> bool:
        return self.completes_loop() and self.is_port_taken()

    def is_port_taken(self) -> bool:
        return bool(self.exit.port_conflict) or self.exit.error.code == ErrorCode.PORT_IN_USE

    def is_cut_off(self) -> bool:
        """Return whether the node had lost something without which a correct program may exit.

        A starting node may need any peer. A running node needs a majority of its replicas, and may
        need any other service. The loss of a minority is what replicas exist to survive.
        """
        if any(verdict.rule == ExitRule.CUT_OFF for verdict in self._first_reports):
            return True  # The peers may have returned since then.
        peers = self.exit.peers
        if self.exit.is_starting or peers.has_unknown_links:
            return peers.may_lack_any
        lost = set(peers.unreachable)
        has_lost_service = not lost.issubset(peers.replicas)
        return bool(lost) and (has_lost_service or 2 * len(lost) >= len(peers.replicas))


class Rule(NamedTuple):
    """A row of the table. `Restart.SOON` applies only if the plan has the node restarted."""

    name: ExitRule
    applies: Callable[[_Case], bool]
    result: ExitResult
    restart: Restart = Restart.NEVER


INVALID = ExitResult.INVALID
UNKNOWN = ExitResult.UNKNOWN
ALLOWED = ExitResult.ALLOWED

RULES = (
    # Nothing below may excuse a crash.
    Rule(ExitRule.FATAL_SIGNAL, _Case.is_new_crash, INVALID, Restart.SOON),
    # A program may abort on its faulty disk while a fault shuts it down.
    Rule(ExitRule.STOPPED, lambda case: case.is_during(Occasion.STOPPING), ALLOWED),
    # The second chance of a node that exited while it was cut off. That exit left the run unknown.
    Rule(ExitRule.FAILS_WHEN_HEALTHY, _Case.fails_when_healthy, INVALID),
    Rule(ExitRule.RETRY_UNCLEAR, lambda case: case.is_during(Occasion.RETRY), ALLOWED),
    # Refusing a full, failing or damaged disk is correct, but the node must recover afterwards.
    Rule(ExitRule.START_REFUSED, _Case.refuses_to_start, ExitResult.REFUSED),
    Rule(
        ExitRule.DISK_FULL,
        lambda case: case.gives_up_on(DiskTrouble.FULL),
        ALLOWED,
        Restart.AFTER_DISK_FAULT,
    ),
    Rule(
        ExitRule.IO_ERROR,
        lambda case: case.gives_up_on(DiskTrouble.FAILING),
        ALLOWED,
        Restart.AFTER_DISK_FAULT,
    ),
    # Failed starts that follow from an earlier exit.
    Rule(ExitRule.ALREADY_JUDGED, _Case.is_already_judged, ALLOWED),
    Rule(ExitRule.RESTART_TIMEOUT, _Case.has_restart_timed_out, INVALID),
    Rule(ExitRule.RESTART_IMPOSSIBLE, lambda case: case.is_during(Occasion.RESTART), UNKNOWN),
    Rule(ExitRule.FINISHED_JOB, _Case.looks_like_job, UNKNOWN),
    # Many programs exit when they are removed, or cannot join. Their fault starts them again.
    Rule(ExitRule.ABSENT_START, _Case.is_absent_start, ALLOWED),
    Rule(ExitRule.ABSENT_DAMAGED, _Case.is_absent_and_damaged, ALLOWED),
    Rule(ExitRule.ABSENT_UNEXPLAINED, _Case.is_absent_without_excuse, ExitResult.GAP),
    Rule(ExitRule.ABSENT, _Case.is_absent, ALLOWED),
    # Nodes that a fault has hit.
    Rule(ExitRule.FAULT_TARGET, _Case.is_fault_target, ALLOWED),
    Rule(ExitRule.DAMAGED, _Case.rejects_damage, ALLOWED, Restart.SOON),
    # Nodes that the plan restarts. A starting process may need any peer, so any fault explains it.
    Rule(ExitRule.CLEAN_EXIT, _Case.is_restarted_after_clean_exit, ALLOWED, Restart.SOON),
    Rule(ExitRule.AFTER_FAULT, _Case.is_restarted_after_fault, ALLOWED, Restart.SOON),
    Rule(ExitRule.AFTER_STALL, _Case.is_restarted_after_stall, ALLOWED, Restart.SOON),
    Rule(ExitRule.PORT_LOOP, _Case.completes_port_loop, UNKNOWN, Restart.SOON),
    Rule(ExitRule.CRASH_LOOP, _Case.completes_loop, INVALID, Restart.SOON),
    Rule(ExitRule.RESTARTED, _Case.is_restarted, ALLOWED, Restart.SOON),
    # Nodes that stay down. The startup timeout expires only while a node has its peers.
    Rule(ExitRule.PORT_TAKEN, _Case.is_port_taken, UNKNOWN),
    Rule(ExitRule.START_TIMEOUT, _Case.has_timed_out, INVALID),
    Rule(ExitRule.CUT_OFF, _Case.is_cut_off, UNKNOWN, Restart.WHEN_HEALTHY),
    Rule(ExitRule.UNEXPLAINED, lambda case: True, INVALID),
)


def judge_exit(exit: NodeExit, earlier: Sequence[ExitVerdict]) -> ExitVerdict:
    """Return what an exit means, given the verdicts on the run's earlier exits."""
    case = _Case(exit, earlier)
    rule = next(rule for rule in RULES if rule.applies(case))
    restart = rule.restart
    if restart is Restart.SOON and (case.is_during(Occasion.STOPPING) or not case.is_restarted()):
        restart = Restart.NEVER
    return ExitVerdict(
        exit=exit,
        rule=rule.name,
        result=rule.result,
        restart=restart,
        error=_describe_failure(rule, case) if rule.result in (INVALID, UNKNOWN) else None,
        gap=_describe_gap(exit) if rule.result is ExitResult.GAP else None,
        note=_write_note(rule.name, exit),
        watch=_choose_watch_time(rule.name, exit),
        completes_loop=rule.name in (ExitRule.CRASH_LOOP, ExitRule.PORT_LOOP),
    )


def _choose_watch_time(rule: ExitRule, exit: NodeExit) -> Nanos:
    """Return how long a node's next process must live to show that it is in no crash loop."""
    if exit.age is None or rule not in {*LOOP_RULES, ExitRule.AFTER_FAULT, ExitRule.AFTER_STALL}:
        return 0
    limit = SHORT_EXPLAINED_LIFETIME if rule is ExitRule.AFTER_FAULT else SHORT_LIFETIME
    return exit.age.lifetime + STABILITY_MARGIN if exit.age.lifetime < limit else 0


# What the user is told


def _describe_failure(rule: Rule, case: _Case) -> ErrorInfo:
    exit = case.exit
    error = exit.error
    match rule.name:
        case ExitRule.FAILS_WHEN_HEALTHY:
            error = error.with_context("started again after all faults had ended")
        case ExitRule.PORT_LOOP | ExitRule.PORT_TAKEN if exit.port_conflict:
            message = f"{exit.port_conflict} while {exit.node} was down: {error.message}"
            error = ErrorInfo(ErrorCode.PORT_IN_USE, message, error.fields)
        case ExitRule.CRASH_LOOP:
            count = MAX_UNEXPLAINED_EXITS + 1
            message = f"crash loop: {error.message}, and no fault explains {count} of its exits"
            error = ErrorInfo(ErrorCode.CRASH_LOOP, message, error.fields)
        case ExitRule.CUT_OFF:
            context = "other nodes were down or partitioned at the time"
            error = error.with_context(context, peers_down=True)
    if hint := _choose_hint(rule.name, case):
        error = error.with_context(hint="\n".join(filter(None, (error.fields.get("hint"), hint))))
    return error.with_context(time_ns=exit.time) if rule.result is INVALID else error


def _choose_hint(rule: ExitRule, case: _Case) -> str:
    exit = case.exit
    if rule is ExitRule.FINISHED_JOB:
        return ONESHOT_HINT
    if not case.is_during(Occasion.RUNNING, Occasion.START):
        return ""
    if exit.restart_policy is RestartPolicy.EXHAUSTED:
        return EXHAUSTED_HINT
    could_restart = exit.restart_policy is RestartPolicy.UNSET and exit.is_down
    is_unable_to_start = exit.is_starting and not case.is_cut_off()
    is_ordinary = rule in (ExitRule.PORT_TAKEN, ExitRule.CUT_OFF, ExitRule.UNEXPLAINED)
    return RESTART_HINT if could_restart and is_ordinary and not is_unable_to_start else ""


def _write_note(rule: ExitRule, exit: NodeExit) -> RunNote | None:
    match rule:
        case ExitRule.DISK_FULL:
            message = f"node {exit.node} exited, which is allowed while its disk is full"
            return RunNote(NoteCode.FULL_NODE_EXITED, message, exit.node)
        case ExitRule.IO_ERROR:
            message = f"node {exit.node} exited, which is allowed after an injected disk error"
            return RunNote(NoteCode.IO_ERROR_EXIT, message, exit.node)
        case ExitRule.DAMAGED | ExitRule.ABSENT_DAMAGED:
            detail = exit.error.fields.get("fatal_error") or f"see {exit.node}/node.log"
            message = f"{exit.error.message}, which is allowed after `corrupt-file`: {detail}"
            return RunNote(NoteCode.DAMAGED_NODE_EXITED, message, exit.node)
        case ExitRule.ABSENT:
            message = f"{_describe_absence(exit)}, which is allowed"
            return RunNote(NoteCode.ABSENT_NODE_EXITED, message, exit.node)
    return None


def _describe_gap(exit: NodeExit) -> Gap:
    crash_report = exit.error.fields.get("fatal_error")
    absence = _describe_absence(exit)
    return make_exit_gap(exit, f"{absence}: {crash_report}" if crash_report else absence)


def _describe_absence(exit: NodeExit) -> str:
    return f"{exit.node} exited while it was {exit.membership} the cluster"


def make_exit_gap(exit: NodeExit, message: str) -> Gap:
    """Return the gap for the exit of a leaving or joining node that nothing explains."""
    remedy = f"Read {exit.node}/node.log to see whether the exit is a bug."
    return Gap(GapCode.MEMBER_EXIT_UNEXPLAINED, f"{message}: {exit.error}", remedy)
