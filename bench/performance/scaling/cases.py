"""What the benchmark runs: each command, the Python API, and each workload on each system."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from bench.performance.scaling.histories import HISTORIES, HistoryCase
from bench.performance.scaling.inputs import OPERATIONS, PLANS, RUNS, SECONDS, Inputs
from weaklink import workloads
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.build.build import build_plan
from weaklink.harness.plan.parser import read_plan

SYSTEMS = ("raft", "zookeeper", "craq")
COMMANDS_WITHOUT_CASE = {"pack"}  # It needs a run of the driver vm, and so a guest's kernel.
FIXED = ""  # The size of a case that has no input to enlarge.
_RUN = f"{SECONDS} s"
_HISTORY = f"{OPERATIONS:,} operations"
_ONE_SEARCH_RUN = "--max-time 0s --seed 0 --jobs 1"
_FAILED = (EXIT_FAILED,)
_ANY_VERDICT = (EXIT_OK, EXIT_FAILED, EXIT_UNKNOWN)


class Case(NamedTuple):
    """Something that users call.

    Attributes:
        size: Describes the small input.
        prepare: Creates the input, and returns the shell command.
        exit_codes: Any other code means that the command has not done its work.
        group: The row of the summary that covers the case.
    """

    name: str
    size: str
    prepare: Callable[[Inputs], str]
    exit_codes: tuple[int, ...] = (EXIT_OK,)
    group: str = "Commands"


def _command(name: str, size: str, template: str, codes: tuple[int, ...] = (EXIT_OK,)) -> Case:
    """Return the case of a command. In `template`, `{0}` stands for the inputs."""
    return Case(name, size, f"weaklink {template}".format, codes)


def _function(name: str, size: str, template: str) -> Case:
    """Return the case of a Python program. In `template`, `{0}` stands for the inputs."""

    def prepare(inputs: Inputs) -> str:
        return shlex.join([sys.executable, "-c", f"import weaklink\n{template.format(inputs)}"])

    return Case(f"`weaklink.{name}`", size, prepare, group="The Python API")


def _prepare_check(history: HistoryCase, inputs: Inputs) -> str:
    path = inputs.directory / "checked"
    history.save(path, inputs.operations)
    return f"weaklink check {path} --model {history.model}"


_SIMULATED_RUN = "{0.passing_plan} --time-limit {0.seconds}s"
_SEARCH = "'{0.passing_plan}', 'time_limit={0.seconds}s', max_time='0s', seed=0, jobs=1"
_RECORDING = """
history = weaklink.HistoryRecorder()
for value in range({0.operations}):
    with history.op('write', value):
        pass
weaklink.dump_jsonl(history.ops, 'recorded.jsonl')
"""
_CLUSTER = """
with weaklink.start(dict(system='zookeeper')) as cluster:
    for _ in range({0.scale}):
        with cluster.pause('n1'):
            pass
"""

COMMAND_CASES = (
    _command("`list`", f"{PLANS} plans", "list --plans {0.plans}"),
    _command("`validate`", f"{PLANS} plans", "validate {0.plans}"),
    _command("`schema`", FIXED, "schema"),
    _command("`docs`", FIXED, "docs"),
    _command("`doctor`", FIXED, "doctor"),
    _command("`run`, passing", _RUN, f"run {_SIMULATED_RUN}"),
    _command("`run`, failing", _RUN, "run {0.failing_plan}", _FAILED),
    _command(
        "`run --test-count`",
        "1 run",
        "run {0.passing_plan} --time-limit 2s --test-count {0.scale} --jobs 1",
    ),
    _command(
        "`run --driver live`", "1 s", "run {0.passing_plan} --driver live --time-limit {0.scale}s"
    ),
    _command("`replay`", _RUN, "replay {0.failed_run}", _FAILED),
    _command("`report`", _RUN, "report {0.failed_run}"),
    _command("`check`, a run", _RUN, "check {0.failed_run}", _FAILED),
    *(
        Case(f"`check`, {name}", _HISTORY, partial(_prepare_check, history), (history.exit_code,))
        for name, history in HISTORIES.items()
    ),
    _command(
        "`chaos`, one run",
        _RUN,
        f"chaos {{0.passing_plan}} --set time_limit={{0.seconds}}s {_ONE_SEARCH_RUN}",
    ),
    _command("`fuzz`, one run", FIXED, f"fuzz raft {_ONE_SEARCH_RUN}"),
    _command("`shrink`, no search", _RUN, "shrink {0.failed_run} --max-time 1ms", _FAILED),
    _command("`verify`, not fixed", _RUN, "verify {0.failed_run}", _FAILED),
    _command(
        "`accept`", FIXED, "accept {0.failing_plan} --reason known --results-dir {0.failed_search}"
    ),
    _command("`export`", f"{RUNS} runs", "export upload --results-dir {0.many_runs}"),
    _command("`merge`", f"{RUNS} runs", "merge {0.many_runs}"),
    _command("`github`", f"{RUNS} runs", "github --results-dir {0.many_runs}"),
    _command("`shell`", "100 writes", "shell zookeeper < {0.shell_script}"),
    _command(
        "`maelstrom`",
        "1 s",
        "maelstrom test -w echo --bin {0.echo_server} --time-limit {0.scale} --rate 200",
    ),
    _function("run", _RUN, "assert weaklink.run('{0.passing_plan}', 'time_limit={0.seconds}s')"),
    _function(
        "run_matrix",
        "1 cell",
        "weaklink.run_matrix('{0.passing_plan}', 'time_limit=2s', jobs=1, "
        "matrix=dict(rate=range(100, 100 + {0.scale})))",
    ),
    _function("chaos", _RUN, f"weaklink.chaos({_SEARCH})"),
    _function("fuzz", FIXED, "weaklink.fuzz('raft', max_time='0s', seed=0, jobs=1)"),
    _function("start", "1 fault", _CLUSTER),
    _function("load", _HISTORY, "weaklink.load('{0.history}')"),
    _function(
        "check", _HISTORY, "assert weaklink.check('{0.history}', 'register').verdict == 'valid'"
    ),
    _function("HistoryRecorder", _HISTORY, _RECORDING),
)


def list_workload_cases() -> Iterator[Case]:
    """Yield a case for each workload that a bundled system supports with its default options.

    Such a run need not pass: ZooKeeper, for example, does not claim that its reads are fresh.
    """
    for system in SYSTEMS:
        for workload in workloads.IMPORT_PATHS:
            if _is_supported(system, workload):
                overrides = f"--set system={system} --set workload={workload}"
                name = f"`{workload}` on `{system}`"
                case = _command(name, _RUN, f"run {_SIMULATED_RUN} {overrides}", _ANY_VERDICT)
                yield case._replace(group=f"Workloads on `{system}`")


def _is_supported(system: str, workload: str) -> bool:
    with TemporaryDirectory() as directory:
        path = Path(directory, "plan.yaml")
        path.write_text(f"{{system: {system}, workload: {workload}}}")
        try:
            build_plan(read_plan(path))
        except UserError:
            return False
    return True
