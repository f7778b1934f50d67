"""A failure's brief: all that it takes to mend it, in one short file.

One `Brief` is written three times: brief.json for programs, brief.md for people, issues and
language models, and brief.html, which is that Markdown as a page.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any
from urllib.parse import quote

from msgspec import UNSET, Meta, Struct
from msgspec.structs import replace

from weaklink.harness.analysis.fault_intervals import (
    OUT,
    Event,
    FaultInterval,
    events,
    intervals,
    taken_out,
)
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.notes import RunNote
from weaklink.harness.contracts.checker import Anomaly, Result, Verdict, quoted
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.findings import Finding
from weaklink.harness.contracts.nemesis import kind_of
from weaklink.harness.contracts.workload import SystemInfo
from weaklink.harness.history.formatting import (
    at_time,
    bare,
    clean,
    describe,
    several,
    show_error,
    visible,
    within,
)
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import OK, WATCH
from weaklink.harness.plan.schema import Plan, dump_plan
from weaklink.harness.report import attribution as blame
from weaklink.harness.report.ascii_timeline import why_in_order
from weaklink.harness.report.attribution import Blame
from weaklink.harness.report.html.run_page import environment, proof, style
from weaklink.harness.report.markdown import as_block, as_code, as_text
from weaklink.harness.report.plots.swimlanes import core_of, index_calls, seen_in
from weaklink.harness.report.warnings import INVARIANTS, planted
from weaklink.harness.store.causal_trace import Step, load_trail
from weaklink.harness.store.node_logs import LogLine, log_lines
from weaklink.harness.store.run_directory import BRIEF, SHRUNK, decoded, write_json, write_whole
from weaklink.harness.store.run_result import Judged, decisive, headline, unfinished

if TYPE_CHECKING:
    from jinja2 import Template

MARKDOWN, JSON, PAGE = BRIEF, "brief.json", "brief.html"
SHRINKING = "shrunk.json"  # what `weaklink shrink` did, in both runs' folders

OPERATIONS, FAULTS, ERRORS, NOTES = 12, 8, 6, 8  # at most, of each
BEFORE, AFTER, EACH = 18, 6, 8  # log lines around the failure, and of one node before it
WIDE, LONG = 240, 3_000  # characters of a log line or value, and of a cause


class NodeState(Struct, frozen=True):
    """What a node last said it is ("" and None if nothing), and the faults that hit it."""

    node: str
    role: str
    term: int | None
    faults: tuple[str, ...]


class Moment(Struct, frozen=True):
    """All nodes at a time (ns), and the faults in force then."""

    time: Nanos
    nodes: tuple[NodeState, ...]
    faults: tuple[str, ...]


class Operation(Struct, frozen=True):
    """One of the contradicting operations. `index` is its place in history.jsonl, `position` where
    the system put it in its own order. `wrong` says what is wrong with it, of the one that cannot
    be placed. `moment` is that of its answer."""

    index: int
    process: int | str
    node: str
    key: str
    what: str
    outcome: str
    when: str
    position: str
    wrong: str
    moment: Moment


class Fault(Struct, frozen=True):
    """A fault from `start` to `end` (ns; None if it lasted), with what the driver counted."""

    what: str
    start: Nanos
    end: Nanos | None
    proof: str


class Shrinking(Struct, frozen=True):
    """How a run's plan was made smaller: the `gain` in a sentence, what was `removed`, and the
    names of the `first` run's folder and of the `smallest` plan's, which lie side by side."""

    gain: str
    removed: tuple[str, ...]
    first: Annotated[str, Meta(pattern=r"^[\w.+-]*$")]
    smallest: Annotated[str, Meta(pattern=r"^[\w.+-]*$")]


class Brief(Struct, frozen=True):
    """What failed and why. docs/reference/brief.md describes the fields."""

    headline: str
    check: str
    details: str
    run: str
    driver: DriverKind
    blame: Blame
    command: str
    plan: str
    shrinking: Shrinking | None = None
    picture: str = ""
    also: tuple[str, ...] = ()
    operations: tuple[Operation, ...] = ()
    contradiction: tuple[str, ...] = ()
    moment: Moment | None = None
    errors: tuple[str, ...] = ()
    faults: tuple[Fault, ...] = ()
    earlier_faults: int = 0
    steps: tuple[Step, ...] = ()
    logs: tuple[LogLine, ...] = ()
    ruled_out: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    error: ErrorInfo | None = None


def write(
    folder: Path,
    plan: Plan,
    history: History,
    results: Mapping[str, Result],
    judged: Mapping[str, Judged],
    *,
    system: SystemInfo,
    command: str,
    picture: Path | None = None,
    notes: Sequence[RunNote] = (),
    warning: str = "",
    error: ErrorInfo | None = None,
) -> None:
    """Write the brief of a run that did not come out as expected, or that ended in an
    `error`; remove an old one otherwise. `picture` is the SVG of its first error."""
    wrong = {} if error else decisive(judged)
    if not wrong and not error:
        for name in (MARKDOWN, JSON, PAGE):
            (folder / name).unlink(missing_ok=True)
        return
    check = next(iter(wrong), "")
    found = results[check].anomalies if check in results else ()
    anomaly = found[0] if found and wrong[check].verdict == Verdict.INVALID else None
    details = str(error) if error else (anomaly.sentence if anomaly else wrong[check].cause or "")
    quotes = wrong[check].quotes if wrong else ()
    findings = wrong[check].findings if wrong else ()
    details = "\n".join([details, *quoted(quotes, details)])
    calls = index_calls(history, {*anomaly.core, anomaly.at}) if anomaly else {}
    time = quotes[0].time if quotes else _time_of(anomaly, calls, findings, history)
    faults, trail = intervals(history), load_trail(folder)
    before, done = [fault for fault in faults if fault.start <= time], events(history)
    facts = f"{system.name}, plan {plan.name}, seed {plan.seed}, {system.driver}"
    remarks = [*filter(None, [warning]), *map(str, notes)]
    brief = Brief(
        headline=unfinished(error) if error else headline(judged),
        check=check,
        details=visible(details[:LONG]),
        run=f"{facts}, {len(history.calls):,} operations",
        driver=system.driver,
        blame=blame.for_error(error)
        if error
        else blame.for_verdict(check, wrong[check], anomaly, history, notes),
        command=command or shlex.join(["weaklink", "replay", str(folder)]),
        plan=dump_plan(plan, is_short=True),
        picture=picture.with_suffix(".png").relative_to(folder).as_posix() if picture else "",
        also=_also(check, wrong),
        operations=_operations(anomaly, calls, history, faults) if anomaly else (),
        contradiction=_contradiction(anomaly, calls, history) if anomaly else (),
        moment=None if anomaly else _moment(history, faults, time, time),
        errors=() if anomaly or check == INVARIANTS else _errors(history),
        faults=tuple(_fault(fault, done) for fault in before[-FAULTS:]),
        earlier_faults=max(len(before) - FAULTS, 0),
        steps=trail.steps if trail and (anomaly or check == INVARIANTS) else (),
        logs=_around(log_lines(folder), time),
        ruled_out=tuple(
            blame.ruled_out(
                judged if wrong else {},
                anomaly,
                history,
                trail,
                notes,
                is_simulated=plan.driver.deterministic,
            )
        ),
        notes=(
            *planted(plan, system, judged),
            *(clean(line)[:LONG] for line in remarks[:NOTES]),
        ),
        error=error,
    )
    _save(folder, brief)


def tell_shrinking(folder: Path, shrinking: Shrinking) -> None:
    """Keep what shrinking did in a run's folder, and add it to the brief there, if there is one.
    Raises UserError and OSError."""
    write_json(folder / SHRINKING, shrinking)
    if (folder / JSON).exists():
        _save(folder, decoded(folder / JSON, Brief))


def standing_alone(folder: Path) -> str:
    """A run's brief as Markdown that links to no file, as an issue needs it. Raises UserError."""
    return _markdown(folder, replace(decoded(folder / JSON, Brief), picture=""), "")


