"""report.html: one page that says what came out and shows it, from disk, without a network."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.analysis.fault_intervals import Event
from weaklink.harness.analysis.outages import stalls
from weaklink.harness.base.durations import MS, show
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.nemesis import kind_of
from weaklink.harness.contracts.workload import SystemInfo
from weaklink.harness.history.formatting import at_time, bare, clean, several, visible
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan, hosts_in_words
from weaklink.harness.report.plots.palette import band_colour
from weaklink.harness.report.plots.panels import bands, events
from weaklink.harness.report.plots.swimlanes import observed, observed_counts
from weaklink.harness.report.warnings import (
    INVARIANTS,
    SAID,
    cause_in,
    follows,
    is_stopped,
    planted,
)
from weaklink.harness.store.message_log import FILE as MESSAGES
from weaklink.harness.store.run_directory import BRIEF, write_whole
from weaklink.harness.store.run_result import Judged, describe_check, finding, headline

if TYPE_CHECKING:
    from jinja2 import Environment

TEMPLATES = Path(__file__).parents[1] / "templates"
MAX_INLINE = 1_500_000  # bytes of one SVG; a bigger one is linked
MAX_FAULTS = 300
MAX_GAPS = 4  # kinds of operation, in a fault's row
# Checkers that judge the run itself; the headline is about the others, unless these go wrong.
HOUSEKEEPING = (
    "stats",
    "availability",
    "faults-applied",
    "invariants",
    "node-crashes",
    "convergence",
    *SAID,
)
_SAY = {
    ("linearizable", Verdict.VALID): "linearizable",
    ("linearizable", Verdict.INVALID): "not linearizable",
    ("linearizable", Verdict.UNKNOWN): "not known whether it is linearizable",
    ("zookeeper", Verdict.VALID): "all that ZooKeeper promises",
    ("zookeeper", Verdict.INVALID): "less than ZooKeeper promises",
    ("zookeeper", Verdict.UNKNOWN): "not known whether all that ZooKeeper promises",
}
PASSED = "All checks passed"
_IDS = re.compile(r'(\bid="|href="#|url\(#)')


class VerdictRow(Struct, frozen=True):
    """One checker's row: `tone` is good, bad or unsure."""

    name: str
    verdict: Verdict
    expected: Verdict
    cause: str
    data: Any
    is_property: bool = False

    @property
    def tone(self) -> str:
        """good: as the plan expects; unsure: unknown; bad: neither."""
        if self.verdict == Verdict.UNKNOWN:
            return "unsure"
        return "good" if self.verdict == self.expected else "bad"


class Drawn(Struct, frozen=True):
    """An anomaly on the page; `file` is its SVG, `page` its own page and `messages` the SVG of the
    messages around it, if they could be drawn. `core` are its operations in words."""

    title: str
    sentence: str
    file: Path | None
    page: Path | None = None
    messages: Path | None = None
    core: tuple[str, ...] = ()


def verdicts(judged: Mapping[str, Judged]) -> list[VerdictRow]:
    """The rows of the table: a broken invariant, the workload's own checkers, then the worst."""
    rows = []
    for name, one in judged.items():
        cause = cause_in(replace(one, cause=clean(one.cause or "")), judged)
        data = readable(_plain(one.data))
        rows.append(VerdictRow(name, one.verdict, one.expected, cause, data, one.is_property))
    order, stopped = {"bad": 0, "unsure": 1, "good": 2}, is_stopped(judged)
    return sorted(
        rows,
        key=lambda row: (
            not (stopped and row.name == INVARIANTS),
            row.name in HOUSEKEEPING,
            order[row.tone],
        ),
    )


def _plain(data: Mapping[str, Any]) -> Any:
    """A checker's figures in terms of JSON, what that does not know as its text."""
    return msgspec.to_builtins(data, enc_hook=str)


