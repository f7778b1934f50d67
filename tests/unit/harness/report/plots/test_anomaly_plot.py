"""What the plot of an anomaly shows, and whether its layout is free of flaws."""

from __future__ import annotations

import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from matplotlib.figure import Figure
from matplotlib.patches import Rectangle
from msgspec.structs import replace

from tests.support.builders.anomalies import AnomalyBuilder, stale_read_example, with_proof
from tests.support.figure_geometry import (
    find_layout_flaws,
    find_legend_flaws,
    list_texts,
    paint_sketch,
    read_arrow_legend,
    record_figures,
)
from tests.support.seeds import Seeds
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.exhibits import ClientPeriod, QuotedLogEntry
from weaklink.checker.proof.proof import Proof, ProofEdge, ProofVertex
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, OK, observation
from weaklink.harness.report import fault_bands
from weaklink.harness.report.edge_kinds import EDGE_KINDS
from weaklink.harness.report.plots.anomaly import plot_anomaly
from weaklink.harness.report.plots.dependency_graph import CYCLE_HEADING
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.sketch import Sketch
from weaklink.harness.report.proof_view import ProofView
from weaklink.nemesis.recorded.intervals import TENURE_KIND, FaultInterval


def draw(directory: Path, history: History, anomaly: Anomaly, title: str = "Title") -> Figure:
    with record_figures() as figures:
        plot_anomaly(
            directory / "anomaly.svg",
            ProofView(anomaly, history),
            fault_bands.list_background_bands(history),
            title=title,
            png=False,
        )
    return figures[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("add_flaw", "message"),
    [
        (lambda axes: axes.text(30, 22, "other"), "overlaps"),
        (lambda axes: axes.text(90, 80, "too far right"), "beyond the figure"),
        (lambda axes: axes.text(10, 80, "cut…"), "truncated"),
        (lambda axes: axes.plot([30, 30], [0, 100]), "crossed by a Line2D"),
        (lambda axes: axes.add_artist(Rectangle((0, 0), 30, 40)), "crossed by a Rectangle"),
        (lambda axes: axes.add_artist(Rectangle((0, 0), 99, 40, zorder=9)), "hidden"),
    ],
)
def test_layout_check_finds_each_kind_of_flaw(add_flaw: Callable[[Any], Any], message: str) -> None:
    figure = paint_sketch(Sketch(100, 100))
    (axes,) = figure.axes
    axes.text(10, 20, "some text")
    axes.add_artist(Rectangle((5, 5), 70, 25))
    axes.plot([0, 100], [50, 50])
    assert find_layout_flaws(figure) == []
    add_flaw(axes)
    assert any(message in flaw for flaw in find_layout_flaws(figure))


@pytest.mark.slow
def test_examples_have_no_flaws(tmp_path: Path, example_anomaly: tuple[History, Anomaly]) -> None:
    assert find_layout_flaws(draw(tmp_path, *example_anomaly)) == []


def test_roles_at_the_anomaly_are_not_displaced_by_earlier_ones(tmp_path: Path) -> None:
    history, anomaly = stale_read_example()
    view = ProofView(anomaly, history)
    assert anomaly.proof.culprit is not None
    now = view.calls[anomaly.proof.culprit].end_time
    first = view.times[0]
    earlier = [
        FaultInterval(TENURE_KIND, "", f"head n{number}", first, first + MS, ended=True)
        for number in range(2, 9)
    ]
    current = FaultInterval(TENURE_KIND, "", "head n1", now - MS, now + MS, ended=True)
    with record_figures() as figures:
        plot_anomaly(tmp_path / "anomaly.svg", view, [*earlier, current], title="Title", png=False)
    assert "head n1" in list_texts(figures[0])


def test_plot_has_the_proof_and_its_fault_but_no_bystander(tmp_path: Path) -> None:
    texts = list_texts(draw(tmp_path, *stale_read_example()))
    assert {text for text in texts if text.startswith(("A:", "B:", "C:", "D:"))} == {
        "A: write 4 ✓",
        "B: write 7 ✓",
        "C: read → 4",
    }
    assert not any("→ 7" in text or "write 9" in text or "process 10" in text for text in texts)
    assert "partition of n1 from the other nodes" in texts
    # The evidence of the inferred order is next to its arrow, as well as on the timeline.
    assert texts.count("A: write 4 ✓") == 2
    for kind in ("rt", "rw"):  # Once at the arrow, and once in the legend.
        assert texts.count(EDGE_KINDS[kind].title) == 2


