"""The rules for requests that declare `retry_for`. YAML and Python operations share them.

They are under "Retried requests" in apps/docs/reference/operations.md.
"""

from __future__ import annotations

from collections.abc import Iterable

from weaklink.harness.clients.request_outcome import RequestOutcome
from weaklink.harness.history.op import INFO, OK

RETRY_INTERVAL_S = 1.0


def should_retry(attempt: RequestOutcome, remaining_s: float) -> bool:
    """Return whether an HTTP request is sent again, given what remains of its `retry_for`."""
    # The statuses mean "no response", "request timeout" and "too many requests".
    is_transient = attempt.status in (0, 408, 429) or attempt.status >= 500
    return attempt.type != OK and is_transient and remaining_s >= RETRY_INTERVAL_S


def find_indeterminate_attempt(retried: Iterable[RequestOutcome]) -> RequestOutcome | None:
    """Return the first of the attempts that were retried although they may have taken effect.

    The response to a later attempt may describe a duplicate, as a 409 does, so only a success can
    replace this outcome.
    """
    return next((attempt for attempt in retried if attempt.type == INFO), None)
