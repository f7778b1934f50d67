"""Draw the partition shapes of docs/faults.md.

Each picture shows the links that the real `partition` fault cuts. To update the pictures, run
`python scripts/draw_partitions.py`.
"""

from __future__ import annotations

import math
from itertools import combinations
from pathlib import Path
from random import Random
from typing import Any

from weaklink.harness.base.options import convert_options
from weaklink.harness.history.op import NEMESIS, invoke
from weaklink.nemesis.actions import ClusterView, DirectedLink, DropLinks
from weaklink.nemesis.faults.network import PartitionOptions, partition_fault
from weaklink.nemesis.targets import parse_targets

OUTPUT_DIRECTORY = Path(__file__).parents[1] / "docs/images/partitions"
NODES = ("n1", "n2", "n3", "n4", "n5")
SHAPES: dict[str, dict[str, Any]] = {
    "node": {"targets": "n1"},
    "minority": {"targets": "minority"},
    "groups": {"groups": [["n1", "n2"], ["n3", "n4"], ["n5"]]},
    "links": {"links": [["n1", "n2"]]},
    "bridge": {"targets": "bridge"},
    "majorities-ring": {"targets": "majorities-ring"},
    "outbound": {"targets": "n1", "direction": "outbound"},
    "inbound": {"targets": "n1", "direction": "inbound"},
    "one-way": {"targets": "one-way"},
    "mapping": {"targets": {"n1": ["n2", "n3"]}},
}
SEED = 0  # With this seed, the random shapes connect neighbors, so few lines cross.

# Sizes are in pixels.
SIZE = 160
LAYOUT_RADIUS = 62
NODE_RADIUS = 14

WORKING_STYLE = 'stroke="#24292f" stroke-width="2"'
CUT_STYLE = 'stroke="#e5534b" stroke-dasharray="2 4"'
ONE_WAY_STYLE = 'stroke="#0969da" stroke-width="2" marker-end="url(#arrow)"'
# The opaque background keeps a picture legible on a dark page.
HEADER = f"""\
<svg xmlns="http://www.w3.org/2000/svg" width="{SIZE}" height="{SIZE}" viewBox="0 0 {SIZE} {SIZE}"
 font-family="sans-serif" font-size="13" text-anchor="middle">
<defs><marker id="arrow" markerWidth="5" markerHeight="4" refX="4" refY="2" orient="auto">
<path d="M0 0L5 2L0 4z" fill="#0969da"/></marker></defs>
<rect width="{SIZE}" height="{SIZE}" rx="8" fill="#f6f8fa"/>"""


def find_cut_links(entry: dict[str, Any]) -> set[DirectedLink]:
    """Return the `(sender, receiver)` links that a partition with the options `entry` cuts."""
    options = convert_options(PartitionOptions, entry)
    view = ClusterView(NODES, managers=(), up=frozenset(NODES), paused=frozenset(), roles={})
    value = {"package": "partition", "targets": parse_targets(entry)[0].encode()}
    start = invoke("start-partition", value, process=NEMESIS)
    (action,) = partition_fault(options).nemesis.plan_actions(start, view, Random(SEED))
    assert isinstance(action, DropLinks)
    return set(action.links)


def locate_node(node: str) -> tuple[float, float]:
    """Return the center of a node. The nodes form a circle, clockwise from the top."""
    angle = math.tau * NODES.index(node) / len(NODES)
    return SIZE / 2 + LAYOUT_RADIUS * math.sin(angle), SIZE / 2 - LAYOUT_RADIUS * math.cos(angle)


def draw_line(source: str, destination: str, style: str) -> str:
    """Draw a line that stops just short of `destination`, so that an arrowhead is visible."""
    x1, y1 = locate_node(source)
    x2, y2 = locate_node(destination)
    angle = math.atan2(y2 - y1, x2 - x1)
    x2 -= (NODE_RADIUS + 1) * math.cos(angle)
    y2 -= (NODE_RADIUS + 1) * math.sin(angle)
    return f'<path d="M{x1:.0f} {y1:.0f}L{x2:.0f} {y2:.0f}" {style}/>'


def draw_link(first: str, second: str, cut_links: set[DirectedLink]) -> str:
    is_forward_cut = (first, second) in cut_links
    is_backward_cut = (second, first) in cut_links
    if is_forward_cut and is_backward_cut:
        return draw_line(first, second, CUT_STYLE)
    if is_forward_cut:
        return draw_line(second, first, ONE_WAY_STYLE)
    if is_backward_cut:
        return draw_line(first, second, ONE_WAY_STYLE)
    return draw_line(first, second, WORKING_STYLE)


def draw_node(node: str) -> str:
    x, y = locate_node(node)
    return (
        f'<circle cx="{x:.0f}" cy="{y:.0f}" r="{NODE_RADIUS}" fill="#fff" {WORKING_STYLE}/>'
        f'<text x="{x:.0f}" y="{y:.0f}" dy="4">{node}</text>'
    )


def draw_partition(entry: dict[str, Any]) -> str:
    """Return an SVG picture of the partition with the options `entry`."""
    cut_links = find_cut_links(entry)
    links = [draw_link(first, second, cut_links) for first, second in combinations(NODES, 2)]
    nodes = [draw_node(node) for node in NODES]
    return "\n".join([HEADER, *links, *nodes, "</svg>\n"])


def main() -> None:
    """Write the picture of every shape."""
    OUTPUT_DIRECTORY.mkdir(exist_ok=True)
    for name, entry in SHAPES.items():
        (OUTPUT_DIRECTORY / f"{name}.svg").write_text(draw_partition(entry))


if __name__ == "__main__":
    main()