@pytest.mark.slow
@pytest.mark.parametrize("edge_count", [0, 1])
def test_plot_without_a_cycle_has_no_arrow(tmp_path: Path, edge_count: int) -> None:
    history, anomaly = stale_read_example()
    texts = list_texts(
        draw(tmp_path, history, with_proof(anomaly, edges=anomaly.proof.cycle[:edge_count]))
    )
    assert CYCLE_HEADING not in texts and EDGE_KINDS["rt"].title not in texts


@pytest.mark.slow
@pytest.mark.parametrize("has_event", [False, True])
def test_anomaly_without_an_operation_shows_its_evidence(tmp_path: Path, has_event: bool) -> None:
    event = replace(observation("watch", ["changed", "/x"], session="0x1"), index=0, time=SECOND)
    entries = tuple(
        QuotedLogEntry(f"entry {index}, zxid 1:{index}", f"setData /x {node} " * index, node)
        for node in ("n1", "n2")
        for index in range(1, 8)
    )
    vertices = (ProofVertex(0),) if has_event else ()
    anomaly = Anomaly("wrong", Proof(vertices, exhibits=entries), (0, SECOND))
    figure = draw(tmp_path, History([event]), anomaly)
    texts = list_texts(figure)
    assert find_layout_flaws(figure) == []
    assert {"log of n1", "log of n2", "entry 7, zxid 1:7"} <= set(texts)
    assert ("notification: changed /x" in texts) == has_event
    assert any(text.startswith("A zxid is") for text in texts)


@pytest.mark.slow
def test_pause_and_event_of_a_client_are_drawn(tmp_path: Path) -> None:
    builder = AnomalyBuilder()
    first = builder.add_op(0, "acquire", None, 0, MS, session="0x1")
    second = builder.add_op(1, "acquire", None, 4 * SECOND, 5 * SECOND, session="0x2")
    history = builder.build_history()
    expiry = replace(observation("session", "expired", session="0x1"), index=4, time=6 * SECOND)
    edges = (ProofEdge.between(2, 4, "rt"), ProofEdge.between(4, 2, "required", evidence=(0,)))
    anomaly = builder.build_anomaly(history, [first, second], second, [], "held twice")
    anomaly = with_proof(
        anomaly,
        vertices=(*anomaly.proof.vertices, ProofVertex(4)),
        edges=edges,
        exhibits=(ClientPeriod(0, SECOND, 6 * SECOND, "paused for 5 s"),),
    )
    figure = draw(tmp_path, History([*history.ops, expiry]), anomaly)
    assert "paused for 5 s" in list_texts(figure)
    assert list_texts(figure).count("session expired") == 2
    assert find_layout_flaws(figure) == []


def generate_text(rng: random.Random, max_words: int) -> str:
    lengths = rng.choices([1, 4, 9, 150], [5, 10, 5, 0.3], k=rng.randint(1, max_words))
    return " ".join("".join(rng.choices("Wmi.g→1", k=length)) for length in lengths)


def generate_awkward_anomaly(rng: random.Random) -> tuple[History, Anomaly]:
    """Generate long labels and reasons, with times from nanoseconds to seconds apart."""
    builder = AnomalyBuilder()
    op_ids = []
    for process in range(rng.randint(1, 6)):
        time = rng.choice([0, 5, MS, SECOND])
        for _ in range(rng.randint(2, 4)):
            start = time + rng.choice([1, MS, SECOND])
            time = start + rng.choice([0, 1, MS, SECOND])
            outcome = rng.choice([OK, OK, FAIL, INFO])
            fields = {"node": generate_text(rng, 1), "key": generate_text(rng, 2)}
            value = generate_text(rng, 4)
            op_ids.append(builder.add_op(process, "write", value, start, time, outcome, **fields))
    for number in range(rng.randint(0, 8)):
        report = {"fault": "kill", "state": "installed", "description": generate_text(rng, 20)}
        builder.add_fault("kill", number * 400 * MS, report)
    history = builder.build_history()
    cycle = rng.sample(op_ids, rng.randint(2, len(op_ids)))
    edges = [
        ProofEdge.between(
            source,
            target,
            rng.choice(list(EDGE_KINDS)),
            generate_text(rng, 40),
            tuple(rng.sample(op_ids, rng.randint(0, 2))),
        )
        for source, target in zip(cycle, [*cycle[1:], cycle[0]], strict=True)
    ]
    anomaly = builder.build_anomaly(history, op_ids, cycle[0], edges, generate_text(rng, 90))
    anomaly = with_proof(
        anomaly,
        edges=anomaly.proof.cycle if rng.random() < 0.7 else (),
        label=generate_text(rng, 12),
        notes=(generate_text(rng, 50),),
    )
    position = generate_text(rng, 3)
    vertices = tuple(
        replace(vertex, position=position) if vertex.index == anomaly.proof.culprit else vertex
        for vertex in anomaly.proof.vertices
    )
    return history, with_proof(anomaly, vertices=vertices)


