"""Options that the ZooKeeper recipes share."""

from __future__ import annotations

from weaklink.harness.base.durations import SECOND, serialize_duration
from weaklink.harness.base.options import Duration, Period, Probability
from weaklink.harness.interfaces.workload import WorkloadOptions


class RecipeOptions(WorkloadOptions):
    """The base class of the options of every recipe.

    Attributes:
        session: The timeout of the clients' sessions.
        bug: The name of a seeded bug to enable. `weaklink list --bugs` describes them.
    """

    session: Period = 6 * SECOND
    bug: str | None = None

    def system_options(self) -> dict[str, str]:
        """Return the options to pass to the system under test: the clients' session timeout."""
        return {"session_timeout": serialize_duration(self.session)}


class HolderOptions(RecipeOptions):
    """Options of a recipe whose clients may stall or crash inside a critical section.

    Attributes:
        pause_probability: The probability that a client pauses until its session has expired.
        crash_probability: The probability that a client crashes.
        retry_timeout: How long a client waits for other clients before it gives up.
    """

    session: Period = 2 * SECOND
    pause_probability: Probability = 0.0
    crash_probability: Probability = 0.0
    retry_timeout: Duration = 10 * SECOND
