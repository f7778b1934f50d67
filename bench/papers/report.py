"""The claims as two pages: tables of the lectures' and papers' claims, and details with plots."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from bench.papers.experiment import (
    EXACT_COUNT,
    FIGURE,
    LECTURE,
    LIVE,
    SERVICE_TIMES,
    SIMULATION,
    ClaimRow,
)

SECTION_TITLES = {
    LECTURE: "What the lectures claim",
    FIGURE: "Figures of the papers",
}
INTRO = f"""\
# What lectures and papers claim, measured

Every figure in the column *ours* comes from a run of the bundled systems. `python -m bench.papers --table
docs/benchmarks/papers.md` made this page; `python -m bench.papers NAME` measures one row again. A row holds if
the claim came out: often an order, a shape or a share. The milliseconds beside it may differ from
the paper's. [Details](DETAILS) say for each row what was run, and what must hold.

How a figure was obtained:

- *{EXACT_COUNT}*: messages, requests or answers are counted in simulated runs. No time matters.
- *{SIMULATION}*: the nodes run in the simulator, with the plan's latency and faults.
- *{SERVICE_TIMES}*: each message also costs its node a stated time.
  **Operations a second follow from these costs**, not from our code.
- *{LIVE}*: real processes on one machine, whose cores they share. So only the order counts: who
  waits, who goes on.
"""
DETAILS_INTRO = """\
# Claims: what is in each row

The results are in [claims](../claims.md).

## Times that were put in

A figure to which a time was fitted proves nothing. What counts is the rest of the row: how figures
grow with the nodes, where curves cross, who waits for whom.

- *Chain Replication* (cr-...): a query 5 ms, an update 50 ms, an object difference 20 ms, a message
  1 ms. These are the paper's own.
- *CRAQ's figures*:
    - a read 48.7 us, since one node answers 20,552 reads a second (figure 5, CR-3);
    - a write or update 161.4 us and its acknowledgement 20 us, fitted to the 5,514 writes a second
      of figure 5 at the head, and taken to be the same at other nodes;
    - a version query 9.25 us and its answer 26 us, fitted to figure 8;
    - in figure 9, a message 220 us, fitted to its clean read.
- *ZooKeeper's figures*: a read 30 us, a write 18.9 + 7.8 N us at the leader, fitted to the five
  points of table 1.
- *slow-node, three-systems, sharding*: 0.5 to 5 ms a message. These are chosen; only the comparison
  counts.

Some rows use a multiple of all their times.
"""


def format_markdown(rows: Sequence[ClaimRow], plot_dir: str) -> str:
    """The page with the tables; `plot_dir` is the folder of the plots and of the details, as seen from
    it."""
    lines = [INTRO.replace("DETAILS", f"{plot_dir}/details.md"), _format_summary(rows)]
    for kind, title in SECTION_TITLES.items():
        section_rows = [row for row in rows if row.kind == kind]
        if section_rows:
            lines += [f"\n## {title}\n", *_format_table(section_rows, plot_dir)]
    return "\n".join(lines) + "\n"


def format_details(rows: Sequence[ClaimRow]) -> str:
    """The page that says of each row what was run; it lies beside the plots."""
    return "\n".join([DETAILS_INTRO, *map(_format_details_section, rows)])


def _format_summary(rows: Sequence[ClaimRow]) -> str:
    confirmed = sum(row.holds for row in rows)
    return f"{confirmed} of {len(rows)} rows hold."


def _format_table(rows: Iterable[ClaimRow], plot_dir: str) -> list[str]:
    lines = [
        "| claim | source | paper | ours | how | plot | holds |",
        "|---|---|---|---|---|---|---|",
    ]
    for row in rows:
        result = row.found
        paper, measured, method = (
            (result.paper, result.ours, result.how) if result else ("", row.broke, "")
        )
        plot_links = " ".join(
            f"[plot]({plot_dir}/{name})" for name in (result.plots if result else ())
        )
        claim = f"[{row.name}]({plot_dir}/details.md#{row.name})"
        cells = (claim, row.source, paper, measured, method, plot_links, _format_status(row))
        lines.append("| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |")
    return lines


def _format_status(row: ClaimRow) -> str:
    return "yes" if row.holds else "**no**" if row.found else "**not measured**"


def _format_details_section(row: ClaimRow) -> str:
    plans = ", ".join(f"`{plan}`" for plan in row.plans)
    note = row.found.note if row.found else f"Not measured: {row.broke}"
    plots = [f"\n![{row.name}]({name})" for name in (row.found.plots if row.found else ())]
    lines = [f"## {row.name}\n", f"{row.says} ({row.source}) {note} *Plans: {plans}.*", *plots]
    return "\n".join(lines) + "\n"


def format_terminal_table(rows: Sequence[ClaimRow], width: int) -> str:
    """The table for a terminal of this width."""
    from rich.console import Console
    from rich.table import Table

    table = Table("claim", "paper", "ours", "how", "holds", box=None, pad_edge=False)
    table.columns[0].no_wrap = True
    for row in rows:
        result = row.found
        cells = (result.paper, result.ours, result.how) if result else ("", row.broke, "")
        table.add_row(row.name, *cells, _format_status(row).strip("*"))
    console = Console(width=max(80, width), force_terminal=False)
    with console.capture() as captured:
        console.print(table, markup=False)
    return captured.get() + f"\n{_format_summary(rows)}"
