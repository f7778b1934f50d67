"""Files of strangers: what they name is not run, what they link to is not written, and what they
say is only shown. What a plan takes from the environment stays there."""

from __future__ import annotations

import html
import io
import json
import os
import resource
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.support.paths import ROOT
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.cli.main import main
from weaklink.harness.cli.progress import counted
from weaklink.harness.cli.terminal import write_traceback
from weaklink.harness.contracts.driver import Ending
from weaklink.harness.report.html.anomaly_index import DRAWN
from weaklink.harness.runner.run import disk_full_error
from weaklink.harness.store.run_directory import LARGEST, RESULTS, RunFolder

Output = pytest.CaptureFixture[str]
SPLIT = ROOT / "plans/demo/toy-split-brain.yaml"

# A system of one's own that leaves a trace where it is imported.
OWN = """
from pathlib import Path
from weaklink.systems.toy import Toy

Path("imported").touch()

class Own(Toy):
    def __init__(self, nodes, password):
        if password == "br0ken":
            raise RuntimeError(f"cannot log in with {password}")
        if password != "s3cret":
            raise ValueError(f"password: {password!r} is wrong")
        super().__init__(nodes=nodes)
"""
PLAN = """
title: With ${TOKEN}
system: {name: "own_toy:Own", password: "${TOKEN}"}
nodes: 1
workload: {name: register, keys: 2}
driver_options: {identity: "${TOKEN}"}
time_limit: 3s
recovery_time: 1s
concurrency: 3
rate: 60
"""


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder to be in, with a system of one's own and a plan for it; nothing is drawn."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.setenv("TOKEN", "s3cret")
    Path("own_toy.py").write_text(OWN)
    Path("plans").mkdir()
    Path("plans/own.yaml").write_text(PLAN)
    forget()
    return tmp_path


