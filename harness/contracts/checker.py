"""A result: what a checker says of a history, and why."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import TYPE_CHECKING, Any, Protocol

from msgspec import Struct
from msgspec.structs import force_setattr

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.findings import Finding
from weaklink.harness.history.op import Op

if TYPE_CHECKING:
    import networkx as nx

    from weaklink.harness.history.history import History


class Verdict(StrEnum):
    """The conclusion of a checker, in order of increasing severity."""

    VALID = "valid"
    UNKNOWN = "unknown"
    INVALID = "invalid"


_BY_SEVERITY = tuple(Verdict)


def worst(verdicts: Iterable[Verdict]) -> Verdict:
    """Return the most severe verdict, or VALID if there are none.

    >>> print(worst([Verdict.VALID, Verdict.INVALID, Verdict.UNKNOWN]))
    invalid
    """
    return max(verdicts, key=_BY_SEVERITY.index, default=Verdict.VALID)


class Edge(Struct, frozen=True):
    """One operation must come before another, and why.

    Operations are named by the index of their invocation. `kind`: rt (real time), wr (reads-from),
    ww (version order), rw (overwritten); of what is no register taken, seen, order and unseen; or
    other words where a model has them.
    """

    source: int
    target: int
    kind: str
    label: str = ""


class Fold(Struct, frozen=True):
    """A chain of operations that is drawn as one arrow from one operation to another: each follows
    from the one before. `ops` are those between, in order; all by the index of their invocation."""

    source: int
    target: int
    ops: tuple[int, ...]


class Step(Struct, frozen=True):
    """One operation of an order, by the index of its invocation, with the state of the object
    before and after it in words."""

    op: int
    before: str
    after: str


class Refusal(Struct, frozen=True):
    """An operation that could come next in an order after so many of its steps (`place`), and in
    words why it cannot."""

    op: int
    why: str
    place: int


class Attempt(Struct, frozen=True):
    """A partial linearization: from state `start` the operations of `steps`, one after the other,
    and then nothing more, for the reasons in `refusals`. Of these the first is the operation that
    must come next, since it is the first to return of those that are left; last are the places
    where that one had been refused before. `earlier` steps before
    `start` are left out; where `assumed` the object may have been in this state before the first.
    `whole` says that it is of all operations up to the violation, and not of the core.
    """

    start: str
    steps: tuple[Step, ...]
    refusals: tuple[Refusal, ...]
    earlier: int = 0
    assumed: bool = False
    whole: bool = False


# In `Anomaly.starts`: stands for every value that no operation mentions.
OTHER_VALUE = "another value"


class Anomaly(Struct, frozen=True):
    """Why one part of a history is not legal: what to draw and what to say.

    `at` is the invocation index of the operation that cannot be placed; `core` the few operations
    that contradict one another; `window` the stretch of time (ns) worth drawing, `ops` the
    operations in it (both by invocation index); `edges` what forces the contradiction; `sentence`
    says it in words; `seen` are the indices of lines that complete nothing (a watch event, the end
    of a session) and bear on it. `name` says in a few words what is wrong with the operation at
    `at`; `places` say of operations where in the system's own order they are ("zxid 1:35");
    `notes` are lines to be read beside the picture, such as entries of the log. The picture goes on
    `until` then, where something that came after the core bears on it. `headline` is the picture's
    title: what happened to the user's data, in a few words.

    `kind` is the kind of violation, as the algorithm that found it calls it. `verified` says
    whether the core was judged once more, alone, and found to contradict itself (None: nobody
    did): with its chains (`folded`), with operations that may as well not have happened
    (`forgotten`; without `starts`, their answers do not matter), and from any of the states that
    the core may begin in (`starts`, in words; empty: from the very beginning). `more` is how many
    operations belong to the contradiction besides `core`, where they are too many to list.
    `attempts` are the longest partial orders of the core, each with why it stops.
    """

    sentence: str
    at: int
    core: tuple[int, ...]
    ops: tuple[int, ...]
    window: tuple[Nanos, Nanos]
    edges: tuple[Edge, ...] = ()
    key: Any = None
    seen: tuple[int, ...] = ()
    name: str = ""
    places: tuple[tuple[int, str], ...] = ()
    notes: tuple[str, ...] = ()
    kind: str = ""
    verified: bool | None = None
    folded: tuple[Fold, ...] = ()
    forgotten: tuple[int, ...] = ()
    starts: tuple[str, ...] = ()
    attempts: tuple[Attempt, ...] = ()
    more: int = 0
    until: Nanos | None = None
    alike: tuple[int, ...] = ()  # others of the core of which `name` is true as well
    headline: str = ""
    finding: Finding | None = None

    @property
    def graph(self) -> nx.DiGraph[int]:
        """What forces the contradiction: nodes are operations of the core, edges carry `kind` and
        `label`. The contradiction is a cycle where one is known."""
        import networkx as nx

        graph: nx.DiGraph[int] = nx.DiGraph()
        graph.add_nodes_from(self.core)
        for edge in self.edges:
            graph.add_edge(edge.source, edge.target, kind=edge.kind, label=edge.label)
        return graph


class Quote(Struct, frozen=True):
    """Node output that shows a bug: a summary (`sentence`), and `lines` to display verbatim."""

    sentence: str
    node: str
    time: Nanos
    lines: tuple[str, ...] = ()


def quoted(quotes: Sequence[Quote], cause: str | None) -> list[str]:
    """The lines that show these quotes below a cause, which may be the sentence of one."""
    return [
        line
        for quote in quotes
        for line in (*[f"also: {quote.sentence}"] * (quote.sentence != cause), *quote.lines)
    ]


class Result(Struct, frozen=True):
    """The verdict of a checker, with its reasons.

    Use `Result.invalid` and `Result.unknown` to create a result from a finding. A user-defined
    checker may instead pass only a verdict and a cause, as in `Result("invalid", "n2 is silent")`.

    Attributes:
        verdict: The verdict. A string is converted; an unrecognized one raises ValueError.
        cause: The full explanation, for people. None if the verdict is valid.
        data: JSON-compatible statistics.
        anomalies: The counterexamples to draw.
        headline: A one-sentence summary of a violation. Defaults to the headline of the first
            anomaly, or else to the beginning of the cause.
        quotes: The node output that shows the violation, if any.
        findings: The machine-readable reasons for the verdict, most important first.
    """

    verdict: Verdict
    cause: str | None = None
    data: dict[str, Any] = {}
    anomalies: tuple[Anomaly, ...] = ()
    headline: str = ""
    quotes: tuple[Quote, ...] = ()
    findings: tuple[Finding, ...] = ()

    def __post_init__(self) -> None:
        if type(self.verdict) is not Verdict:
            force_setattr(self, "verdict", Verdict(self.verdict))

    def has_code(self, *codes: str) -> bool:
        """Return whether any finding has one of these codes."""
        return any(finding.code in codes for finding in self.findings)

    @classmethod
    def invalid(cls, finding: Finding, data: dict[str, Any] | None = None) -> Result:
        """Create an invalid result whose cause is the finding's message."""
        return cls(Verdict.INVALID, finding.message, data or {}, findings=(finding,))

    @classmethod
    def unknown(cls, finding: Finding, data: dict[str, Any] | None = None) -> Result:
        """Create an unknown result whose cause is the finding's message."""
        return cls(Verdict.UNKNOWN, finding.message, data or {}, findings=(finding,))


class Budget(Protocol):
    """What a check may use; made at the edge, since checkers see no clock."""

    def expired(self) -> Finding | None:
        """Return the limit that was reached, or None. Cheap to call."""
        ...


class Checker(Protocol):
    """Judges a history; pure: it draws and writes nothing."""

    name: str

    def check(self, history: History, budget: Budget) -> Result:
        """The verdict; never raises for what a history may contain."""
        ...


class Alarm(Struct, frozen=True):
    """A violation seen while a history is recorded: the time of the completion that shows it, and
    a sentence."""

    time: Nanos
    sentence: str


class Online(Protocol):
    """Judges a history while it is recorded, for a run that is to end at an alarm. `feed` it every
    line; `alarm` is there once the history is invalid, whatever comes."""

    alarm: Alarm | None

    def feed(self, op: Op) -> None:
        """Take the next line of the history."""
        ...

    def close(self) -> None:
        """Judge what is left: no more lines come."""
        ...
