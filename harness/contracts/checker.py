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


def worst_verdict(verdicts: Iterable[Verdict]) -> Verdict:
    """Return the most severe verdict, or VALID if there are none.

    >>> print(worst_verdict([Verdict.VALID, Verdict.INVALID, Verdict.UNKNOWN]))
    invalid
    """
    return max(verdicts, key=_BY_SEVERITY.index, default=Verdict.VALID)


class DependencyEdge(Struct, frozen=True):
    """One operation must come before another, and why.

    Operations are named by the index of their invocation. `kind`: rt (real time), wr (reads-from),
    ww (version order), rw (overwritten); of what is no register taken, seen, order and unseen; or
    other words where a model has them.
    """

    source: int
    target: int
    kind: str
    label: str = ""


class FoldedChain(Struct, frozen=True):
    """A chain of operations that is drawn as one arrow from one operation to another: each follows
    from the one before. `ops` are those between, in order; all by the index of their invocation."""

    source: int
    target: int
    ops: tuple[int, ...]


class LinearizationStep(Struct, frozen=True):
    """One operation of an order, by the index of its invocation, with the state of the object
    before and after it in words."""

    op: int
    before: str
    after: str


class IllegalNextOp(Struct, frozen=True):
    """An operation that could come next in an order after so many of its steps (`place`), and in
    words why it cannot."""

    op: int
    why: str
    place: int


class PartialLinearization(Struct, frozen=True):
    """A partial linearization: from state `start` the operations of `steps`, one after the other,
    and then nothing more, for the reasons in `refusals`. Of these the first is the operation that
    must come next, since it is the first to return of those that are left; last are the places
    where that one had been refused before. `earlier` steps before
    `start` are left out; where `assumed` the object may have been in this state before the first.
    `whole` says that it is of all operations up to the violation, and not of the core.
    """

    start: str
    steps: tuple[LinearizationStep, ...]
    refusals: tuple[IllegalNextOp, ...]
    earlier: int = 0
    assumed: bool = False
    whole: bool = False


# In `Anomaly.starts`: stands for every value that no operation mentions.
OTHER_VALUE = "another value"


class Anomaly(Struct, frozen=True):
    """Why one part of a history is not legal: what to draw and what to say.

    `violating_op` is the invocation index of the operation that cannot be placed; `counterexample` the few operations
    that contradict one another; `window` the stretch of time (ns) worth drawing, `window_ops` the
    operations in it (both by invocation index); `edges` what forces the contradiction; `description`
    says it in words; `observations` are the indices of lines that complete nothing (a watch event, the end
    of a session) and bear on it. `violation_label` says in a few words what is wrong with the operation at
    `violating_op`; `position_labels` say of operations where in the system's own order they are ("zxid 1:35");
    `notes` are lines to be read beside the picture, such as entries of the log. The picture goes on
    `plot_until` then, where something that came after the core bears on it. `headline` is the picture's
    title: what happened to the user's data, in a few words.

    `kind` is the kind of violation, as the algorithm that found it calls it. `verified` says
    whether the core was judged once more, alone, and found to contradict itself (None: nobody
    did): with its chains (`folded_chains`), with operations that may as well not have happened
    (`optional_ops`; without `start_states`, their answers do not matter), and from any of the states that
    the core may begin in (`start_states`, in words; empty: from the very beginning). `omitted_op_count` is how many
    operations belong to the contradiction besides `counterexample`, where they are too many to list.
    `partial_linearizations` are the longest partial orders of the core, each with why it stops.
    """

    description: str
    violating_op: int
    counterexample: tuple[int, ...]
    window_ops: tuple[int, ...]
    window: tuple[Nanos, Nanos]
    edges: tuple[DependencyEdge, ...] = ()
    key: Any = None
    observations: tuple[int, ...] = ()
    violation_label: str = ""
    position_labels: tuple[tuple[int, str], ...] = ()
    notes: tuple[str, ...] = ()
    kind: str = ""
    verified: bool | None = None
    folded_chains: tuple[FoldedChain, ...] = ()
    optional_ops: tuple[int, ...] = ()
    start_states: tuple[str, ...] = ()
    partial_linearizations: tuple[PartialLinearization, ...] = ()
    omitted_op_count: int = 0
    plot_until: Nanos | None = None
    similar_ops: tuple[int, ...] = ()  # others of the core of which `name` is true as well
    headline: str = ""
    finding: Finding | None = None

    @property
    def graph(self) -> nx.DiGraph[int]:
        """What forces the contradiction: nodes are operations of the core, edges carry `kind` and
        `label`. The contradiction is a cycle where one is known."""
        import networkx as nx

        graph: nx.DiGraph[int] = nx.DiGraph()
        graph.add_nodes_from(self.counterexample)
        for edge in self.edges:
            graph.add_edge(edge.source, edge.target, kind=edge.kind, label=edge.label)
        return graph


class LogExcerpt(Struct, frozen=True):
    """Node output that shows a bug: a summary (`sentence`), and `lines` to display verbatim."""

    sentence: str
    node: str
    time: Nanos
    lines: tuple[str, ...] = ()


def format_log_excerpts(excerpts: Sequence[LogExcerpt], cause: str | None) -> list[str]:
    """The lines that show these quotes below a cause, which may be the sentence of one."""
    return [
        line
        for excerpt in excerpts
        for line in (*[f"also: {excerpt.sentence}"] * (excerpt.sentence != cause), *excerpt.lines)
    ]


class CheckResult(Struct, frozen=True):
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
    quotes: tuple[LogExcerpt, ...] = ()
    findings: tuple[Finding, ...] = ()

    def __post_init__(self) -> None:
        if type(self.verdict) is not Verdict:
            force_setattr(self, "verdict", Verdict(self.verdict))

    def has_code(self, *codes: str) -> bool:
        """Return whether any finding has one of these codes."""
        return any(finding.code in codes for finding in self.findings)

    @classmethod
    def invalid(cls, finding: Finding, data: dict[str, Any] | None = None) -> CheckResult:
        """Create an invalid result whose cause is the finding's message."""
        return cls(Verdict.INVALID, finding.message, data or {}, findings=(finding,))

    @classmethod
    def unknown(cls, finding: Finding, data: dict[str, Any] | None = None) -> CheckResult:
        """Create an unknown result whose cause is the finding's message."""
        return cls(Verdict.UNKNOWN, finding.message, data or {}, findings=(finding,))


class CheckBudget(Protocol):
    """What a check may use; made at the edge, since checkers see no clock."""

    def exceeded_limit(self) -> Finding | None:
        """Return the limit that was reached, or None. Cheap to call."""
        ...


class Checker(Protocol):
    """Judges a history; pure: it draws and writes nothing."""

    name: str

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """The verdict; never raises for what a history may contain."""
        ...


class ViolationAlarm(Struct, frozen=True):
    """A violation seen while a history is recorded: the time of the completion that shows it, and
    a sentence."""

    time: Nanos
    description: str


class OnlineChecker(Protocol):
    """Judges a history while it is recorded, for a run that is to end at an alarm. `feed` it every
    line; `alarm` is there once the history is invalid, whatever comes."""

    alarm: ViolationAlarm | None

    def feed(self, op: Op) -> None:
        """Take the next line of the history."""
        ...

    def close(self) -> None:
        """Judge what is left: no more lines come."""
        ...
