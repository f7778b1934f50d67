"""Read and write the file of accepted failures."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable
from itertools import chain
from pathlib import Path
from typing import Annotated, Any

from msgspec import Meta, Struct

from weaklink.harness.base.errors import PlanError, UserError, ValidationIssue
from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.base.file_names import ACCEPTED_SUFFIX
from weaklink.harness.base.options import (
    OptionCode,
    OptionErrors,
    Options,
    convert_options,
    dump_options,
)
from weaklink.harness.base.safe_paths import relative_to_cwd
from weaklink.harness.base.text import pluralize
from weaklink.harness.build.plan_loader import may_declare_guarantees
from weaklink.harness.plan.lookup import USER_PLANS_DIR, locate_in_project
from weaklink.harness.plan.matrix_labels import format_cell
from weaklink.harness.plan.migration import (
    EVERY_CELL,
    EVERY_EPISODE,
    FORMAT_LINE,
    migrate_accepted_failures,
    read_plan_format,
    reject_newer_format,
)
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.yaml_source import parse_yaml_file, sort_issues
from weaklink.harness.plan.yaml_writer import FlowMapping, format_yaml
from weaklink.harness.results.atomic_files import write_atomic
from weaklink.harness.results.circumstances import NO_EPISODE, Occurrences
from weaklink.harness.results.program_build import ProgramBuild

_CELL_SEPARATOR = " for the cell "
_HEADER = (
    "# Findings that do not fail a search. `weaklink accept` drops other comments.\n"
    "# Weaklink uses `seen` to tell each from a new bug. You need not read or edit that.\n"
)

Reason = Annotated[str, Meta(pattern=r"\s*\S", title="a reason that is not empty")]


class AcceptanceScope(Struct, frozen=True):
    """The runs that an entry applies to: those from one plan file, and one cell of its matrix."""

    plan_file: Path
    cell: str = ""

    @property
    def key(self) -> str:
        """The name of the scope in saved statistics and in messages."""
        file = str(relative_to_cwd(get_accepted_path(self.plan_file)))
        return f"{file}{_CELL_SEPARATOR}{self.cell}" if self.cell else file


def get_acceptance_scope(plan: Plan) -> AcceptanceScope | None:
    """Return the scope of a plan's runs, or None if the plan has no file."""
    if plan.path is None:
        return None
    return AcceptanceScope(plan.path, format_cell(dict(sorted(plan.source_cell.items()))))


def select_scopes(plan_file: Path, keys: Iterable[str]) -> list[AcceptanceScope]:
    """Return the scopes of one plan file, given the keys of any scopes."""
    file_key = AcceptanceScope(plan_file).key
    prefix = file_key + _CELL_SEPARATOR
    scopes = []
    for key in keys:
        if key == file_key:
            scopes.append(AcceptanceScope(plan_file))
        elif key.startswith(prefix):
            scopes.append(AcceptanceScope(plan_file, key.removeprefix(prefix)))
    return scopes


class CellFailure(Struct, frozen=True, order=True):
    """A failure in one cell of a matrix. `cell` is "" for a plan without a matrix."""

    signature: str
    cell: str

    def __str__(self) -> str:
        return f"{self.signature}{_CELL_SEPARATOR}{self.cell}" if self.cell else self.signature


class CampaignFailure(Options):
    """A failure of a plan's runs that does not fail `chaos` or `fuzz`.

    Attributes:
        signature: Its signature.
        reason: Why it is acceptable.
        cell: The cell of the plan's matrix, if it has one.
        commit: The commit in which it was accepted.
        digest: The digest of those programs.
        seen: How often it occurred then, in which episodes, and in which circumstances. Without
            that, the entry covers every failure with its signature.
    """

    signature: Annotated[str, Meta(min_length=1)]
    reason: Reason
    cell: str = ""
    commit: str = ""
    digest: str = ""
    seen: tuple[Occurrences, ...] = ()

    @property
    def build(self) -> ProgramBuild:
        """The build in which the failure was accepted."""
        return ProgramBuild(self.commit, self.digest)

    @property
    def failure(self) -> CellFailure:
        """What this entry accepts."""
        return CellFailure(self.signature, self.cell)

    def __str__(self) -> str:
        names = list(dict.fromkeys(line.episode for line in self.seen if line.episode))
        others = [line for line in self.seen if line.episode == NO_EPISODE]
        if EVERY_EPISODE in names:
            return f"{self.failure}, in any episode"
        if names:
            episodes = f"the episode{'s' if len(names) > 1 else ''} {', '.join(names)}"
            rest = ", and in generated plans" if others else ""
            return f"{self.failure}, as seen in {episodes}{rest}"
        if not others:
            return str(self.failure)
        failed = sum(line.failed for line in others)
        runs = pluralize(sum(line.runs for line in others), "run")
        return f"{self.failure}, as seen in {failed:,} of {runs}"


