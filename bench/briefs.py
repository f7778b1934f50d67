"""The measure of briefs: can somebody who has only a brief and the source name the faulty function?

    python bench/briefs.py SEED FOLDER ANSWERS [--budget 20s] [--again]

The seed draws ten of the planted bugs in docs/why/bugs-*.md, five of them found by invariants. Each
gets a folder in FOLDER, case01 to case10, with

    source/   the source with the bug written into the real function, by bench/briefs.yaml, and
              without bench/, tests, docs and the changelog
    brief/    the brief of the smallest plan that fails there, with its picture

The copy itself is hunted and shrunk, so its brief knows nothing of planted bugs. ANSWERS gets
each case's answer and runs. Give a reader one folder and ask which function is wrong. The aim is 8
of 10. `--again` keeps the smallest plans of an earlier call, and only writes their briefs anew.
"""

from __future__ import annotations

import argparse
import ast
import json
import os
import shutil
import subprocess
import sys
import time
from datetime import datetime
from pathlib import Path
from random import Random
from types import SimpleNamespace

import msgspec
import yaml
from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness import build, run
from weaklink.harness.clock import duration
from weaklink.harness.commands import shrink
from weaklink.harness.contracts.workload import Variant
from weaklink.harness.report import latency, rate, timeline
from weaklink.harness.report.brief import SHRINKING, Shrinking, tell_shrinking
from weaklink.harness.store import decoded

ROOT = Path(__file__).resolve().parents[1]
EACH = 5  # bugs that invariants find, and others
SEEDS = 300  # runs in which a bug has to show
SOURCE = ("checker", "harness", "nemesis", "plans", "src", "systems", "workloads")
WORK = ".work"  # in FOLDER, until all is done
WORDS = ("README.md", "ARCHITECTURE.md", "pyproject.toml")


class Bug(Struct, frozen=True, order=True):
    """A row of the tables: whose bug it is, and whether invariants find it."""

    room: str
    name: str
    system: str
    is_inside: bool


class Edit(Struct, frozen=True):
    """In a file, the one place that reads `old` is to read `new`."""

    file: str
    old: str
    new: str


def drawn(seed: int) -> list[Bug]:
    """The ten bugs of a seed, in an order that tells nothing."""
    bugs: dict[tuple[str, str], Bug] = {}
    for page in sorted(ROOT.glob("docs/why/bugs-*.md")):
        for line in page.read_text().splitlines():
            cells = [cell.strip() for cell in line.split(" | ")]
            if len(cells) > 4 and cells[3] == "caught":
                name, system = cells[0].removeprefix("| "), page.stem.removeprefix("bugs-")
                bugs.setdefault(
                    (cells[1], name), Bug(cells[1], name, system, cells[4] == "invariants")
                )
    rng = Random(seed)
    halves = (
        [bug for bug in sorted(bugs.values()) if bug.is_inside is way] for way in (True, False)
    )
    ten = [bug for half in halves for bug in rng.sample(half, EACH)]
    rng.shuffle(ten)
    return ten


def copy_with(edits: list[Edit], source: Path) -> list[str]:
    """Copy the source, and write a bug into it. Returns the functions that were changed."""
    shutil.rmtree(source, ignore_errors=True)
    ignore = shutil.ignore_patterns("*.egg-info", "bugs", "papers")
    for name in SOURCE:
        shutil.copytree(ROOT / name, source / name, symlinks=True, ignore=ignore)
    for name in WORDS:
        shutil.copy(ROOT / name, source)
    changed = []
    for edit in edits:
        text = (source / edit.file).read_text()
        assert text.count(edit.old) == 1, f"{edit.file} has not exactly one {edit.old!r}"
        place = text.index(edit.old)
        changed.append(f"{edit.file}: {_function_at(text, text.count(chr(10), 0, place) + 1)}")
        (source / edit.file).write_text(text.replace(edit.old, edit.new))
    return list(dict.fromkeys(changed))


def _function_at(text: str, line: int) -> str:
    kinds = ast.ClassDef | ast.FunctionDef
    around = [node for node in ast.walk(ast.parse(text)) if isinstance(node, kinds)]
    return ".".join(n.name for n in around if n.lineno <= line <= (n.end_lineno or 0)) or "(top)"


def plans_in(source: Path, bug: Variant) -> list[str]:
    """Write the plans that hunt a bug into the copy, with a name that says nothing."""
    names = []
    for number, name in enumerate(bug.plans, 1):
        plan = yaml.safe_load((ROOT / "plans" / f"{name}.yaml").read_text())
        system = plan["system"] if isinstance(plan["system"], dict) else {"name": plan["system"]}
        plan |= {"name": "nightly", "title": "", "description": "", "driver": "sim"}
        plan["system"] = system | dict(bug.options)
        names.append(f"nightly{number}.yaml")
        (source / names[-1]).write_text(yaml.safe_dump(plan))
    return names


