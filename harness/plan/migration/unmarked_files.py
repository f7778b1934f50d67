"""Recognize the reports that release 0.1.0 and its predecessors wrote, which have no marker.

The patterns describe files that will never be written again, so no change to a report affects them.
"""

from __future__ import annotations

import re

from weaklink.harness.base.file_markers import FileKind

# By the kind of file, and its suffix if the kind has several.
_PATTERNS = {
    (FileKind.INDEX, ""): rb'\A.{0,1000}initial-scale=1">\s*<title>Weaklink: ',
    (FileKind.PAGE, ""): rb"<style>:root \{ color-scheme: light dark; --ink:",
    (FileKind.PLOT, ".svg"): rb'/svg" version="1.1">\s*<defs>',  # Others write metadata here.
    (FileKind.PLOT, ".png"): rb"tEXtSoftware\0Matplotlib",
    (FileKind.FAILURE_REPORT, ".md"): rb"\n\*\*Likely cause: ",
    (FileKind.FAILURE_REPORT, ".json"): rb'\A\{\s*"summary":.*"attribution":',
    (FileKind.JUNIT_REPORT, ""): rb'\A.{0,1000}<testsuites [^>]*name="weaklink"',
}


def is_unmarked_file(head: bytes, kind: FileKind, suffix: str) -> bool:
    """Return whether such a release wrote a file of this kind that begins with `head`."""
    pattern = _PATTERNS.get((kind, suffix)) or _PATTERNS.get((kind, ""))
    return bool(pattern and re.search(pattern, head, re.DOTALL))
