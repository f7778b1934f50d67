"""Save a failing run, and check its picture against its recording.

The comparison reads recording.json as plain JSON, and uses none of the code that selects steps.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any
from unittest import mock

from tests.support.figure_geometry import find_layout_flaws, paint_sketch
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.plots.shapes import PolygonShape, TextShape
from weaklink.harness.report.plots.sketch import Sketch
from weaklink.harness.results.run_directory import find_first_plot
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

MAX_ARROWS = 15
_FAILURES = (NoteCode.TRACE_FAILED, NoteCode.REPORT_FAILED, NoteCode.NONDETERMINISTIC_RUN)


def run_and_check_picture(plan: Plan, results_dir: Path) -> tuple[Path, list[str]]:
    """Return the directory of a run that fails, and the flaws of the picture on its card."""
    sketches: dict[Path, Sketch] = {}
    save = Sketch.save

    def save_and_keep(sketch: Sketch, path: Path, **options: Any) -> None:
        sketches[path] = sketch
        save(sketch, path, **options)

    with mock.patch.object(Sketch, "save", save_and_keep):
        result = run_plan(plan, RunOptions(results_dir=results_dir))
    assert result.directory is not None
    flaws = [note.message for note in result.notes if note.code in _FAILURES]
    path = find_first_plot(result.directory)
    if path is None:
        return result.directory, [*flaws, "there is no picture"]

    sketch = sketches[path]
    flaws += find_layout_flaws(paint_sketch(sketch))
    polygons = [shape for shape in sketch.shapes if isinstance(shape, PolygonShape)]
    arrow_count = sum(len(polygon.corners) == 3 for polygon in polygons)
    if arrow_count > MAX_ARROWS:
        flaws.append(f"it has {arrow_count} arrows")
    if path.stem == "rule":
        recording = read_recording(result.directory)
        flaws += find_unrecorded(recording) + _find_undrawn(recording, sketch, arrow_count)
    return result.directory, flaws


def read_recording(run_dir: Path) -> dict[str, Any]:
    return dict(json.loads((run_dir / "recording.json").read_text()))


def find_unrecorded(recording: dict[str, Any]) -> list[str]:
    """Describe each step and message of the diagram that the rest of the recording lacks."""
    diagram = recording["diagram"]
    flaws = []
    matches = []  # For each drawn step, the indices of the recorded steps that it can be.
    for drawn in diagram["steps"]:
        indices = range(len(recording["steps"]))
        matches.append([index for index in indices if _is_step(recording, index, drawn)])
        if not matches[-1]:
            flaws.append(f"no such step was recorded: {drawn}")
    for drawn in diagram.get("messages", ()):
        indices = range(len(recording["messages"]))
        if not any(_is_message(recording, index, drawn, matches) for index in indices):
            flaws.append(f"no such message was recorded: {drawn}")
    if sum(step.get("is_culprit", False) for step in diagram["steps"]) != 1:
        flaws.append("it does not blame exactly one step")
    return flaws


def _is_step(recording: dict[str, Any], index: int, drawn: dict[str, Any]) -> bool:
    step = recording["steps"][index]
    if (step["time"], step["node"]) != (drawn["time"], drawn["node"]):
        return False
    messages = recording.get("messages", ())
    received = [messages[step["message"]]] if "message" in step else []
    sent = [message for message in messages if message.get("sending_step") == index]
    for action in drawn.get("actions", ()):
        if found := re.fullmatch(r"gets (.*) from ([^\s,]+)(, .*)?", action):
            is_recorded = any(m["type"] in found[1] and m["source"] == found[2] for m in received)
        elif found := re.fullmatch(r"sends (.*\)) to ([^\s,]+)(, which is lost .*)?", action):
            is_recorded = any(m["type"] in found[1] and m["target"] == found[2] for m in sent)
        elif found := re.match(r"writes (\w*)", action):
            effects = step.get("effects", ())
            is_recorded = any(found[1] in text or text.endswith(" more") for text in effects)
        else:
            is_recorded = not received
        if not is_recorded:
            return False
    states = [s["fields"] for s in recording.get("states", ()) if s.get("step") == index]
    changes = [change for change in drawn.get("changes", ()) if " → " in change]
    return all(any(_has_change(state, change) for state in states) for change in changes)


def _has_change(state: dict[str, str], change: str) -> bool:
    return any(
        change.startswith(f"{name} ") and change.endswith(f" → {value}")
        for name, value in state.items()
    )


def _is_message(
    recording: dict[str, Any], index: int, drawn: dict[str, Any], matches: list[list[int]]
) -> bool:
    message = recording["messages"][index]
    if any(message[field] != drawn[field] for field in ("source", "target", "type", "sent")):
        return False
    if drawn.get("is_lost", False) != (message["outcome"] == "dropped"):
        return False
    if "received" in drawn and drawn["received"] != message.get("received"):
        return False
    if "sending_step" in drawn:
        if message.get("sending_step") not in matches[drawn["sending_step"]]:
            return False
    if "receiving_step" in drawn:
        steps = [recording["steps"][step] for step in matches[drawn["receiving_step"]]]
        return any(step.get("message") == index for step in steps)
    return True


def _find_undrawn(recording: dict[str, Any], sketch: Sketch, arrow_count: int) -> list[str]:
    """Compare the picture's numbered rows and arrows with the diagram."""
    diagram = recording["diagram"]
    texts = [shape for shape in sketch.shapes if isinstance(shape, TextShape)]
    rows = [
        re.match(r"(?:✗ )?\d+\. (\S+) ", text.text) for text in texts if text.font.weight == "bold"
    ]
    flaws = []
    if [row[1] for row in rows if row] != [step["node"] for step in diagram["steps"]]:
        flaws.append("its rows are not the diagram's steps")
    if arrow_count != sum(m["source"] != m["target"] for m in diagram.get("messages", ())):
        flaws.append("its arrows are not the diagram's messages")
    return flaws
