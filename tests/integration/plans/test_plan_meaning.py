"""A plan injects the faults that it appears to name, or warns that it does not."""

from __future__ import annotations

import json
import re
from itertools import permutations
from pathlib import Path
from random import Random
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from tests.support.builders.programs import REGISTER_CLIENT
from tests.support.seeds import Seeds
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import PlanError, PlanWarning
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.describe.plan_description import describe_plan
from weaklink.harness.build.plan_builder import MAX_INVALID_FAULTS
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.cli.main import main
from weaklink.harness.history.history import History
from weaklink.harness.history.op import invoke
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.schema import UNLIMITED_RATE, Plan
from weaklink.harness.report.text.verdicts import AUXILIARY_CHECKS
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.random_plans import generate_plan
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.nemesis.actions import ClusterView, Role
from weaklink.nemesis.faults.network import PartitionOptions, partition_fault
from weaklink.nemesis.recorded.intervals import (
    FaultInterval,
    find_fault_intervals,
    unavailable_nodes,
)
from weaklink.nemesis.targets import parse_targets

pytestmark = [pytest.mark.quick, pytest.mark.usefixtures("skip_plots")]

THREE_GROUPS = "fault: partition, groups: [[n1, n2], [n3, n4], [n5]], at: 1s, duration: 2s"
WEB_SERVER = ["python3", "-m", "http.server", "{client}"]


@pytest.fixture(autouse=True)
def work_in_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def make_plan(fault: str = "", **keys: Any) -> Plan:
    """Write plan.yaml with one fault, given as the content of a YAML mapping, and load it."""
    faults = [yaml.safe_load(f"{{{fault}}}")] if fault else []
    document = {"system": "craq", "workload": "register", "time_limit": "5s", "nemesis": faults}
    Path("plan.yaml").write_text(yaml.safe_dump(document | keys))
    return load_plan(Path("plan.yaml"))


def run_passing(plan: Plan) -> History:
    result = run_plan(plan, RunOptions(results_dir=Path("results")))
    assert result.exit_code == 0, result.summary
    return recheck_run(result.directory).history


def list_injections(plan: Plan) -> list[tuple[str, int, int]]:
    """Run a plan, and return the nodes, start and end of each fault, in whole seconds."""
    return [
        (" ".join(fault.nodes), round(fault.start / SECOND), round(fault.end / SECOND))
        for fault in find_fault_intervals(run_passing(plan))
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "injections", "sentences"),
    [
        (
            "fault: kill, targets: {together: [head, tail]}, at: 2s, duration: 2s",
            [("n1 n3", 2, 4)],
            ["At 2 s, kill the head and the tail.", "This lasts 2 s."],
        ),
        (
            "fault: kill, targets: tail, at: 3s",
            [("n3", 3, 5)],
            ["At 3 s, kill the tail.", "This lasts until the end, at 5 s."],
        ),
        (
            "fault: pause, targets: n2, every: 2s, duration: 900ms",
            [("n2", 2, 3), ("n2", 4, 5)],
            ["At 2 s and then every 2 s, pause n2.", "This lasts 900 ms."],
        ),
        (
            "fault: slow, targets: n2, at: 0s, every: 2s, duration: 1900ms, until: 3s",
            [("n2", 0, 2), ("n2", 2, 3)],
            ["At 3 s, the fault ends for good."],
        ),
        ("fault: kill, targets: n2, at: 1s, until: 3s", [("n2", 1, 3)], ["This lasts until 3 s."]),
    ],
)
def test_run_does_what_the_description_says(
    fault: str, injections: list[tuple[str, int, int]], sentences: list[str]
) -> None:
    plan = make_plan(fault)
    assert list_injections(plan) == injections
    assert set(sentences) <= {line.strip() for line in describe_plan(plan)}


@pytest.mark.slow
def test_one_of_picks_each_node_in_turn() -> None:
    plan = make_plan("fault: slow, targets: {one_of: [n1, n2]}, every: 2s, duration: 500ms")
    assert sorted(nodes for nodes, _, _ in list_injections(plan)) == ["n1", "n2"]


