"""Draw the gallery of anomalies, and write its pages. `make gallery` runs this module.

docs/generated/gallery/gallery.yaml lists the pictures. Each comes from a simulated run or a history
file, through the code that draws a run's anomalies. To redraw only some, pass their names:
`python -m scripts.draw_gallery two-lock-holders transaction-G1a`.
"""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import msgspec
import yaml
from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.transactions.explanation import ORDER_SUFFIXES
from weaklink.harness.build.plan_loader import load_plans
from weaklink.harness.check.history_check import HistoryCheck
from weaklink.harness.cli.commands.check import parse_check_options
from weaklink.harness.history.history import History
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.anomaly_files import ELEMENTS_PLOT, write_anomaly_plots
from weaklink.harness.report.fault_bands import list_background_bands
from weaklink.harness.report.incidents.divergence import STATES_PLOT
from weaklink.harness.report.text.warnings import RenderErrorLog
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

ROOT = Path(__file__).parents[1]
INDEX_PAGE = ROOT / "docs/generated/gallery.md"
DIRECTORY = ROOT / "docs/generated/gallery"
HISTORIES = "docs/examples/anomalies"
MARKER = "<!-- `make gallery` generates the rest of this page from gallery.yaml. -->"
REPLICA_PLOTS = (ELEMENTS_PLOT, STATES_PLOT)
TRANSACTION_PREFIX = f"{FindingCode.TRANSACTION_ANOMALY}/"


class CheckedHistory(NamedTuple):
    """A history, and the result of each of its checks by name."""

    history: History
    results: Mapping[str, CheckResult]


class Plot(NamedTuple):
    """A plot that is yet to be drawn. `result` is that of the check `check`, reduced to it."""

    kind: str
    history: History
    check: str
    result: CheckResult

    def draw(self, directory: Path) -> Path:
        """Draw the plot in a scratch directory, and return its file."""
        errors = RenderErrorLog()
        faults = list_background_bands(self.history)
        results = {self.check: self.result}
        written = write_anomaly_plots(directory, self.history, results, faults, errors)
        if errors.messages or len(written) != 1:
            raise RuntimeError(f"{self.kind}: drew {len(written)} plots: {errors.messages}")
        return written[0][1]


class PlanRun(Struct, frozen=True, forbid_unknown_fields=True, tag="run", tag_field="command"):
    """The arguments of `weaklink run`. The defaults are those of the plan."""

    plan: str
    seed: int | None = None
    time_limit: str | None = None
    set: tuple[str, ...] = ()

    def format_command(self) -> str:
        words = ["weaklink", "run", self.plan]
        for assignment in self.set:
            words += ["--set", assignment]
        if self.seed is not None:
            words += ["--seed", str(self.seed)]
        if self.time_limit is not None:
            words += ["--time-limit", self.time_limit]
        return shlex.join(words)

    def execute(self) -> CheckedHistory:
        overrides = PlanOverrides(seed=self.seed, time_limit=self.time_limit, set_options=self.set)
        name = str(ROOT / self.plan) if self.plan.endswith(".yaml") else self.plan
        (plan,) = load_plans([name], overrides)
        return simulate(plan)


class FileCheck(Struct, frozen=True, forbid_unknown_fields=True, tag="check", tag_field="command"):
    """The arguments of `weaklink check`. `history` is a file or a directory in HISTORIES."""

    history: str
    model: str

    def format_command(self) -> str:
        path = f"{HISTORIES}/{self.history}"
        return shlex.join(["weaklink", "check", path, "--model", self.model, "--plot-dir", "plots"])

    def execute(self) -> CheckedHistory:
        options = parse_check_options(self.model, "60s", None, "", jobs=1)
        check = HistoryCheck(str(ROOT / HISTORIES / self.history), options)
        check.reach_verdict(lambda *_: None)
        check.explain()
        return CheckedHistory(check.history, {check.checker_name: check.result})


class Example(Struct, frozen=True, forbid_unknown_fields=True):
    """An entry of the gallery.

    Attributes:
        kind: A result of `get_kind`, or one of REPLICA_PLOTS.
        title: The heading.
        text: Two sentences on how to read the picture.
        source: The command that finds the anomaly.
    """

    kind: str
    title: str
    text: str
    source: PlanRun | FileCheck

    @property
    def picture(self) -> Picture:
        name = self.kind.replace(TRANSACTION_PREFIX, "transaction-")
        return Picture(f"docs/generated/gallery/pictures/{name}.svg", self.kind, self.source)


class Picture(Struct, frozen=True, forbid_unknown_fields=True):
    """The first plot of a `kind` that `source` yields. `path` is relative to the repository."""

    path: str
    kind: str
    source: PlanRun | FileCheck

    @property
    def name(self) -> str:
        return Path(self.path).stem

    def find_plot(self) -> Plot:
        """Execute the command, and raise LookupError if it yields no plot of this kind."""
        plots = list(list_plots(self.source.execute()))
        for plot in plots:
            if plot.kind == self.kind:
                return plot
        raise LookupError(
            f"{self.name}: `{self.source.format_command()}` no longer finds {self.kind}, but "
            f"{[plot.kind for plot in plots]}. Choose another seed or plan in gallery.yaml."
        )


