"""What the browser draws for a generated run agrees with the simulator's own record."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.support.browser import Browser, find_layout_problems
from tests.support.builders.recorded_runs import KEYS, generate_plan, record_plan
from tests.support.recording_oracle import SimulatorTruth
from tests.support.run_page import read_page_data, write_page
from tests.support.seeds import Seeds
from weaklink.harness.drivers.sim import tracer
from weaklink.harness.history.history import History
from weaklink.harness.recording.builder import save_recording
from weaklink.harness.recording.recording import MessageOutcome, Recording

# Reads the geometry, and not the data behind it: an arrow belongs to the lanes that it touches.
READ_DRAWING = """() => {
  const all = (selector, parent = document) => [...parent.querySelectorAll(selector)];
  const get = (element, name) => Number(element.getAttribute(name));
  const lanes = new Map(all(".lane.node").map((line) => [get(line, "y1"), line.dataset.lane]));
  const arrows = all(".arrow").map((arrow) => {
    const line = arrow.querySelector("line");
    return {
      index: Number(arrow.dataset.message),
      source: lanes.get(get(line, "y1")) ?? "",
      target: lanes.get(get(line, "y2")) ?? "",
      x1: get(line, "x1"),
      x2: get(line, "x2"),
      has_head: all(".head", arrow).length > 0,
      has_cross: all(".cross", arrow).length > 0,
      title: arrow.textContent,
    };
  });
  const states = {};
  for (const table of all("#states table")) {
    const [head, ...rows] = all("tr", table).map((row) => [...row.cells].map((c) => c.textContent));
    head.slice(1).forEach((node, i) => {
      const filled = rows.filter((row) => row[i + 1]);
      states[node] = Object.fromEntries(filled.map((row) => [row[0], row[i + 1]]));
    });
  }
  return { arrows, states, cursor: get(document.querySelector(".cursor"), "x1") };
}"""


def test_drawing_agrees_with_the_simulator(
    browser: Browser, seeds: Seeds, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tracer, "TRACED_EVENTS", 1000)
    seen: Counter[str] = Counter()
    for seed in seeds((0, 16, 8)):
        plan = generate_plan(("raft", "zookeeper", "craq")[seed % 3], seed)
        saved, ops = record_plan(plan)
        save_recording(tmp_path, saved)
        path = write_page(tmp_path, History(ops))
        recording = read_page_data(path).recording
        truth = SimulatorTruth(plan, KEYS)
        assert truth.find_errors(recording, ops) == []

        rng = Random(seed)
        start, end = max(recording.windows, key=lambda window: window[1] - window[0])
        with browser.open(path) as page:
            for _ in range(8):
                time = rng.randrange(max(start, 0), min(end, ops[-1].time))
                page.goto(f"{path.as_uri()}#allMessages=true&toScale=false&select=time-{time}")
                page.wait_for_selector(f"#details h2:has-text('{time / 1e9:.4f} s')")
                drawing = page.evaluate(READ_DRAWING)
                seen += check_arrows(drawing, recording, time)
                for node in recording.nodes:
                    seen += check_node(drawing["states"].get(node, {}), truth, node, time)
            assert find_layout_problems(page) == []
        assert browser.errors == []
    assert set(seen) >= {"delivered", "dropped", "role", "state", "down"}


def check_arrows(drawing: dict[str, Any], recording: Recording, time: int) -> Counter[str]:
    outcomes: Counter[str] = Counter()
    points = {(time, drawing["cursor"])}
    for arrow in drawing["arrows"]:
        message = recording.messages[arrow["index"]]
        outcomes[message.outcome] += 1
        is_delivered = message.outcome is MessageOutcome.DELIVERED
        reaches_node = is_delivered and message.target in recording.nodes
        assert arrow["source"] == (message.source if message.source in recording.nodes else "")
        assert arrow["target"] == (message.target if reaches_node else "")
        assert arrow["has_head"] == is_delivered
        assert arrow["has_cross"] == (message.outcome is MessageOutcome.DROPPED)
        assert message.type in arrow["title"]
        assert message.reason.removeprefix(message.target) in arrow["title"]
        points.add((message.sent, arrow["x1"]))
        if message.received is not None:
            points.add((message.received, arrow["x2"]))
    assert sorted(points) == sorted(points, key=lambda point: point[1])
    in_flight = {
        index
        for index, message in enumerate(recording.messages)
        if message.sent <= time <= (message.received or message.sent)
    }
    assert in_flight <= {arrow["index"] for arrow in drawing["arrows"]}
    return outcomes


def check_node(shown: dict[str, str], truth: SimulatorTruth, node: str, time: int) -> Counter[str]:
    state = truth.get_state(node, time)
    faults = shown.pop("faults", "")
    if "stopping" in faults or "starting" in faults:
        assert set(shown) <= {"role", "epoch"}  # The page makes no claim about the state.
        return Counter()
    has_no_state = "down" in faults or shown.pop("state", "") == "not recorded"
    assert has_no_state == (not state), (node, time)
    shown.pop("epoch", "")
    checked = Counter(["state" if state else "down"])
    if "role" not in state and (role := shown.pop("role", "").removeprefix("was ")):
        assert role == [report[1] for report in truth.roles[node] if report[0] <= time][-1]
        checked["role"] += 1
    assert shown == {name: value for name, value in state.items() if value}, (node, time)
    return checked
