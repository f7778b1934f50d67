"""The table of exits: an example of each side of each rule, and what no combination may do."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from tests.support.node_exits import make_exit
from weaklink.checker.run.exits import RULES, ExitRule, judge_exit
from weaklink.harness.base.durations import SECOND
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

# The facts, and then the rule, the result and the restart. "always" is `restart: always`.
# A line that starts with "+" follows the exits above it in the same run.
TABLE = """
status=1                                         | unexplained        | invalid | never
status=0                                         | unexplained        | invalid | never
signal=TERM                                      | unexplained        | invalid | never
status=1 bundled                                 | unexplained        | invalid | never

signal=SEGV                                      | fatal-signal       | invalid | never
status=139                                       | fatal-signal       | invalid | never
signal=SEGV lost=n2,n3                           | fatal-signal       | invalid | never
signal=SEGV damaged disk-full                    | fatal-signal       | invalid | never
signal=SEGV signaled                             | fatal-signal       | invalid | never
signal=SEGV leaving                              | fatal-signal       | invalid | never
signal=SEGV always                               | fatal-signal       | invalid | soon
signal=ABRT                                      | fatal-signal       | invalid | never
signal=KILL always                               | fatal-signal       | invalid | soon
signal=KILL damaged                              | fatal-signal       | invalid | never
signal=KILL signaled                             | unexplained        | invalid | never
signal=KILL signaled always                      | restarted          | allowed | soon
signal=KILL fault-target                         | fault-target       | allowed | never

during=stopping signal=SEGV always               | fatal-signal       | invalid | never
during=stopping signal=ABRT                      | fatal-signal       | invalid | never
during=stopping signal=ABRT disk-full            | stopped            | allowed | never

status=1 disk-full                               | disk-full          | allowed | after_disk_fault
signal=BUS disk-full                             | disk-full          | allowed | after_disk_fault
signal=ABRT io-error always                      | after-io-error     | allowed | after_disk_fault
status=1 damaged                                 | damaged            | allowed | never
signal=ABRT damaged always                       | damaged            | allowed | soon
status=1 damaged bundled                         | unexplained        | invalid | never
status=1 damaged port-taken                      | port-taken         | unknown | never
during=start status=1 disk-full                  | start-refused      | refused | never
during=start error=wal-damaged damaged bundled   | start-refused      | refused | never
during=restart error=node-start-timeout damaged  | start-refused      | refused | never

status=1 lost=n2                                 | unexplained        | invalid | never
status=1 other-links                             | unexplained        | invalid | never
status=1 lost=n2,n3                              | cut-off            | unknown | when_healthy
status=1 lost=db1                                | cut-off            | unknown | when_healthy
status=1 unknown-links                           | cut-off            | unknown | when_healthy
status=1 starting other-links                    | cut-off            | unknown | when_healthy
+ during=start status=1 starting                 | cut-off            | unknown | when_healthy
+ start=2 status=1 starting                      | unexplained        | invalid | never
+ start=2 during=retry status=1                  | fails-when-healthy | invalid | never
during=retry status=1 port-taken                 | retry-unclear      | allowed | never
during=retry error=node-start-timeout            | retry-unclear      | allowed | never

during=start error=node-start-timeout lost=n2,n3 | start-timeout      | invalid | never
during=start error=port-in-use bundled           | port-taken         | unknown | never
during=start error=job-timeout signal=KILL       | unexplained        | invalid | never
during=restart error=node-start-timeout          | restart-timeout    | invalid | never
during=restart error=mount-failed                | restart-impossible | unknown | never
signal=SEGV starting                             | fatal-signal       | invalid | never
+ during=start signal=SEGV                       | already-judged     | allowed | never
+ start=2 during=start signal=SEGV               | fatal-signal       | invalid | never
status=1 always                                  | restarted          | allowed | soon
+ during=start status=1 always                   | already-judged     | allowed | never
+ during=restart status=1 always                 | already-judged     | allowed | never
+ start=2 status=1 always                        | restarted          | allowed | soon

status=1 leaving                                 | absent             | allowed | never
status=1 joining lost=n2                         | absent             | allowed | never
status=1 joining                                 | absent-unexplained | gap     | never
status=2 leaving panic                           | absent-unexplained | gap     | never
status=2 leaving panic damaged                   | absent-damaged     | allowed | never
during=start status=1 joining                    | absent-start       | allowed | never

status=0 may-be-job                              | finished-job       | unknown | never
status=1 may-be-job                              | unexplained        | invalid | never
status=0 may-be-job always                       | clean-exit         | allowed | soon
status=1 restart-exhausted                       | unexplained        | invalid | never