@pytest.mark.slow
def test_awkward_anomalies_have_no_flaws(tmp_path: Path, seeds: Seeds) -> None:
    for seed in seeds(12):
        rng = random.Random(seed)
        figure = draw(tmp_path, *generate_awkward_anomaly(rng), title=generate_text(rng, 30))
        assert find_layout_flaws(figure) == []


@pytest.mark.slow
def test_legend_check_finds_arrows_that_the_legend_lacks() -> None:
    sketch = Sketch(200, 100)
    sketch.add_arrow([(10, 10), (10, 60)], "red", 2)
    sketch.add_arrow([(30, 10), (30, 60)], "blue", 2)
    sketch.add_text(36, 30, "a reason, but no legend", Font(9, "blue"))
    sketch.add_arrow([(10, 86), (28, 86)], "red", 2)
    sketch.add_text(34, 80, "meaning", Font(9))
    sketch.add_line([(20, 10), (20, 60), (24, 60)], "lime", 1)
    figure = paint_sketch(sketch)
    assert read_arrow_legend(figure) == {"meaning": "#ff0000"}
    assert [flaw.split()[-1] for flaw in find_legend_flaws(figure)] == ["#0000ff", "#00ff00"]


@pytest.mark.slow
def test_fault_after_a_lost_write_is_drawn_among_many_later_ones(tmp_path: Path) -> None:
    builder = AnomalyBuilder()
    elements = list(range(100, 110))
    add = builder.add_op(0, "write", 7, 0, MS)
    read = builder.add_op(1, "read", elements, 20 * SECOND, 21 * SECOND)
    for second in range(20):
        for f, state, offset in (("kill", "installed", 2 * MS), ("start", "healed", 9 * MS)):
            report = {"fault": "kill", "state": state, "description": f"n{second}"}
            builder.add_fault(f, second * SECOND + offset, report)
    history = builder.build_history()
    anomaly = builder.build_anomaly(history, [add, read], read, [], "lost")
    texts = list_texts(draw(tmp_path, history, anomaly))
    assert "kill n0" in texts and "kill n10" not in texts
    assert f"B: read → {elements}" in texts


@pytest.mark.slow
@pytest.mark.parametrize("second_session", ["0x1", "0x2"])
def test_session_is_shown_if_processes_share_it(tmp_path: Path, second_session: str) -> None:
    builder = AnomalyBuilder()
    write = builder.add_op(0, "write", 1, 0, 9 * MS, session="0x1")
    read = builder.add_op(1, "read", None, MS, 2 * MS, session=second_session)
    history = builder.build_history()
    anomaly = builder.build_anomaly(history, [write, read], read, [], "missed its own write")
    texts = list_texts(draw(tmp_path, history, anomaly))
    assert texts.count("session 0x1") == (2 if second_session == "0x1" else 0)


@pytest.mark.slow
@pytest.mark.parametrize("second_session", ["0x1", "0x2"])
def test_sessions_are_shown_if_a_process_has_several(tmp_path: Path, second_session: str) -> None:
    builder = AnomalyBuilder()
    write = builder.add_op(0, "write", 1, 0, MS, session="0x1")
    read = builder.add_op(0, "read", None, 2 * MS, 3 * MS, session=second_session)
    history = builder.build_history()
    anomaly = builder.build_anomaly(history, [write, read], read, [], "stale")
    figure = draw(tmp_path, history, anomaly)
    text = " ".join(list_texts(figure))
    for fragment in ("· session 0x1", f"· session {second_session}", "several sessions"):
        assert (fragment in text) == (second_session == "0x2")
    assert find_layout_flaws(figure) == []


@pytest.mark.slow
def test_header_states_the_rule_and_leaves_faults_to_the_timeline(tmp_path: Path) -> None:
    history, anomaly = stale_read_example()
    anomaly = replace(anomaly, finding=FindingCode.ELEMENT_STALE.finding(""))
    text = " ".join(list_texts(draw(tmp_path, history, anomaly)))
    assert "The rule: A read must have every element" in text
    assert "had been acknowledged" in text and "352 ms after" not in text


def test_label_is_in_the_message_but_only_drawn_at_the_culprit(tmp_path: Path) -> None:
    history, anomaly = stale_read_example()
    anomaly = replace(with_proof(anomaly, label="went back"), is_labeled=True)
    assert anomaly.message.startswith(f"went back: {anomaly.description}")
    texts = list_texts(draw(tmp_path, history, anomaly))
    assert [text for text in texts if "ent back" in text] == ["went back"]
