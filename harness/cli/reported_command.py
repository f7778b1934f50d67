"""The Click class of the commands whose results a CI job publishes."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import Any

import click

from weaklink.harness.cli.help_format import CommandWithExamples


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
        with self._track(ctx.params):
            return super().invoke(ctx)

    def _track(self, params: Mapping[str, Any]) -> AbstractContextManager[None]:
        from weaklink.harness.runner.publishing.reports import track_command

        return track_command(str(self.name), params["results_dir"], params["junit_xml"])
