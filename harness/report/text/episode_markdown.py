"""Format the table of episodes and its findings as Markdown, for failure.md and GitHub."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from weaklink.checker.interface import Verdict
from weaklink.harness.report.text.episode_overview import (
    EpisodeOverview,
    OverviewCell,
    OverviewFinding,
    OverviewRow,
)
from weaklink.harness.report.text.markdown import escape_markdown, format_code_block
from weaklink.harness.results.run_directory import FAILURE_REPORT_FILE, REPORT_FILE


def format_overview(overview: EpisodeOverview) -> str:
    """Format the table, its legend, and a few paragraphs for each finding.

    A later run of a test has only some findings, whose numbers would not be those of the test.
    """
    has_numbers = not overview.main_link
    blocks = [_format_table(overview, has_numbers=has_numbers), overview.legend]
    for item in overview.findings:
        title = f"{item.number}. {item.title}" if has_numbers else item.title
        blocks += [f"**{escape_markdown(title)}**", *_format_finding(item)]
    return "\n\n".join(blocks)


def _format_table(overview: EpisodeOverview, *, has_numbers: bool) -> str:
    headings = overview.headings
    lines = [_join_cells(headings), _join_cells(":--" for _ in headings)]
    for row in overview.rows:
        cells = list(_format_row(row, has_numbers=has_numbers))
        lines.append(_join_cells([*cells, *[""] * (len(headings) - len(cells))]))
    return "\n".join(lines)


def _format_row(row: OverviewRow, *, has_numbers: bool) -> Iterator[str]:
    name = escape_markdown(f"{row.mark} {row.name}".strip())
    if not row.cells:
        yield from (name, row.remark)
        return
    yield f"{name} ({escape_markdown(row.remark)})" if row.remark else name
    for cell in row.cells:
        yield _format_cell(cell, has_numbers=has_numbers)


def _format_cell(cell: OverviewCell, *, has_numbers: bool) -> str:
    if cell.verdict is None:
        return cell.text
    text = escape_markdown(f"{cell.mark} {cell.text}".strip())
    if cell.findings and has_numbers:
        text += f" (finding {', '.join(map(str, cell.findings))})"
    return f"**{text}**" if cell.verdict is Verdict.INVALID else text


def _join_cells(cells: Iterable[str]) -> str:
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |"


def _format_finding(item: OverviewFinding) -> Iterator[str]:
    finding = item.finding
    links = {"Graph": item.link_to(finding.graph)}
    if item.link:  # This report describes a finding of its own run.
        links["Failure report"] = item.link_to(FAILURE_REPORT_FILE)
        links["Page"] = item.link_to(REPORT_FILE)
    parts = [f"Seen in: {escape_markdown(item.episodes)}"]
    parts += [f"[{label}]({url})" for label, url in links.items() if url]
    yield " · ".join(parts)
    if finding.details:
        yield format_code_block("\n".join(finding.details))
    if item.logged_errors:
        yield "Errors in the logs:"
        yield format_code_block("\n".join(item.logged_errors))
    if finding.remedy:
        yield f"Remedy: {escape_markdown(finding.remedy)}"
    if finding.command:
        yield format_code_block(finding.command, "sh")
