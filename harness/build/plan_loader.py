"""Resolve command-line arguments to validated plans and to run directories.

`weaklink list` only finds plans, so the functions that build them import `building` themselves.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec import Struct

from weaklink.harness.base.errors import PlanError, SourceLocation, UserError, ValidationIssue
from weaklink.harness.base.extensions import list_optional_packages
from weaklink.harness.base.file_names import ACCEPTED_SUFFIX
from weaklink.harness.base.options import OptionCode, OptionErrors, Options, convert_fields
from weaklink.harness.base.suggestions import find_suggestion
from weaklink.harness.history.formatting import join_truncated
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.matrix_labels import format_cell
from weaklink.harness.plan.parser import PlanDraft, PlanSource, expand_matrix, read_plan
from weaklink.harness.plan.schema import PROGRAM, Plan
from weaklink.harness.plan.ssh_target import mask_passwords
from weaklink.harness.plan.yaml_source import FieldOverride, list_top_level_keys
from weaklink.harness.results.file_ownership import is_results_directory
from weaklink.systems import EXTERNAL_SYSTEMS, get_system_traits

if TYPE_CHECKING:
    from weaklink.harness.build.plan_builder import BuiltPlan

T = TypeVar("T")
SourceT = TypeVar("SourceT", bound=PlanSource)

MAX_PLANS_IN_HINT = 8  # An error message lists at most this many plan names.
USER_PLANS_DIR = Path("plans")
# The same relative path works in a checkout and in an installed package.
BUNDLED_PLANS_DIR = Path(__file__).resolve().parents[2] / "plans"
PLAN_SUFFIXES = (".yaml", ".yml")


class PlanOverrides(Struct, frozen=True):
    """The command-line flags that change a plan, as typed. None means not given."""

    driver: str | None = None
    seed: int | None = None
    time_limit: str | None = None
    test_count: int | None = None
    set_options: tuple[str, ...] = ()
    results_dir: Path = Path("results")
    hosts: str | None = None
    fuzz_targets: tuple[str, ...] = ()  # The arguments of `fuzz`, which generates a plan per seed.
    plot: bool = False
    accept_gaps: tuple[str, ...] = ()
    matrix: tuple[str, ...] = ()
    record: bool = False

    def to_list(self) -> list[str | FieldOverride]:
        """Return these command-line flags as a list of changes to apply to a plan.

        `--set` comes first, so that dedicated flags such as `--seed` take precedence.
        """
        flags = (
            ("--driver", "driver", self.driver),
            ("--hosts", "hosts", self.hosts),
            ("--seed", "seed", self.seed),
            ("--time-limit", "time_limit", self.time_limit),
            ("--test-count", "test_count", self.test_count),
        )
        from_flags = [
            FieldOverride(mask_passwords(f"{flag} {value}"), field, str(value))
            for flag, field, value in flags
            if value is not None
        ]
        from_flags += [
            FieldOverride(f"--accept-gap {code}", "accept_gaps", code, appends=True)
            for code in self.accept_gaps
        ]
        return [*self.set_options, *from_flags]


def options_from_flags(
    set_options: Sequence[str],
    section: str,
    system: str = "toy",
    struct: type[Options] | None = None,
) -> dict[str, Any]:
    """Parse `--set section.option=value` flags into a dict of option values.

    This is for commands that take options but no plan file. `${NAME}` is not expanded.

    Args:
        set_options: The arguments of the flags.
        section: The part of a plan that the flags may change: "system" or "driver_options".
        system: The name of the system.
        struct: If given, each option is validated against this struct.

    Raises:
        UserError: If a flag is malformed, or sets anything outside of `section`.

    >>> options_from_flags(["system.session_timeout=5s"], "system", "zookeeper")
    {'session_timeout': '5s'}
    """
    options: dict[str, Any] = {}
    base = {"system": system, "workload": "register"}
    for text in set_options:
        parsed = PlanDraft(base, [text.replace("${", "$${")]).parse()
        parsed.require_valid()
        changed = parsed.tree.to_builtins().get(section)
        if not isinstance(changed, dict) or not text.partition("=")[0].count("."):
            raise UserError(f"--set {text}: expected {section}.OPTION=VALUE")
        changed.pop("name", None)
        if struct is not None:
            errors = convert_fields(struct, changed)[1]
            parsed.require_valid(OptionErrors(errors).with_path_prefix(section).errors)
        options |= changed
    return options


def load_plans(names: Sequence[str], overrides: PlanOverrides) -> list[Plan]:
    """Load plans by name, file or directory, without importing user code.

    Raises:
        PlanError: With the problems of all the plans.
    """
    from weaklink.harness.build.build import load_plan

    return _load_each(names, overrides, load_plan)


def load_plans_or_systems(names: Sequence[str], overrides: PlanOverrides) -> list[Plan]:
    """Load plans like `load_plans`, but let a plan of services lack a workload.

    Such a plan gets its requests from elsewhere, as with `weaklink.start`. Only its system is
    validated, and its workload is `NO_WORKLOAD`.
    """
    return _load_each(names, overrides, _load_plan_or_system)


def _load_plan_or_system(path: Path, overrides: Sequence[str | FieldOverride]) -> Plan:
    from weaklink.harness.build.build import load_plan
    from weaklink.harness.build.resolved_plan import ResolvedPlan
    from weaklink.harness.build.system_config import locate_errors

    draft = PlanDraft(path, overrides)
    if not draft.tree.child("workload"):
        draft.keep_only_system()
        parsed = draft.parse()
        if parsed.plan and get_system_traits(parsed.plan.system.name).has_services:
            resolved = ResolvedPlan(parsed.plan, imports_plugins=False, system_only=True)
            return parsed.require_valid(locate_errors(parsed.plan, resolved.errors))
    return load_plan(path, overrides)


def build_plans(names: Sequence[str], overrides: PlanOverrides) -> list[BuiltPlan]:
    """Work like `build_plans_without_kernel`, and then build the kernel if a plan needs it."""
    from weaklink.harness.build.libraries import prepare_kernel

    plans = build_plans_without_kernel(names, overrides)
    for built in plans:
        prepare_kernel(built.plan.driver)
    return plans


def build_plans_without_kernel(names: Sequence[str], overrides: PlanOverrides) -> list[BuiltPlan]:
    """Load plans by name, file or directory, and construct their systems, workloads and faults.

    This imports any user code that the plans name, and installs their packages. It suffices for a
    command that never boots a guest.

    Raises:
        UserError: If a plan is missing or invalid.
        InfrastructureError: If a plan needs a library that is not installed.
    """
    from weaklink.harness.build.build import load_built_plan
    from weaklink.harness.build.libraries import prepare_packages

    plans = _load_each(names, overrides, load_built_plan)
    for built in plans:
        prepare_packages(built.plan, built.list_systems())
    return plans


def load_runnable_plans(names: Sequence[str], overrides: PlanOverrides) -> list[Plan]:
    """Load plans by name, file or directory, and fully validate them, importing any user code.

    The constructed components are discarded, so that callers can modify the plans before a run.
    """
    return [built.plan for built in build_plans(names, overrides)]


def _load_each(
    names: Sequence[str],
    overrides: PlanOverrides,
    load: Callable[[Path, Sequence[str | FieldOverride]], T],
) -> list[T]:
    """Call `load` on each plan or cell that `names` refer to, and return the results.

    Raise a single PlanError with the problems of all the plans.
    """
    plans: list[T] = []
    issues: dict[ValidationIssue, None] = {}  # An ordered set: a bad flag repeats for every plan.
    for name in omit_accepted_files(names):
        try:
            paths = find_plan_files(name)
        except PlanError as error:
            issues |= dict.fromkeys(error.issues)
            continue
        for path in paths:
            try:
                plans += load_cells(path, overrides, load)
            except PlanError as error:
                issues |= dict.fromkeys(error.issues)
    if issues:
        raise PlanError(list(issues))
    return plans


def load_cells(
    source: SourceT,
    overrides: PlanOverrides,
    load: Callable[[SourceT, Sequence[str | FieldOverride]], T],
) -> list[T]:
    """Call `load` for each cell of a plan's matrix, or once if it has none.

    Raises:
        PlanError: With each distinct problem, and a cell that has it unless all do.
    """
    changes = overrides.to_list()
    cells = expand_matrix(source, changes, overrides.matrix)
    if not cells:
        return [load(source, changes)]

    plans = []
    cells_by_issue: dict[ValidationIssue, list[str]] = {}
    for cell in cells:
        try:
            plans.append(load(source, [*changes, *cell.selectors]))
        except PlanError as error:
            name = format_cell({selector.field: selector.label for selector in cell.selectors})
            for issue in error.issues:
                cells_by_issue.setdefault(issue, []).append(name)
    issues = []
    for issue, names in cells_by_issue.items():
        others = f", and {len(names) - 1} more" if len(names) > 1 else ""
        scope = f" (in the cell {names[0]}{others})" if len(names) < len(cells) else ""
        issues.append(issue._replace(message=issue.message + scope))
    if issues:
        raise PlanError(issues)
    return plans


def omit_accepted_files(names: Sequence[str]) -> Sequence[str]:
    """Return the arguments without the files of accepted findings, which `plans/*.yaml` matches.

    If nothing else is named, they are kept, so that loading them gives an error.
    """
    return [name for name in names if not name.endswith(ACCEPTED_SUFFIX)] or names


def may_declare_guarantees(name: str) -> bool:
    """Return whether an argument names a built-in database or a user's system class."""
    if name in EXTERNAL_SYSTEMS:
        return name != PROGRAM and not get_system_traits(name).has_services
    return is_import_path(name)


