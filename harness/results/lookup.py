"""Find a saved run by its path or by a name such as "latest", and the directory that has it."""

from __future__ import annotations

from pathlib import Path

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.safe_paths import relative_to_cwd
from weaklink.harness.results.file_ownership import is_results_directory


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
