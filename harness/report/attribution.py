"""Who is likely to blame for a failure, and what the run has ruled out."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from weaklink.harness.analysis.fault_intervals import events
from weaklink.harness.contracts.checker import Anomaly, Verdict
from weaklink.harness.contracts.nemesis import kind_of
from weaklink.harness.history.formatting import several
from weaklink.harness.history.history import History
from weaklink.harness.report.warnings import INVARIANTS, SAID, one_sided
from weaklink.harness.store.causal_trace import Trail
from weaklink.harness.store.run_result import OF_THE_END, Judged

SYSTEM, PLAN, HARNESS, MACHINE = "system", "plan", "harness", "machine"

_SCARCE = re.compile(
    r"no space left|quota exceeded|out of memory|MemoryError|cannot allocate|too many open files|"
    r"address already in use|port \d+.* is in use|nothing could be written",
    re.IGNORECASE,
)
_RAISED = re.compile(r"[A-Z]\w*(Error|Exception|Exit|Iteration)\b")
_IN_OWN_CODE = re.compile(r"\(\S+\.py:\d+\)")
_STOOD_STILL = "this command stood still"
_UNCONFIRMED = "WHICH NO CHECK OF THE WHOLE HISTORY CONFIRMS"
_BROKE = "the checker broke"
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


def for_break(why: str) -> Blame:
    """Who is to blame for a run that could not be finished, for this reason."""
    if _SCARCE.search(why):
        return Blame(MACHINE, "The machine ran out of something that the run needs.")
    if _RAISED.match(why) and _IN_OWN_CODE.search(why):
        return Blame(SYSTEM, "Your own code raised an error. The traceback is in weaklink.log.")
    if _RAISED.match(why):
        return Blame(HARNESS, "Weaklink raised an error. Please report it, with weaklink.log.")
    return Blame(
        PLAN,
        "The nodes did not start, or did not answer as the plan says they do. Check its commands, "
        "ports and requests. If they are right, look at the system's logs.",
    )


def for_verdict(
    name: str, judged: Judged, anomaly: Anomaly | None, history: History, notes: Sequence[str]
) -> Blame:
    """Who is to blame where the check `name` did not come out as expected."""
    if judged.verdict == Verdict.VALID:
        return Blame(
            PLAN,
            "The plan expects a failure that did not happen. Either the bug is fixed, or this run "
            "did not provoke it. Try more seeds, or take `expect` out of the plan.",
        )
    if judged.verdict == Verdict.UNKNOWN:
        return _for_unknown(name, judged.cause or "")
    said = " ".join(notes)
    if _UNCONFIRMED in said or (anomaly is not None and anomaly.verified is False):
        return Blame(HARNESS, "Two of Weaklink's own checks disagree. Please report it.")
    kinds = {event.f for event in events(history) if event.state == "installed"}
    if name == "nodes" and _SCARCE.search(judged.cause or "") and "fill-disk" not in kinds:
        return Blame(MACHINE, "A node lacked something that no fault had taken away.")
    if name in OF_THE_END and _STOOD_STILL in said:
        return Blame(MACHINE, "This check depends on timing, and the machine stalled in the run.")
    odd = [line for line in one_sided(history) if not line.startswith("every operation through")]
    if odd and name not in (INVARIANTS, "nodes") and not kinds:
        return Blame(PLAN, f"Clients may be asking the wrong way, even without faults: {odd[0]}")
    why = _against_system(name, anomaly)
    if harsh := sorted({_HARSH[f] for f in kinds if f in _HARSH}):
        why += f" The plan {' and '.join(harsh)}: check that the system promises to survive that."
    return Blame(SYSTEM, why)


def _for_unknown(name: str, cause: str) -> Blame:
    if cause.startswith(_BROKE):
        return Blame(HARNESS, "A checker crashed. Please report it, unless it is your own.")
    if _SCARCE.search(cause) or (name == "nodes" and "others were down" not in cause):
        return Blame(MACHINE, "Something outside the system disturbed the run. Run it again.")
    if re.search(r"(time|memory) limit of", cause):
        return Blame(
            MACHINE,
            "The check ran out of time or memory. Give `weaklink check` a longer `--time-limit`, "
            "or use fewer clients for each key.",
        )
    if name == "faults":
        return Blame(PLAN, "A fault had no effect, so the run did not test what the plan says.")
    if name == "convergence":
        return Blame(PLAN, "The nodes may only need more time at the end: raise `recovery`.")
    return Blame(PLAN, "The run saw too little for a verdict. Nothing wrong was found.")


def _against_system(name: str, anomaly: Anomaly | None) -> str:
    if name == INVARIANTS:
        return "This was seen inside the nodes, so it does not depend on what clients saw."
    if name == "nodes":
        return "A node failed by itself. No fault accounts for it."
    if name == "availability":
        return "Clients were not served when the plan says that they must be."
    if name == "convergence":
        return "The faults were over, and nodes still held different data."
    if " " in name:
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
    notes: Sequence[str],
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
    elif verdicts.get("faults") == Verdict.VALID and all(e.state == "installed" for e in begun):
        yield f"Faults that did not happen: all were confirmed ({several(len(begun), 'fault')})."
    if anomaly is not None and history.timed and history.in_order:
        yield "Clients' clocks: one clock timed all operations, and no fault moves that clock."
    if anomaly is not None and anomaly.verified:
        yield "A mistake of the search: checked again on their own, these operations still fail."
    if verdicts.get("nodes") == Verdict.VALID:
        yield "A crash: no node ended by itself."
    is_sound = not any((one.cause or "").startswith(_BROKE) for one in judged.values())
    is_sound = (
        is_sound
        and verdicts.get("nodes") != Verdict.UNKNOWN
        and Verdict.INVALID in verdicts.values()
    )
    if is_sound and not any(_STOOD_STILL in note or _UNCONFIRMED in note for note in notes):
        stall = "time was simulated" if is_simulated else "the controller never stalled"
        yield f"Trouble in the harness: no checker crashed, and {stall}."
    if trail is not None:
        yield "Chance: a second run with the same seed did the same, up to the failure."
    held = [
        n
        for n, v in verdicts.items()
        if v == Verdict.VALID and n not in ("faults", "nodes", "stats")
    ]
    if held:
        until = " until the run was stopped" if verdicts.get(INVARIANTS) == Verdict.INVALID else ""
        yield f"Other failures: these checks passed{until}: {', '.join(held)}."