@pytest.mark.parametrize(
    ("fault", "targets", "other_reading"),
    [
        ("kill", "[head, tail]", "targets: {together: [head, tail]}"),
        ("partition", "[[n1, n2], [n3, n4], [n5]]", "groups: [[n1, n2], [n3, n4], [n5]]"),
    ],
)
@pytest.mark.slow
def test_ambiguous_list_keeps_its_meaning_and_shows_forms_that_work(
    fault: str, targets: str, other_reading: str
) -> None:
    def make(option: str) -> Plan:
        return make_plan(f"fault: {fault}, {option}, every: 2s, duration: 1s", nodes=5)

    with pytest.warns(PlanWarning, match=r"plan.yaml:\d+: nemesis.0.targets") as caught:
        ambiguous = make(f"targets: {targets}")
    same, other = re.findall("`(.+)`", str(caught[0].message))
    assert list_injections(make(same)) == list_injections(ambiguous)
    assert other == other_reading
    make(other)


def test_groups_cut_exactly_the_links_between_them(seeds: Seeds) -> None:
    nodes = ("n1", "n2", "n3", "n4", "n5", "n6")
    view = ClusterView(nodes, (), frozenset(nodes), frozenset(), {})
    for seed in seeds(50):
        rng = Random(seed)
        labels = [0, 1, 2, *rng.choices([0, 1, 2, None], k=3)]
        label_of = dict(zip(rng.sample(nodes, 6), labels, strict=True))
        groups = [[node for node in nodes if label_of[node] == label] for label in range(3)]
        written = groups if None in labels else ["others", *groups[1:]]
        start = invoke("start-partition", {"package": "p", "targets": {"groups": written}})
        (action,) = partition_fault(PartitionOptions()).nemesis.plan_actions(start, view, rng)
        expected = {
            (first, second)
            for first, second in permutations(nodes, 2)
            if len({label_of[first], label_of[second]} - {None}) == 2
        }
        assert set(action.links) == expected
        without_majority = {
            node for node in nodes if sum((node, peer) not in expected for peer in nodes) <= 3
        }
        interval = FaultInterval("partition", "", "", 0, 1, True, groups=groups)
        assert set(unavailable_nodes(interval, nodes)) == without_majority


@pytest.mark.parametrize(
    ("options", "dropped"),
    [
        ({"targets": "head", "direction": "outbound"}, {("n1", "n2"), ("n1", "n3")}),
        ({"targets": "head", "direction": "inbound"}, {("n2", "n1"), ("n3", "n1")}),
        ({"links": [("head", "tail")]}, {("n1", "n3"), ("n3", "n1")}),
        ({"links": [("head", "middle")]}, set()),
    ],
)
def test_partition_resolves_roles_and_directions(
    options: dict[str, Any], dropped: set[tuple[str, str]]
) -> None:
    nodes = ("n1", "n2", "n3")
    roles = {"n1": Role("head", 1), "n3": Role("tail", 1)}
    view = ClusterView(nodes, (), frozenset(nodes), frozenset(), roles)
    parsed = PartitionOptions(**options)
    start = invoke(
        "start-partition", {"package": "p", "targets": parse_targets(options)[0].encode()}
    )
    actions = partition_fault(parsed).nemesis.plan_actions(start, view, Random(0))
    assert {link for action in actions for link in action.links} == dropped


@pytest.mark.slow
def test_raft_without_a_majority_in_any_group_serves_nothing_and_passes() -> None:
    history = run_passing(make_plan(THREE_GROUPS, system="raft", nodes=5))
    served = [call.last_op.time / SECOND for call in history.calls if call.is_ok]
    assert not [time for time in served if 1.1 < time < 3]


@pytest.mark.slow
def test_shrinker_pins_the_nodes_of_groups() -> None:
    fault = "fault: partition, groups: [[leader, follower], [others]], at: 1s"
    plan = make_plan(fault, system="raft", nodes=5)
    (pinned,) = extract_applied_faults(plan, run_passing(plan))
    assert [len(group) for group in pinned.options["groups"]] == [2, 3]
    assert list_injections(replace(plan, nemesis=(pinned,))) == list_injections(plan)


@pytest.mark.slow
def test_generated_plans_load_without_warnings(seeds: Seeds) -> None:
    base = make_plan(THREE_GROUPS, system="raft", nodes=5, rate="unlimited")
    for seed in seeds(30):
        load_plan(yaml.safe_load(dump_plan(generate_plan([base], seed))))


