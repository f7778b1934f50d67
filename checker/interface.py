"""The checker interface, and the verdicts and counterexamples that checkers return."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Generator, Iterable, Sequence
from enum import StrEnum
from string import ascii_uppercase
from typing import TYPE_CHECKING, Any, Protocol

from msgspec import Struct
from msgspec.structs import force_setattr, replace

from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import Gap, mark_accepted
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.op import Op

if TYPE_CHECKING:
    import networkx as nx

    from weaklink.harness.history.history import History


class Verdict(StrEnum):
    """The conclusion of a checker, in order of increasing severity.

    Attributes:
        VALID: The history satisfies the checked property.
        UNKNOWN: The checker could not decide, for example because it reached a time limit.
        INVALID: The history violates the property.
    """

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
    """One arrow of a proof: one operation must precede another.

    The claim follows from the two operations and `evidence` alone. An operation is identified by
    the index of its invocation, and an event in `Anomaly.observations` by its own index.

    Attributes:
        source: The earlier operation.
        target: The later operation.
        kind: The kind of order: "rt" (real time), "process" (session order), "wr" (reads-from),
            "ww" (version order), "rw" (anti-dependency), or another key of `EDGE_KINDS`.
        label: The reason, in whole sentences. It may use the letters of `name_operations`.
        evidence: The other operations that force this order, if it is inferred.
    """

    source: int
    target: int
    kind: str
    label: str = ""
    evidence: tuple[int, ...] = ()


def name_operations(indices: Iterable[int]) -> dict[int, str]:
    """Return the letter by which a proof refers to each operation of a counterexample.

    >>> name_operations([40, 7, 12])
    {7: 'A', 12: 'B', 40: 'C'}
    """
    names = {}
    for number, index in enumerate(sorted(set(indices))):
        repetition, letter = divmod(number, len(ascii_uppercase))
        names[index] = ascii_uppercase[letter] + str(repetition or "")
    return names


class ClientPeriod(Struct, frozen=True):
    """A period in the life of a client that explains an anomaly, such as a pause.

    Attributes:
        process: The client's process.
        start: The start, in nanoseconds.
        end: The end, in nanoseconds.
        label: What happened, such as "paused for 3.6 s".
        is_pause: Whether the workload paused the client. Otherwise, the period is a symptom.
    """

    process: int
    start: Nanos
    end: Nanos
    label: str
    is_pause: bool = False


class QuotedLogEntry(Struct, frozen=True):
    """An entry of the servers' log on which a proof rests.

    Attributes:
        place: Where it is in the log, such as "entry 35, zxid 1:35".
        text: What it says, such as "setData /a 5".
        node: The server that holds it, or "" if it is from the log on which the servers agree.
    """

    place: str
    text: str
    node: str = ""

    @property
    def log_name(self) -> str:
        """The name of its log, such as "log of n1"."""
        return f"log of {self.node}" if self.node else "log"


class MicroOpCitation(Struct, frozen=True):
    """The part of a transaction that a proof refers to.

    Attributes:
        op: The invocation index of the transaction.
        position: The index of one of its micro-operations, or None for the whole transaction.
        elements: For a read of a list, the indices of the elements that the proof needs.
    """

    op: int
    position: int | None = None
    elements: tuple[int, ...] = ()


CONFLICT = "conflict"  # The kind of a statement that two micro-operations contradict each other.


class ProofStatement(Struct, frozen=True):
    """One step in the proof of a transaction anomaly.

    Attributes:
        text: One sentence without a period, which uses the names in `Anomaly.op_names`.
        kind: The edge from `source` to `target`: "wr", "ww", "rw", "rt", "process" or CONFLICT.
            It is "" if there is no edge, because the statement cites only a read.
        source: The start of the edge. That of "rt" and "process" is a whole transaction.
        target: The end of the edge.
        evidence: Other micro-operations that the sentence refers to.
        premises: The indices in `Anomaly.proof` of the statements from which this one follows.
        is_premise: Whether the statement only supports others, and is not part of the cycle.
        is_supposed: Whether a premise holds only under an assumption that the proof refutes.
    """

    text: str
    kind: str
    source: MicroOpCitation
    target: MicroOpCitation
    evidence: tuple[MicroOpCitation, ...] = ()
    premises: tuple[int, ...] = ()
    is_premise: bool = False
    is_supposed: bool = False

    @property
    def citations(self) -> tuple[MicroOpCitation, ...]:
        """Everything that the statement refers to."""
        return (self.source, self.target, *self.evidence)


class LinearizationStep(Struct, frozen=True):
    """One step of a linearization.

    Attributes:
        op: The invocation index of the operation.
        before: A description of the model's state before the operation.
        after: A description of the state after it.
    """

    op: int
    before: str
    after: str


class IllegalNextOp(Struct, frozen=True):
    """An operation that real time allows next in a linearization, but the model rejects.

    Attributes:
        op: The invocation index of the operation.
        reason: The reason why the model rejects it.
        position: The number of linearization steps that precede it.
    """

    op: int
    reason: str
    position: int


class PartialLinearization(Struct, frozen=True):
    """A legal sequence of operations that cannot be extended.

    Attributes:
        start: A description of the state before the first step.
        steps: The linearized operations, in order.
        illegal_next_ops: The operations that cannot follow. The first is the remaining operation
            that returns earliest, which must therefore be linearized next. The last entries are
            the earlier positions at which that operation was also rejected.
        omitted_steps: The number of steps before `start` that are omitted.
        assumed: Whether `start` is only one of the states that the object may have been in.
        covers_full_prefix: Whether this covers all operations up to the violation, instead of only
            the minimal counterexample.
    """

    start: str
    steps: tuple[LinearizationStep, ...]
    illegal_next_ops: tuple[IllegalNextOp, ...]
    omitted_steps: int = 0
    assumed: bool = False
    covers_full_prefix: bool = False


# In `Anomaly.start_states`, this represents every value that no operation mentions.
OTHER_VALUE = "another value"


class Anomaly(Struct, frozen=True):
    """A counterexample, with the information needed to explain and plot it.

    Operations are identified by the index of their invocation.

    Attributes:
        description: The full explanation.
        violating_op: The operation that cannot be linearized. None if only events or log entries
            are wrong, and no operation leads up to them.
        counterexample: A small set of operations that contradict each other.
        window: The start and end of the interval to plot, in nanoseconds.
        edges: One cycle of orders, in sequence, or nothing if no cycle proves the violation. Each
            operation of `counterexample` is on the cycle, or is the evidence of one of its edges.
        key: The affected key, or None.
        observations: The indices of relevant events that complete no operation, such as watch
            events and session expirations.
        violation_label: A short phrase that says what is wrong with `violating_op`.
        position_labels: Pairs of an operation and its position in the system's own order, such as
            "zxid 1:35".
        notes: Sentences to show next to the plot.
        kind: The kind of violation, as named by the algorithm that found it.
        verified: Whether a separate check of the counterexample confirmed the contradiction. None
            if there was no such check. It includes `optional_ops`, and starts from each of
            `start_states`.
        optional_ops: Operations that may or may not have taken effect in that check. Without
            `start_states`, their results are ignored.
        start_states: Descriptions of the states in which the counterexample may start. Empty if it
            starts in the initial state.
        partial_linearizations: The longest legal orders of the counterexample's operations.
        omitted_op_count: The number of further operations in the contradiction, if there are too
            many to list.
        plot_until: A later end time for the plot, if events after the counterexample are relevant.
        similar_ops: Other operations of the counterexample to which `violation_label` applies.
        headline: The title of the plot: a short statement of what happened to the user's data.
        finding: The machine-readable form of the violation.
        op_names: Pairs of a transaction and its name in `description` and `proof`, such as "T1".
        proof: For a transaction anomaly, the steps of its cycle in order, and then their premises.
            An anomalous read has a single statement.
        minimal_proof: The counterexample that first proved the violation, if this one was chosen
            instead because it is easier to read. A note then says why no omitted operation could
            help, if the violation is about order.
        client_periods: The periods that explain the violation, and that are not faults.
        violating_event: The watch event that is wrong, if `violating_op` only leads up to it.
        fault_context: The part of `description` that names faults and elections.
        log_entries: The entries of the servers' logs that the proof needs, in the logs' order.
    """

    description: str
    violating_op: int | None
    counterexample: tuple[int, ...]
    window: tuple[Nanos, Nanos]
    edges: tuple[DependencyEdge, ...] = ()
    key: Any = None
    observations: tuple[int, ...] = ()
    violation_label: str = ""
    position_labels: tuple[tuple[int, str], ...] = ()
    notes: tuple[str, ...] = ()
    kind: str = ""
    verified: bool | None = None
    optional_ops: tuple[int, ...] = ()
    start_states: tuple[str, ...] = ()
    partial_linearizations: tuple[PartialLinearization, ...] = ()
    omitted_op_count: int = 0
    plot_until: Nanos | None = None
    similar_ops: tuple[int, ...] = ()
    headline: str = ""
    finding: Finding | None = None
    op_names: tuple[tuple[int, str], ...] = ()
    proof: tuple[ProofStatement, ...] = ()
    minimal_proof: Anomaly | None = None
    client_periods: tuple[ClientPeriod, ...] = ()
    violating_event: int | None = None
    fault_context: str = ""
    log_entries: tuple[QuotedLogEntry, ...] = ()

    @property
    def involved_ops(self) -> set[int]:
        """The operations of `counterexample`, and `violating_op`."""
        if self.violating_op is None:
            return set(self.counterexample)
        return {*self.counterexample, self.violating_op}

    @property
    def explanation(self) -> tuple[str, ...]:
        """The log entries and the notes as lines of text, for reports that cannot draw a log."""
        quotes = (
            f"The {entry.log_name} at {entry.place}: {entry.text}" for entry in self.log_entries
        )
        return (*quotes, *self.notes)

    @property
    def graph(self) -> nx.DiGraph[int]:
        """The dependency graph of the counterexample's operations.

        Edges have the attributes `kind` and `label`. If the contradiction is known to be a cycle,
        the graph contains it.
        """
        import networkx as nx

        graph: nx.DiGraph[int] = nx.DiGraph()
        graph.add_nodes_from(self.counterexample)
        for edge in self.edges:
            graph.add_edge(edge.source, edge.target, kind=edge.kind, label=edge.label)
        return graph


class LogExcerpt(Struct, frozen=True):
    """Node output that shows a bug.

    Attributes:
        sentence: A one-sentence summary.
        node: The node that wrote the output.
        time: The time of the output, in nanoseconds since the start of the run.
        lines: The lines to display verbatim.
    """

    sentence: str
    node: str
    time: Nanos
    lines: tuple[str, ...] = ()


def format_log_excerpts(excerpts: Sequence[LogExcerpt], cause: str | None) -> list[str]:
    """Return the lines that display excerpts from node logs.

    Each excerpt is shown as a summary sentence followed by its log lines. `cause` is an explanation
    that the caller has already shown. A summary that equals `cause` is not repeated.
    """
    lines = []
    for excerpt in excerpts:
        if excerpt.sentence != cause:
            lines.append(f"also: {excerpt.sentence}")
        lines += excerpt.lines
    return lines


class Detail(StrEnum):
    """A part of a result that is computed after the verdict, and that a limit may cut short.

    Attributes:
        COUNTEREXAMPLE: The anomalies, and the findings that classify them. Until they are known,
            the result has a generic finding.
        MINIMIZATION: The rest of the search for a small counterexample.
        PARTIAL_LINEARIZATIONS: The longest legal orders of each counterexample.
        CONSISTENCY_LEVELS: The verdicts for levels other than the requested one.
        LINEARIZATION: The order of operations that shows that a history is valid.
    """

    COUNTEREXAMPLE = "counterexample"
    MINIMIZATION = "minimization"
    PARTIAL_LINEARIZATIONS = "partial-linearizations"
    CONSISTENCY_LEVELS = "consistency-levels"
    LINEARIZATION = "linearization"


class CheckResult(Struct, frozen=True):
    """The verdict of a checker, with its reasons.

    Use `CheckResult.invalid` and `CheckResult.unknown` to create a result from a finding. A
    user-defined checker may instead pass only a verdict and a cause, as in `CheckResult("invalid",
    "n2 is silent")`.

    Attributes:
        verdict: The verdict. A string is converted; an unrecognized one raises ValueError.
        message: The full explanation, for people. None if the verdict is valid.
        data: JSON-compatible statistics.
        anomalies: The counterexamples to plot.
        summary: A one-sentence summary of a violation. Defaults to the headline of the first
            anomaly, or else to the beginning of the cause.
        log_excerpts: The node output that shows the violation, if any.
        findings: The machine-readable reasons for the verdict, most important first.
        omitted: The details that are missing or incomplete. They do not affect the verdict.
        omitted_because: The limit or error that prevented them, or None if they were not attempted.
        gaps: What the checker should have checked, but could not. The verdict covers the rest.
    """

    verdict: Verdict
    message: str | None = None
    data: dict[str, Any] = {}
    anomalies: tuple[Anomaly, ...] = ()
    summary: str = ""
    log_excerpts: tuple[LogExcerpt, ...] = ()
    findings: tuple[Finding, ...] = ()
    omitted: tuple[Detail, ...] = ()
    omitted_because: Finding | None = None
    gaps: tuple[Gap, ...] = ()

    def __post_init__(self) -> None:
        """Convert a verdict that was given as a string to a `Verdict`."""
        if type(self.verdict) is not Verdict:
            force_setattr(self, "verdict", Verdict(self.verdict))

    def has_code(self, *codes: str) -> bool:
        """Return whether any finding has one of the given codes.

        Args:
            *codes: Finding codes, such as "not-linearizable".
        """
        return any(finding.code in codes for finding in self.findings)

    @classmethod
    def invalid(cls, finding: Finding, data: dict[str, Any] | None = None) -> CheckResult:
        """Create a result with the verdict `invalid`.

        Args:
            finding: The violation. Its message becomes the result's cause.
            data: JSON-compatible statistics.
        """
        return cls(Verdict.INVALID, finding.message, data or {}, findings=(finding,))

    @classmethod
    def unknown(cls, finding: Finding, data: dict[str, Any] | None = None) -> CheckResult:
        """Create a result with the verdict `unknown`.

        Args:
            finding: The reason why there is no verdict. Its message becomes the result's cause.
            data: JSON-compatible statistics.
        """
        return cls(Verdict.UNKNOWN, finding.message, data or {}, findings=(finding,))


def apply_gaps(result: CheckResult, accepted: Collection[str]) -> CheckResult:
    """Return `result`, made unknown if it has no violation, but a gap that is not `accepted`."""
    result = replace(result, gaps=mark_accepted(result.gaps, accepted))
    findings = tuple(gap.to_finding() for gap in result.gaps if not gap.is_accepted)
    if result.verdict == Verdict.INVALID or not findings:
        return result
    if result.verdict == Verdict.UNKNOWN:
        return replace(result, findings=(*result.findings, *findings))
    return replace(result, verdict=Verdict.UNKNOWN, message=findings[0].message, findings=findings)


class CheckBudget(Protocol):
    """The time and memory limits of a check.

    The caller provides the budget, because checkers do not read a clock.
    """

    def exceeded_limit(self) -> Finding | None:
        """Return a finding that names the exceeded time or memory limit, or None. Cheap to call."""
        ...


class Checker(Protocol):
    """Checks a history against a property, without performing any I/O.

    Attributes:
        name: The name shown in results.
    """

    name: str

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check a history. Must not raise an exception, whatever the history contains.

        Args:
            history: The recorded history.
            budget: The resource limits. A long check should poll it, and return `unknown` once a
                limit is exceeded.

        Returns:
            The verdict, with its reasons.
        """
        ...


