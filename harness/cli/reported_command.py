"""The Click class of the commands whose results a CI job publishes."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import Any

import click

from weaklink.harness.cli.help_format import CommandWithExamples

# Shards belong together if they agree on these parameters. The first three hold the plans.
_SHARED_BY_SHARDS = (
    "plans",
    "names",
    "plan",
    "driver",
    "set_",
    "matrix",
    "time_limit",
    "test_count",
)


class ReportedCommand(CommandWithExamples):
    """Keeps earlier results in --results-dir and --junit-xml from passing as the command's own."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the command line, and record a usage error in the outputs that it names."""
        try:
            return super().parse_args(ctx, list(args))
        except click.UsageError:
            lenient = self.make_context(
                ctx.info_name, args, resilient_parsing=True, ignore_unknown_options=True
            )
            with self._track(lenient.params):
                raise

    def invoke(self, ctx: Any) -> Any:
        """Run the command, which counts as unfinished until it returns."""
        from weaklink.harness.results.job_status import record_exit_code

        with self._track(ctx.params), self._track_shard(ctx.params):
            exit_code = super().invoke(ctx)
            record_exit_code(ctx.params["results_dir"], exit_code)
            return exit_code

    def _track(self, params: Mapping[str, Any]) -> AbstractContextManager[None]:
        from weaklink.harness.publishing.reports import track_command

        return track_command(str(self.name), params["results_dir"], params["junit_xml"])

    def _track_shard(self, params: Mapping[str, Any]) -> AbstractContextManager[None]:
        if not params["shard"] or params.get("list_only"):
            return nullcontext()

        from hashlib import sha256

        from weaklink.harness.base.text import join_truncated
        from weaklink.harness.executors.execution import parse_shard
        from weaklink.harness.publishing.reports import track_shard
        from weaklink.harness.results.job_status import ShardedCommand

        number, count = parse_shard(params["shard"])
        plans = params.get("plans") or params.get("names") or [params["plan"]]
        label = f"{self.name} {join_truncated(plans)}"
        if params["driver"]:
            label += f" --driver {params['driver']}"
        arguments = ascii([params.get(name) for name in _SHARED_BY_SHARDS])
        command = ShardedCommand(label, sha256(arguments.encode()).hexdigest(), count)
        return track_shard(params["results_dir"], command, number)
