"""Tell a request that waits in a long queue from one that hangs."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence

from weaklink.harness.analysis.ledger import LedgerEntry
from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.served import may_block

PROMPT_FRACTION = 10  # A request is prompt if it is served within a tenth of the limit.


class LoadEvidence:
    """What the requests that were sent after the last fault say about the system's queues.

    A queue delays all requests in it, and grows gradually. So load cannot explain a long wait if a
    later request of the same kind was served promptly by the same node, and no request was slow.

    Args:
        requests: The requests, in the order of their invocations.
        healed_at: When the last fault ended.
        limit: The time after which a request counts as hung. Such a request does not count as
            slow, or two of them would excuse each other.
    """

    def __init__(self, requests: Sequence[LedgerEntry], healed_at: Nanos, limit: Nanos) -> None:
        self._has_slow_request = False
        self._prompt = defaultdict[tuple[str, str], list[LedgerEntry]](list)
        for request in requests:
            if request.start < healed_at or not request.is_served or may_block(request.call.invoke):
                continue
            latency = request.end - request.start
            if latency * PROMPT_FRACTION <= limit:
                self._prompt[request.operation, request.node].append(request)
            elif latency <= limit:
                self._has_slow_request = True

    def may_explain(self, request: LedgerEntry) -> bool:
        """Return whether a request that exceeded the limit may only have waited for its turn."""
        if self._has_slow_request:
            return True
        prompt = self._prompt[request.operation, request.node]
        index = bisect_left(prompt, request.start + 1, key=lambda other: other.start)
        return index == len(prompt) or prompt[index].end >= request.end