def fail(budget: str, *names: str) -> None:
    """In the copy: run these plans with the seeds that `weaklink bugs` tries until one fails, and
    shrink it, unless that was done before. Then run the smallest plan for its brief. To save time,
    nothing else is drawn."""
    for picture in (timeline, latency, rate):
        picture.draw = lambda *_, **__: None
    drawing = run._draw, run._keep_trail
    run._draw = run._keep_trail = lambda *_: []
    shrink.time = SimpleNamespace(monotonic=time.process_time)  # a busy machine shrinks as far
    shrink.carry_out = lambda do, plans, *_: [(0, plan, do(plan)) for plan in plans]
    results, now = Path("results"), datetime.now().astimezone()
    plans = [build.load_plan(Path(name), ["test_count=1"]) for name in names]
    for number in range(0 if results.exists() else SEEDS):
        plan = replace(plans[number % len(plans)], seed=number // len(plans) + 1)
        outcome = run.run_plan(plan, results=results, started=now, keep="wrong")
        if any(one.verdict == "invalid" != one.expected for one in outcome.results.values()):
            shrink.smaller(outcome.folder, duration(budget), results)
            break
    (path,) = results.glob("nightly/2*/shrunk.yaml")  # or the copy does not fail
    run._draw, run._keep_trail = drawing
    command = f"weaklink run {path}"
    now = datetime.now().astimezone()
    outcome = run.run_plan(build.load_plan(path), results=results, started=now, command=command)
    tell_shrinking(outcome.folder, decoded(path.with_name(SHRINKING), Shrinking))


def make(bug: Bug, edits: list[Edit], case: Path, kept: Path, budget: str) -> dict[str, object]:
    """Make one folder, and return its answer. Its runs are moved to `kept`."""
    from weaklink.bugs.command import _all_of, _plans_of  # which the copy has not

    source = case.parent / WORK
    planted = _all_of(bug.system, _plans_of(bug.system))[bug.name].variant
    functions, results = copy_with(edits, source), source / "results"
    names = plans_in(source, planted)
    if kept.exists():
        shutil.copytree(kept, results, symlinks=True)
    code = "import sys, briefs; briefs.fail(*sys.argv[1:])"
    env = os.environ | {"PYTHONPATH": os.pathsep.join([str(source / "src"), str(ROOT / "bench")])}
    subprocess.run([sys.executable, "-c", code, budget, *names], cwd=source, env=env, check=True)
    folder = (results / "latest").resolve()
    brief = json.loads((folder / "brief.json").read_text())
    assert bug.name not in (folder / "brief.md").read_text(), f"{folder} gives the bug away"
    for old in (case, kept):
        shutil.rmtree(old, ignore_errors=True)
    for name in filter(None, ("brief.md", "brief.json", brief["picture"])):
        (case / "brief" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(folder / name, case / "brief" / name)
    shutil.move(results, kept)
    ignore = shutil.ignore_patterns("__pycache__", *names)
    shutil.copytree(source, case / "source", symlinks=True, ignore=ignore)
    for path in case.rglob("*"):  # or a file's date would tell
        os.utime(path, (1e9, 1e9), follow_symlinks=False)
    told = {"bug": f"{bug.room}/{bug.name}", "breaks": planted.breaks}
    return told | {"functions": functions, "found_by": brief["check"], "edits": edits}


def main() -> None:
    """Make the ten folders of a seed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seed", type=int)
    parser.add_argument("folder", type=Path)
    parser.add_argument("answers", type=Path)
    parser.add_argument("--budget", default="20s", help="of the processor, to shrink each failure")
    parser.add_argument("--again", action="store_true")
    parser.add_argument("--only", type=int, nargs="*", help="the numbers of some of the cases")
    args = parser.parse_args()
    written = yaml.safe_load((ROOT / "bench/briefs.yaml").read_text())
    edits = msgspec.convert(written, dict[str, list[Edit]])
    ten = drawn(args.seed)
    if missing := {f"{bug.room}/{bug.name}" for bug in ten} - edits.keys():
        sys.exit(f"write these bugs into bench/briefs.yaml first: {', '.join(sorted(missing))}")
    args.answers.mkdir(parents=True, exist_ok=True)
    for number, bug in enumerate(ten, 1):
        if args.only and number not in args.only:
            continue
        name = f"case{number:02}"
        case, kept = args.folder.resolve() / name, args.answers.resolve() / name
        if not args.again:
            shutil.rmtree(kept, ignore_errors=True)
        answer = make(bug, edits[f"{bug.room}/{bug.name}"], case, kept, args.budget)
        kept.with_suffix(".json").write_bytes(msgspec.json.format(msgspec.json.encode(answer)))
        print(name, answer["found_by"], flush=True)
    shutil.rmtree(args.folder / WORK, ignore_errors=True)


if __name__ == "__main__":
    main()