class Family(Struct, frozen=True, forbid_unknown_fields=True):
    """A page of the gallery."""

    page: str
    title: str
    introduction: str
    examples: list[Example]


class Gallery(Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of gallery.yaml, which describes the fields."""

    families: list[Family]
    illustrations: list[Picture]
    codes_without_graph: list[str]

    @property
    def examples(self) -> list[Example]:
        return [example for family in self.families for example in family.examples]

    @property
    def pictures(self) -> list[Picture]:
        return [example.picture for example in self.examples] + self.illustrations


def load_gallery() -> Gallery:
    text = (DIRECTORY / "gallery.yaml").read_text(encoding="utf-8")
    return msgspec.convert(yaml.load(text, getattr(yaml, "CSafeLoader", yaml.SafeLoader)), Gallery)


def simulate(plan: Plan) -> CheckedHistory:
    """Run a plan, and save nothing."""
    checked = []
    run_plan(plan, RunOptions(on_checked=lambda *args: checked.append(CheckedHistory(*args))))
    return checked[0]


def get_kind(finding: Finding) -> str:
    """Return a finding's code, with its class if it is a transaction anomaly.

    A class does not depend on whether the cycle uses real-time or session order.
    """
    if finding.code != FindingCode.TRANSACTION_ANOMALY:
        return finding.code
    name = str(finding.identity.get("pattern") or finding.identity["anomaly"])
    for suffix in ORDER_SUFFIXES:
        name = name.removesuffix(suffix)
    return TRANSACTION_PREFIX + name


def list_plots(checked: CheckedHistory) -> Iterator[Plot]:
    """Yield the plot of each anomaly, and those of the replicas that a finding may have."""
    history = checked.history
    for name, result in checked.results.items():
        for anomaly in result.anomalies:
            assert anomaly.finding is not None
            reduced = replace(result, anomalies=(anomaly,), findings=())
            yield Plot(get_kind(anomaly.finding), history, name, reduced)
        if result.has_code(FindingCode.REPLICAS_DIVERGED):
            yield Plot(STATES_PLOT, history, name, replace(result, anomalies=()))
        if result.has_code(FindingCode.ELEMENT_LOST, FindingCode.ELEMENT_MISSING_ON_NODE):
            yield Plot(ELEMENTS_PLOT, history, name, replace(result, anomalies=()))


def format_example(example: Example) -> str:
    source = example.source
    origin = "This simulated run draws it:"
    if isinstance(source, FileCheck):
        link = f"../../../{HISTORIES}/{source.history}"
        if not Path(source.history).suffix:
            link += "/history.jsonl"
        origin = f"It comes from [a constructed history]({link}):"
    name = example.kind.removeprefix(TRANSACTION_PREFIX)
    return (
        f"## {example.title}\n\n"
        f"{example.text.strip()}\n\n"
        f"![{example.title}](pictures/{example.picture.name}.svg)\n\n"
        f"The kind is `{name}`. {origin}\n\n"
        f"```sh\n{source.format_command()}\n```\n"
    )


def format_family(family: Family) -> str:
    header = (
        f"# Gallery: {family.title}\n\n"
        f"{MARKER}\n\n"
        f"{family.introduction.strip()}\n"
        "[The gallery's first page](../gallery.md) explains the parts of a graph, and lists all "
        "kinds.\n"
    )
    return "\n".join([header, *map(format_example, family.examples)])


def format_contents(family: Family) -> str:
    page = f"gallery/{family.page}.md"
    lines = [f"### {family.title}", "", "| Anomaly | Kind |", "|---|---|"]
    for example in family.examples:
        anchor = re.sub(r"[^\w -]", "", example.title.lower()).replace(" ", "-")
        name = example.kind.removeprefix(TRANSACTION_PREFIX)
        lines.append(f"| [{example.title}]({page}#{anchor}) | `{name}` |")
    return "\n".join([*lines, ""])


def render_pages(gallery: Gallery) -> dict[Path, str]:
    """Return the text of each page. The first page keeps its introduction."""
    introduction = INDEX_PAGE.read_text(encoding="utf-8").partition(MARKER)[0]
    contents = "\n".join(map(format_contents, gallery.families))
    pages = {INDEX_PAGE: f"{introduction}{MARKER}\n\n{contents}"}
    for family in gallery.families:
        pages[DIRECTORY / f"{family.page}.md"] = format_family(family)
    return pages


def main(names: list[str]) -> None:
    """Write the pages, and the pictures with these names, or all if there are none."""
    gallery = load_gallery()
    for path, text in render_pages(gallery).items():
        path.write_text(text, encoding="utf-8")
    pictures = {picture.name: picture for picture in gallery.pictures}
    for name in names or pictures:
        with TemporaryDirectory() as directory:
            svg = pictures[name].find_plot().draw(Path(directory)).read_text(encoding="utf-8")
        (ROOT / pictures[name].path).write_text(svg, encoding="utf-8")


if __name__ == "__main__":
    main(sys.argv[1:])
