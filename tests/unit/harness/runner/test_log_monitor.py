"""What nodes write to their files becomes lines of the history."""

import asyncio
import json
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.plugins import own
from weaklink.harness.cli.summary import reasons
from weaklink.harness.contracts.driver import SystemSpec
from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.contracts.nemesis import Role
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.assertions import Assertion, assertion_in
from weaklink.harness.plan.schema import Logs, dump_plan
from weaklink.harness.runner import build, components, plan_info
from weaklink.harness.runner.log_monitor import SMALL, Listener, logged
from weaklink.harness.runner.recheck import recheck_run
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.systems import DATABASES


def said(message: str, **fields: Any) -> str:
    """A line as the SDKs write it: of a failed `always`, unless the fields say otherwise."""
    usual = {"assert_type": "always", "condition": False, "hit": True, "must_hit": True}
    return json.dumps({"antithesis_assert": {**usual, "message": message, **fields}}) + "\n"


def listening(folder: Path, rule: Logs = Logs()) -> Listener:  # noqa: B008 it is frozen
    (folder / "n1").mkdir()
    listener = Listener(Interpreter([], 1, id), folder, {"n1": rule})
    listener.look(0)
    return listener


def append(file: Path, text: str) -> None:
    with file.open("a") as opened:
        opened.write(text)


@pytest.mark.parametrize(
    ("fields", "kind", "holds"),
    [
        ({}, "always", False),
        ({"condition": True}, "always", True),
        ({"hit": False}, "always", None),
        ({"must_hit": False}, "always_or_unreachable", False),
        ({"assert_type": "sometimes"}, "sometimes", False),
        ({"assert_type": "reachability", "condition": True}, "reachable", True),
        ({"assert_type": "reachability", "must_hit": False}, "unreachable", False),
        ({"assert_type": "reachability", "must_hit": False, "hit": False}, "unreachable", None),
        ({"location": {"file": "file", "begin_line": 0}, "details": None}, "always", False),
    ],
)
def test_kinds_of_assertions(fields: dict[str, Any], kind: str, holds: bool | None) -> None:
    assert assertion_in(said("m", **fields)) == Assertion(kind, "m", holds)


def test_details_that_json_does_not_allow_hide_no_failure() -> None:
    where = {"file": "a.py", "begin_line": 7, "function": "f"}
    line = said("m", location=where, details={"x": float("nan"), "y": "\ud800"})
    assert assertion_in(line) == Assertion(
        "always", "m", False, "a.py:7, in f", '{"x": NaN, "y": "?"}'
    )


def test_what_the_go_sdk_says_of_its_own_build_is_no_failure() -> None:
    assert assertion_in(said("Go application under test compiled with CGO enabled")) is None


