"""The page of a failure that `chaos` or `fuzz` saved gives one account of the violation."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.support.browser import find_layout_problems, launch_browser
from tests.support.firefox import launch_firefox
from tests.support.recording_oracle import SimulatorTruth
from tests.support.run_page import read_page_data
from weaklink.harness.build.build import load_plan
from weaklink.harness.cli.main import main

pytestmark = [pytest.mark.xdist_group("saved-failures"), pytest.mark.timeout(900)]

WIDTHS = (1280, 390)
STALE_READS = """
system: {name: craq, read_mode: eventual}
nodes: 3
workload: {name: register, keys: 1}
nemesis: [{fault: partition, targets: tail, at: 500ms, duration: 1500ms}]
time_limit: 3s
"""
# The second stops at a vote during a partition, and the third at a commit while a node is down.
SEARCHES = {
    "chaos": ["chaos", "stale.yaml"],
    "fuzz-vote": ["fuzz", "raft", "--set", "system.bug=elect-shorter-log"],
    "fuzz-commit": ["fuzz", "raft", "--set", "system.bug=minority-quorum"],
}

# Reads what a user sees. A bar or a band counts if the cursor's line crosses it.
READ_MOMENT = """() => {
  const all = (selector, parent = document) => [...parent.querySelectorAll(selector)];
  const get = (element, name) => Number(element.getAttribute(name));
  const cursor = get(document.querySelector(".cursor"), "x1");
  const isCrossed = (bar) => get(bar, "x") <= cursor && cursor <= get(bar, "x") + get(bar, "width");
  const crossed = (selector) => all(selector).filter(isCrossed).map((bar) => bar.textContent);
  const states = {};
  for (const table of all("#states table")) {
    const [head, ...rows] = all("tr", table).map((row) => [...row.cells].map((c) => c.textContent));
    head.slice(1).forEach((node, i) => {
      const filled = rows.filter((row) => row[i + 1]);
      states[node] = Object.fromEntries(filled.map((row) => [row[0], row[i + 1]]));
    });
  }
  const moment = {
    selection: document.querySelector(".point.selected").dataset.event,
    bars: crossed("#lanes rect[data-event^=fault]:not([opacity])"),
    bands: crossed("#lanes .period"),
    faults: all("#details p").map((p) => p.textContent).filter((t) => t.startsWith("Active fault")),
    states,
    logs: {},
  };
  document.querySelector("[data-panel=logs]").click();
  const filter = document.getElementById("node-filter");
  for (const node of Object.keys(states)) {
    filter.value = node;
    filter.dispatchEvent(new Event("input"));
    moment.logs[node] = all(".row:not(.now ~ .row) .what").map((line) => line.textContent);
  }
  return moment;
}"""
READ_LAYOUT = """(selector) => {
  const box = (selector) => document.querySelector(selector)?.getBoundingClientRect().toJSON();
  const lines = [];
  const walker = document.createTreeWalker(document.querySelector(selector), NodeFilter.SHOW_TEXT);
  for (let node; (node = walker.nextNode()); ) {
    const range = document.createRange();
    range.selectNode(node);
    if (node.data.trim()) lines.push(...range.getClientRects());
  }
  const { clientWidth, scrollWidth } = document.documentElement;
  return {
    proof: box(selector),
    timeline: box("#stage"),
    lines: lines.length,
    overflow: Math.max(scrollWidth, ...lines.map((line) => line.right)) - clientWidth,
    width: innerWidth,
  };
}"""

# Opens a page at a width, and returns an object whose `evaluate` calls a function in it.
Opener = Callable[[Path, int], Any]


@pytest.fixture(scope="module", params=SEARCHES)
def run_dir(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Search until a run fails, and return that run's directory."""
    if not any(map(shutil.which, ("chromium", "chromium-browser", "firefox-esr", "firefox"))):
        pytest.skip("no browser is installed: run .ci/install")
    directory = tmp_path_factory.mktemp("search")
    (directory / "stale.yaml").write_text(STALE_READS)
    options = ["--seed", "1", "--jobs", "1", "--fail-fast", "--max-time", "10m"]
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(directory)
        assert main([*SEARCHES[request.param], *options]) == 1
    return (directory / "results/latest").resolve()