def _save(folder: Path, brief: Brief) -> None:
    from markdown_it import MarkdownIt
    from markupsafe import Markup

    if (folder / SHRINKING).exists():
        brief = replace(brief, shrinking=decoded(folder / SHRINKING, Shrinking))
    write_json(folder / JSON, brief)
    write_whole(folder / MARKDOWN, _markdown(folder, brief, MARKDOWN))
    body = MarkdownIt("commonmark", {"html": False}).render(_markdown(folder, brief, PAGE))
    page = environment().get_template("failure.html.j2")
    text = page.render(title=brief.headline, style=Markup(style()), body=Markup(body))
    write_whole(folder / PAGE, text)


# What is in it


def _time_of(
    anomaly: Anomaly | None,
    calls: Mapping[int, Call],
    findings: Sequence[Finding],
    history: History,
) -> Nanos:
    """Return when the failure became visible, or the end of the history if that is not known."""
    times = [
        time for first in findings[:1] if isinstance(time := first.details.get("time_ns"), int)
    ]
    if anomaly is not None and anomaly.at in calls:
        times += [calls[anomaly.at].end, anomaly.until or 0]
    return max(times, default=history.end)


def _also(check: str, wrong: Mapping[str, Judged]) -> tuple[str, ...]:
    """What else went wrong."""
    also = [
        f"{name}: {clean(one.cause or one.verdict)[: 2 * WIDE]}"
        for name, one in wrong.items()
        if name != check
    ]
    more = wrong[check].anomalies[1:] if wrong else ()
    if more:
        also.insert(0, f"{check}: {len(more):,} more. The next: {clean(more[0])[: 2 * WIDE]}")
    return tuple(also)