def say_plainly(checker: str, verdict: Verdict, *, is_property: bool = False) -> str:
    """A verdict without what was expected: "not linearizable", 'the check "lost" failed'."""
    came = {Verdict.VALID: "passed", Verdict.INVALID: "failed"}.get(verdict, "gave no verdict")
    if is_property:
        came = {Verdict.VALID: "holds", Verdict.INVALID: "is broken"}.get(
            verdict, "could not be judged"
        )
    check = describe_check(checker, is_property=is_property)
    return _SAY.get((checker, verdict), f"{check} {came}")


def say(row: VerdictRow) -> str:
    """One verdict in words: "not linearizable, as the plan expects"; where the check says which
    model held, that: "not linearizable, but all that ZooKeeper promises"."""
    if row.name == INVARIANTS and row.verdict == Verdict.INVALID:
        words = "an invariant is broken"
    else:
        plain = say_plainly(row.name, row.verdict, is_property=row.is_property)
        words = row.data.get("statement") or plain
    if row.expected == Verdict.VALID or row.tone == "unsure":
        return words
    return f"{words}, {'as the plan expects' if row.tone == 'good' else 'but was expected to fail'}"


def heading(judged: Mapping[str, Judged]) -> str:
    """What went wrong in one sentence, also where the plan expects it; "" where nothing did."""
    found = (finding(name, one) for name, one in judged.items() if one.verdict == Verdict.INVALID)
    return headline(judged) or next((f"As expected: {words}" for words in found), "")


def summary(judged: Mapping[str, Judged]) -> tuple[str, str]:
    """The verdicts of the run in one line, and the tone of that line."""
    if not judged:
        return "nothing was checked", "unsure"
    rows, stopped = verdicts(judged), is_stopped(judged)
    odd = {name for name, one in judged.items() if one.exit and not follows(one, judged)}
    shown = [row for row in rows if row.name not in HOUSEKEEPING or row.name in odd]
    if stopped and rows[0] not in shown:
        shown = [rows[0], *shown]  # expected, and still what the run ended with
    parts = [
        f"{say(r)} until then" if stopped and r.verdict == Verdict.VALID else say(r) for r in shown
    ]
    words = "; ".join(parts) or PASSED
    tones = {row.tone for row in rows}
    return words[:1].upper() + words[1:], "bad" if "bad" in tones else max(tones)


def environment() -> Environment:
    """The templates of this room; everything is escaped, and of a text only what a reader sees is
    shown, unless it is our own SVG."""
    from jinja2 import Environment, FileSystemLoader

    templates = Environment(
        loader=FileSystemLoader(TEMPLATES),
        autoescape=True,
        trim_blocks=True,
        lstrip_blocks=True,
        finalize=lambda value: visible(value) if type(value) is str else value,
    )
    templates.filters["figure"] = figure
    templates.filters["grid"] = grid
    return templates


def style() -> str:
    """The style sheet, to be put into a page as it is."""
    return (TEMPLATES / "style.css").read_text(encoding="utf-8")


def figure(value: Any) -> str:
    """A figure in a table: four digits of a fraction, commas in a large number."""
    if isinstance(value, bool) or value is None:
        return {True: "yes", False: "no", None: "–"}[value]
    if isinstance(value, int):
        return f"{value:,}"
    if isinstance(value, float):
        return f"{value:,.4g}" if abs(value) < 10_000 else f"{value:,.0f}"
    return clean(str(value))


def readable(data: Any) -> Any:
    """A checker's figures for a reader: names without underscores, times as durations.

    >>> readable({"longest_ns": 25_000_000, "by_f": {"read": [1, 2]}})
    {'longest': '25 ms', 'by f': {'read': [1, 2]}}
    """
    if isinstance(data, Mapping):
        return {
            str(name).removesuffix("_ns").replace("_", " "): (
                show(value) if str(name).endswith("_ns") and _is_whole(value) else readable(value)
            )
            for name, value in data.items()
        }
    return [readable(item) for item in data] if isinstance(data, (list, tuple)) else data


def _is_whole(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)


