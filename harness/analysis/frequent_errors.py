"""Find the commonest error of each operation that often got an error or no answer."""

from __future__ import annotations

from collections import Counter, defaultdict

from msgspec import UNSET, Struct

from weaklink.harness.analysis.ledger import LedgerEntry, get_ledger
from weaklink.harness.clients.served import Outcome
from weaklink.harness.history.formatting import format_op_error
from weaklink.harness.history.history import History

# Faults make a few percent of the requests to a correct system fail, which needs no explanation.
MIN_SHARE = 0.1
MIN_COUNT = 10
MAX_EXAMPLE_WIDTH = 80


class FrequentError(Struct, frozen=True):
    """The commonest error of one operation.

    Attributes:
        operation: The operation's name.
        sent: The number of its requests.
        unserved: How many of those got an error or no answer. An ordinary result, such as a
            compare-and-set that found another value, is no error.
        count: How many had the code of the commonest error.
        example: The first of those errors, with its message.
    """

    operation: str
    sent: int
    unserved: int
    count: int
    example: str


def find_frequent_errors(history: History) -> tuple[FrequentError, ...]:
    """Return an entry for each operation of which at least `MIN_SHARE` were not served."""
    requests_by_name = defaultdict[str, list[LedgerEntry]](list)
    for request in get_ledger(history).requests:
        requests_by_name[request.call.invoke.f].append(request)

    errors = []
    for name, requests in sorted(requests_by_name.items()):
        unserved = [
            request
            for request in requests
            if not request.is_served and request.outcome is not Outcome.BLOCKED
        ]
        if len(unserved) < max(MIN_COUNT, MIN_SHARE * len(requests)):
            continue
        [(code, count)] = Counter(request.code for request in unserved).most_common(1)
        first = next(request.call.last_op for request in unserved if request.code == code)
        example = "no answer"
        if first.error is not UNSET:
            example = format_op_error(first.error, MAX_EXAMPLE_WIDTH)
        errors.append(FrequentError(name, len(requests), len(unserved), count, example))
    return tuple(errors)