def _operations(
    anomaly: Anomaly, calls: Mapping[int, Call], history: History, faults: Sequence[FaultInterval]
) -> tuple[Operation, ...]:
    places, told = dict(anomaly.places), []
    wrong = clean(anomaly.name) or "cannot be placed"
    for i in core_of(anomaly, calls, OPERATIONS):
        call = calls[i]
        position = call.completion.position if call.completion else UNSET
        told.append(
            Operation(
                index=i,
                process=call.invoke.process,
                node=call.served_by,
                key="" if call.invoke.key is UNSET else bare(call.invoke.key),
                what=_in_full(call),
                outcome=call.outcome,
                when=within(call),
                position=places.get(i) or ("" if position in (UNSET, None) else _at(position)),
                wrong=wrong if i in (anomaly.at, *anomaly.alike) else "",
                moment=_moment(history, faults, call.invoke.time, call.end),
            )
        )
    return tuple(told)


def _at(position: Any) -> str:
    return f"position {bare(position)}"


def _in_full(call: Call) -> str:
    """An operation with room for its values; with its whole error, too, if its label is cut."""
    full = describe(call, WIDE // 2, OPERATIONS)
    has_more = call.last.error is not UNSET and (full != describe(call) or full.endswith("..."))
    return f"{full} {bare(call.last.error, WIDE)}" if has_more else full


def _contradiction(
    anomaly: Anomaly, calls: Mapping[int, Call], history: History
) -> tuple[str, ...]:
    """Why the operations have no order, by their numbers in the brief, and what else bears on
    it."""
    core = core_of(anomaly, calls, OPERATIONS)
    lines = [line.strip() for line in why_in_order(anomaly, {i: n for n, i in enumerate(core, 1)})]
    if left := len({*anomaly.core, anomaly.at}) - len(core) + anomaly.more:
        lines.append(f"{left:,} more operations are part of the contradiction")
    seen = seen_in(anomaly, history)
    lines += [f"a client saw {op.f} {bare(op.value, WIDE)} at {at_time(op.time)}" for op in seen]
    return (*lines, *(clean(note)[: 2 * WIDE] for note in anomaly.notes[:NOTES]))


def _moment(history: History, faults: Sequence[FaultInterval], start: Nanos, end: Nanos) -> Moment:
    """The nodes at `end`, with the faults that were in force since `start`. A node that is down has
    no role."""
    roles: dict[str, Sequence[Any]] = {}
    nodes = {node for fault in faults for node in fault.nodes}
    for op in history.ops:
        if isinstance(op.node, str):
            nodes.add(op.node)
            if op.process == WATCH and op.f == "role" and op.time <= end:
                roles[op.node] = op.value if isinstance(op.value, list) else [op.value]
    during = [f for f in faults if f.start <= end and (f.end > start or not f.ended)]
    during = [fault for fault in during if not _is_killed(fault, faults, start)]
    names = sorted(nodes, key=lambda node: (node.rstrip("0123456789"), len(node), node))
    states = []
    for node in names:
        downs = [f for f in during if OUT.get(f.f) == "down" and (f.end > end or not f.ended)]
        is_down = any(node in fault.nodes for fault in downs)
        role, term, *_ = [*(() if is_down else roles.get(node, ())), None, None]
        peers = [n for n in names if n.rstrip("0123456789") == node.rstrip("0123456789")]
        hits = tuple(OUT.get(f.f, f.name) for f in during if node in taken_out(f, peers))
        has_term = isinstance(term, int) and term > 0
        states.append(NodeState(node, clean(str(role or "")), term if has_term else None, hits))
    return Moment(end, tuple(states), tuple(clean(fault.label) for fault in during))


def _is_killed(pause: FaultInterval, faults: Sequence[FaultInterval], time: Nanos) -> bool:
    """Whether this is a pause whose nodes have all been killed since, which ends it."""
    kills = (f for f in faults if OUT.get(f.f) == "down" and pause.start < f.start <= time)
    killed = {node for kill in kills for node in kill.nodes}
    return pause.f == "pause" and bool(pause.nodes) and killed.issuperset(pause.nodes)


def _errors(history: History) -> tuple[str, ...]:
    """The commonest ways in which operations failed or stayed unknown, each with when."""
    times: dict[str, list[Nanos]] = {}
    for call in history.calls:
        done = call.completion
        if done is not None and done.type != OK:
            through = f" through {call.served_by}" if call.served_by else ""
            why = "no reason" if done.error is UNSET else show_error(done.code, 80)
            times.setdefault(f"{clean(done.f)}{through}: {why}", []).append(done.time)
    return tuple(
        f"{what} ({several(len(at), 'operation')}, {at_time(min(at))} to {at_time(max(at))})"
        for what, at in sorted(times.items(), key=lambda item: -len(item[1]))[:ERRORS]
    )


def _fault(fault: FaultInterval, done: Sequence[Event]) -> Fault:
    """A fault with what was counted when it began and when it ended."""
    counts: dict[str, Any] = {}
    label = fault.label
    for event in done:
        is_own = event.package == fault.package and kind_of(event.f) is kind_of(fault.f)
        if is_own and event.done in (fault.start, fault.end):
            counts |= event.proof
            label += f", when {event.moment}" if event.moment else ""
    return Fault(clean(label), fault.start, fault.end if fault.ended else None, proof(counts))


def _around(lines: Sequence[LogLine], time: Nanos) -> tuple[LogLine, ...]:
    """The last lines before the failure and the first ones after it. No node's chatter crowds out
    the others."""
    counts: dict[str, int] = {}
    before: list[LogLine] = []
    for line in reversed(lines):
        if line.time <= time and line.text.strip() and len(before) < BEFORE:
            counts[line.node] = counts.get(line.node, 0) + 1
            before += [line] if counts[line.node] <= EACH else []
    after = [line for line in lines if time < line.time <= time + SECOND][:AFTER]
    shown = {(one.node, one.time, one.text): one for one in (*reversed(before), *after)}.values()
    return tuple(replace(line, text=visible(line.text[:WIDE])) for line in shown)


# As Markdown


def _markdown(folder: Path, brief: Brief, name: str) -> str:
    """The brief as Markdown, whose links to other briefs lead to files of this name; without a
    name it has no links."""
    shrinking, smallest, other = brief.shrinking, "", ""
    if shrinking is not None:
        is_first = shrinking.first == folder.resolve().name
        smallest = shlex.join(["weaklink", "run", str(folder / SHRUNK)]) if is_first else ""
        other = f"../{shrinking.smallest if is_first else shrinking.first}/{name}"
    text = _template().render(
        brief=brief,
        smallest=smallest,
        has_links=bool(name),
        other=other if other and (folder / other).is_file() else "",
        logs="\n".join(f"{at_time(one.time):>9} {one.node}: {one.text}" for one in brief.logs),
    )
    return text.rstrip() + "\n"


@cache
def _template() -> Template:
    templates = environment().overlay(autoescape=False, finalize=None)
    templates.filters |= {"text": as_text, "code": as_code, "block": as_block, "at": at_time}
    templates.filters |= {"nodes": _nodes, "link": quote}
    return templates.get_template("failure.md.j2")


def _nodes(moment: Moment) -> str:
    """A moment in words: "n1 leader, term 2, cut off; n2, n3 follower, term 3"."""
    alike: dict[str, list[str]] = {}
    for one in moment.nodes:
        term = f"term {one.term}" if one.term else ""
        alike.setdefault(", ".join(filter(None, [one.role, term, *one.faults])), []).append(
            one.node
        )
    said = "; ".join(f"{' '.join(nodes)}: {what}" for what, nodes in alike.items() if what)
    faults = f"In force: {'; '.join(moment.faults)}." if moment.faults else "No fault is in force."
    return f"{said}. {faults}" if said else faults
