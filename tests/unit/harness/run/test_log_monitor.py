"""Tests for turning assertion files and forbidden log lines into history operations."""

import asyncio
import json
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.analysis.antithesis_assertions import AssertionReport, parse_assertion_line
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.plugins import import_object
from weaklink.harness.build import build, components
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.cli.summary import format_checks
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.schema import LogRules
from weaklink.harness.run.log_monitor import MAX_REREAD_BYTES, LogMonitor, find_forbidden_lines
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.actions import Role
from weaklink.systems import EXTERNAL_SYSTEMS


def assertion_line(message: str, **fields: Any) -> str:
    """Return an Antithesis SDK output line, by default for a failed `always` assertion."""
    defaults = {"assert_type": "always", "condition": False, "hit": True, "must_hit": True}
    return json.dumps({"antithesis_assert": {**defaults, "message": message, **fields}}) + "\n"


def start_monitor(directory: Path, rule: LogRules = LogRules()) -> LogMonitor:  # noqa: B008
    (directory / "n1").mkdir()
    monitor = LogMonitor(Interpreter([], 1, id), directory, {"n1": rule})
    monitor.poll(0)
    return monitor


def append(file: Path, text: str) -> None:
    with file.open("a") as stream:
        stream.write(text)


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
def test_each_assertion_kind_is_parsed(
    fields: dict[str, Any], kind: str, holds: bool | None
) -> None:
    assert parse_assertion_line(assertion_line("m", **fields)) == AssertionReport(kind, "m", holds)


def test_failed_assertion_with_invalid_json_details_is_parsed() -> None:
    location = {"file": "a.py", "begin_line": 7, "function": "f"}
    line = assertion_line("m", location=location, details={"x": float("nan"), "y": "\ud800"})
    assert parse_assertion_line(line) == AssertionReport(
        "always", "m", False, "a.py:7, in f", '{"x": NaN, "y": "?"}'
    )


def test_go_sdk_cgo_assertion_is_ignored() -> None:
    assert (
        parse_assertion_line(assertion_line("Go application under test compiled with CGO enabled"))
        is None
    )


