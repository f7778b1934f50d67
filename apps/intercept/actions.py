"""The actions of the `http` and `step` faults, which `StepInterceptor` executes."""

from __future__ import annotations

from weaklink.apps.intercept.steps import RequestRule, StepFault
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import ClusterView, ExtensionAction


class DisruptRequests(RequestRule, frozen=True, tag=True):
    """An action that applies a rule to requests, until `HealLinks` removes it."""


class KillSender(ExtensionAction, frozen=True, tag=True):
    """An action that kills only the process of `node` that has reached the step of `fault`.

    Until that fault ends, an exit of the whole node is its consequence, and not a crash.
    """

    node: NodeId
    fault: StepFault

    def skip_reason(self, view: ClusterView) -> str:
        return "" if self.node in view.up else f"{self.node} is down"


class MarkStepFault(ExtensionAction, frozen=True, tag=True):
    """An action that records the start of a fault whose step was reached, or that ends the fault.

    The end releases the affected connection. A step that was not reached is no longer awaited.
    """

    fault: StepFault
    is_active: bool
