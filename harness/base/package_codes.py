"""What the harness needs to know about the codes that an optional package defines."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated

from msgspec import Meta, Struct

from weaklink.harness.base.extensions import ExtensionPoint

# The code of a saved gap or note. The package that defines it need not be present to read it.
SavedCode = Annotated[str, Meta(pattern=r"\A[a-z]+(-[a-z]+)*\Z")]


class PackageCodes(Struct, frozen=True):
    """The codes of one optional package.

    Attributes:
        findings: The codes of its findings, which a plan's `expect` may name.
        errors: The codes of its errors.
        gaps: The codes of its gaps, which a plan or the command line may accept.
        smoke_gaps: The gaps of a smoke run that a full run would have too.
        expected_of_random_plans: The findings and gaps that random faults can cause in a correct
            system, so that `fuzz` does not suspect a bug.
        nondeterminism_notes: The notes that name a reason why a seed may not reproduce a run.
        plan_mistakes: The findings and errors for which the plan is at fault, each with the
            sentence that says so in a failure report.
    """

    findings: tuple[str, ...]
    errors: tuple[str, ...]
    gaps: tuple[str, ...]
    smoke_gaps: tuple[str, ...]
    expected_of_random_plans: tuple[str, ...]
    nondeterminism_notes: tuple[str, ...]
    plan_mistakes: Mapping[str, str]


PACKAGE_CODES = ExtensionPoint[PackageCodes]("PACKAGE_CODES")
