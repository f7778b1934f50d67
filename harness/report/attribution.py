"""Attribute a failure to the system, the plan, the harness or the machine.

The rules use codes and fields only. The one pattern here applies to other programs' output.
"""

from __future__ import annotations

import errno
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.analysis.fault_intervals import events
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.notes import NoteCode, RunNote
from weaklink.harness.contracts.checker import Anomaly, Verdict
from weaklink.harness.contracts.findings import Code
from weaklink.harness.contracts.nemesis import kind_of
from weaklink.harness.history.formatting import several
from weaklink.harness.history.history import History
from weaklink.harness.report.warnings import INVARIANTS, SAID, one_sided
from weaklink.harness.store.causal_trace import Trail
from weaklink.harness.store.run_result import OF_THE_END, Judged

SYSTEM, PLAN, HARNESS, MACHINE = "system", "plan", "harness", "machine"

_EXHAUSTION_CODES = frozenset(
    {
        ErrorCode.DISK_FULL,
        ErrorCode.NAMESPACES_UNAVAILABLE,
        ErrorCode.NO_FREE_PORTS,
        ErrorCode.OPEN_FILE_LIMIT,
        ErrorCode.PORT_IN_USE,
    }
)
_EXHAUSTION_ERRNOS = frozenset(
    {errno.ENOSPC, errno.EDQUOT, errno.ENOMEM, errno.EMFILE, errno.ENFILE, errno.EADDRINUSE}
)
_EXHAUSTION_IN_OUTPUT = re.compile(
    r"no space left|quota exceeded|out of memory|MemoryError|cannot allocate|too many open files|"
    r"address already in use|port \d+.* is in use",
    re.IGNORECASE,
)
# Faults that many correct systems do not promise to survive.
_HARSH = {
    "bump-clock": "moves clocks",
    "strobe-clock": "moves clocks",
    "corrupt": "damages files",
    "lose-unsynced": "drops unsynced writes",
    "torn-write": "tears writes",
}


class Blame(Struct, frozen=True):
    """`who` is system, plan, harness or machine. It is a judgement by a few rules, not a proof."""

    who: str
    why: str


def _is_resource_exhaustion(code: str, fields: Mapping[str, Any]) -> bool:
    """Return whether an error shows that the machine ran out of space, memory, files or ports."""
    return (
        code in _EXHAUSTION_CODES
        or fields.get("errno") in _EXHAUSTION_ERRNOS
        or fields.get("exception") == MemoryError.__name__
        or any(
            _EXHAUSTION_IN_OUTPUT.search(str(fields.get(name, "")))
            for name in ("log_tail", "output")
        )
    )


def _lacked_resources(judged: Judged) -> bool:
    return any(_is_resource_exhaustion(f.code, f.identity | f.details) for f in judged.findings)


def for_error(error: ErrorInfo) -> Blame:
    """Attribute an error that prevented a run from finishing."""
    if _is_resource_exhaustion(error.code, error.fields):
        return Blame(MACHINE, "The machine ran out of something that the run needs.")
    if error.code == ErrorCode.UNCLASSIFIED:
        return Blame(HARNESS, "An earlier version saved this error without a code. Replay the run.")
    if error.code == ErrorCode.USER_CODE_ERROR:
        return Blame(SYSTEM, "Your own code raised an error. The traceback is in weaklink.log.")
    if error.code == ErrorCode.INVALID_RETURN_VALUE:
        return Blame(SYSTEM, "A method of your adapter returned a value of the wrong type.")
    if error.code == ErrorCode.INTERNAL_ERROR:
        return Blame(HARNESS, "Weaklink raised an error. Please report it, with weaklink.log.")
    return Blame(
        PLAN,
        "The nodes did not start, or did not answer as the plan says they do. Check its commands, "
        "ports and requests. If they are right, look at the system's logs.",
    )


def for_verdict(
    name: str, judged: Judged, anomaly: Anomaly | None, history: History, notes: Sequence[RunNote]
) -> Blame:
    """Attribute the unexpected verdict of the check `name`."""
    if judged.verdict == Verdict.VALID:
        return Blame(
            PLAN,
            "The plan expects a failure that did not happen. Either the bug is fixed, or this run "
            "did not provoke it. Try more seeds, or take `expect` out of the plan.",
        )
    if judged.verdict == Verdict.UNKNOWN:
        return _for_unknown(name, judged)
    note_codes = {note.code for note in notes}
    if NoteCode.UNCONFIRMED_VIOLATION in note_codes or (
        anomaly is not None and anomaly.verified is False
    ):
        return Blame(HARNESS, "Two of Weaklink's own checks disagree. Please report it.")
    kinds = {event.f for event in events(history) if event.state == "installed"}
    if name == "node-crashes" and _lacked_resources(judged) and "fill-disk" not in kinds:
        return Blame(MACHINE, "A node lacked something that no fault had taken away.")
    if name in OF_THE_END and NoteCode.CONTROLLER_STALLED in note_codes:
        return Blame(MACHINE, "This check depends on timing, and the machine stalled in the run.")
    odd = [note for note in one_sided(history) if note.code != NoteCode.NODE_ALWAYS_FAILED]
    if odd and name not in (INVARIANTS, "node-crashes") and not kinds:
        return Blame(PLAN, f"Clients may be asking the wrong way, even without faults: {odd[0]}")
    why = _against_system(name, judged, anomaly)
    if harsh := sorted({_HARSH[f] for f in kinds if f in _HARSH}):
        why += f" The plan {' and '.join(harsh)}: check that the system promises to survive that."
    return Blame(SYSTEM, why)