def grid(value: Any) -> list[list[Any]]:
    """Records with the same fields as rows under one heading; empty for anything else.

    >>> grid({"read": {"ok": 3}, "write": {"ok": 5}})
    [['', 'ok'], ['read', 3], ['write', 5]]
    """
    named = isinstance(value, Mapping)
    if not named and not isinstance(value, (list, tuple)):
        return []
    records = list(value.values()) if named else list(value)
    if not records or not all(isinstance(r, Mapping) and r for r in records):
        return []
    fields = list(records[0])
    if any(list(r) != fields for r in records) or len(records) > 200:
        return []
    rows = [[r[field] for field in fields] for r in records]
    if named:
        return [["", *fields], *([name, *row] for name, row in zip(value, rows, strict=True))]
    return [fields, *rows]


def write(
    folder: Path,
    plan: Plan,
    history: History,
    *,
    system: SystemInfo,
    judged: Mapping[str, Judged],
    anomalies: Sequence[Drawn],
    figures: Sequence[tuple[str, Path]],
    facts: Sequence[tuple[str, str]],
    command: str,
    notes: Sequence[str],
    warning: str = "",
) -> None:
    """Write report.html into the run's folder."""
    from markupsafe import Markup

    rows, faults = verdicts(judged), events(history)
    waits = gaps(history)
    verdict, tone = summary(judged)
    said = clean(heading(judged)) or (PASSED if tone == "good" else verdict)
    page = environment().get_template("report.html.j2")
    text = page.render(
        style=Markup(style()),
        title=clean(plan.title or plan.name),
        description=plan.description.strip(),
        headline=said,
        summary=verdict if verdict != said else "",
        tone=tone,
        warning=clean(warning),
        planted=[clean(line) for line in planted(plan, system, judged)],
        facts=[*facts, *_facts(plan, system, history)],
        command=command,
        has_brief=(folder / BRIEF).is_file(),
        anomalies=[
            {
                "title": a.title,
                "sentence": a.sentence,
                "core": a.core,
                "picture": _picture(folder, a.file, f"a{i}", a.sentence),
                "page": quote(a.page.relative_to(folder).as_posix()) if a.page else "",
                "messages": _picture(folder, a.messages, f"m{i}", "messages around the error"),
            }
            for i, a in enumerate(anomalies)
        ],
        quotes=[said for one in judged.values() for said in one.quotes],
        checkers=rows,
        faults=[_fault(event, waits) for event in faults[:MAX_FAULTS]],
        recovered=recovered(judged),
        faults_left_out=max(len(faults) - MAX_FAULTS, 0),
        figures=[_picture(folder, path, name, name) for name, path in figures],
        notes=[clean(note) for note in notes],
        files=_files(folder),
    )
    write_whole(folder / "report.html", text)


def _picture(folder: Path, file: Path | None, prefix: str, words: str) -> Any:
    """The SVG itself where it is small, else a link to it; its ids made its own on the page."""
    from markupsafe import Markup, escape

    if file is None or not file.exists():
        return ""
    if file.stat().st_size > MAX_INLINE:
        link = quote(file.relative_to(folder).as_posix())
        return Markup('<img src="{}" alt="{}">').format(link, words)
    svg = file.read_text(encoding="utf-8")
    svg = svg[svg.index("<svg") :]
    svg = re.sub(r"<style.*?</style>", "", svg, count=1, flags=re.DOTALL)
    svg = re.sub(r'(<svg\b[^>]*?) width="[^"]*" height="[^"]*"', r"\1", svg, count=1)
    svg = svg.replace("<svg", f'<svg role="img" aria-label="{escape(words)}"', 1)
    return Markup(_IDS.sub(rf"\g<1>{prefix}-", svg))


def gaps(history: History) -> dict[int, str]:
    """For the time of each fault's start and end, in words, the longest that each f was without an
    ok around it, the longest first: "write 712 ms, read 24 ms"."""
    words: dict[int, str] = {}
    for stall in stalls(history, bands(history)):
        for time, outages in (
            (stall.fault.start, stall.begun),
            (stall.fault.end, stall.ended or {}),
        ):
            order = sorted(outages.items(), key=lambda one: -one[1].length)[:MAX_GAPS]
            words[time] = clean(", ".join(f"{f} {show(o.length)}" for f, o in order if o.length))
    return words


