"""What happened when a failed simulated run was repeated with the same seed."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from itertools import zip_longest

from msgspec import Struct

from weaklink.harness.base.package_codes import SavedCode
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.base.text import sanitize_line

MAX_EXCERPT_CHARS = 200


class ReplayStatus(StrEnum):
    """Whether a replay reproduced a failure. See apps/docs/reference/simulation.md."""

    IDENTICAL = "identical"
    SAME_FAILURE = "same-failure"
    NOT_REPRODUCED = "not-reproduced"
    INCOMPLETE = "incomplete"


_DESCRIPTIONS = {
    ReplayStatus.IDENTICAL: "reproduced, with an identical history",
    ReplayStatus.SAME_FAILURE: "reproduced, but with a different history",
    ReplayStatus.NOT_REPRODUCED: "not reproduced; the recorded failure still counts",
    ReplayStatus.INCOMPLETE: "not finished, so the failure may or may not reproduce",
}


class HistoryDifference(Struct, frozen=True):
    """The first line of history.jsonl at which two runs differ, counting from 1.

    `recorded` and `replayed` are excerpts of that line, or "" if the history ends before it.
    """

    line: int
    recorded: str
    replayed: str

    def __str__(self) -> str:
        recorded, replayed = (text or "no such line" for text in (self.recorded, self.replayed))
        return f"line {self.line} of history.jsonl (recorded: {recorded}; replayed: {replayed})"


class ReplayResult(Struct, frozen=True):
    """The result of replaying a failure.

    Attributes:
        status: Whether the failure reproduced.
        first_difference: Where the histories diverge, or None if they do not or there is only one.
        likely_causes: The codes of the run's notes that may explain a difference.
        error: Why an incomplete replay ended, or "".
    """

    status: ReplayStatus
    first_difference: HistoryDifference | None = None
    likely_causes: tuple[SavedCode, ...] = ()
    error: str = ""

    @property
    def differs(self) -> bool:
        """Whether the replay shows that the run is not deterministic."""
        return self.status in (ReplayStatus.SAME_FAILURE, ReplayStatus.NOT_REPRODUCED)

    def __str__(self) -> str:
        description = _DESCRIPTIONS[self.status]
        return f"{description}: {sanitize_line(self.error)}" if self.error else description

    def to_notes(self) -> list[RunNote]:
        """Return a note that says where the replay differed and why, if it did."""
        if not self.differs:
            return []
        causes = (
            f"{', '.join(self.likely_causes)} (see the other notes)"
            if self.likely_causes
            else "state that outlives a run, or a clock, thread or source of randomness that the "
            "simulator does not control"
        )
        place = f"at {self.first_difference}" if self.first_difference else "in its verdicts"
        message = f"a second run with the same seed differed {place}. Likely causes: {causes}"
        return [RunNote(NoteCode.NONDETERMINISTIC_RUN, message)]


def find_first_difference(
    recorded: Iterable[bytes], replayed: Iterable[bytes]
) -> HistoryDifference | None:
    """Compare the lines of two histories, and return None if they are equal."""
    for number, lines in enumerate(zip_longest(recorded, replayed, fillvalue=b""), 1):
        if lines[0] != lines[1]:
            old, new = (line.decode(errors="replace").rstrip() for line in lines)
            column = next((i for i, (a, b) in enumerate(zip_longest(old, new)) if a != b), 0)
            start = max(column - MAX_EXCERPT_CHARS * 3 // 4, 0)
            return HistoryDifference(number, _excerpt(old, start), _excerpt(new, start))
    return None


def _excerpt(line: str, start: int) -> str:
    """Return a short part of `line` from index `start`, with "..." where text was cut."""
    end = start + MAX_EXCERPT_CHARS
    prefix = "..." if start > 0 else ""
    suffix = "..." if end < len(line) else ""
    return sanitize_line(f"{prefix}{line[start:end]}{suffix}")