status=1 always                                  | restarted          | allowed | soon
+ status=0 always                                | clean-exit         | allowed | soon
+ status=1 always since_fault=10.5               | after-fault        | allowed | soon
+ status=1 always since_fault=60 lifetime=80     | after-fault        | allowed | soon
+ status=1 always since_fault=30 recovery_time=30 | after-fault        | allowed | soon
+ status=1 always since_stall=0                  | after-stall        | allowed | soon
+ status=1 always since_stall=0 since_fault=0    | after-fault        | allowed | soon
+ status=1 always since_stall=11                 | restarted          | allowed | soon
+ status=1 always since_fault=11                 | crash-loop         | invalid | soon
+ status=1 always                                | restarted          | allowed | soon
status=1 always port-taken                       | restarted          | allowed | soon
+ status=1 always port-taken                     | restarted          | allowed | soon
+ status=1 always port-taken                     | port-loop          | unknown | soon
"""
ROWS = [[cell.strip() for cell in line.split("|")] for line in TABLE.splitlines() if line]


def judge(*texts: str) -> ExitVerdict:
    """Return the verdict on the last of a run's exits."""
    verdicts: list[ExitVerdict] = []
    for text in texts:
        verdicts.append(judge_exit(make_exit(text), verdicts))
    return verdicts[-1]


def test_table() -> None:
    run: list[str] = []
    judged = []
    for facts, *_ in ROWS:
        run = [*run, facts[1:]] if facts.startswith("+") else [facts]
        verdict = judge(*run)
        judged.append([facts, verdict.rule, verdict.result, verdict.restart.name.lower()])
    assert judged == ROWS


def test_table_has_an_example_of_each_rule() -> None:
    assert {rule for _, rule, _, _ in ROWS} == {rule.name for rule in RULES} == set(ExitRule)


def list_all_exits(ending: str) -> Iterator[NodeExit]:
    """Yield an exit with this ending for each combination of the other facts."""
    peers = ("", "lost=n2", "lost=n2,n3", "unknown-links")
    ages = ("", "since_fault=0", "since_stall=0")
    flags = ("is_down", "is_external", "is_starting", "is_damaged", "may_be_signaled")
    flags += ("is_fault_target", "may_be_job")
    for words in itertools.product(Occasion, peers, ages, ("", "port-taken")):
        base = make_exit(f"{ending} during={' '.join(words)}")
        for disk, membership, policy in itertools.product(DiskTrouble, Membership, RestartPolicy):
            placed = replace(base, disk=disk, membership=membership, restart_policy=policy)
            for values in itertools.product((False, True), repeat=len(flags)):
                yield replace(placed, **dict(zip(flags, values, strict=True)))


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["signal=SEGV", "status=134", "signal=KILL"])
def test_no_combination_excuses_a_fatal_signal(ending: str) -> None:
    """Only a bad disk explains an abort, and only a fault that sends signals explains SIGKILL."""
    for exit in list_all_exits(ending):
        has_bad_disk = exit.is_damaged or exit.disk is not DiskTrouble.NONE
        if ending == "signal=KILL":
            has_excuse = exit.may_be_signaled
        else:
            has_excuse = ending == "status=134" and has_bad_disk
        if not has_excuse:
            assert judge_exit(exit, []).result is ExitResult.INVALID, exit


@pytest.mark.parametrize(
    "name", ["SEGV", "ILL", "FPE", "SYS", "TRAP", "ABRT", "BUS", "KILL", "QUIT", "PIPE", "USR1"]
)
def test_earlier_exits_do_not_excuse_a_fatal_signal(name: str) -> None:
    for earlier, *_ in ROWS:
        verdict = judge(earlier.removeprefix("+"), f"signal={name} always lost=n2,n3")
        assert verdict.result is ExitResult.INVALID, earlier


@pytest.mark.slow
def test_no_combination_allows_an_exit_without_a_cause() -> None:
    """An exit is allowed only for a fault on its node, for a restart policy, or as a repetition."""
    for exit in list_all_exits("status=1"):
        verdict = judge_exit(exit, [])
        has_cause = (
            exit.is_damaged
            or exit.disk is not DiskTrouble.NONE
            or exit.is_fault_target
            or exit.membership is not Membership.FULL
            or exit.restart_policy is RestartPolicy.ALWAYS
            or exit.occasion in (Occasion.STOPPING, Occasion.RESTART, Occasion.RETRY)
        )
        assert has_cause or verdict.error, exit
        assert verdict.restart is not Restart.SOON or exit.restart_policy is RestartPolicy.ALWAYS


@pytest.mark.parametrize(
    ("facts", "hint"),
    [
        ("status=1", "set `restart: always`"),
        ("status=1 starting lost=n2", "set `restart: always`"),
        ("status=1 starting", ""),
        ("status=1 bundled", ""),
        ("signal=SEGV", ""),
        ("status=1 restart-exhausted", "does not restart it"),
        ("status=0 may-be-job", "`oneshot: true`"),
    ],
)
def test_hint_is_given_only_where_it_helps(facts: str, hint: str) -> None:
    error = judge(facts).error
    assert error is not None
    given = error.fields.get("hint", "")
    assert hint in given and bool(given) == bool(hint)


@pytest.mark.parametrize(
    ("facts", "watch_s"),
    [("lifetime=4", 7), ("lifetime=8", 11), ("lifetime=8 since_fault=0", 0), ("lifetime=10", 0)],
)
def test_node_is_watched_until_it_outlives_a_short_lived_process(facts: str, watch_s: int) -> None:
    assert judge(f"status=1 always {facts}").watch == watch_s * SECOND
