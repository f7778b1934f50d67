"""The `command` workload. A sweep executes the command, so nothing is generated here."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from weaklink.apps.plan_sections import COMMAND
from weaklink.apps.services.workload.command_options import CommandOptions
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.workload import Workload


def build_command_workload(
    options: CommandOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a workload without operations or checkers."""
    return Workload(COMMAND, frozenset(), generator=None, final_generator=None, checkers={})