@pytest.mark.parametrize(
    ("fault", "path"),
    [
        ("fault: partition, groups: [[n1, n2], [n2]]", "groups"),
        ("fault: partition, groups: [[n1], []]", "groups.1"),
        ("fault: partition, groups: [[n1], [n9]]", "groups.1.0"),
        ("fault: partition, groups: [[head], [others]]", "groups.0.0"),
        ("fault: partition, groups: [[n1, n2, n3], [others]]", "groups"),
        ("fault: partition, groups: [n1, n2], targets: n3", "groups"),
        ("fault: partition, targets: {groups: [[n1], [n2]]}", "targets"),
        ("fault: partition, targets: {n1: [[n2]]}", "targets.n1"),
        ("fault: kill, targets: {one_of: []}", "targets"),
        ("fault: kill, targets: {one_of: [n1], together: [n2]}", "targets"),
        ("fault: kill, targets: {one_of: [n1, {together: [n9]}]}", "targets.one_of.1.together.0"),
        ("fault: kill, targets: {together: [[n1], n2]}", "targets"),
        ("fault: kill, targets: {together: [trigger-node, n2]}", "targets"),
        ("fault: slow, links: [[head, n1]]", "links.0.0"),
        ("fault: partition, targets: bridge, direction: inbound", "direction"),
        ("fault: slow, groups: [[n1, n2, n3, clients], [others]]", "groups"),
        ("fault: kill, duration: 1s, trigger: {sends: rare, targets: n9}", "trigger.targets"),
        ("fault: kill, duration: 1s, trigger: [{sends: rare, targets: tail}]", "trigger.0.targets"),
        ("fault: kill, at: 2s, until: 2s", "until"),
        ("fault: kill, every: 2s", "every"),
    ],
)
def test_invalid_fault_gets_one_located_error(fault: str, path: str) -> None:
    with pytest.raises(PlanError) as caught:
        make_plan(fault, system="raft")
    assert [issue.path for issue in caught.value.issues] == [f"nemesis.0.{path}"]


@pytest.mark.parametrize(
    ("keys", "suggestion"),
    [
        ({"fault": "fault: slow, delay: 200"}, "200ms"),
        ({"fault": "fault: slow, delay: 2"}, "2ms"),
        ({"fault": "fault: pause, at: 1, duration: 500"}, "500ms"),
        ({"system": {"name": "raft", "election_timeout": 150}}, "150ms"),
        ({"driver_options": {"latency": 3}}, "3ms"),
    ],
)
def test_number_that_looks_like_milliseconds_gets_a_warning(
    keys: dict[str, Any], suggestion: str
) -> None:
    with pytest.warns(PlanWarning, match=f"`{suggestion}`") as caught:
        make_plan(**keys)
    assert len(caught) == 1


@pytest.mark.slow
def test_default_rate_is_bounded() -> None:
    assert 400 < len(run_passing(make_plan()).calls) < 600


@pytest.mark.parametrize(
    ("rate", "built_in", "custom"),
    [(None, 100, 20), (0.5, 0.5, 0.5), ("unlimited", UNLIMITED_RATE, UNLIMITED_RATE)],
)
def test_saved_plan_keeps_its_rate(rate: Any, built_in: float, custom: float) -> None:
    saved = load_plan(yaml.safe_load(dump_plan(make_plan(rate=rate))))
    assert (saved.resolve_rate(0), saved.resolve_rate(20)) == (built_in, custom)


@pytest.mark.slow
def test_summary_has_the_plans_word_and_says_what_the_nodes_are(
    capsys: pytest.CaptureFixture[str],
) -> None:
    make_plan("fault: slow, targets: leader, delay: 5ms, at: 2s")
    assert main(["run", "plan.yaml"]) == 0
    assert re.search(r"slow leader +1 .* z\d .* is a coordination server", capsys.readouterr().out)


@pytest.mark.slow
def test_permitted_stale_read_comes_with_an_option_that_prevents_it(
    capsys: pytest.CaptureFixture[str],
) -> None:
    workload = {"name": "register", "readers": {"node": "n3", "threads": 3}}
    make_plan("fault: partition, targets: n3, at: 2s", system="zookeeper", workload=workload)
    assert main(["run", "plan.yaml"]) == 1
    (option,) = re.findall(r"\(--set (\S+)\)", capsys.readouterr().out)
    cause = "With its current <code>read_mode</code>, zookeeper permits stale reads. The system"
    assert cause in Path("results/index.html").read_text()
    assert main(["run", "plan.yaml", "--set", option]) == 0


