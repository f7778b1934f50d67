"""`weaklink list` and `weaklink validate`: what there is to run, and whether it is right."""

from __future__ import annotations

import shutil
from collections.abc import Iterable, Sequence
from pathlib import Path

from weaklink.harness.base.errors import PlanError
from weaklink.harness.cli.commands.check import STALENESS, ZOOKEEPER, workloads as jepsen
from weaklink.harness.cli.terminal import say
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.system import is_own
from weaklink.harness.history.formatting import clean
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import plan_loader

JUDGED = (ZOOKEEPER, STALENESS)  # what `check --model` knows beside the models


def list_all(folder: Path | None) -> None:
    """Say which plans there are in a folder and below it, or wherever they are looked for by name,
    and all that a plan may name."""
    for root in plan_loader.roots() if folder is None else [folder]:
        places = [place for place in plan_loader.folders(root) if plan_loader.in_folder(place)]
        for place in places or [root]:
            _list_plans(place)
    for what, names in _names():
        say(f"{what}: {', '.join(names)}")
    say("what each is and its options: docs/reference/")


def _list_plans(folder: Path) -> None:
    say(f"plans in {folder}/:")
    paths = plan_loader.in_folder(folder)
    wide = max((len(path.stem) for path in paths), default=0)
    for path in paths:
        say(f"  {path.stem:<{wide}}  {_about(path)}")
    if not paths:
        say("  none")


def _about(path: Path) -> str:
    try:
        plan = read_plan(path)
    except PlanError as error:
        return f"not right: {error.issues[0]}"
    return f"{clean(plan.title) or plan.system.name}{_expectation(plan)}"


def _expectation(plan: Plan) -> str:
    """The verdicts that the plan expects other than valid."""
    odd = [f"{name}: {word}" for name, word in plan.expect.items() if word != Verdict.VALID]
    return f" (expects {', '.join(odd)})" if odd else ""


def _names() -> Iterable[tuple[str, list[str]]]:
    from weaklink import checker, nemesis, systems, workloads
    from weaklink.checker.models import MODELS

    yield "systems", list(systems.REGISTRY)
    yield "databases (`weaklink doctor` says which are here)", list(systems.DATABASES)
    yield "workloads", list(workloads.REGISTRY)
    for system, own in workloads.OWN.items():
        yield (
            f"workloads of {system}",
            [name for name in own if own[name] is not workloads.REGISTRY.get(name)],
        )
    yield "faults", list(nemesis.REGISTRY)
    yield "checkers", ["linearizable", *checker.REGISTRY]
    yield "models", [*MODELS, *JUDGED, *jepsen()]


def validate(names: Sequence[str], flags: plan_loader.Flags) -> None:
    """Print that the plans are right. Raises PlanError with all mistakes of all plans."""
    for plan in plan_loader.load_all(names, flags):
        expected = _expectation(plan) or " (expects every check valid)"
        say(f"{plan.path}: right: {clean(plan.title) or plan.name}{expected}")
        for word in plan.system.options.get("command", ())[:1]:
            if shutil.which(str(word)) is None:
                say(f"  note: a run needs the program {word}, which is not here")
        parts = (plan.system, plan.workload, *plan.nemesis)
        for name in filter(is_own, (*(part.name for part in parts), *plan.checkers)):
            say(f"  note: {name} and its options are only looked at when it runs")
