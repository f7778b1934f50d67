"""Choose the failure of a saved run that `shrink` preserves, and that `verify` looks for."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from msgspec import convert
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.base.errors import UserError
from weaklink.harness.results.outcomes import (
    CheckOutcome,
    Expectations,
    failure_signatures,
    get_expected_verdict,
)
from weaklink.harness.results.run_directory import load_results
from weaklink.harness.results.signature import FailureSignature


def select_target_failure(
    run_dir: Path, expect: Expectations
) -> tuple[FailureSignature, Expectations]:
    """Choose a violation of a saved run. One that its plan's `expect` does not list is preferred.

    Returns:
        The signature, and the expectations under which it is a failure. These are empty if every
            violation was expected.

    Raises:
        UserError: If the run cannot be read, or no check is invalid.
    """
    outcomes = convert(load_results(run_dir).get("results", {}), dict[str, CheckOutcome])
    invalid = {
        name: outcome for name, outcome in outcomes.items() if outcome.verdict == Verdict.INVALID
    }
    for expectations in (expect, {}):
        if signatures := list_unexpected_signatures(invalid, expectations):
            return signatures[0], expectations
    raise UserError(f"{run_dir}: no check of this run is invalid, so it has no failure to repeat")


def list_unexpected_signatures(
    results: Mapping[str, CheckOutcome], expect: Expectations
) -> tuple[FailureSignature, ...]:
    """Return the signatures of the checks whose verdicts differ from those in `expect`."""
    return failure_signatures(
        {
            name: replace(outcome, expected=get_expected_verdict(name, expect))
            for name, outcome in results.items()
        }
    )