@pytest.mark.parametrize(("read_mode", "has_note"), [("plain", True), ("sync", False)])
def test_pass_says_whether_stale_reads_were_permitted(read_mode: str, has_note: bool) -> None:
    plan = make_plan(system={"name": "zookeeper", "read_mode": read_mode}, concurrency=1, rate=20)
    result = run_plan(plan, RunOptions())
    assert result.exit_code == 0
    assert any(note.code == "stale-reads-permitted" for note in result.notes) == has_note


@pytest.mark.parametrize(
    ("keys", "alternative"),
    [
        ({"system": {"name": "craq", "managers": 0}}, "toy-split-brain"),
        ({"fault": "fault: kill, targets: holder"}, "crash_probability"),
        ({"fault": "fault: pause, targets: lock_owner"}, "pause_probability"),
    ],
)
def test_impossible_experiment_names_the_alternative(
    keys: dict[str, Any], alternative: str
) -> None:
    with pytest.raises(PlanError, match=alternative):
        make_plan(**keys)


def test_explanation_has_the_selections(capsys: pytest.CaptureFixture[str]) -> None:
    trigger = "trigger: {sends: Ack, targets: tail}, duration: 1s"
    make_plan(f"fault: slow, groups: [[n1, clients], n3], direction: inbound, {trigger}")
    assert main(["validate", "--explain", "plan.yaml"]) == 0
    output = " ".join(capsys.readouterr().out.split())
    assert "the tail sends Ack" in output and "from (n3) to (n1 and the clients)" in output


def test_explanation_has_the_location_and_text_of_a_named_plan(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["validate", "--explain", "craq-kill-tail", "--set", "nemesis.0.targets=n1"]) == 0
    output = capsys.readouterr().out
    text = Path(output.partition(": ")[0]).read_text()
    assert all(line in output for line in text.splitlines())
    assert "kill n1" in output


def test_explanation_imports_no_user_code() -> None:
    Path("mine.py").write_text("open('imported', 'w').close()")
    faults = ["mine:flood", {"fault": "kill", "targets": "minority"}]
    assert describe_plan(make_plan(system="mine:System", workload="mine:load", nemesis=faults))
    assert not Path("imported").exists()


def test_description_names_what_a_run_downloads() -> None:
    plan = {"system": {"name": "etcd", "version": "3.4.3"}, "workload": "register"}
    text = "\n".join(describe_plan(load_plan({**plan, "driver": "live"})))
    assert "The first run downloads etcd 3.4.3" in text
    assert "downloads" not in "\n".join(describe_plan(load_plan({**plan, "system": "raft"})))


@pytest.mark.slow
def test_list_shows_only_what_matches_all_words(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["list", "CRAQ", "kill"]) == 0
    words = capsys.readouterr().out.split()
    assert "craq-kill-tail" in words
    assert not {"craq-partition", "raft-kv", "workloads:"} & set(words)


@pytest.mark.parametrize(("name", "hint"), [("craq", "craq-txn"), ("plan", "'plan.yaml'")])
def test_unknown_plan_leads_to_related_plans(
    name: str, hint: str, capsys: pytest.CaptureFixture[str]
) -> None:
    make_plan()
    assert main(["validate", name]) != 0
    assert hint in capsys.readouterr().err


def list_error_paths(fault: str = "", **keys: Any) -> list[str]:
    with pytest.raises(PlanError) as raised:
        make_plan(fault, **keys)
    return [issue.path for issue in raised.value.issues]


@pytest.mark.parametrize("count", [MAX_INVALID_FAULTS, 20 * MAX_INVALID_FAULTS])
def test_checking_stops_after_many_invalid_faults(count: int) -> None:
    with pytest.raises(PlanError) as refusal:
        load_plan({"system": "toy", "workload": "register", "nemesis": ["partiton"] * count})
    messages = [issue.message for issue in refusal.value.issues]
    assert sum("partiton" in message for message in messages) == MAX_INVALID_FAULTS
    assert len(messages) == min(count, MAX_INVALID_FAULTS + 1)


@pytest.mark.parametrize("rate", [0, 0.0, -1])
def test_rate_must_be_positive(rate: float) -> None:
    assert list_error_paths(rate=rate) == ["rate"]


def test_clients_per_node_count_the_replicas_of_services() -> None:
    system = {
        "services": {"api": {"command": WEB_SERVER, "client": REGISTER_CLIENT, "replicas": 7}}
    }
    assert make_plan(system=system, driver="live", concurrency="2n").concurrency == 14


