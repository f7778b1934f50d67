"""Tests of forming a program's cluster, and of changing its members."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import weaklink
from tests.support.live.retry_inconclusive import run_until_conclusive
from tests.support.paths import ROOT
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build.build import load_plan

pytestmark = [pytest.mark.live, pytest.mark.usefixtures("skip_plots")]

NODE = Path(__file__).with_name("locked_cluster_node.py")
EXAMPLES = ROOT / "docs/examples"


@pytest.fixture
def plan(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    monkeypatch.chdir(tmp_path)
    command = [sys.executable, str(NODE), "{node}", "{client}", "{data}", str(tmp_path)]
    note = ["sh", "-c", 'echo "$TOKEN $(ls data)" >"$0"', str(tmp_path / "note")]
    system = {
        "bootstrap_command": [*command, "first"],
        "command": [*command, "{token}", "{contact_node}"],
        "environment": {"TOKEN": "{token}"},
        "form": {"post": "/init", "capture": {"token": "token"}},
        "join": {"post": "/join"},
        "on_each_start": {"post": "/unlock"},
        "healthcheck": {"get": "/members"},
        "membership": {
            "find": {"get": "/members", "capture": {"id": "[?name == '{node}'].id | [0]"}},
            "leave": {"post": "/remove/{id}"},
            "extra_args": ["again"],
        },
        "maintenance": {"note": {"command": note, "node": "target"}},
        "client": {
            "headers": {"Token": "{token}"},
            "http": {"add": {"post": "/add/{value}"}, "elements": {"get": "/elements"}},
        },
    }
    return {
        "system": system,
        "driver": "live",
        "nodes": 3,
        "workload": "set",
        "rate": 30,
        "time_limit": "3s",
        "nemesis": [{"fault": "membership", "targets": "n1", "at": "1s", "duration": "1s"}],
    }


def test_first_node_returns_as_a_new_member(plan: dict[str, Any], tmp_path: Path) -> None:
    plan["nemesis"].append({"fault": "maintenance", "task": "note", "targets": "n1", "at": "0s"})
    result = weaklink.run(plan)
    assert result.exit_code == 0
    assert sorted((tmp_path / "starts").read_text().splitlines()) == [
        "n1 first",
        "n1 sesame n2 again",
        "n2 sesame n1",
        "n3 sesame n1",
    ]
    assert len(list(tmp_path.glob("member.*"))) == 3
    assert not (tmp_path / "wiped-member").exists()
    assert (tmp_path / "note").read_text() == "sesame identity\n"


@pytest.mark.real
def test_killed_node_is_unlocked_again(plan: dict[str, Any]) -> None:
    plan["nemesis"][0]["fault"] = "kill"
    assert weaklink.run(plan).exit_code == 0


@pytest.mark.real
def test_ignored_removal_wipes_nothing_and_is_unknown(plan: dict[str, Any], tmp_path: Path) -> None:
    plan["system"]["membership"]["leave"] = {"post": "/ignored"}
    plan["system"]["admin_timeout"] = "1s"
    result = weaklink.run(plan)
    assert result.results["faults-applied"].verdict == "unknown"
    assert not (tmp_path / "wiped-member").exists()


@pytest.mark.real
def test_node_that_cannot_rejoin_makes_the_run_unknown(plan: dict[str, Any]) -> None:
    plan["system"]["membership"]["command"] = ["false"]
    result = weaklink.run(plan)
    assert result.exit_code == 2
    assert "membership-not-restored" in [gap.code for gap in result.gaps]


@pytest.mark.real
def test_node_that_stays_down_after_an_unconfirmed_removal_shows_its_log(
    plan: dict[str, Any],
) -> None:
    system = plan["system"]
    script = 'test -e pid && echo empty node ID && exit 1; echo $$ >pid; exec "$@"'
    system["bootstrap_command"] = ["sh", "-c", script, "sh", *system["bootstrap_command"]]
    system["command"] = ["sh", "-c", script, "sh", *system["command"]]
    system["membership"]["leave"] = [
        {"post": "/ignored", "node": "target"},
        {"command": ["sh", "-c", "kill $(cat pid)"], "node": "target"},
    ]
    system["admin_timeout"] = "2s"
    result = weaklink.run(plan)
    assert result.exit_code == 2
    messages = {str(gap.code): gap.message for gap in result.gaps}
    assert "empty node ID" in messages["member-exit-unexplained"]
    assert "n1 is down, so it cannot be asked" in messages["membership-not-restored"]


@pytest.mark.real
def test_crash_of_a_joining_node_is_a_violation(plan: dict[str, Any]) -> None:
    plan["system"]["membership"]["command"] = ["sh", "-c", "kill -SEGV $$"]
    assert weaklink.run(plan).results["node-crashes"].verdict == "invalid"


@pytest.mark.real
@pytest.mark.parametrize(
    ("last_words", "gaps"), [("removed", []), ("panic: bad index", ["member-exit-unexplained"])]
)
def test_leaving_node_may_exit_but_not_panic(
    plan: dict[str, Any], last_words: str, gaps: list[str]
) -> None:
    plan["system"]["environment"]["LAST_WORDS"] = last_words
    membership = plan["system"]["membership"]
    membership["leave"] = [membership["leave"], {"command": ["sleep", "2"]}]  # It exits meanwhile.
    result = weaklink.run(plan)
    assert [gap.code for gap in result.gaps] == gaps
    assert result.exit_code == (2 if gaps else 0)


@pytest.mark.real
def test_second_join_does_not_hide_an_exit_during_the_first(plan: dict[str, Any]) -> None:
    script = 'mkdir tried 2>/dev/null && exit 1; exec "$@"'
    plan["system"]["membership"]["command"] = ["sh", "-c", script, "sh", *plan["system"]["command"]]
    assert [gap.code for gap in weaklink.run(plan).gaps] == ["member-exit-unexplained"]


@pytest.mark.real
def test_failed_promotion_of_a_listed_member_is_retried(
    plan: dict[str, Any], tmp_path: Path
) -> None:
    script = 'cd "$0"; mkdir tried && exit 1; touch promoted'
    promote = {"command": ["sh", "-c", script, str(tmp_path)]}
    plan["system"]["membership"]["after_start"] = [plan["system"]["join"], promote]
    assert weaklink.run(plan).exit_code == 0
    assert (tmp_path / "promoted").exists()


@pytest.mark.real
@pytest.mark.parametrize("targets", ["store.one", "store2"])
def test_members_of_a_service_without_clients_change(
    plan: dict[str, Any], targets: str, tmp_path: Path
) -> None:
    store = {**plan["system"], "replicas": plan.pop("nodes")}
    front = {key: store[key] for key in ("form", "on_each_start", "client")}
    front["command"] = store["bootstrap_command"]
    plan["system"] = {"services": {"front": front, "store": store}}
    plan["nemesis"][0]["targets"] = targets
    result = weaklink.run(plan)
    assert result.exit_code == 0
    assert result.results["faults-applied"].data["membership"]["added"] == 1
    assert not (tmp_path / "wiped-member").exists()


@pytest.mark.real
@pytest.mark.parametrize("stage", ["before_start", "after_start"])
def test_listed_member_whose_step_always_fails_has_not_joined(
    plan: dict[str, Any], stage: str, tmp_path: Path
) -> None:
    announce = {"command": ["touch", str(tmp_path / "member.n1.new")]}
    refuse = {"command": ["sh", "-c", "echo no vote >&2; exit 1"]}
    plan["system"]["membership"][stage] = [announce, refuse]
    plan["system"] |= {"admin_timeout": "2s", "startup_timeout": "8s"}
    result = weaklink.run(plan)
    assert result.exit_code == 2
    (gap,) = (gap for gap in result.gaps if gap.code == "membership-not-restored")
    assert "no vote" in gap.message


@pytest.mark.real
def test_join_starts_over_after_a_lost_reply(plan: dict[str, Any], tmp_path: Path) -> None:
    script = 'cd "$0"; mkdir tried && touch member.n1.new; test ! -e member.n1.new'
    plan["system"]["membership"]["before_start"] = [
        {"command": ["sh", "-c", 'echo join >>"$0"/joins', str(tmp_path)]},
        {"command": ["sh", "-c", script, str(tmp_path)]},
    ]
    plan["system"]["admin_timeout"] = "2s"
    assert weaklink.run(plan).exit_code == 0
    assert (tmp_path / "joins").read_text().split() == ["join", "join"]


@pytest.mark.real
def test_query_that_finds_no_member_ends_the_startup(plan: dict[str, Any]) -> None:
    plan["system"]["membership"]["find"]["match"] = "node={node}"
    plan["system"]["startup_timeout"] = "8s"
    with pytest.raises(InfrastructureError, match="`node=n1` does not match"):
        weaklink.run(plan)


@pytest.mark.real
@pytest.mark.needs("hosts: namespaces")
@pytest.mark.skipif(not shutil.which("ovsdb-server"), reason="needs openvswitch-common")
def test_example_adapter_changes_members(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(EXAMPLES)
    control = ["nemesis.2.targets=n2", "expect.node-crashes=valid"]
    result = run_until_conclusive(load_plan(EXAMPLES / "ovsdb.yaml", control), tmp_path)
    assert result.exit_code == 0
    assert result.results["faults-applied"].data["membership"]["added"] == 1


@pytest.mark.real
@pytest.mark.needs("hosts: namespaces")
@pytest.mark.parametrize(
    ("faults", "is_stale", "exit_code"),
    [("members-and-kills", "false", 0), ("routine", "false", 0), ("partition", "true", 1)],
)
def test_example_of_the_guide(faults: str, is_stale: str, exit_code: int, tmp_path: Path) -> None:
    pytest.importorskip("rattler")
    command = [
        str(Path(sys.executable).with_name("weaklink")),
        "run",
        str(EXAMPLES / "etcd-cluster.yaml"),
    ]
    command += ["--set", "workload=register", "--set", f"faults={faults}"]
    command += ["--set", f"system.client.http.read.json.serializable={is_stale}"]
    assert subprocess.run(command, cwd=tmp_path).returncode == exit_code
