"""From what was typed to plans: names, folders and flags, with all mistakes at once."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from difflib import get_close_matches
from pathlib import Path
from typing import Any, TypeVar

from msgspec import Struct

from weaklink.harness.base.durations import Nanos, typed
from weaklink.harness.base.errors import (
    PlanError,
    SourceLocation,
    UserError,
    ValidationIssue,
    nearest,
)
from weaklink.harness.base.options import OptionCode, OptionErrors, Options, convert_fields
from weaklink.harness.plan.parser import parse_plan, read_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.ssh_target import hidden
from weaklink.harness.plan.yaml_source import Override
from weaklink.harness.runner.build import load_built_plan, load_plan
from weaklink.harness.runner.built_plan import BuiltPlan

T = TypeVar("T")

FEW = 20  # plans that a message may name
PLANS = Path("plans")  # the user's own
BUNDLED = Path(__file__).resolve().parents[2] / "plans"  # in a checkout and installed alike
SUFFIXES = (".yaml", ".yml")


class Flags(Struct, frozen=True):
    """The flags of `run` and `chaos` that change a plan, as they were typed; None: not given."""

    driver: str | None = None
    seed: int | None = None
    time_limit: str | None = None
    test_count: int | None = None
    sets: tuple[str, ...] = ()
    results: Path = Path("results")
    hosts: str | None = None
    explored: tuple[str, ...] = ()  # what `explore` was given: each seed is a plan of its own

    def overrides(self) -> list[str | Override]:
        """The flags as overrides of a plan; `--set` comes first, so that a flag of its own wins."""
        named = (
            ("--driver", "driver", self.driver),
            ("--hosts", "hosts", self.hosts),
            ("--seed", "seed", self.seed),
            ("--time-limit", "time_limit", self.time_limit),
            ("--test-count", "test_count", self.test_count),
        )
        from_flags = [
            Override(hidden(f"{flag} {value}"), field, str(value))
            for flag, field, value in named
            if value is not None
        ]
        return [*self.sets, *from_flags]


def options_from_flags(
    sets: Sequence[str], section: str, system: str = "toy", struct: type[Options] | None = None
) -> dict[str, Any]:
    """Return the options that `--set` flags give to a command that has no plan.

    Old keys are translated as in a plan. Variables are not expanded.

    >>> options_from_flags(["system.session_timeout=5s"], "system", "zookeeper")
    {'session_timeout': '5s'}

    Args:
        sets: The arguments of the flags.
        section: The part of a plan that they may change: "system" or "driver_options".
        system: The name of the system, which determines the old keys that apply.
        struct: If given, each option is validated against it.

    Raises:
        UserError: If a flag is malformed, or sets anything outside of `section`.
    """
    options: dict[str, Any] = {}
    base = {"system": system, "workload": "register"}
    for text in sets:
        parsed = parse_plan(base, [text.replace("${", "$${")]).warn()
        parsed.require_valid()
        changed = parsed.tree.plain().get(section)
        if not isinstance(changed, dict) or not text.partition("=")[0].count("."):
            raise UserError(f"--set {text}: expected {section}.OPTION=VALUE")
        changed.pop("name", None)
        if struct is not None:
            errors = convert_fields(struct, changed)[1]
            parsed.require_valid(OptionErrors(errors).under(section).errors)
        options |= changed
    return options


def duration_of(flag: str, text: str) -> Nanos:
    """The time that was typed after this flag. Raises UserError."""
    try:
        return typed(text)
    except ValueError as error:
        raise UserError(f"{flag}: {error}") from None


def load_all(names: Sequence[str], flags: Flags) -> list[Plan]:
    """Load plans by name, file or directory, without importing user code.

    Raises:
        PlanError: With the problems of all the plans.
    """
    return _load_each(names, flags, load_plan)


def build_all(names: Sequence[str], flags: Flags) -> list[BuiltPlan]:
    """Like `load_all`, but also import and validate user-defined components, for a run."""
    return _load_each(names, flags, load_built_plan)


def load_runnable(names: Sequence[str], flags: Flags) -> list[Plan]:
    """Like `build_all`, for callers that change the plans before they run them."""
    return [built.plan for built in build_all(names, flags)]


def _load_each(
    names: Sequence[str], flags: Flags, load: Callable[[Path, Sequence[str | Override]], T]
) -> list[T]:
    plans: list[T] = []
    mistakes: dict[ValidationIssue, None] = {}  # a dict, since a bad flag is bad for every plan
    for name in names:
        try:
            paths = find(name)
        except PlanError as error:
            mistakes |= dict.fromkeys(error.issues)
            continue
        for path in paths:
            try:
                plans.append(load(path, flags.overrides()))
            except PlanError as error:
                mistakes |= dict.fromkeys(error.issues)
    if mistakes:
        raise PlanError(list(mistakes))
    return plans


def find(name: str) -> list[Path]:
    """The files that a name stands for: itself, all plans in a folder, one below ./plans or else a
    bundled one, by its bare name ("counter", "recipes/counter"). Raises PlanError for none."""
    path = Path(name)
    if path.is_dir():
        plans = in_folder(path)
        if not plans:
            below = ", ".join(str(folder) for folder in folders(path) if in_folder(folder))
            hint = f"; these subdirectories have plans: {below}" if below else ""
            message = f"no plans (*.yaml) in this folder{hint}"
            raise PlanError.at(SourceLocation(name), message, OptionCode.UNREADABLE_FILE)
        return plans
    if path.exists():
        return [path]
    known = set()
    for root in roots():
        for plan_file in plans_below(root):
            if _has_name(plan_file, root, name):
                return [plan_file]
            known.add(plan_file.stem)
    hint = f"; {nearest(path.stem, known)}" if known else ""
    if len(known) > FEW and not get_close_matches(path.stem, known, n=1):
        hint = "; `weaklink list` names those there are"
    message = f"no such file{hint}"
    raise PlanError.at(SourceLocation(name), message, OptionCode.UNREADABLE_FILE)


def roots() -> list[Path]:
    """Where plans are looked for by name: ./plans, if there is one, and the bundled ones."""
    if not PLANS.is_dir():
        return [BUNDLED]
    return [PLANS] if PLANS.resolve() == BUNDLED else [PLANS, BUNDLED]


def bundled_plan(name: str) -> Path:
    """Return the path of a bundled plan, such as "raft-kv" or "recipes/counter".

    Raises:
        UserError: If no bundled plan has this name.
    """
    for path in plans_below(BUNDLED):
        if _has_name(path, BUNDLED, name):
            return path
    raise UserError(f"no bundled plan is named {name!r}")


def _has_name(path: Path, root: Path, name: str) -> bool:
    return f"/{path.relative_to(root).with_suffix('')}".endswith(f"/{name}")


def of_system(system: str, among: Sequence[Path]) -> list[Path]:
    """Return the plans for a system that are in these directories or their subdirectories."""
    files = [file for root in among for file in plans_below(root)]
    likely = [
        file for file in files if system in file.read_text(encoding="utf-8", errors="replace")
    ]
    return [file for file in likely if read_plan(file).system.name == system]


def plans_below(root: Path) -> list[Path]:
    """Return all plans in a directory tree, sorted by depth and then by file name."""
    paths = [path for folder in folders(root) for path in in_folder(folder)]
    return sorted(paths, key=lambda path: (len(path.parts), path.name))


def folders(root: Path) -> list[Path]:
    """Return a directory and its subdirectories, two levels deep, sorted by path."""
    below = (path for pattern in ("*/", "*/*/") for path in root.glob(pattern))
    return [root, *sorted(path for path in below if path.is_dir())]


def in_folder(folder: Path) -> list[Path]:
    """The plans in a folder, by name; none where there is no folder."""
    return sorted(path for suffix in SUFFIXES for path in folder.glob(f"*{suffix}"))


def run_folder(name: str, results: Path = Path("results")) -> Path:
    """The folder of a run, by its path or by what stands in `results` ("latest",
    "demo-craq/latest"), or by its plan's folder, whose latest it is; where a link leads, since the
    link will move."""
    places = (Path(name), results / name)
    for path in (*places, *(place / "latest" for place in places)):
        if path.is_file() and path.name == "plan.yaml":
            return near(path.parent)
        if (path / "plan.yaml").is_file():
            return near(path)
    if Path(name).exists():
        raise UserError(f"{name}: not a run's folder: no plan.yaml in it")
    raise UserError(f"{name}: no such run, neither here nor in {results}/")


def results_of(folder: Path) -> Path:
    """The results folder that a run lies in; the usual one where it was copied to elsewhere."""
    return near(folder.resolve().parent.parent) if is_in_results(folder) else Path("results")


def is_in_results(folder: Path) -> bool:
    """Whether the folder is results/<plan>/<time>/, not a copy elsewhere."""
    return (folder.resolve().parent.parent / "current").is_symlink()


def near(path: Path) -> Path:
    """The real path, from here where it is below."""
    real, here = path.resolve(), Path.cwd()
    return real.relative_to(here) if real.is_relative_to(here) else real
