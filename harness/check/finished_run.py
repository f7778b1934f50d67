"""What the checks of a run start from: its history, and how it ended."""

from __future__ import annotations

from msgspec import Struct

from weaklink.checker.base.budget import DEFAULT_TIME_LIMIT
from weaklink.checker.interface import ViolationAlarm
from weaklink.harness.base.durations import SECOND, US, Nanos
from weaklink.harness.build import build
from weaklink.harness.build.driver_options import get_max_events
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.driver import DriverResult
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.logged_errors import LoggedError

# The CPU time limit of each check in a run with `max_events`.
_CHECK_BASE_TIME = 3 * SECOND
_CHECK_TIME_PER_EVENT = 50 * US


class FinishedRun(Struct, frozen=True):
    """A test that the driver has finished.

    `alarm` is set if `stop_on` stopped it. `logged_errors` are those in the nodes' saved logs.
    """

    plan: Plan
    test: build.RunnableTest
    history: History
    driver_result: DriverResult
    alarm: ViolationAlarm | None
    secrets: SecretRedactor
    logged_errors: tuple[LoggedError, ...] = ()

    @property
    def is_complete(self) -> bool:
        """Whether the run reached its planned end."""
        result = self.driver_result
        return not (
            self.alarm or result.violation or result.infrastructure_errors or result.stop_reason
        )

    @property
    def check_time_limit(self) -> Nanos:
        """The CPU time limit of each check. It is lower if the plan bounds the run's work."""
        if max_events := get_max_events(self.plan, self.test.driver_config.system):
            return min(DEFAULT_TIME_LIMIT, _CHECK_BASE_TIME + max_events * _CHECK_TIME_PER_EVENT)
        return DEFAULT_TIME_LIMIT

    @property
    def lacks_node_states(self) -> bool:
        """Whether the run finished normally, but no node reported its final state.

        This is always false for external programs and databases, and if a node crashed.
        """
        if not self.is_complete or isinstance(self.test.driver_config.system, ExternalSystem):
            return False
        return not self.driver_result.node_states and not self.driver_result.node_failures


def has_forbidden_patterns(test: build.RunnableTest) -> bool:
    return any(rule.forbid for rule in test.log_rules.values())
