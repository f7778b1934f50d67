"""The proof of a violation, and what is derived from its vertices and edges."""

import networkx as nx

from weaklink.checker.proof.exhibits import ClientPeriod, QuotedLogEntry
from weaklink.checker.proof.proof import (
    CONFLICT,
    Blame,
    Citation,
    Proof,
    ProofEdge,
    ProofVertex,
    make_vertices,
)

STALE_READ = Proof(
    make_vertices([2, 0], culprit=4),
    (ProofEdge.between(2, 4, "rt"), ProofEdge.between(4, 2, "rw", evidence=[0])),
)


def test_operations_get_letters_in_the_order_of_the_history() -> None:
    assert STALE_READ.names == {0: "A", 2: "B", 4: "C"}
    assert (STALE_READ.culprit, STALE_READ.blamed, STALE_READ.events) == (4, (4,), ())


def test_wrong_event_is_blamed_instead_of_the_operation_that_led_to_it() -> None:
    proof = Proof((*make_vertices([0], culprit=2), ProofVertex(1, blame=Blame.CULPRIT)))
    assert (proof.ops, proof.events, proof.culprit, proof.blamed) == ((0, 2), (1,), 2, (1,))


def test_graph_has_every_vertex_and_the_cycle() -> None:
    graph = STALE_READ.graph
    assert tuple(vertex for _, vertex in graph.nodes(data="vertex")) == STALE_READ.vertices
    cycle = tuple(graph.edges[edge]["edge"] for edge in nx.find_cycle(graph, 2))
    assert cycle == STALE_READ.cycle == STALE_READ.edges


def test_contradiction_of_two_micro_operations_is_no_cycle() -> None:
    edge = ProofEdge(Citation(0, position=1), Citation(2, position=0), CONFLICT)
    proof = Proof(make_vertices([0], culprit=2), (edge,))
    assert proof.cites_micro_ops and proof.cycle == ()
    assert not STALE_READ.cites_micro_ops


def test_evidence_includes_what_the_premises_cite() -> None:
    cycle = (
        ProofEdge(Citation(0), Citation(2), "ww", premises=(2,)),
        ProofEdge.between(2, 0, "rt"),
    )
    premises = (
        ProofEdge(Citation(0), Citation(4), "wr", premises=(3,), is_premise=True),
        ProofEdge(Citation(6), Citation(4), "rt", is_premise=True),
    )
    proof = Proof(make_vertices([0, 4, 6], culprit=2), (*cycle, *premises))
    assert proof.cycle == cycle
    assert [proof.list_evidence(edge) for edge in cycle] == [[4, 6], []]


def test_text_quotes_log_entries_before_the_notes() -> None:
    pause = ClientPeriod(1, 0, 5, "paused")
    proof = Proof((), notes=("Why.",), exhibits=(pause, QuotedLogEntry("entry 3", "noop", "n1")))
    assert proof.list_exhibits(ClientPeriod) == (pause,)
    assert proof.explanation == ("The log of n1 at entry 3: noop", "Why.")