def test_no_assertion_is_lost_to_a_restart_a_torn_line_or_a_file_that_is_emptied(
    tmp_path: Path,
) -> None:
    listener = listening(tmp_path)
    first, second = (tmp_path / "n1" / f"assertions-{start}.jsonl" for start in (1, 2))
    first.write_text(said("a") + '{"antithesis_setup": {}}\n')
    listener.look(10)
    first.write_text(said("b") + said("torn")[:70])  # by a second process, which is killed
    listener.look(20)
    append(first, said("c") + said("torn")[:70])
    second.write_text(said("a") + "{}\n" * (SMALL // 3) + said("d")[:70])
    listener.look(30)
    append(second, said("d")[70:])
    listener.look(40)
    append(second, said("while the nodes are ended"))
    found = [(op.value["message"], op.value["at"]) for op in listener.close()]
    assert found == [("a", 10), ("b", 20), ("c", 30), ("d", 40)]


def test_a_whole_line_that_may_be_a_failure_and_cannot_be_read_is_told(tmp_path: Path) -> None:
    listener = listening(tmp_path)
    (tmp_path / "n1" / "assertions-1.jsonl").write_text(said("a")[:70] + "\n")
    listener.look(1)
    [line] = listener.close()
    assert line.error.startswith("a line of n1/assertions-1.jsonl cannot be read")


def test_a_forbidden_line_counts_unless_it_is_excepted_or_comes_after_the_end(
    tmp_path: Path,
) -> None:
    listener = listening(tmp_path, Logs(forbid=("^panic", "refused"), allow=("no space",)))
    log = tmp_path / "n1" / "node.log"
    append(log, "don't panic\npanic: no space left\n")
    listener.look(5)
    append(log, "panic: nil\n  at main.go\npanic: again")
    listener.look(8)
    append(log, "\nconnection refused\n")
    assert [op.value for op in listener.close()] == [
        {
            "pattern": "^panic",
            "at": 8,
            "number": 3,
            "text": "panic: nil",
            "before": ["don't panic", "panic: no space left"],
            "after": ["  at main.go", "panic: again", "connection refused"],
            "count": 2,
        }
    ]


def test_a_log_that_was_emptied_does_not_pass_and_what_follows_is_still_searched(
    tmp_path: Path,
) -> None:
    listener = listening(tmp_path, Logs(forbid=("panic", "oops")))
    log = tmp_path / "n1" / "node.log"
    log.write_text("starting\nserving\npanic: nil\n")
    listener.look(5)
    log.write_text("starting\n")  # echo starting > /dev/stderr
    listener.look(8)
    append(log, "oops\n")
    listener.look(9)
    append(log, "oops, while it is ended\n")
    found, lost = listener.close()
    assert (found.value["at"], found.value["count"]) == (9, 1)
    assert lost.error.startswith("n1 emptied its log")


def test_a_forbidden_line_fails_a_run_whether_it_is_kept_or_not_and_later_again(
    tmp_path: Path,
) -> None:
    plan = build.load_plan(
        {
            "system": "raft",
            "workload": "register",
            "time_limit": "1s",
            "rate": 50,
            "recovery_time": "1s",
        },
        ["logs.forbid=[role=leader]"],
    )
    started = datetime.now(UTC)
    assert run_plan(plan, RunOptions(started=started)).failure == (
        'raft: logs: forbidden-log-line(pattern="role=leader")'
    )
    run = run_plan(
        plan,
        RunOptions(results=tmp_path, started=started, retention=Retention.FAILURES_AND_UNKNOWNS),
    )
    assert run.folder and recheck_run(run.folder).judged["logs"] == run.results["logs"]
    for shown in ("\n".join(reasons(run.results)), (run.folder / "brief.md").read_text()):
        assert "role role=leader epoch=1" in shown and "start records=0" in shown
    assert "role role=leader epoch=1" in (run.folder / "report.html").read_text()


SERVICES = """
logs: {forbid: all, allow: fine}
system:
  logs: {forbid: [system]}
  services:
    api: {command: [sh, "{client}"], replicas: 2, logs: {forbid: [api]}}
    migrate: {command: [sh], oneshot: true, logs: {forbid: [job]}}
    cache: {redis: {}, logs: {builtin_patterns: false, forbid: [cache]}}
    db: redis
workload: {operations: {get: {get: /, service: api}}}
"""


def test_each_node_has_the_patterns_of_the_plan_the_system_and_its_service(tmp_path: Path) -> None:
    file = tmp_path / "plan.yaml"
    file.write_text(SERVICES)
    file.write_text(dump_plan(build.load_plan(file)))  # as a run keeps it
    rules = build.test(build.load_plan(file, ["driver=live"])).logs
    known = (
        plan_info.system_of(build.load_plan(file))
        .service_of("db1")
        .node_settings.fatal_log_patterns
    )  # type: ignore[attr-defined]
    more = {
        "api1": ("api",),
        "api2": ("api",),
        "migrate": ("job",),
        "cache1": ("cache",),
        "db1": known,
    }
    assert known
    for node, patterns in more.items():
        assert (rules[node].forbid, rules[node].allow) == (("all", "system", *patterns), ("fine",))


@pytest.mark.parametrize(
    ("wrong", "mistake"),
    [
        (
            "forbid: ['a(']",
            "6: system.services.api.logs.forbid.0: 'a(' is not a regular expression",
        ),
        ("nevr: [api]", "6: system.services.api.logs.nevr: unknown key"),
        ("forbid: ['']", "6: system.services.api.logs.forbid.0: an empty pattern"),
    ],
)
def test_a_mistake_in_a_pattern_is_told_with_its_line(
    wrong: str, mistake: str, tmp_path: Path
) -> None:
    file = tmp_path / "plan.yaml"
    file.write_text(SERVICES.replace("forbid: [api]", wrong))
    with pytest.raises(PlanError) as raised:
        build.load_plan(file)
    [told] = map(str, raised.value.issues)
    assert told.startswith(f"{file}:{mistake}")


# For each database a line that shows a bug, and one that only shows a fault.
LINES = {
    "etcd": (
        "panic: runtime error: invalid memory address or nil pointer dereference",
        "C | etcdserver: failed to save state and entries error: no space left on device",
    ),
    "nats": ("fatal error: concurrent map writes", "[ERR] JetStream out of resources"),
    "zookeeper-server": (
        "ERROR DataTree - Digests are not matching. Value is Zxid.",
        "ERROR ZooKeeperCriticalThread - Severe unrecoverable error, from thread : SyncThread:1",
    ),
    "redis": (
        "# Guru Meditation: Unknown object type #object.c:382",
        "# Guru Meditation: Replica was unable to write command to disk. #server.c:3877",
    ),
    "valkey": ("# === ASSERTION FAILED ===", "=== VALKEY BUG REPORT START: Cut & paste ==="),
    "rabbitmq": (
        "exception exit: leader_saw_append_entries_rpc_in_same_term",
        "mnesia_event got {inconsistent_database, running_partitioned_network, rabbit@n2}",
    ),
    "postgres": (
        "ERROR:  invalid page in block 3 of relation base/5/16384",
        'PANIC:  could not write to file "pg_wal/xlogtemp.81": No space left on device',
    ),
    "patroni": (
        "LOG:  server process (PID 81) was terminated by signal 11: Segmentation fault",
        "LOG:  startup process (PID 81) was terminated by signal 6: Aborted",
    ),
    "galera": (
        "[ERROR] Slave SQL: Could not execute Update_rows_v1 event on table a.b; Can't find record "
        "in 'b', Error_code: 1032; handler error HA_ERR_KEY_NOT_FOUND;",
        "[ERROR] WSREP: Inconsistency detected: Inconsistent by consensus on 5f2c:17",
    ),
}


@pytest.mark.parametrize("name", LINES)
def test_each_database_has_patterns_for_its_bugs_and_none_for_faults(
    name: str, tmp_path: Path
) -> None:
    assert LINES.keys() == DATABASES.keys() - {"program", "services"}
    known = Logs(own(DATABASES[name]).node_settings.fatal_log_patterns)
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "node.log").write_text("\n".join(LINES[name]))
    found = [(op.value["number"], op.value["count"]) for op in logged(tmp_path, "n1", known)]
    assert found == [(1, 1)]


def test_each_service_has_a_leader_of_its_own() -> None:
    services = {"a": "postgres", "b": "postgres"}
    system = components.build_system(SystemSpec("services", 2, {"services": services}))
    roles = [asyncio.run(system.role(NodeAddress(node, "", {}))) for node in ("a1", "b1")]  # type: ignore[attr-defined]
    assert roles == [Role("leader", 1, 0), Role("leader", 1, 1)]


def test_a_pattern_that_backtracks_is_reported_and_other_patterns_still_match(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weaklink.harness.base.log_patterns.INITIAL_BUDGET_S", 0.2)
    listener = listening(tmp_path, Logs(forbid=("^(a|aa)+$", "panic")))
    append(tmp_path / "n1" / "node.log", f"{'a' * 200}!\n" * 1000 + "panic\n")
    listener.look(1)
    timed_out, found = listener.close()
    assert timed_out.value is None and timed_out.error
    assert found.value["pattern"] == "panic"
