"""Read and write the file of accepted differences."""

from __future__ import annotations

import math
from pathlib import Path

import yaml

from weaklink.harness.base.errors import PlanError, UserError, ValidationIssue
from weaklink.harness.base.file_names import ACCEPTED_SUFFIX
from weaklink.harness.base.options import OptionCode, OptionErrors, convert_options, dump_options
from weaklink.harness.plan.yaml_source import parse_yaml_file, sort_issues
from weaklink.harness.runner.plans.plan_loader import (
    USER_PLANS_DIR,
    list_bundled_roots,
    relative_to_cwd,
)
from weaklink.harness.search.acceptance import AcceptedFindings
from weaklink.harness.store.run_directory import write_atomic

_HEADER = "# Findings that do not fail a search. `weaklink accept` drops other comments.\n"


def get_accepted_path(plan_file: Path) -> Path:
    """Return the file of accepted differences that belongs to a plan or a Compose file.

    A bundled plan's file is under ./plans, because the installation may be read-only, and is not
    part of the user's repository.
    """
    for root in list_bundled_roots():
        if plan_file.resolve().is_relative_to(root):
            plan_file = USER_PLANS_DIR / plan_file.resolve().relative_to(root)
    return plan_file.with_name(plan_file.stem + ACCEPTED_SUFFIX)


def get_accepted_key(plan_file: Path) -> str:
    """Return the name under which saved statistics refer to a plan's file of accepted failures."""
    return str(relative_to_cwd(get_accepted_path(plan_file)))


def load_accepted(path: Path) -> AcceptedFindings:
    """Read a file of accepted differences. A missing or empty file accepts nothing.

    Raises:
        PlanError: With every problem in the file, and its line.
    """
    if not path.exists():
        return AcceptedFindings()
    issues: list[ValidationIssue] = []
    try:
        tree = parse_yaml_file(path, {}, issues)
    except PlanError as error:
        if error.issues[0].code == OptionCode.MISSING_KEY:
            return AcceptedFindings()
        raise
    # Deleting the last entry of a list leaves its key without a value.
    data: object = {
        key: [] if value is None else value for key, value in tree.to_builtins().items()
    }
    try:
        accepted = convert_options(AcceptedFindings, data)
    except OptionErrors as errors:
        issues += [
            tree.locate_issue(problem.path, problem.message, problem.code)
            for problem in errors.errors
        ]
    if issues:
        raise PlanError(sort_issues(issues))
    return accepted


def save_accepted(path: Path, accepted: AcceptedFindings) -> None:
    """Write a file of accepted differences, with one line for each deviation.

    Raises:
        UserError: If the file cannot be written.
    """
    root = yaml.representer.SafeRepresenter(sort_keys=False).represent_data(dump_options(accepted))
    for entry in _list_items(root, "differences"):
        for deviation in _list_items(entry, "deviations"):
            deviation.flow_style = True
    text = yaml.serialize(root, allow_unicode=True, width=math.inf)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomic(path, _HEADER + text.replace("${", "$${"))
    except OSError as error:
        raise UserError(f"{path}: cannot be written: {error.strerror}") from None


def _list_items(mapping: yaml.Node, key: str) -> list[yaml.MappingNode]:
    return [item for name, items in mapping.value if name.value == key for item in items.value]