def _for_unknown(name: str, judged: Judged) -> Blame:
    if judged.has_code(Code.CHECKER_CRASHED):
        return Blame(HARNESS, "A checker crashed. Please report it, unless it is your own.")
    peers_down = any(finding.details.get("peers_down") for finding in judged.findings)
    if _lacked_resources(judged) or (name == "node-crashes" and not peers_down):
        return Blame(MACHINE, "Something outside the system disturbed the run. Run it again.")
    if judged.has_code(Code.TIME_LIMIT, Code.MEMORY_LIMIT):
        return Blame(
            MACHINE,
            "The check ran out of time or memory. Give `weaklink check` a longer `--time-limit`, "
            "or use fewer clients for each key.",
        )
    if name == "faults-applied":
        return Blame(PLAN, "A fault had no effect, so the run did not test what the plan says.")
    if name == "convergence":
        return Blame(PLAN, "The nodes may only need more time at the end: raise `recovery_time`.")
    return Blame(PLAN, "The run saw too little for a verdict. Nothing wrong was found.")


def _against_system(name: str, judged: Judged, anomaly: Anomaly | None) -> str:
    if name == INVARIANTS:
        return "This was seen inside the nodes, so it does not depend on what clients saw."
    if name == "node-crashes":
        return "A node failed by itself. No fault accounts for it."
    if name == "availability":
        return "Clients were not served when the plan says that they must be."
    if name == "convergence":
        return "The faults were over, and nodes still held different data."
    if judged.is_property:
        return "The system's answers break the promise, unless the plan asks the wrong question."
    if anomaly is not None:
        return "The answers that clients got contradict each other. No fault excuses that."
    if name in SAID:
        return "The nodes said so themselves."
    return f'The check "{name}" judges what the system itself did.'


def ruled_out(
    judged: Mapping[str, Judged],
    anomaly: Anomaly | None,
    history: History,
    trail: Trail | None,
    notes: Sequence[RunNote],
    *,
    is_simulated: bool,
) -> Iterator[str]:
    """Other explanations that this run has evidence against, each with that evidence."""
    verdicts = {name: one.verdict for name, one in judged.items()}
    begun = [e for e in events(history) if (kind := kind_of(e.f)) and e.f in kind.starts]
    if not begun:
        yield from ["A fault: none was injected."] if judged else []
    elif anomaly is not None and anomaly.verified and anomaly.window[1] < begun[0].asked:
        yield "A fault: none had begun yet."
    elif verdicts.get("faults-applied") == Verdict.VALID and all(
        e.state == "installed" for e in begun
    ):
        yield f"Faults that did not happen: all were confirmed ({several(len(begun), 'fault')})."
    if anomaly is not None and history.timed and history.in_order:
        yield "Clients' clocks: one clock timed all operations, and no fault moves that clock."
    if anomaly is not None and anomaly.verified:
        yield "A mistake of the search: checked again on their own, these operations still fail."
    if verdicts.get("node-crashes") == Verdict.VALID:
        yield "A crash: no node ended by itself."
    is_sound = not any(one.has_code(Code.CHECKER_CRASHED) for one in judged.values())
    is_sound = (
        is_sound
        and verdicts.get("node-crashes") != Verdict.UNKNOWN
        and Verdict.INVALID in verdicts.values()
    )
    doubts = (NoteCode.CONTROLLER_STALLED, NoteCode.UNCONFIRMED_VIOLATION)
    if is_sound and not any(note.code in doubts for note in notes):
        stall = "time was simulated" if is_simulated else "the controller never stalled"
        yield f"Trouble in the harness: no checker crashed, and {stall}."
    if trail is not None:
        yield "Chance: a second run with the same seed did the same, up to the failure."
    held = [
        n
        for n, v in verdicts.items()
        if v == Verdict.VALID and n not in ("faults-applied", "node-crashes", "stats")
    ]
    if held:
        until = " until the run was stopped" if verdicts.get(INVARIANTS) == Verdict.INVALID else ""
        yield f"Other failures: these checks passed{until}: {', '.join(held)}."
