"""The proof of a violation: a small graph of operations, in the same form for every checker.

Its vertices are the operations and events that the proof needs. Each edge says why one of them must
precede another, so a cycle is a contradiction. A proof without a cycle argues in its notes.

An operation is identified by the index of its invocation in the history, and an event by its own.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from enum import Enum
from string import ascii_uppercase
from typing import TYPE_CHECKING, TypeVar

from msgspec import Struct

from weaklink.checker.proof.exhibits import Exhibit, QuotedLogEntry

if TYPE_CHECKING:
    import networkx as nx

CONFLICT = "conflict"  # The kind of an edge between two micro-operations that contradict.
# In `Proof.start_states`, this represents every value that no operation mentions.
OTHER_VALUE = "another value"

_ExhibitT = TypeVar("_ExhibitT", bound=Exhibit)


class Blame(Enum):
    """Whether a proof shows that an operation or an event is wrong.

    Attributes:
        NONE: It is only part of the argument.
        CULPRIT: It is the wrong one. If an event is, an operation may be the culprit too, because
            it leads up to that event.
        SIMILAR: It is wrong in the same way as the culprit.
    """

    NONE = "none"
    CULPRIT = "culprit"
    SIMILAR = "similar"


class ProofVertex(Struct, frozen=True):
    """An operation of a proof, or an event such as a watch event or a session's expiry.

    Attributes:
        index: Its index in the history.
        name: What the proof's sentences call an operation, such as "A" or "T1". An event has none.
        blame: Whether it is wrong.
        position: Its place in the system's own order, such as "zxid 1:35", if that matters.
        is_optional: Whether the operation need not have taken effect. Unless the proof has
            `start_states`, its result does not matter either.
    """

    index: int
    name: str = ""
    blame: Blame = Blame.NONE
    position: str = ""
    is_optional: bool = False

    @property
    def is_event(self) -> bool:
        """Whether this is an event that completes no operation."""
        return not self.name


class Citation(Struct, frozen=True):
    """A reference to a vertex, or to a part of a transaction.

    Attributes:
        op: The index of the vertex.
        position: The index of one of a transaction's micro-operations, or None for the whole.
        elements: For a read of a list, the indices of the elements that the proof needs.
    """

    op: int
    position: int | None = None
    elements: tuple[int, ...] = ()


class ProofEdge(Struct, frozen=True):
    """One step of a proof: `source` must precede `target`.

    Attributes:
        source: The earlier operation or event.
        target: The later one.
        kind: The kind of order: "rt" (real time), "process" (session order), "wr" (reads-from),
            "ww" (version order), "rw" (anti-dependency), or another key of `EDGE_KINDS`. A read of
            a transaction that is wrong in any order has CONFLICT, or "" if it is all that is cited.
        reason: Why, with the names of the vertices. That about transactions is one clause, to which
            the report adds its premises. Any other is in whole sentences.
        evidence: What else the reason refers to.
        premises: The indices in `Proof.edges` of the edges from which this one follows.
        is_premise: Whether the edge only supports others, and is not part of the cycle.
        is_supposed: Whether a premise holds only under an assumption that the proof refutes.
    """

    source: Citation
    target: Citation
    kind: str
    reason: str = ""
    evidence: tuple[Citation, ...] = ()
    premises: tuple[int, ...] = ()
    is_premise: bool = False
    is_supposed: bool = False

    @classmethod
    def between(
        cls, source: int, target: int, kind: str, reason: str = "", evidence: Iterable[int] = ()
    ) -> ProofEdge:
        """Create an edge that cites whole operations or events, given their indices."""
        return cls(Citation(source), Citation(target), kind, reason, tuple(map(Citation, evidence)))

    @property
    def citations(self) -> tuple[Citation, ...]:
        """Everything that the edge itself refers to."""
        return (self.source, self.target, *self.evidence)


class Proof(Struct, frozen=True):
    """A few operations that contradict each other, and the reason why.

    Attributes:
        vertices: The operations, in the order of their names, and then the events.
        edges: The edges of one cycle in sequence, and then their premises. If there is a cycle,
            each operation is on it, or is the evidence of one of its edges.
        notes: What else the proof states. Without edges, this is the whole argument.
        exhibits: What to show besides operations and events.
        label: A short phrase that says what is wrong with the culprit, such as "lost update".
        verified: Whether a separate check of the operations confirmed the contradiction, from each
            of `start_states`. None if there was no such check.
        start_states: Descriptions of the states in which the operations may start. Empty if they
            start in the initial state.
        omitted_op_count: The number of further operations, if there are too many to list.
    """

    vertices: tuple[ProofVertex, ...]
    edges: tuple[ProofEdge, ...] = ()
    notes: tuple[str, ...] = ()
    exhibits: tuple[Exhibit, ...] = ()
    label: str = ""
    verified: bool | None = None
    start_states: tuple[str, ...] = ()
    omitted_op_count: int = 0

    @property
    def ops(self) -> tuple[int, ...]:
        """The indices of the operations."""
        return tuple(vertex.index for vertex in self.vertices if not vertex.is_event)

    @property
    def events(self) -> tuple[int, ...]:
        """The indices of the events."""
        return tuple(vertex.index for vertex in self.vertices if vertex.is_event)

    @property
    def names(self) -> dict[int, str]:
        """The name of each operation, by index."""
        return {vertex.index: vertex.name for vertex in self.vertices if not vertex.is_event}

    @property
    def positions(self) -> dict[int, str]:
        """The position of each vertex that has one, by index."""
        return {vertex.index: vertex.position for vertex in self.vertices if vertex.position}

    @property
    def optional_ops(self) -> tuple[int, ...]:
        """The indices of the operations that need not have taken effect."""
        return tuple(vertex.index for vertex in self.vertices if vertex.is_optional)

    @property
    def culprit(self) -> int | None:
        """The offending operation. None if only events or log entries are wrong."""
        culprits = (vertex for vertex in self.vertices if vertex.blame is Blame.CULPRIT)
        return next((vertex.index for vertex in culprits if not vertex.is_event), None)

    @property
    def blamed(self) -> tuple[int, ...]:
        """The vertices to which `label` applies: the wrong one, and then those like it."""
        culprits = [vertex.index for vertex in self.vertices if vertex.blame is Blame.CULPRIT]
        similar = [vertex.index for vertex in self.vertices if vertex.blame is Blame.SIMILAR]
        return (*culprits[-1:], *similar)  # A wrong event follows the operation that led to it.

    @property
    def cites_micro_ops(self) -> bool:
        """Whether the edges refer to the reads and writes within transactions."""
        return any(cited.position is not None for edge in self.edges for cited in edge.citations)

    @property
    def cycle(self) -> tuple[ProofEdge, ...]:
        """The edges of the cycle in sequence, or nothing if they form none."""
        edges = [e for e in self.edges if not e.is_premise and e.source.op != e.target.op]
        following = [*edges[1:], *edges[:1]]
        if all(e.target.op == after.source.op for e, after in zip(edges, following, strict=True)):
            return tuple(edges)
        return ()

    @property
    def explanation(self) -> tuple[str, ...]:
        """The log entries and the notes as lines of text, for reports that cannot draw a log."""
        entries = self.list_exhibits(QuotedLogEntry)
        quotes = (f"The {entry.log_name} at {entry.place}: {entry.text}" for entry in entries)
        return (*quotes, *self.notes)

    @property
    def graph(self) -> nx.MultiDiGraph[int]:
        """The proof as a networkx graph, whose nodes are indices in the history.

        A node has its `ProofVertex` in the attribute `vertex`. An edge has its index in `edges` as
        its key, and its `ProofEdge` in the attribute `edge`.
        """
        import networkx as nx  # This takes longer than most checks.

        graph: nx.MultiDiGraph[int] = nx.MultiDiGraph()
        for vertex in self.vertices:
            graph.add_node(vertex.index, vertex=vertex)
        for number, edge in enumerate(self.edges):
            if edge.kind:
                graph.add_edge(edge.source.op, edge.target.op, number, edge=edge)
        return graph

    def list_exhibits(self, kind: type[_ExhibitT]) -> tuple[_ExhibitT, ...]:
        """Return the exhibits of one type, in order."""
        return tuple(exhibit for exhibit in self.exhibits if isinstance(exhibit, kind))

    def list_evidence(self, edge: ProofEdge) -> list[int]:
        """Return the vertices on which an edge and all its premises rest, except its own ends."""
        supporting = [edge]
        for current in supporting:  # The loop appends the premises that it finds.
            premises = (self.edges[number] for number in current.premises)
            supporting += [premise for premise in premises if premise not in supporting]
        cited = dict.fromkeys(cited.op for other in supporting for cited in other.citations)
        return [index for index in cited if index not in (edge.source.op, edge.target.op)]


def name_operations(indices: Iterable[int]) -> dict[int, str]:
    """Return the letter by which a proof refers to each of its operations.

    >>> name_operations([40, 7, 12])
    {7: 'A', 12: 'B', 40: 'C'}
    """
    names = {}
    for number, index in enumerate(sorted(set(indices))):
        repetition, letter = divmod(number, len(ascii_uppercase))
        names[index] = ascii_uppercase[letter] + str(repetition or "")
    return names


def make_vertices(
    ops: Iterable[int], culprit: int, optional_ops: Collection[int] = ()
) -> tuple[ProofVertex, ...]:
    """Create a vertex with a letter for `culprit` and for each of `ops`."""
    vertices = []
    for index, name in name_operations((*ops, culprit)).items():
        blame = Blame.CULPRIT if index == culprit else Blame.NONE
        vertices.append(ProofVertex(index, name, blame, is_optional=index in optional_ops))
    return tuple(vertices)
