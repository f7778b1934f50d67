"""Nodes that crash, hang or cannot start again leave a verdict and their stacks."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.integration.live.test_run_isolation import wait_until
from tests.support.conformance.scenario import (
    GetNewOps,
    GetView,
    InjectActions,
    ScenarioStep,
    WaitFor,
)
from tests.support.live.scripted_programs import run_on_program
from weaklink.harness.base.durations import MS
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.build.build import assemble_test
from weaklink.harness.build.plan_loader import load_plans
from weaklink.harness.drivers.live.processes.stack_dump import dump_stacks, read_core_stack
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.generator.script import tell_driver
from weaklink.harness.interfaces.driver import NODE_LOST, DumpStacksCommand
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import LogRules
from weaklink.harness.report.text.stacks import condense_dump, select_stacks
from weaklink.harness.results.node_logs import read_all_logs, separate_stack_dumps
from weaklink.harness.run.log_monitor import find_forbidden_lines
from weaklink.nemesis.actions import KillNode, StartNode

pytestmark = pytest.mark.linux
Steps = Generator[ScenarioStep, Any, None]

JAVA_DEADLOCK = """
public class Stuck {
    public static void main(String[] args) throws Exception {
        synchronized (Stuck.class) {
            Thread thread = new Thread(Stuck::flush);
            thread.start();
            while (thread.getState() != Thread.State.BLOCKED) Thread.sleep(1);
            System.out.println("ready to serve");
            thread.join();
        }
    }
    static synchronized void flush() {}
}
"""
C_SOURCE = r"""
#include <sys/prctl.h>
#include <unistd.h>
void replay(int crash) { write(1, "ready to serve", 14); if (crash) *(int *)0 = 1; pause(); }
int main(int argc, char **argv) { prctl(PR_SET_PTRACER, PR_SET_PTRACER_ANY); replay(argc > 1); }
"""


def read_dumps(directory: Path) -> dict[str, str]:
    _, dumps = separate_stack_dumps(read_all_logs(directory))
    return {stacks.node: stacks.text for stacks in select_stacks([], dumps)}


def restart_n2() -> Steps:
    yield InjectActions((KillNode("n2"), StartNode("n2")))


def require_programs(*names: str) -> None:
    for name in names:
        if shutil.which(name) is None:
            pytest.skip(f"{name} is not installed")


@pytest.mark.parametrize(("driver", "dumped"), [("live", ["n2"]), ("sim", [])])
def test_requested_stacks_change_no_result(tmp_path: Path, driver: str, dumped: list[str]) -> None:
    plan = tmp_path / "plan.yaml"
    plan.write_text(f"{{system: raft, nodes: 3, workload: register, driver: {driver}}}")
    test = assemble_test(load_plans([str(plan)], PlanOverrides())[0])
    interpreter = Interpreter(tell_driver(DumpStacksCommand(("n2", "unknown"))), 1, lambda op: None)
    config = replace(test.driver_config, directory=tmp_path)
    result = test.driver.drive(config, interpreter, lambda status: None)
    assert (result.node_failures, len(result.node_states)) == ((), 3)
    assert [node for node, text in read_dumps(tmp_path).items() if "node_main" in text] == dumped


def test_node_that_hangs_in_its_restart_has_stacks_and_no_crash(tmp_path: Path) -> None:
    source = "import signal\ndef replay_log(): signal.pause()\nif is_restart: replay_log()"
    run = run_on_program(tmp_path, source, restart_n2, {"startup_timeout": "5s"})
    assert [error.code for error in run.driver_result.node_failures] == [
        ErrorCode.NODE_START_TIMEOUT
    ]
    assert "in replay_log" in read_dumps(tmp_path)["n2"]
    assert not list(find_forbidden_lines(tmp_path, "n2", LogRules(forbid=("replay_log",))))


def test_python_node_that_dies_of_a_signal_has_a_stack(tmp_path: Path) -> None:
    source = "def replay_log(): os.abort()\nif is_restart: replay_log()"
    (error,) = run_on_program(tmp_path, source, restart_n2).driver_result.node_failures
    assert "in replay_log" in error.fields["stack_trace"]


@pytest.mark.parametrize("is_broken", [True, False])
def test_nodes_that_cannot_start_do_not_excuse_each_other(tmp_path: Path, is_broken: bool) -> None:
    obstacle = tmp_path / "obstacle"

    def scenario() -> Steps:
        yield InjectActions((KillNode("n2"), KillNode("n3")))
        obstacle.touch()
        for node in ("n2", "n3"):
            yield InjectActions((StartNode(node),))
            while node in (yield GetView()).up:
                yield WaitFor(10 * MS)
        # Nothing restarts them before the final reads, so no episode may wait for them.
        lost = set()
        while lost != {"n2", "n3"}:
            yield WaitFor(10 * MS)
            lost |= {op.node for op in (yield GetNewOps()) if op.value == NODE_LOST}
        if not is_broken:
            obstacle.unlink()

    source = f"if os.path.exists({str(obstacle)!r}): sys.exit(1)"
    result = run_on_program(tmp_path, source, scenario).driver_result
    assert result.infrastructure_errors
    assert bool(result.node_failures) == is_broken


@pytest.mark.real
@pytest.mark.parametrize(
    ("programs", "command", "function"),
    [
        (
            ["etcd"],
            "exec etcd --listen-peer-urls unix://peer:0 --listen-client-urls unix://client:0 "
            "--advertise-client-urls unix://client:0",
            "main.main",
        ),
        (["javac"], "exec java Stuck.java", "Stuck.flush"),
        (["cc", "gdb"], "cc stuck.c && exec ./a.out", "replay"),
    ],
)
def test_dump_of_each_runtime_names_the_waiting_function(
    tmp_path: Path, programs: list[str], command: str, function: str
) -> None:
    require_programs(*programs)
    (tmp_path / "Stuck.java").write_text(JAVA_DEADLOCK)
    (tmp_path / "stuck.c").write_text(C_SOURCE)
    output = tmp_path / "redirected"
    output.touch()
    log = tmp_path / "node.log"
    argv = ["sh", "-c", f"{command} >redirected 2>&1"]
    with subprocess.Popen(argv, cwd=tmp_path, start_new_session=True) as process:
        try:
            wait_until(lambda: "ready to serve" in output.read_text())
            dump_stacks(process.pid, str(log))
        finally:
            process.kill()
    assert function in condense_dump(log.read_text())


@pytest.mark.real
def test_core_file_gives_the_stack_of_only_its_own_process(tmp_path: Path) -> None:
    require_programs("cc", "gdb")
    (tmp_path / "stuck.c").write_text(C_SOURCE)
    script = "cc stuck.c; ulimit -c unlimited; exec ./a.out crash"
    with subprocess.Popen(["sh", "-c", script], cwd=tmp_path) as process:
        process.wait()
    if not any(tmp_path.glob("core*")):
        pytest.skip("this machine does not write core files to the working directory")
    assert "replay" in read_core_stack(process.pid, [str(tmp_path)])
    assert not read_core_stack(os.getpid(), [str(tmp_path)])
