"""Plot a violated rule of a protocol, and the anomaly to which it leads if the run continues."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.exhibits import SpaceTimeDiagram
from weaklink.checker.proof.proof import Proof
from weaklink.harness.history.history import History
from weaklink.harness.report.fault_bands import list_background_bands
from weaklink.harness.report.plots.anomaly import plot_anomaly
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.text.verdicts import format_anomaly_title
from weaklink.nemesis.recorded.intervals import FaultInterval

RULE_PLOT = "rule"
HARM_PLOT = "rule-harm"  # Its history is not saved, so a later report keeps the plot.
RULE_TITLE = "The steps that broke the rule"
HARM_TITLE = "If the run continues"


def plot_rule(
    path: Path,
    diagram: SpaceTimeDiagram,
    history: History,
    faults: Sequence[FaultInterval],
    *,
    png: bool,
) -> None:
    """Plot the proof of a violated rule, in front of the faults of its run."""
    forbidden = f" It forbids this: {diagram.meaning}" if diagram.meaning else ""
    anomaly = Anomaly(
        f"The red step (✗) breaks the rule {diagram.code}.{forbidden}",
        Proof((), exhibits=(diagram,)),
        (diagram.steps[0].time, diagram.steps[-1].time),
        headline=diagram.message,
    )
    title = format_anomaly_title("invariants", anomaly)
    plot_anomaly(path, ProofView(anomaly, history), faults, title=title, png=png)


def plot_harm(directory: Path, history: History, check: str, anomaly: Anomaly) -> None:
    """Plot what `check` found in the `history` of a run that was continued past a violation."""
    directory.mkdir(exist_ok=True)
    plot_anomaly(
        directory / f"{HARM_PLOT}.svg",
        ProofView(anomaly, history),
        list_background_bands(history),
        title=f"{HARM_TITLE}: {format_anomaly_title(check, anomaly)}",
        png=False,
    )
