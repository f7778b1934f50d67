"""The marker by which Weaklink recognizes the files that it wrote."""

from __future__ import annotations

from enum import Enum


class FileKind(Enum):
    """What a generated file is. A file may only be replaced by another of its kind."""

    INDEX = "index"
    PAGE = "page"
    PLOT = "plot"
    FAILURE_REPORT = "failure-report"
    JUNIT_REPORT = "junit-report"

    @property
    def marker(self) -> str:
        """The text that such a file has at its beginning, in a comment or as metadata."""
        return f"generated-by-weaklink:{self.value}"

    @property
    def comment(self) -> str:
        """The marker as a comment of HTML, XML and Markdown."""
        return f"<!-- {self.marker} -->"
