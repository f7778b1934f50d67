"""`weaklink replay --at`: stop the replay of a guest, and run a shell or a command in it."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from weaklink.harness.base.durations import MS, SECOND, Nanos, format_time
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.log import log_warning
from weaklink.harness.cli.progress import show_run_progress
from weaklink.harness.cli.terminal import echo, echo_progress
from weaklink.harness.history.formatting import describe_call
from weaklink.harness.replay.guest_replay import open_recorded_run
from weaklink.harness.replay.guest_stop import StoppedReplay, stop_recorded_run


def stop_saved_run(
    name: str, results_dir: Path | None, at: str, node: str, command: Sequence[str]
) -> int:
    """Stop the replay of a saved run, run a command there, and return the command's exit status.

    Only the command writes to standard output. `stop_recorded_run` describes the arguments.
    """
    run = open_recorded_run(name, results_dir)
    if run is None:
        raise UserError("--at: only a run of the driver vm can stop. Repeat it with --driver vm")
    if run.is_bundled:
        log_warning("note: after the stop, they can also read your files and your environment.")

    with ExitStack() as stack:
        label = f"{run.plan.name} (replay of seed {run.plan.seed})"
        display = show_run_progress(run.plan, label)
        stack.enter_context(display)

        def print_banner(stopped: StoppedReplay) -> None:
            stack.close()
            print_text = echo_progress if stopped.is_identical else echo
            print_text(format_banner(stopped, is_shell=not command), err=True)

        result = stop_recorded_run(
            run, at, node, command, on_status=display.update, on_stop=print_banner
        )
    if result.call:
        outcome = "as in the recording" if result.has_recurred else "unlike in the recording"
        description = describe_call(result.call, is_timed=False).full_text
        echo_progress(f"After the stop, {description}, {outcome}.", err=True)
    return result.status


def format_banner(stopped: StoppedReplay, *, is_shell: bool) -> str:
    """Return the lines that say where a replay has stopped, and what the user can do there."""
    point = stopped.point
    rows = []
    if point.violation:
        rows.append(("Anomaly", point.violation))
    if point.call:
        rows.append(("Recorded", describe_call(point.call).full_text))
    rows.append(("History", stopped.comparison))
    rows += [(node.name, node.describe()) for node in stopped.nodes]

    is_up = any(node.name == point.node and node.pids for node in stopped.nodes)
    place = f"in {point.node}" if is_up else "in the clients' network"
    lines = [f"Stopped at {_format_stop_time(point.time)}, {place}"]
    width = max(len(label) for label, _ in rows)
    lines += [f"  {label:<{width}}  {text}" for label, text in rows]
    if is_shell and stopped.variables:
        lines.append("  " + " ".join(f"{key}={value}" for key, value in stopped.variables.items()))
    lines += [
        "All processes are stopped. `resume NODE` lets a node run, and `resume` the whole test.",
        "Virtual time passes while a command runs, but not at a prompt.",
    ]
    return "\n".join(lines)


def _format_stop_time(time: Nanos) -> str:
    """Show microseconds if the time has any, because a race may be over within a millisecond."""
    return f"{time / SECOND:.6f} s" if time % MS else format_time(time)