def test_assertions_survive_restart_torn_line_and_truncation(
    tmp_path: Path,
) -> None:
    monitor = start_monitor(tmp_path)
    first, second = (tmp_path / "n1" / f"assertions-{start}.jsonl" for start in (1, 2))
    first.write_text(assertion_line("a") + '{"antithesis_setup": {}}\n')
    monitor.poll(10)
    # A second process overwrites the file and is killed in the middle of a line.
    first.write_text(assertion_line("b") + assertion_line("torn")[:70])
    monitor.poll(20)
    append(first, assertion_line("c") + assertion_line("torn")[:70])
    second.write_text(
        assertion_line("a") + "{}\n" * (MAX_REREAD_BYTES // 3) + assertion_line("d")[:70]
    )
    monitor.poll(30)
    append(second, assertion_line("d")[70:])
    monitor.poll(40)
    append(second, assertion_line("while the nodes are ended"))
    assertions = [(op.value["message"], op.value["at"]) for op in monitor.close()]
    assert assertions == [("a", 10), ("b", 20), ("c", 30), ("d", 40)]


def test_complete_but_unparsable_assertion_line_is_reported(tmp_path: Path) -> None:
    monitor = start_monitor(tmp_path)
    (tmp_path / "n1" / "assertions-1.jsonl").write_text(assertion_line("a")[:70] + "\n")
    monitor.poll(1)
    [op] = monitor.close()
    assert op.error.startswith("a line of n1/assertions-1.jsonl cannot be read")


def test_forbidden_line_counts_unless_allowed_or_logged_during_shutdown(
    tmp_path: Path,
) -> None:
    monitor = start_monitor(tmp_path, LogRules(forbid=("^panic", "refused"), allow=("no space",)))
    log = tmp_path / "n1" / "node.log"
    append(log, "don't panic\npanic: no space left\n")
    monitor.poll(5)
    append(log, "panic: nil\n  at main.go\npanic: again")
    monitor.poll(8)
    append(log, "\nconnection refused\n")
    assert [op.value for op in monitor.close()] == [
        {
            "pattern": "^panic",
            "at": 8,
            "number": 3,
            "text": "panic: nil",
            "before": ["don't panic", "panic: no space left"],
            "after": ["  at main.go", "panic: again", "connection refused"],
            "count": 2,
            "last_at": 8,
        }
    ]


def test_truncated_log_is_reported_and_later_lines_are_searched(
    tmp_path: Path,
) -> None:
    monitor = start_monitor(tmp_path, LogRules(forbid=("panic", "oops")))
    log = tmp_path / "n1" / "node.log"
    log.write_text("starting\nserving\npanic: nil\n")
    monitor.poll(5)
    log.write_text("starting\n")  # echo starting > /dev/stderr
    monitor.poll(8)
    append(log, "oops\n")
    monitor.poll(9)
    append(log, "oops, while it is ended\n")
    match, truncation = monitor.close()
    assert (match.value["at"], match.value["count"]) == (9, 1)
    assert truncation.error.startswith("n1 truncated its log")


@pytest.mark.slow
def test_forbidden_line_fails_unsaved_saved_and_rechecked_runs(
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
    assert run_plan(plan, RunOptions(started=started)).signature == (
        'raft: logs: forbidden-log-line(pattern="role=leader")'
    )
    run = run_plan(
        plan,
        RunOptions(
            results_dir=tmp_path, started=started, retention=Retention.FAILURES_AND_UNKNOWNS
        ),
    )
    assert run.directory and recheck_run(run.directory).outcomes["logs"] == run.results["logs"]
    for text in ("\n".join(format_checks(run.results)), (run.directory / "failure.md").read_text()):
        assert "role role=leader epoch=1" in text and "identity kind=" in text
    assert "role role=leader epoch=1" in (run.directory / "report.html").read_text()


SERVICES_PLAN = """
logs: {forbid: all, allow: fine}
system:
  logs: {forbid: [system]}
  services:
    api: {command: [sh, "{client}"], replicas: 2, logs: {forbid: [api]}}
    migrate: {command: [sh], oneshot: true, logs: {forbid: [job]}}
    cache: {redis: {}, logs: {builtin_patterns: false, forbid: [cache]}}
    db: redis
workload: {name: register, service: db}
driver: live
"""


def test_each_node_has_the_patterns_of_the_plan_the_system_and_its_service(tmp_path: Path) -> None:
    file = tmp_path / "plan.yaml"
    file.write_text(SERVICES_PLAN)
    file.write_text(dump_plan(build.load_plan(file)))  # Use the form that a run saves.
    rules = build.assemble_test(build.load_plan(file, ["driver=live"])).log_rules
    builtin_patterns = (
        ResolvedPlan(build.load_plan(file))
        .system.service_of("db1")
        .node_settings.fatal_log_patterns
    )  # type: ignore[attr-defined]
    extra_patterns = {
        "api1": ("api",),
        "api2": ("api",),
        "migrate": ("job",),
        "cache1": ("cache",),
        "db1": builtin_patterns,
    }
    assert builtin_patterns
    for node, patterns in extra_patterns.items():
        assert (rules[node].forbid, rules[node].allow) == (("all", "system", *patterns), ("fine",))


@pytest.mark.parametrize(
    ("logs_config", "expected_error"),
    [
        (
            "forbid: ['a(']",
            "6: system.services.api.logs.forbid.0: 'a(' is not a regular expression",
        ),
        ("nevr: [api]", "6: system.services.api.logs.nevr: unknown key"),
        ("forbid: ['']", "6: system.services.api.logs.forbid.0: an empty pattern"),
    ],
)
def test_invalid_pattern_is_reported_at_its_line(
    logs_config: str, expected_error: str, tmp_path: Path
) -> None:
    file = tmp_path / "plan.yaml"
    file.write_text(SERVICES_PLAN.replace("forbid: [api]", logs_config))
    with pytest.raises(PlanError) as raised:
        build.load_plan(file)
    [message] = map(str, raised.value.issues)
    assert message.startswith(f"{file}:{expected_error}")


# For each database: a log line that indicates a bug, and those that a fault can cause.
BUG_AND_FAULT_LOG_LINES = {
    "etcd": (
        "panic: runtime error: invalid memory address or nil pointer dereference",
        "C | etcdserver: failed to save state and entries error: no space left on device",
    ),
    "nats": ("fatal error: concurrent map writes", "[ERR] JetStream out of resources"),
    "zookeeper-server": (
        "ERROR DataTree - First digest mismatch on txn: 72057594037927936,5,8589935189",
        "WARN DataTree - Message:Digests are not matching. Value is Zxid. Value:8589935188",
        "ERROR ZooKeeperCriticalThread - Severe unrecoverable error, from thread : SyncThread:1",
    ),
    "redis": (
        "# Guru Meditation: Unknown object type #object.c:382",
        "# Guru Meditation: Replica was unable to write command to disk. #server.c:3877",
    ),
    "valkey": ("# === ASSERTION FAILED ===", "=== VALKEY BUG REPORT START: Cut & paste ==="),
    "mongodb": ("Got signal: 11 (Segmentation fault).", "Got signal: 6 (Aborted)."),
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
    "mysql": ("UTC - mysqld got signal 11 ;", "UTC - mysqld got signal 6 ;"),
    "mariadb": ("[ERROR] mariadbd got signal 11 ;", "[ERROR] mariadbd got signal 6 ;"),
    "galera": (
        "[ERROR] Slave SQL: Could not execute Update_rows_v1 event on table a.b; Can't find record "
        "in 'b', Error_code: 1032; handler error HA_ERR_KEY_NOT_FOUND;",
        "[ERROR] WSREP: Inconsistency detected: Inconsistent by consensus on 5f2c:17",
    ),
}


@pytest.mark.parametrize("name", BUG_AND_FAULT_LOG_LINES)
def test_each_database_has_patterns_for_its_bugs_and_none_for_faults(
    name: str, tmp_path: Path
) -> None:
    assert BUG_AND_FAULT_LOG_LINES.keys() == EXTERNAL_SYSTEMS.keys() - {
        "program",
        "services",
        "compose",
    }
    rule = LogRules(import_object(EXTERNAL_SYSTEMS[name]).node_settings.fatal_log_patterns)
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "node.log").write_text("\n".join(BUG_AND_FAULT_LOG_LINES[name]))
    matches = [
        (op.value["number"], op.value["count"]) for op in find_forbidden_lines(tmp_path, "n1", rule)
    ]
    assert matches == [(1, 1)]


def test_each_service_has_a_leader_of_its_own() -> None:
    services = {"a": "postgres", "b": "postgres"}
    system = components.build_system(SystemSpec("services", 2, {"services": services}))
    addresses = [NodeAddress(node, "", {}) for node in ("a1", "b1")]
    roles = [asyncio.run(system.role(a)) for a in addresses]  # type: ignore[attr-defined]
    assert roles == [Role("leader", 1, 0), Role("leader", 1, 1)]


@pytest.mark.slow
def test_a_pattern_that_backtracks_is_reported_and_other_patterns_still_match(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weaklink.harness.base.log_patterns.INITIAL_BUDGET_S", 0.2)
    monitor = start_monitor(tmp_path, LogRules(forbid=("^(a|aa)+$", "panic")))
    append(tmp_path / "n1" / "node.log", f"{'a' * 200}!\n" * 1000 + "panic\n")
    monitor.poll(1)
    timed_out, match = monitor.close()
    assert timed_out.value is None and timed_out.error
    assert match.value["pattern"] == "panic"
