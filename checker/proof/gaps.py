"""Gaps: what a run or a search should have checked, but did not.

A gap makes the status UNKNOWN, unless the plan or the command line accepts its code. It is shown
either way. A check that does not apply to the system is not a gap.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from enum import StrEnum

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.package_codes import PACKAGE_CODES, SavedCode


class GapCode(StrEnum):
    """Identifies a kind of gap. docs/generated/codes.md describes each of them."""

    # Runs
    CHECK_SKIPPED = "check-skipped"
    RUN_NOT_FINISHED = "run-not-finished"
    READS_NOT_CHECKED = "reads-not-checked"
    RECOVERY_NOT_CHECKED = "recovery-not-checked"
    NODE_NOT_SERVING = "node-not-serving"
    MEMBERSHIP_NOT_RESTORED = "membership-not-restored"
    MEMBER_EXIT_UNEXPLAINED = "member-exit-unexplained"
    EXITS_DURING_STALLS = "exits-during-stalls"
    NO_READ_AFTER_CORRUPTION = "no-read-after-corruption"
    ADAPTER_TASK_FAILED = "adapter-task-failed"
    EPISODE_UNAVAILABLE = "episode-unavailable"
    DURABILITY_NOT_TESTED = "durability-not-tested"
    DISK_NOT_OBSERVED = "disk-not-observed"
    LOGS_NOT_CHECKED = "logs-not-checked"
    SESSIONS_NOT_MOVED = "sessions-not-moved"

    # Campaigns
    PLANS_NOT_RUN = "plans-not-run"
    STANDARD_TEST_INCOMPLETE = "standard-test-incomplete"
    RUNS_WITHOUT_VERDICT = "runs-without-verdict"
    FAULTS_NOT_TESTED = "faults-not-tested"

    # Both
    OPERATION_NOT_TESTED = "operation-not-tested"


# A bug in the system can cause these gaps, and accepting one would then hide it.
_POSSIBLE_BUGS = frozenset(
    {
        GapCode.READS_NOT_CHECKED,
        GapCode.NODE_NOT_SERVING,
        GapCode.MEMBERSHIP_NOT_RESTORED,
        GapCode.MEMBER_EXIT_UNEXPLAINED,
        GapCode.EXITS_DURING_STALLS,
    }
)


class Gap(Struct, frozen=True):
    """Something that was not checked.

    Attributes:
        code: The kind of gap: a `GapCode`, or the code of an optional package.
        message: What was not checked, and why.
        remedy: How to have it checked, with the line or the option to add.
        is_accepted: Whether the user accepts gaps with this code.
    """

    code: SavedCode
    message: str
    remedy: str
    is_accepted: bool = False

    def __str__(self) -> str:
        return f"{self.message} [{self.code}{', accepted' if self.is_accepted else ''}]"

    @property
    def advice(self) -> str:
        """The remedy, followed by how to accept the gap unless it is accepted already."""
        return self.remedy if self.is_accepted else self.to_finding().remedy

    def format_lines(self, *, has_failure: bool = False) -> list[str]:
        """Return the paragraph about a gap of a whole search. A failed one cannot pass anyway."""
        heading = f"Not checked: {self}" if self.is_accepted else f"UNKNOWN  {self}"
        advice = self.remedy if has_failure else self.advice
        return [heading, *(f"  {line}" for line in advice.splitlines())]

    def to_finding(self) -> Finding:
        """Return the gap as the reason for an unknown verdict."""
        if self.code == GapCode.RUN_NOT_FINISHED:  # The remedy is always to finish the run.
            return Finding(str(self.code), self.message, remedy=self.remedy)
        condition = "To pass despite this gap in the testing"
        if self.code in _POSSIBLE_BUGS:
            condition = "This may be a bug in the system. Only if you have ruled that out"
        accept = f"{condition}, add `accept_gaps: [{self.code}]` to the plan, or use --accept-gap."
        return Finding(str(self.code), self.message, remedy=f"{self.remedy}\n{accept}")


def list_gap_codes() -> tuple[str, ...]:
    """Return the code of every gap that a user can accept, including those of optional packages."""
    codes = [code.value for code in GapCode]
    for package in PACKAGE_CODES.values():
        codes += map(str, package.gaps)
    return tuple(codes)


def mark_accepted(gaps: Iterable[Gap], accepted: Collection[str]) -> tuple[Gap, ...]:
    """Return `gaps`, with `is_accepted` set on those whose code is in `accepted`."""
    return tuple(replace(gap, is_accepted=gap.code in accepted) for gap in gaps)
