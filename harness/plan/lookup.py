"""Find plan files by name or by path, among the user's plans and the bundled ones."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from weaklink.harness.base.errors import PlanError, SourceLocation, UserError
from weaklink.harness.base.extensions import list_optional_packages
from weaklink.harness.base.file_names import ACCEPTED_SUFFIX
from weaklink.harness.base.options import OptionCode
from weaklink.harness.base.safe_paths import relative_to_cwd
from weaklink.harness.base.suggestions import find_suggestion
from weaklink.harness.base.text import join_truncated
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.yaml_source import list_top_level_keys

MAX_PLANS_IN_HINT = 8  # An error message lists at most this many plan names.
USER_PLANS_DIR = Path("plans")
# The same relative path works in a checkout and in an installed package.
BUNDLED_PLANS_DIR = Path(__file__).resolve().parents[2] / "plans"
PLAN_SUFFIXES = (".yaml", ".yml")


def omit_accepted_files(names: Sequence[str]) -> Sequence[str]:
    """Return the arguments without the files of accepted findings, which `plans/*.yaml` matches.

    If nothing else is named, they are kept, so that loading them gives an error.
    """
    return [name for name in names if not name.endswith(ACCEPTED_SUFFIX)] or names


def find_plan_file(name: str | Path) -> Path:
    """Return the only plan file that a name or a path refers to, or raise UserError."""
    files = find_plan_files(str(name))
    if len(files) > 1:
        raise UserError(f"{name}: expected one plan, found {len(files)}")
    return files[0]


def name_plan_file(path: Path) -> str:
    """Return the argument that selects a plan: a bundled plan's name if possible, or its path."""
    for root in list_bundled_roots():
        if path.is_file() and path.resolve().is_relative_to(root):
            for name in (path.stem, str(path.resolve().relative_to(root).with_suffix(""))):
                with suppress(UserError):
                    if find_plan_file(name).resolve() == path.resolve():
                        return name
    return str(path)


def find_plan_files(name: str) -> list[Path]:
    """Return the plan files that a command-line argument refers to.

    `name` is a file, a directory of plans, or a bare name such as "counter" or "recipes/counter". A
    bare name is looked up under ./plans first, and then among the bundled plans.

    Raises:
        PlanError: If no plan is found.
    """
    path = Path(name)
    if path.is_dir():
        plans = list_plans_in(path)
        if not plans:
            subdirectories = ", ".join(
                str(directory)
                for directory in list_plan_directories(path)
                if list_plans_in(directory)
            )
            hint = f"; these subdirectories have plans: {subdirectories}" if subdirectories else ""
            message = f"no plans (*.yaml) in this directory{hint}"
            raise PlanError.from_location(SourceLocation(name), message, OptionCode.UNREADABLE_FILE)
        return plans
    if path.exists():
        return [path]
    for root in plan_search_roots():
        for plan_file in list_plans_recursively(root):
            if _has_name(plan_file, root, name):
                return [plan_file]
    message = f"no such file or plan; {_suggest_plans(path)}"
    raise PlanError.from_location(SourceLocation(name), message, OptionCode.UNREADABLE_FILE)


def _suggest_plans(missing: Path) -> str:
    word = missing.stem
    neighbors = {path.stem: path for path in list_plans_in(missing.parent)}
    if word in neighbors:
        return f"did you mean '{neighbors[word]}'?"
    names = sorted({path.stem for path in list_named_plans()})
    related = [name for name in names if f"-{word}-" in f"-{name}-"]
    if len(related) > 1:
        related.sort(key=lambda name: (not name.startswith(word), len(name)))
        listed = join_truncated(related, MAX_PLANS_IN_HINT)
        return f"`weaklink list {word}` describes the plans {listed}"
    if suggestion := find_suggestion(word, [*neighbors, *names]):
        return f"did you mean '{neighbors.get(suggestion.name, suggestion.name)}'?"
    return "`weaklink list` shows the available plans"


def list_named_plans() -> list[Path]:
    """Return the plans that can be run by name: those under ./plans, and the bundled ones."""
    return [path for root in plan_search_roots() for path in list_plans_recursively(root)]


def plan_search_roots() -> list[Path]:
    """Return the directories to search for plans: ./plans if it exists, then the bundled ones."""
    bundled = list_bundled_roots()
    if not USER_PLANS_DIR.is_dir():
        return bundled
    if USER_PLANS_DIR.resolve() == BUNDLED_PLANS_DIR:
        return [USER_PLANS_DIR, *map(relative_to_cwd, bundled[1:])]
    return [USER_PLANS_DIR, *bundled]


def list_bundled_roots() -> list[Path]:
    """Return the harness's directory of plans, followed by those of the optional packages."""
    optional = [BUNDLED_PLANS_DIR.parent / name / "plans" for name in list_optional_packages()]
    return [BUNDLED_PLANS_DIR, *filter(Path.is_dir, optional)]


def locate_in_project(plan_file: Path) -> Path:
    """Return the path of a plan, or that of a bundled one if it were copied into ./plans."""
    for root in list_bundled_roots():
        if plan_file.resolve().is_relative_to(root):
            return USER_PLANS_DIR / plan_file.resolve().relative_to(root)
    return plan_file


def find_bundled_plan(name: str) -> Path:
    """Return the path of a bundled plan, such as "raft-kv" or "recipes/counter".

    Raises:
        UserError: If no bundled plan has this name.
    """
    for root in list_bundled_roots():
        for path in list_plans_recursively(root):
            if _has_name(path, root, name):
                return path
    raise UserError(f"no bundled plan is named {name!r}")


def _has_name(path: Path, root: Path, name: str) -> bool:
    return f"/{path.relative_to(root).with_suffix('')}".endswith(f"/{name}")


def find_plans_for_system(system: str, roots: Sequence[Path]) -> list[Path]:
    """Return the plans for a system that are in these directories or their subdirectories.

    A plan hides those with the same relative path in later directories. Plans with a matrix are
    left out, because their cells may have several systems.
    """
    by_relative_path: dict[Path, Path] = {}
    for root in roots:
        for file in list_plans_recursively(root):
            by_relative_path.setdefault(file.relative_to(root), file)
    files = by_relative_path.values()
    candidates = [
        file for file in files if system in file.read_text(encoding="utf-8", errors="replace")
    ]
    return [
        file
        for file in candidates
        if "matrix" not in list_top_level_keys(file) and read_plan(file).system.name == system
    ]


def list_plans_recursively(root: Path) -> list[Path]:
    """Return all plans in a directory tree, sorted by depth and then by file name."""
    paths = [path for directory in list_plan_directories(root) for path in list_plans_in(directory)]
    return sorted(paths, key=lambda path: (len(path.parts), path.name))


def list_plan_directories(root: Path) -> list[Path]:
    """Return a directory and its subdirectories, two levels deep, sorted by path."""
    subdirectories = (path for pattern in ("*/", "*/*/") for path in root.glob(pattern))
    return [root, *sorted(path for path in subdirectories if path.is_dir())]


def list_plans_in(directory: Path) -> list[Path]:
    """Return the plan files in a directory, sorted by name. A missing directory has none."""
    paths = (path for suffix in PLAN_SUFFIXES for path in directory.glob(f"*{suffix}"))
    return sorted(path for path in paths if not path.name.endswith(ACCEPTED_SUFFIX))