CheckStages = Generator[CheckResult, None, None]


class StagedChecker(ABC):
    """The base class of checkers that report their verdict before they explain it."""

    @abstractmethod
    def check_in_stages(self, history: History, budget: CheckBudget) -> CheckStages:
        """Yield a result as soon as the verdict is known, and then ever more detailed results.

        All results have the same verdict, and each lists what it still lacks in `omitted`. The
        findings do not change once `Detail.COUNTEREXAMPLE` is no longer listed.
        """

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check a history, and explain the verdict.

        Args:
            history: The history to check.
            budget: The time and memory limits.

        Returns:
            The most detailed result that the budget allows.
        """
        *_, result = self.check_in_stages(history, budget)
        return result


def iter_check_stages(checker: Checker, history: History, budget: CheckBudget) -> CheckStages:
    """Yield the stages of a StagedChecker, or the only result of any other checker."""
    # The stages would bypass the `check` method of a subclass that overrides it.
    check = getattr(type(checker), "check", None)
    if isinstance(checker, StagedChecker) and check is StagedChecker.check:
        yield from checker.check_in_stages(history, budget)
    else:
        yield checker.check(history, budget)


class ViolationAlarm(Struct, frozen=True):
    """A violation that was detected while the history was being recorded.

    Attributes:
        time: The time of the completion that revealed it, in nanoseconds.
        description: A one-sentence explanation.
    """

    time: Nanos
    description: str


class OnlineChecker(Protocol):
    """Checks a history as it is recorded, so that a run can stop at the first violation.

    Attributes:
        alarm: The violation, once no future event can make the history valid. None until then.
    """

    alarm: ViolationAlarm | None

    def feed(self, op: Op) -> None:
        """Process the next event of the history.

        Args:
            op: The event. Every event must be passed, in order.
        """
        ...

    def close(self) -> None:
        """Check the remaining events at the end of the history."""
        ...