class AcceptedFile(Options):
    """The contents of a file of accepted failures."""

    campaign_failures: tuple[CampaignFailure, ...] = ()

    def select_entries(self, cell: str = "") -> dict[str, CampaignFailure]:
        """Return the entries that apply to a cell, by signature."""
        entries = (entry for entry in self.campaign_failures if entry.cell in (cell, EVERY_CELL))
        return {entry.signature: entry for entry in entries}


# The subclasses with which other searches keep their own keys in the same file.
ACCEPTED_FILE_FORMATS = ExtensionPoint[type[AcceptedFile]]("ACCEPTED_FILE_FORMATS")


def get_accepted_path(plan_file: Path) -> Path:
    """Return the file of accepted failures that belongs to a plan.

    A bundled plan's file is under ./plans, because the installation may be read-only, and is not
    part of the user's repository. The plans from a system's guarantees share one file there.
    """
    if may_declare_guarantees(str(plan_file)):
        return USER_PLANS_DIR / "guarantees" / (plan_file.name.replace(":", ".") + ACCEPTED_SUFFIX)
    plan_file = locate_in_project(plan_file)
    return plan_file.with_name(plan_file.stem + ACCEPTED_SUFFIX)


def load_accepted(path: Path, plan_file: Path | None = None) -> AcceptedFile:
    """Read a file of accepted failures. A missing or empty file accepts nothing.

    The meaning of an older file depends on `plan_file`, the plan to which it belongs.

    Raises:
        PlanError: With every problem in the file, and its line.
        UserError: If a newer version saved it.
    """
    if not path.exists():
        return AcceptedFile()
    reject_newer_format(path, read_plan_format(path))
    issues: list[ValidationIssue] = []
    try:
        tree = parse_yaml_file(path, {}, issues)
    except PlanError as error:
        if error.issues[0].code == OptionCode.MISSING_KEY:
            return AcceptedFile()
        raise
    # Deleting the last entry of a list leaves its key without a value.
    data: dict[str, object] = {
        key: [] if value is None else value for key, value in tree.to_builtins().items()
    }
    if plan_file:
        migrate_accepted_failures(data.get("campaign_failures"), path, plan_file)
    try:
        accepted = convert_options(_choose_format(data), data)
    except OptionErrors as errors:
        issues += [
            tree.locate_issue(problem.path, problem.message, problem.code)
            for problem in errors.errors
        ]
    if issues:
        raise PlanError(sort_issues(issues))
    return accepted


def _choose_format(keys: Collection[str]) -> type[AcceptedFile]:
    """Return the first format that has all the keys, or else the last, to report the others."""
    for file_format in chain[type[AcceptedFile]]([AcceptedFile], ACCEPTED_FILE_FORMATS.values()):
        if set(keys).issubset(file_format.__struct_fields__):
            break
    return file_format


def save_accepted(path: Path, accepted: AcceptedFile) -> None:
    """Write a file of accepted failures, with one line for each item of a list within an entry.

    Raises:
        UserError: If the file cannot be written.
    """
    document = dump_options(accepted)
    if failures := document.pop("campaign_failures", None):
        document["campaign_failures"] = failures  # They follow the keys of other formats.
    for entry in _select_mappings(chain.from_iterable(document.values())):
        for key, value in entry.items():
            if isinstance(value, list) and _select_mappings(value):
                entry[key] = list(map(FlowMapping, value))
    text = format_yaml(document, width=math.inf)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomic(path, _HEADER + text.replace("${", "$${") + FORMAT_LINE)
    except OSError as error:
        raise UserError(f"{path}: cannot be written: {error.strerror}") from None


def _select_mappings(items: Iterable[object]) -> list[dict[str, Any]]:
    return [item for item in items if isinstance(item, dict)]