def recovered(judged: Mapping[str, Judged]) -> list[str]:
    """What the check `availability` found, a sentence for each kind of fault and target."""
    data = _plain(judged["availability"].data) if "availability" in judged else {}
    summed = data.get("without_ok") or {}
    return [_recovered(clean(str(name)), figures) for name, figures in summed.items()]


def _recovered(name: str, figures: Mapping[str, Any]) -> str:
    fs = [field.removesuffix("_median_ns") for field in figures if field.endswith("_median_ns")]
    words = [
        f"{clean(f)} {show(figures[f'{f}_median_ns'])}"
        + (f" (longest {show(figures[f'{f}_longest_ns'])})" if figures["times"] > 1 else "")
        for f in sorted(fs, key=lambda f: -figures[f"{f}_median_ns"])[:MAX_GAPS]
    ]
    times = "once" if figures["times"] == 1 else f"{figures['times']} times"
    return f"{name}, {times}: {', '.join(words)}"


STATES = {"installed": "began", "healed": "undone", "skipped": "did not happen"}


def _fault(event: Event, waits: Mapping[int, str]) -> dict[str, str]:
    kind = kind_of(event.f)
    starts = kind is not None and event.f in kind.starts
    bad = "bad" if starts else ""  # an end op with nothing to end is no harm
    happened = {"installed": "good", "healed": "good", "skipped": bad}.get(event.state, "")
    state = STATES.get(event.state) or ("done" if event.done is not None else "never came back")
    return {
        "time": at_time(event.asked),
        "f": event.f,
        "colour": band_colour(kind.name if kind else ""),
        "shape": f"{event.shape}, when {event.moment}" if event.moment else event.shape,
        "state": f"{state}: {event.why}" if event.why else state,
        "tone": happened,
        "proof": proof(event.proof),
        "waits": waits.get(event.asked if event.done is None else event.done, ""),
    }


def _count(name: str, value: Any) -> str:
    """A count in words; a time ("moved_ms") as people write it: "moved 3.443 s"."""
    if name.endswith("_ms") and isinstance(value, int):
        return f"{name.removesuffix('_ms')} {show(value * MS)}"
    return f"{name} {bare(value, 60)}"


def proof(counts: Mapping[str, Any]) -> str:
    """A proof in words: "dropped 214, delayed 3"; nested ones by what they belong to.

    >>> proof({"dropped": 214, "moved_ms": 3443})
    'dropped 214, moved 3.443 s'
    """
    parts = []
    for name, value in counts.items():
        if isinstance(value, Mapping):
            parts.append(f"{name}: {proof(value)}" if value else str(name))
        else:
            parts.append(_count(name, value))
    return clean(", ".join(parts))


def _facts(plan: Plan, system: SystemInfo, history: History) -> list[tuple[str, str]]:
    """The plan's settings, for the top of the page."""
    return [
        ("plan", plan.name),
        ("system", f"{system.name}, {several(plan.nodes, 'node')}"),
        *([("hosts", hosts_in_words(plan.hosts))] if plan.hosts != "local" else []),
        ("workload", plan.workload.name),
        ("faults", ", ".join(dict.fromkeys(n.name for n in plan.nemesis)) or "none"),
        ("operations", f"{len(history.calls):,}"),
        *observed_counts(observed(history.ops)),
        ("time in the run", show(history.end)),
    ]


def _files(folder: Path) -> list[tuple[str, str]]:
    """The files beside the page, as names and relative links."""
    names = ("history.jsonl", "history.edn", "results.json", "plan.yaml", "weaklink.log", MESSAGES)
    links = [(name, name) for name in names if (folder / name).exists()]
    for kind in ("log", "json", "jsonl"):
        paths = sorted(path.relative_to(folder).as_posix() for path in folder.glob(f"*/*.{kind}"))
        links += [(path, quote(path)) for path in paths]
    return links