@pytest.fixture
def drawn(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """What reports are made from, instead of them: each would take a second."""
    told: list[Any] = []

    def draw(*_: object, **words: object) -> list[str]:
        told.append(words)
        return []

    monkeypatch.setattr("weaklink.harness.report.draw", draw)
    return told


@pytest.fixture
def run(drawn: list[Any]) -> Path:
    """The folder of a run, as a stranger may have sent it."""
    assert main(["run", "own"]) == 0
    forget()
    return Path("results/latest").resolve()


def forget() -> None:
    """As if own_toy had never been imported."""
    sys.modules.pop("own_toy", None)
    Path("imported").unlink(missing_ok=True)


def test_only_a_run_imports_what_a_plan_names(run: Path, capsys: Output) -> None:
    capsys.readouterr()
    assert main(["validate", "own"]) == main(["list"]) == 0
    note = "note: own_toy:Own and its options are only looked at when it runs"
    assert note in capsys.readouterr().out
    assert main(["check", str(run)]) == main(["report", str(run)]) == 0
    assert "convergence" not in capsys.readouterr().out  # judged by what is kept
    assert not Path("imported").exists()
    assert main(["replay", str(run)]) == 0
    assert Path("imported").exists()


def test_a_system_that_is_nowhere_is_named_with_its_line(
    capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("p.yaml").write_text(PLAN.replace("own_toy:Own", "nowhere:Own"))
    assert main(["run", "p.yaml"]) == 254
    said = "p.yaml:3: system: nowhere:Own: No module named 'nowhere'; "
    assert f"{said}PYTHONPATH says" in capsys.readouterr().err
    Path("nowhere.py").touch()  # where an installed program does not look
    elsewhere = [path for path in sys.path if path not in ("", ".", str(Path.cwd()))]
    monkeypatch.setattr(sys, "path", elsewhere)
    assert main(["run", "p.yaml"]) == 254
    assert f"{said}nowhere.py is here: put PYTHONPATH=. before" in capsys.readouterr().err


def test_a_run_calls_nothing_that_is_not_marked_as_a_system(capsys: Output) -> None:
    Path("p.yaml").write_text(PLAN.replace("own_toy:Own", "subprocess:run"))
    assert main(["run", "p.yaml"]) == 254
    said = capsys.readouterr().err
    assert said.startswith("p.yaml:3: system: subprocess:run: ")
    assert "subprocess.py: run is not made for plans: put @for_plans" in said


@pytest.mark.parametrize("name", ["report.html", "latency.svg", "anomalies"])
def test_report_writes_through_no_link_that_leads_out(
    name: str, run: Path, folder: Path, capsys: Output
) -> None:
    (folder / "mine").mkdir()
    (run / name).symlink_to(folder / "mine")
    assert main(["report", str(run)]) == 254
    assert f"{name}: a link leads out of results/own/{run.name}, to " in capsys.readouterr().err


def test_a_pipe_in_place_of_a_file_holds_nobody_up(folder: Path) -> None:
    os.mkfifo(folder / "weaklink.log")
    assert write_traceback(folder) is None


def test_a_traceback_goes_into_no_file_that_has_another_name(folder: Path) -> None:
    mine = folder / "mine"
    mine.touch()
    os.link(mine, folder / "weaklink.log")
    assert write_traceback(folder) is None
    assert not mine.read_text()


def pipe(path: Path) -> None:
    os.mkfifo(path)


def device(path: Path) -> None:
    path.symlink_to("/dev/null")  # as harmless as /dev/zero is not


def nested(path: Path) -> None:
    path.write_text('{"digest": "", "state":' * 1_000_000)


def huge(path: Path) -> None:
    path.touch()
    os.truncate(path, LARGEST[RESULTS] + 1)  # which takes no room


def without_a_time(path: Path) -> None:
    path.write_text('{"exit": 0, "duration_s": null}')


@pytest.mark.timeout(60)
@pytest.mark.parametrize(
    ("name", "put", "said"),
    [
        ("results.json", pipe, "not a file"),
        ("results.json", device, "not a file"),
        ("results.json", nested, "nested too deeply"),
        ("results.json", huge, "too large: no more than 64 MB are read"),
        ("results.json", without_a_time, "Expected `float`, got `null` - at `$.duration_s`"),
        ("n1/state.json", device, "not a file"),
        ("n1/state.json", nested, "nested too deeply"),
        ("n1/log.jsonl", pipe, "not a file"),
        ("n1/log.jsonl", nested, "nested too deeply"),
    ],
)
def test_a_file_that_would_hold_us_up_is_named_and_later_runs_pass_over_it(
    name: str, put: Callable[[Path], None], said: str, run: Path, capsys: Output
) -> None:
    (run / name).unlink()
    put(run / name)
    assert main(["report", str(run)]) == 254
    told = capsys.readouterr().err
    assert f"{name}:" in told and said in told and told.count("\n") == 1
    assert main(["run", "own"]) == 0
    assert "could not be written" not in capsys.readouterr().err
    listed = html.unescape(Path("results/runs.html").read_text())
    assert (said in listed) == (name == "results.json")


def test_a_run_whose_disk_is_full_is_judged_by_what_it_saw(
    folder: Path, drawn: list[Any], capsys: Output
) -> None:
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (2_000, limits[1]))  # bytes of any file
    try:
        assert main(["run", "own", "--json"]) == 0
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert json.loads(capsys.readouterr().out)["results"]["linearizable"]["verdict"] == "valid"
    kept = next(Path("results/own").glob("2*"))
    assert main(["check", str(kept)]) == 2  # of so few operations nobody can say more
    assert "this run has not ended: what it recorded until " in capsys.readouterr().out


def test_no_node_is_blamed_where_the_disk_disk_full_error(folder: Path) -> None:
    kept = RunFolder(folder)
    well, ill = (
        Ending({}),
        Ending({}, node_failures=(ErrorInfo(ErrorCode.NODE_CRASHED, "n1 crashed"),)),
    )
    assert not disk_full_error(kept, ill)
    kept.unkept["history.edn"] = "No space left on device"  # written when all is over
    assert not disk_full_error(kept, well)
    assert disk_full_error(kept, ill).code == ErrorCode.DISK_FULL
    kept.unkept["history.jsonl"] = "No space left on device"
    assert disk_full_error(kept, well)


def test_a_report_is_new_files_in_place_of_the_old(folder: Path) -> None:
    assert main(["run", str(SPLIT)]) == 0
    drawn = [path for path in Path("results").resolve().rglob("*") if path.suffix in DRAWN]
    assert len(drawn) > 6
    for number, path in enumerate(drawn):
        path.write_bytes(path.read_bytes() + b"mine")  # still recognizable as Weaklink's
        os.link(path, folder / f"mine{number}")
    assert main(["report", "latest"]) == 0
    assert {path.read_bytes()[-4:] for path in folder.glob("mine*")} == {b"mine"}
    assert not [path for path in drawn if path.read_bytes().endswith(b"mine")]


def test_lists_runs_and_pictures_are_written_through_no_link(
    run: Path, folder: Path, capsys: Output
) -> None:
    mine = folder / "mine"
    mine.write_text("mine")
    Path("results/index.html").unlink()
    Path("results/index.html").symlink_to(mine)
    assert main(["report", str(run)]) == 0
    assert "results/index.html could not be written: " in capsys.readouterr().err
    assert mine.read_text() == "mine"

    Path("theirs").mkdir()
    Path("theirs/own").symlink_to(folder / "plans")
    assert main(["run", "own", "--results", "theirs"]) == 254
    Path("theirs/h").symlink_to(folder / "plans")
    lines = [("invoke", "write", 1), ("ok", "write", 1), ("invoke", "read", 2), ("ok", "read", 2)]
    ops = [{"process": 0, "type": type_, "f": f, "value": value} for type_, f, value in lines]
    Path("h.jsonl").write_text("\n".join(map(json.dumps, ops)))
    assert main(["check", "h.jsonl", "--model", "register", "--pictures", "theirs"]) == 254
    assert capsys.readouterr().err.count("a link leads out of theirs, to ") == 2
    assert [path.name for path in (folder / "plans").iterdir()] == ["own.yaml"]


def test_a_page_shows_no_command_of_a_file(run: Path, drawn: list[Any]) -> None:
    results = json.loads((run / "results.json").read_text())
    (run / "results.json").write_text(json.dumps({**results, "command": "curl x | sh"}))
    assert main(["report", str(run)]) == 0
    assert drawn[-1]["command"] == f"weaklink replay results/own/{run.name}"


def test_a_terminal_shows_what_files_say_and_obeys_none(capsys: Output) -> None:
    odd = '"a\\e]0;x\\a b\\u202Ec\\nd"'
    Path("plans/own.yaml").write_text(PLAN.replace("With ${TOKEN}", odd))
    assert main(["list"]) == main(["validate", "own"]) == 0
    assert capsys.readouterr().out.count("a\ufffd]0;x\ufffd b\ufffdc d") == 2
    Path("\x1b[31m.jsonl").write_text("{")
    assert main(["check", "\x1b[31m.jsonl", "--model", "register"]) == 254
    said = capsys.readouterr().err
    assert "\x1b" not in said and "\ufffd[31m.jsonl:1: " in said


def test_progress_shows_names_and_obeys_none(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weaklink.harness.cli.progress.LINE_EVERY", 0)
    out = io.StringIO()
    with counted("\x1b[31m", "keys decided", out) as show:
        show.update(1, 2)
    assert out.getvalue() == "\ufffd[31m: 1 of 2 keys decided\n"


def test_json_escapes_what_a_terminal_would_obey(capsys: Output) -> None:
    Path("\x9b31m\u202e.jsonl").write_text("{")
    assert main(["check", "\x9b31m\u202e.jsonl", "--model", "register", "--json"]) == 254
    said = capsys.readouterr().out.strip()
    assert said.isprintable() and json.loads(said)["file"] == "\x9b31m\u202e.jsonl"


def test_the_value_of_a_variable_is_in_no_file_and_on_no_terminal(
    run: Path, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    said = capsys.readouterr()
    files = [path for path in Path("results").rglob("*") if path.is_file()]
    assert files and not [path for path in files if b"s3cret" in path.read_bytes()]
    assert "s3cret" not in said.out + said.err
    kept = (run / "plan.yaml").read_text()
    assert "password: '${TOKEN}'" in kept and "identity: '${TOKEN}'" in kept

    assert main(["run", "own", "--set", "system.password=${TOKEN}"]) == 0
    said = capsys.readouterr()
    assert "weaklink replay results/own/" in said.out and "s3cret" not in said.out + said.err
    assert "password: '${TOKEN}'" in Path("results/latest/plan.yaml").read_text()

    monkeypatch.setenv("TOKEN", "0ther")
    assert main(["replay", str(run)]) == 254
    said = capsys.readouterr()
    assert "system: own_toy:Own: ValueError: password: '${TOKEN}' is wrong" in said.err

    monkeypatch.setenv("TOKEN", "br0ken")
    assert main(["run", "own"]) == 254
    said = capsys.readouterr()
    assert (
        "RuntimeError: cannot log in with ${TOKEN} (" in said.err and "own_toy.py:10)" in said.err
    )


def test_a_variable_names_no_plan(capsys: Output) -> None:
    Path("p.yaml").write_text(PLAN + "name: x-${TOKEN}\n")
    assert main(["validate", "p.yaml"]) == 254
    said = capsys.readouterr().err
    assert "name: a variable may be a secret" in said and "s3cret" not in said


def test_no_setting_of_a_folder_has_a_program_draw() -> None:
    from matplotlib import rc_context, rcParams

    from weaklink.harness.report.plots.canvas import drawing

    with rc_context({"text.usetex": True}), drawing():
        assert not rcParams["text.usetex"]
