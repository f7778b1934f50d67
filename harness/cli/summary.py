"""What the command line says of a run: one paragraph, its verdict first."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from weaklink.harness.base.exit_codes import (
    EXIT_BROKEN,
    EXIT_OK,
    EXIT_UNKNOWN,
    EXIT_WORDS,
    EXIT_WRONG,
    worst_across,
)
from weaklink.harness.base.log import is_quiet
from weaklink.harness.cli.terminal import say
from weaklink.harness.contracts.checker import Verdict, quoted
from weaklink.harness.history.assertions import Reached, add, unseen
from weaklink.harness.history.formatting import clean, several, visible
from weaklink.harness.plan.schema import Plan, hosts_in_words
from weaklink.harness.report.warnings import (
    INVARIANTS,
    cause_in,
    first_things_first,
    follows,
    is_stopped,
    planted,
)
from weaklink.harness.runner.plan_info import describe_system
from weaklink.harness.runner.repro_command import program, replay_command
from weaklink.harness.store.run_directory import BRIEF, first_picture
from weaklink.harness.store.run_result import Judged, RunResult

LINEARIZABLE = {
    Verdict.VALID: "linearizable",
    Verdict.INVALID: "not linearizable",
    Verdict.UNKNOWN: "not known whether it is linearizable",
}
ZOOKEEPER = {
    Verdict.VALID: "all that ZooKeeper promises",
    Verdict.INVALID: "less than ZooKeeper promises",
    Verdict.UNKNOWN: "not known whether it is all that ZooKeeper promises",
}
TRANSACTIONS = {
    Verdict.VALID: "strict serializable",
    Verdict.INVALID: "not strict serializable",
    Verdict.UNKNOWN: "not known whether it is strict serializable",
}
STALENESS = {
    Verdict.VALID: "no read is too far behind",
    Verdict.INVALID: "a read is too far behind",
    Verdict.UNKNOWN: "not known whether a read is too far behind",
}
PROMISE = {
    Verdict.VALID: '"{}" holds',
    Verdict.INVALID: '"{}" is broken',
    Verdict.UNKNOWN: 'not known whether "{}" holds',
}
MODELS = {
    "linearizable": "linearizability",
    "zookeeper": "ZooKeeper's guarantee",
    "sequential": "sequential consistency",
    "unknown": "not known",
}
_TOLD = {  # always, and in these words
    "linearizable": LINEARIZABLE,
    "zookeeper": ZOOKEEPER,
    "transactions": TRANSACTIONS,
    "bounded-staleness": STALENESS,
}
NAMED = 10  # assertions that were never seen
_COLOURS = {EXIT_OK: "green", EXIT_WRONG: "red", EXIT_UNKNOWN: "yellow", EXIT_BROKEN: "magenta"}


def paragraph(outcome: RunResult, plan: Plan) -> str:
    """A run in a few lines: what went wrong, the verdicts, why, the picture, the report, and how to
    run it again. One of many that came out as expected is a line."""
    system = describe_system(plan, outcome.driver)
    summary = verdicts(system.name, outcome.results, outcome.exit)
    has_name = outcome.plan == system.name and bool(outcome.results)
    head = summary if has_name else f"{outcome.plan}: {summary}"
    facts = f"{several(outcome.ops, 'operation')} in {outcome.duration_s:.1f} s"
    where = "" if plan.hosts == "local" else f", hosts {hosts_in_words(plan.hosts)}"
    ran = f"{outcome.driver}{where}, seed {outcome.seed}: {facts}"
    if plan.test_count > 1 and outcome.exit == EXIT_OK and not outcome.notes:
        return f"{head} ({ran})" + (f": {outcome.folder}" if outcome.folder else "")
    lines = [head, f"  {ran}"]
    if outcome.headline:
        lines[:1] = [f"{outcome.plan}: {clean(outcome.headline)}", f"  {summary}"]
    lines += [f"  {text}" for text in planted(plan, system, outcome.results, program())]
    lines += [f"  {text}" for text in reasons(outcome.results)]
    lines += [f"  {label:<8} {path}" for label, path in _files(outcome.folder)]
    if outcome.error:
        lines.append(f"  error [{outcome.error.code}]: {outcome.error}")
    lines += [f"  note: {note}" for note in outcome.notes]
    again = outcome.command
    if outcome.folder and _takes_variables(plan):  # which a new shell may not have
        again = replay_command(outcome.folder, plan)
    lines.append(f"  again    {again}")
    return "\n".join(lines)


def _takes_variables(plan: Plan) -> bool:
    with suppress(OSError, TypeError, UnicodeDecodeError):
        return "${" in Path(plan.path or "").read_text(encoding="utf-8")
    return False


def verdicts(system: str, results: Mapping[str, Judged], code: int) -> str:
    """All verdicts in words: "zookeeper: not linearizable, as expected"."""
    if code == EXIT_BROKEN and not results:
        return f"the run broke off, which says nothing of {system}"
    stopped = is_stopped(results)
    parts = [
        _say(name, judgement, stopped=stopped)
        for name, judgement in first_things_first(results).items()
        if _is_told(name, judgement) and (name in _TOLD or not follows(judgement, results))
    ]
    return f"{system}: {'; '.join(parts) or 'every check valid, as expected'}"


def _is_told(name: str, judgement: Judged) -> bool:
    return name in _TOLD or judgement.exit != EXIT_OK or judgement.expected != Verdict.VALID


def _say(name: str, judgement: Judged, *, stopped: bool) -> str:
    what = _TOLD[name][judgement.verdict] if name in _TOLD else f"{name} {judgement.verdict}"
    if judgement.is_property:
        what = PROMISE[judgement.verdict].format(name)
    if name == "transactions":  # at the level that was asked for
        what = judgement.data.get("statement", what)
    if name == INVARIANTS and judgement.verdict == Verdict.INVALID:
        what = "an invariant is broken"
    if judgement.verdict == Verdict.UNKNOWN:
        return what
    if stopped and judgement.verdict == Verdict.VALID:
        return f"{what} until then"
    return (
        f"{what}, as expected" if judgement.exit == EXIT_OK else f"{what}, NOT as the plan expects"
    )


def reasons(results: Mapping[str, Judged]) -> list[str]:
    """Why: for each check that is not plainly valid its first anomaly, or else its cause; and the
    strongest model that held, or the figures, where a check states them."""
    texts = []
    for name, judgement in first_things_first(results).items():
        text = judgement.anomalies[0] if judgement.anomalies else cause_in(judgement, results)
        if text and judgement.verdict != Verdict.VALID:
            more = len(judgement.anomalies) - 1
            texts.append(f"{name}: {clean(text)}" + (f" ({more} more)" if more > 0 else ""))
            texts += [f"  {visible(line)}" for line in quoted(judgement.quotes, judgement.cause)]
        stated = judgement.data.get("statement")
        if stated and "strongest" not in judgement.data:
            texts.append(f"{name}: {stated}")
        elif stated:
            strongest = str(judgement.data["strongest"])
            model = MODELS.get(strongest, strongest)
            beside = f" ({stated})" if stated != model else ""
            texts.append(f"strongest model known to hold: {model}{beside}")
    return texts


def _files(folder: Path | None) -> list[tuple[str, Path | str]]:
    if folder is None:
        return []
    picture = first_picture(folder)
    pictures: list[tuple[str, Path | str]] = [("picture", picture)] if picture else []
    report = folder / "report.html"
    drawn = report if report.is_file() else f"is drawn by: {program()} report {folder}"
    pictures += [("brief", folder / BRIEF)] if (folder / BRIEF).is_file() else []
    return [*pictures, ("report", drawn), ("folder", folder)]


def never_seen(*runs: Mapping[str, Reached]) -> list[str]:
    """The nodes' assertions that none of these runs saw true, or reached; each run is given as its
    `reached`."""
    states: dict[str, Reached] = {}
    for run in runs:
        add(states, run)
    lines = []
    for state, messages in unseen(states).items():
        named = "; ".join(f'"{clean(message)}"' for message in messages[:NAMED])
        more = f"; and {len(messages) - NAMED:,} more" * (len(messages) > NAMED)
        lines.append(f"{several(len(messages), 'assertion')} {state} in any run: {named}{more}")
    return lines


def say_run(outcome: RunResult, plan: Plan) -> None:
    """Say a run's paragraph, its verdict in colour. With -q, a run that passes is left out."""
    if is_quiet() and outcome.exit == EXIT_OK:
        return
    say(paragraph(outcome, plan), colour=_COLOURS[outcome.exit])


def say_all(outcomes: Sequence[RunResult], failures: Sequence[str]) -> None:
    """Say what failed, then all runs in one line: "13 runs: 12 as expected, 1 unknown"."""
    for text in failures:
        say(text)
    counted = count([outcome.exit for outcome in outcomes])
    colour = _COLOURS[worst_across([outcome.exit for outcome in outcomes])]
    say(f"{several(len(outcomes), 'run')}: {counted}", colour=colour)


def count(exits: Sequence[int]) -> str:
    """How many runs had each outcome; outcomes that never occurred are left out."""
    parts = [f"{n} {words}" for code, words in EXIT_WORDS.items() if (n := exits.count(code))]
    return ", ".join(parts) or "none"
