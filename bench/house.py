"""How the source is kept: files, lines, cycles of imports, long folders, files with one importer.

    python bench/house.py [REVISION]...   (the working tree if none is given)

Counts what is installed with the engine: planted bugs and papers' measurements are left out.
"""

from __future__ import annotations

import ast
import io
import re
import subprocess
import sys
import tarfile
from collections import Counter
from pathlib import Path

import networkx as nx

ROOT = Path(__file__).resolve().parents[1]
ROOMS = ("harness", "checker", "workloads", "nemesis", "systems")
BESIDE = re.compile(r"harness/claims/|(^|/|_)bugs(_\w+)?\.py$")  # where they were before bench/


def sources(revision: str) -> dict[str, str]:
    """The text of each source file by its path; "" is the working tree."""
    if not revision:
        paths = [path for room in ROOMS for path in (ROOT / room).rglob("*.py")]
        texts = {str(path.relative_to(ROOT)): path.read_text() for path in paths}
    else:
        packed = subprocess.run(
            ["git", "archive", revision, *ROOMS], cwd=ROOT, capture_output=True, check=True
        )
        with tarfile.open(fileobj=io.BytesIO(packed.stdout)) as archive:
            files = {member.name: archive.extractfile(member) for member in archive}
            texts = {
                name: file.read().decode()
                for name, file in files.items()
                if file is not None and name.endswith(".py")
            }
    return {path: text for path, text in texts.items() if not BESIDE.search(path)}


def imports(texts: dict[str, str]) -> nx.DiGraph:
    """Which module imports which, in functions and for types, too."""
    names = {
        path.removesuffix(".py").removesuffix("/__init__").replace("/", "."): path for path in texts
    }
    graph = nx.DiGraph()
    graph.add_nodes_from(names)
    for module, path in names.items():
        for node in ast.walk(ast.parse(texts[path])):
            if isinstance(node, ast.Import):
                wanted = [alias.name for alias in node.names]
            elif isinstance(node, ast.ImportFrom) and node.module:
                wanted = [f"{node.module}.{alias.name}" for alias in node.names]
            else:
                continue
            for name in (full.removeprefix("weaklink.") for full in wanted):
                other = name if name in names else name.rpartition(".")[0]
                if other in names and other != module:
                    graph.add_edge(module, other)
    return graph


def main() -> None:
    """Print a column for each revision."""
    revisions = sys.argv[1:] or [""]
    rows: dict[str, list[int]] = {}
    for revision in revisions:
        texts = sources(revision)
        graph = imports(texts)
        knots = [knot for knot in nx.strongly_connected_components(graph) if len(knot) > 1]
        folders = Counter(path.rpartition("/")[0] for path in texts)
        lines: Counter[str] = Counter()
        for path, text in texts.items():
            lines[path.partition("/")[0]] += text.count("\n")
        single = [name for name, count in graph.in_degree() if count == 1]
        for what, value in {
            "source files": len(texts),
            "lines": lines.total(),
            **{f"  of {room}/": lines[room] for room in ROOMS},
            "modules in cycles of imports": sum(map(len, knots)),
            "files in the longest folder": max(folders.values()),
            "files with one importer": len(single),
        }.items():
            rows.setdefault(what, []).append(value)
    print(f"{'':30}" + "".join(f"{revision or 'now':>12}" for revision in revisions))
    for what, values in rows.items():
        print(f"{what:30}" + "".join(f"{value:12,}" for value in values))


if __name__ == "__main__":
    main()
