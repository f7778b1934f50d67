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
from pathlib import Path
from random import Random

import msgspec
import yaml
from msgspec import Struct

from weaklink.bugs.command import ROOT, Planted, _all_of, _plans_of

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
    ignore = shutil.ignore_patterns("__pycache__", "*.egg-info", "bugs", "papers")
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


def python(source: Path, code: str, *words: object) -> str:
    """Run code with the copy as `weaklink`, and return what it printed. What is compiled is kept
    beside the copy, for the next one."""
    cache = str(source.parent / "compiled")
    env = {
        "PYTHONPATH": str(source / "src"),
        "PYTHONPYCACHEPREFIX": cache,
        "NUMBA_CACHE_DIR": cache,
    }
    command = [sys.executable, "-c", code, *map(str, words)]
    return subprocess.run(
        command, cwd=source, env=os.environ | env, stdout=subprocess.PIPE, text=True, check=False
    ).stdout


def hunt(source: Path, bug: Planted) -> Path:
    """The folder of the copy's first failing run, among those that `weaklink bugs` tries.
    The plans get a name that says nothing, and no title."""
    paths = []
    for number, name in enumerate(bug.variant.plans, 1):
        plan = yaml.safe_load((ROOT / "plans" / f"{name}.yaml").read_text())
        system = plan["system"] if isinstance(plan["system"], dict) else {"name": plan["system"]}
        plan |= {"name": "nightly", "title": "", "description": ""}
        plan["system"] = system | dict(bug.variant.options)
        paths.append(source / f"nightly{number}.yaml")
        paths[-1].write_text(yaml.safe_dump(plan))
    said = python(source, _HUNT, SEEDS, *paths)
    for path in paths:
        path.unlink()
    assert said, f"the copy in {source} does not fail"
    return source / said.strip()


_CLI = "from weaklink.harness.cli import main; main()"
_AGAIN = """
import sys
from datetime import datetime
from pathlib import Path
from weaklink.harness import build, run, store
from weaklink.harness.report.brief import SHRINKING, Shrinking, tell_shrinking

path, now = Path(sys.argv[1]), datetime.now().astimezone()
again = f"weaklink run {path}"
outcome = run.run_plan(build.load_plan(path), results=Path("results"), started=now, command=again)
tell_shrinking(outcome.folder, store.decoded(path.with_name(SHRINKING), Shrinking))
"""
_HUNT = """
import sys
from datetime import datetime
from pathlib import Path
from msgspec.structs import replace
from weaklink.harness import build, run

run._draw = run._keep_trail = lambda *_: []  # only the smallest plan's brief is read
plans = [build.load_plan(Path(path), ["driver=sim", "test_count=1"]) for path in sys.argv[2:]]
for n in range(int(sys.argv[1])):
    plan = replace(plans[n % len(plans)], seed=n // len(plans) + 1)
    now = datetime.now().astimezone()
    outcome = run.run_plan(plan, results=Path("results"), started=now, keep="wrong")
    if any(one.verdict == "invalid" != one.expected for one in outcome.results.values()):
        print(outcome.folder)
        break
"""


def make(bug: Bug, edits: list[Edit], case: Path, kept: Path, budget: str) -> dict[str, object]:
    """Make one folder, and return its answer. Runs are moved to `kept`; where that has a smallest
    plan already, it is only run again."""
    source, planted = (
        case.parent / WORK / "source",
        _all_of(bug.system, _plans_of(bug.system))[bug.name],
    )
    functions = copy_with(edits, source)
    results = source / "results"
    if kept.exists():
        shutil.move(kept, results)
        (smallest,) = results.glob("nightly/2*/shrunk.yaml")
        python(source, _AGAIN, smallest.relative_to(source))
    else:
        first = hunt(source, planted)
        python(source, _CLI, "shrink", str(first.relative_to(source)), "--budget", budget)
    run = (results / "latest").resolve()
    brief = json.loads((run / "brief.json").read_text())
    shutil.rmtree(case, ignore_errors=True)
    for name in filter(None, ("brief.md", "brief.json", brief["picture"])):
        (case / "brief" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(run / name, case / "brief" / name)
    assert bug.name not in (run / "brief.md").read_text(), f"{run} gives the bug away"
    shutil.move(results, kept)
    for path in shutil.move(source, case / "source").rglob("*"):  # or a file's date would tell
        os.utime(path, (1e9, 1e9), follow_symlinks=False)
    told = {"bug": f"{bug.room}/{bug.name}", "breaks": planted.variant.breaks}
    return told | {"functions": functions, "found_by": brief["check"], "edits": edits}


def main() -> None:
    """Make the ten folders of a seed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seed", type=int)
    parser.add_argument("folder", type=Path)
    parser.add_argument("answers", type=Path)
    parser.add_argument("--budget", default="20s", help="for shrinking each failure")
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