@pytest.mark.parametrize("name", ["linearizable", "revisions", "other", *AUXILIARY_CHECKS])
def test_checker_cannot_replace_another_check(name: str) -> None:
    checkers = ["revisions", "linearizable:other"]
    make_plan(checkers=checkers)
    assert list_error_paths(checkers=[*checkers, f"mine:{name}"]) == ["checkers.2"]


@pytest.mark.parametrize("nodes", [1, 2])
def test_replacement_that_leaves_no_majority_is_refused(nodes: int) -> None:
    paths = list_error_paths("fault: replace", system="etcd", driver="live", nodes=nodes)
    assert paths == ["nemesis.0"]


@pytest.mark.slow
def test_generated_replacements_leave_a_majority() -> None:
    bases = [make_plan(system="etcd", driver="live", nodes=nodes) for nodes in (2, 3)]
    plans = [generate_plan(bases, seed) for seed in range(100)]
    sizes = {plan.nodes for plan in plans for fault in plan.nemesis if fault.name == "replace"}
    assert min(sizes) == 3


@pytest.mark.parametrize(
    "service",
    [
        {"command": ["go-server"]},
        {"command": ["bin/go-server"]},
        {"command": ["./go-server"], "cwd": "bin"},
        {"command": ["go-server", "bin/script"]},
        {"command": ["bin/script"]},
        {"command": ["bin/env-script"]},
        {"etcd": {"binary": "go-server"}},
    ],
)
def test_clock_fault_is_refused_only_for_a_go_program_on_a_host_that_cannot_trace_it(
    service: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    programs = {
        "go-server": b"\x7fELF \xff Go buildinf:",
        "script": f"#!{tmp_path}/bin/go-server\n".encode(),
        "env-script": b"#!/usr/bin/env go-server\n",
    }
    Path("bin").mkdir()
    for name, content in programs.items():
        Path("bin", name).write_bytes(content)
        Path("bin", name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    system = {
        "services": {"api": {"command": WEB_SERVER, "client": REGISTER_CLIENT}, "store": service}
    }
    workload = {"name": "register", "service": "api"}
    keys: dict[str, Any] = {"system": system, "workload": workload, "driver": "live"}

    explain_unavailable = "weaklink.harness.drivers.live.clocks.vdso_clock.explain_unavailable"
    monkeypatch.setattr(explain_unavailable, lambda: "")
    make_plan("fault: bump-clock, targets: store", **keys)
    monkeypatch.setattr(explain_unavailable, lambda: "that needs ptrace")
    assert list_error_paths("fault: bump-clock, targets: store", **keys) == ["nemesis.0"]
    make_plan("fault: bump-clock, targets: api", **keys)


def read_failure_report() -> dict[str, Any]:
    return dict(json.loads(Path("results/latest/failure.json").read_text()))


@pytest.mark.slow
def test_write_after_a_pause_without_fencing_is_not_blamed_on_the_system() -> None:
    workload = {"name": "zookeeper-lock", "fencing": False, "pause_probability": 0.15}
    make_plan(system="zookeeper", workload=workload, time_limit="8s")
    assert main(["run", "plan.yaml"]) == 1
    report = read_failure_report()
    assert report["attribution"]["component"] == "plan"
    assert re.match(r"The workload paused the client for .*session expired", report["cause"])


@pytest.mark.slow
def test_missed_own_write_is_not_blamed_on_a_fault_that_is_over(
    capsys: pytest.CaptureFixture[str],
) -> None:
    make_plan(
        "fault: partition, targets: tail, at: 2s, duration: 4s",
        system={"name": "craq", "read_mode": "eventual"},
        workload={"name": "register", "level": "read-your-writes"},
        time_limit="8s",
    )
    assert main(["run", "plan.yaml"]) == 1
    output = " ".join(capsys.readouterr().out.split())
    assert "after the last fault ended, in the service check" in output
    assert "expect: {consistency: invalid}" in output
    report = read_failure_report()
    assert report["cause"].endswith("permits stale reads. No fault was active at the time.")
    assert "tests the recovery" in report["attribution"]["reason"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "has_note"),
    [({"name": "craq", "read_mode": "eventual"}, True), ("zookeeper", False)],
)
def test_only_reads_without_session_order_excuse_a_weak_level(system: Any, has_note: bool) -> None:
    workload = {"name": "register", "level": "monotonic-reads"}
    result = run_plan(make_plan(system=system, workload=workload, time_limit="1s"), RunOptions())
    assert any(note.code == "stale-reads-permitted" for note in result.notes) == has_note
