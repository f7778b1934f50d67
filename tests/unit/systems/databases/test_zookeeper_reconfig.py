"""Tests of the configuration with which a reconfigurable ZooKeeper server starts."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.systems.databases.zookeeper.server import RECONFIG_LAUNCH_SCRIPT


def test_server_keeps_its_own_list_of_members_until_it_is_wiped(tmp_path: Path) -> None:
    def launch() -> list[str]:
        command = ["sh", "-c", RECONFIG_LAUNCH_SCRIPT, str(tmp_path), "cat"]
        return subprocess.check_output(command, text=True).split()

    (tmp_path / "zoo.cfg").write_text("server.1=a\ntickTime=5\n")
    assert launch() == ["tickTime=5", "server.1=a"]

    (tmp_path / "data/version-2").mkdir(parents=True)
    (tmp_path / "conf/zoo.cfg").write_text("tickTime=4\ndynamicConfigFile=members\n")
    assert launch() == ["tickTime=5", "dynamicConfigFile=members"]

    (tmp_path / "data/version-2").rmdir()
    assert launch() == ["tickTime=5", "server.1=a"]


def test_membership_fault_names_the_option_that_it_needs() -> None:
    plan = ROOT / "plans/databases/zookeeper-server-reconfig.yaml"
    with pytest.raises(PlanError, match="set `reconfig: true`"):
        load_plan(plan, ["system.reconfig=false"])