@pytest.fixture(params=["chromium", "firefox"])
def open_page(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Opener]:
    with ExitStack() as stack:
        if request.param == "chromium":
            browser = stack.enter_context(launch_browser())
            yield lambda path, width: stack.enter_context(browser.open(path, width))
        else:
            firefox = stack.enter_context(launch_firefox(tmp_path))
            yield lambda path, width: firefox.open(path, width) or firefox


def test_logs_states_roles_and_faults_agree_at_the_violation(
    run_dir: Path, open_page: Opener
) -> None:
    recording = read_page_data(run_dir / "report.html").recording
    truth = SimulatorTruth(load_plan(run_dir / "plan.yaml"), [])
    for width in WIDTHS:
        page = open_page(run_dir / "report.html", width)
        check_layout(page.evaluate(READ_LAYOUT, "#proof"), width)
        moment = page.evaluate(READ_MOMENT)
        time = recording.steps[int(moment["selection"].removeprefix("step-"))].time
        check_faults(moment, run_dir, time)
        assert set(moment["states"]) == set(recording.nodes)
        for node in recording.nodes:
            check_log(moment["logs"][node], run_dir / node / "node.log", time)
            check_node(moment, node, truth.get_state(node, time))

    index = open_page(run_dir.parents[1] / "index.html", WIDTHS[-1])
    check_layout(index.evaluate(READ_LAYOUT, "article figcaption"), WIDTHS[-1])


def test_steps_of_a_violated_rule_lead_to_the_timeline_and_to_the_picture(run_dir: Path) -> None:
    diagram = read_page_data(run_dir / "report.html").recording.diagram
    assert (diagram is None) == (run_dir.parent.name == "stale")
    with launch_browser() as browser, browser.open(run_dir / "report.html", WIDTHS[-1]) as page:
        links = page.locator("#proof .steps button").all()
        for link, step in zip(links, diagram.steps if diagram else (), strict=True):
            link.click()
            assert page.inner_text("#details h2").endswith(f" at {step.time / 1e9:.4f} s")
            assert page.locator(".point.selected").count() == 1
        if diagram:
            assert diagram.harm in page.inner_text("#proof")
            page.get_by_text("Show the graph").click()
            assert page.get_attribute("a:focus img", "src") == "anomalies/rule.svg"
            caption = page.locator("figure:has(:focus) figcaption p")
            assert caption.filter(has_not_text="Fault: ").count() == len(links) + 1
        assert find_layout_problems(page) == []
        assert browser.errors == []


def check_layout(layout: dict[str, Any], width: int) -> None:
    assert layout["width"] == width
    assert layout["lines"] > 1
    assert layout["overflow"] <= 1
    if timeline := layout.get("timeline"):
        assert 0 < layout["proof"]["top"] - timeline["bottom"] < 100


def check_faults(moment: dict[str, Any], run_dir: Path, time: int) -> None:
    reported = json.loads((run_dir / "failure.json").read_text())["faults"]
    active = [f["description"] for f in reported if f["start"] <= time < (f["end"] or time + 1)]
    active = [description.partition(", when ")[0] for description in active]  # A trigger.
    assert active
    assert sorted(moment["bars"]) == sorted(active)
    assert sorted(line.partition(": ")[2] for line in moment["faults"]) == sorted(active)


def check_log(shown: list[str], path: Path, time: int) -> None:
    entries = [line.split(maxsplit=1) for line in path.read_text().splitlines()]
    earlier = [text for seconds, text in entries if float(seconds) <= round(time / 1e9, 6)]
    assert shown
    assert shown == earlier[-len(shown) :]


def check_node(moment: dict[str, Any], node: str, state: dict[str, str]) -> None:
    shown = moment["states"][node]
    role = shown.get("role", "")
    assert {name: shown.get(name) for name in state} == state
    # A band is at least two pixels wide, so the cursor may also cross the one before.
    band = [text for text in moment["bands"] if text.startswith(f"{node}: ")][-1]
    if not state:
        assert not role
        assert "down" in band
        return
    assert re.fullmatch(rf"{node}: (\w+ · )*{role}( as of epoch \d+)?", band)
    logged = re.findall(r"^role role=(\w+)", "\n".join(moment["logs"][node]), re.MULTILINE)
    assert logged[-1] == ("follower" if role.endswith("candidate") else role)
