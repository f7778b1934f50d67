"""`weaklink maelstrom test`: run the plan that Maelstrom's command line describes."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.base.exit_codes import combine_exit_codes
from weaklink.harness.build.maelstrom_plan import (
    MaelstromFlags,
    format_maelstrom_command,
    plan_from_flags,
)
from weaklink.harness.cli.commands import run
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.publishing.reports import write_reports


def run_maelstrom_test(flags: MaelstromFlags, *, as_json: bool) -> int:
    """Run the plan that the flags describe, and return the exit code."""
    plan = plan_from_flags(flags)
    outcomes = []
    try:
        for seed in range(flags.seed, flags.seed + flags.test_count):
            repro_command = format_maelstrom_command(replace(flags, seed=seed, test_count=1))
            overrides = PlanOverrides(results_dir=flags.results_dir)
            outcomes.append(
                run.run_and_print(
                    replace(plan, seed=seed), overrides, as_json=as_json, command=repro_command
                )
            )
    finally:
        write_reports(outcomes, flags.results_dir, None)
    return combine_exit_codes([outcome.exit_code for outcome in outcomes])
