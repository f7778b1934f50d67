"""The options of a sweep."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from weaklink.apps.compose.container_spec import EntryChoice
from weaklink.apps.sweep.selection import CaseSelection


class SweepOptions(Struct, frozen=True):
    """Which cases a sweep runs.

    Attributes:
        depth: With 2, it also holds requests and adds second faults.
        resume: Whether to keep the verdicts of the last sweep.
        list_only: Whether to inject no fault, and leave the last sweep's results alone.
        fail_fast: Whether to stop all clusters once a case has a new finding.
        command: The command that replaces the plan's workload.
        is_isolated: Whether each case starts a new system, rather than from a checkpoint.
        entry: The service of a Compose file that receives the requests.
        ignore: Patterns to add to the plan's `observe.ignore`.
        is_thorough: Whether to try every fault at every step. A `depth` of 2 implies it.
        is_interactive: As in `SessionSpec`.
        has_strict_coverage: Whether all that the coverage table lists as not tested is a gap.
        fails_on_differences: Whether differences without harm fail the sweep too.
    """

    depth: int = 1
    selection: CaseSelection = CaseSelection()
    resume: bool = False
    list_only: bool = False
    fail_fast: bool = False
    command: Sequence[str] = ()
    is_isolated: bool = False
    entry: EntryChoice = ""
    ignore: Sequence[str] = ()
    is_thorough: bool = False
    is_interactive: bool = False
    has_strict_coverage: bool = False
    fails_on_differences: bool = False

    @property
    def has_all_cases(self) -> bool:
        """Whether the selection applies to all cases, rather than to the default ones."""
        return self.is_thorough or self.depth > 1 or self.selection.names_faults