def find_searched_path(name: str) -> Path:
    """Return the `path` of the plans that a search of `name` uses, or raise UserError."""
    return Path(name) if may_declare_guarantees(name) else find_plan_file(name)


def find_plan_file(name: str | Path) -> Path:
    """Return the only plan file that a name or a path refers to, or raise UserError."""
    files = find_plan_files(str(name))
    if len(files) > 1:
        raise UserError(f"{name}: expected one plan, found {len(files)}")
    return files[0]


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


def find_run_directory(name: str, results_dir: Path = Path("results")) -> Path:
    """Return the run directory that a command-line argument refers to.

    `name` is a path, either from the working directory or from `results_dir` ("latest",
    "demo-craq/latest"). A plan's directory stands for its latest run. Symlinks are resolved,
    because the next run moves them. Where they are missing, as in a CI artifact, the latest run is
    the one that started last.

    Raises:
        UserError: If there is no such run.
    """
    candidates = (Path(name), results_dir / name)
    for path in (*candidates, *(candidate / "latest" for candidate in candidates)):
        if path.is_file() and path.name == "plan.yaml":
            return relative_to_cwd(path.parent)
        if (path / "plan.yaml").is_file():
            return relative_to_cwd(path)
    for path in candidates:
        if run_dir := _find_newest_run(path.parent if path.name == "latest" else path):
            return relative_to_cwd(run_dir)
    if Path(name).exists():
        raise UserError(f"{name}: not a run directory: it has no plan.yaml")
    raise UserError(f"{name}: no such run in the current directory or in {results_dir}/")


def _find_newest_run(directory: Path) -> Path | None:
    """Return the newest run of a results directory, or of a plan's directory in one."""
    from weaklink.harness.results.campaign_stats import load_run_summaries

    for results_dir in (directory, directory.parent):
        if is_results_directory(results_dir):
            for run in reversed(load_run_summaries(results_dir)):
                run_dir = results_dir / run.directory
                if run_dir.is_relative_to(directory):
                    return run_dir
    return None


def find_results_directory(run_dir: Path) -> Path:
    """Return the results directory that contains `run_dir`, or "results" if it is not in one."""
    return (
        relative_to_cwd(run_dir.resolve().parent.parent)
        if is_in_results_directory(run_dir)
        else Path("results")
    )


def is_in_results_directory(run_dir: Path) -> bool:
    """Return whether a run is at results/<plan>/<time>/, as opposed to a copy elsewhere."""
    return is_results_directory(run_dir.resolve().parent.parent)


def relative_to_cwd(path: Path) -> Path:
    """Resolve a path, and make it relative if it is under the working directory."""
    real = path.resolve()
    cwd = Path.cwd()
    return real.relative_to(cwd) if real.is_relative_to(cwd) else real
