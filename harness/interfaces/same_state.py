"""What the workload `same-state` asks of a system, and what it records for its checker.

A *case* is a short sequence of requests on separate data, whose names contain the case's number.
Many cases can therefore share one cluster and one episode. docs/same-state.md has the
rules, and `workloads/same_state/` applies them.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping, Sequence
from random import Random
from typing import Any, Protocol, TypeVar, runtime_checkable

from msgspec import UNSET, Struct, json

from weaklink.harness.base.options import Options
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, invoke

CASE = "{case}"  # In a request, this stands for the number of its case.
COMMAND = "command"  # The operation of a system that can generate its own requests.
ROUND_F = "state-round"  # The `f` of the events whose value is a `RoundSummary`.
DIFFERENCE_F = "state-difference"  # The `f` of the events whose value is a `StateDifference`.

T = TypeVar("T")
Exchange = Generator[Op, Call, T]  # Yields invocations, and receives the call of each.
Entries = Mapping[str, Any]  # The parts of a dump that belong to one case, by their paths.


class CaseRequest(Options):
    """A request of the workload `same-state`.

    Attributes:
        f: The name of an operation of the system's client.
        key: Its key. `{case}` stands for a number that no other case has.
        value: Its value, which may contain `{case}` too.
    """

    f: str
    key: int | str | None = None
    value: Any = None

    @property
    def is_shared(self) -> bool:
        """Whether the request names no case, so that it is sent once for all cases."""
        return CASE not in repr((self.key, self.value))

    def to_invocation(self, number: int = 0) -> Op:
        """Return the invocation for the case with this number."""
        key = UNSET if self.key is None else _fill_in(self.key, number)
        return invoke(self.f, _fill_in(self.value, number), key=key)


def _fill_in(template: Any, number: int) -> Any:
    if isinstance(template, str):
        return number if template == CASE else template.replace(CASE, str(number))
    if isinstance(template, list | tuple):
        return [_fill_in(item, number) for item in template]
    if isinstance(template, dict):
        return {
            str(_fill_in(name, number)): _fill_in(item, number) for name, item in template.items()
        }
    return template


Case = tuple[CaseRequest, ...]


class CaseBatch(Struct, frozen=True):
    """The cases of one round.

    Attributes:
        shared: The requests that are sent once, in order. A case that lists one of them has its
            earlier requests sent before it. The rest of each case follows the last one.
    """

    cases: Sequence[Case]
    shared: Sequence[CaseRequest] = ()


class CaseSupplier(Protocol):
    """Chooses the requests of a run."""

    def prepare(self) -> Exchange[str]:
        """Get ready to draw a batch. Return why that is not possible, or ""."""
        ...

    def draw_batch(self) -> CaseBatch:
        """Return the cases of the next round."""
        ...

    def draw_traffic(self) -> Case:
        """Return requests for the clients to send during an episode."""
        ...


class RequestDialect:
    """How to send cases to a system, and read its dump. The defaults suit any system."""

    def create_source(self, rng: Random) -> CaseSupplier | None:
        """Return a source of generated requests, if the system describes its own."""
        return None

    def check_request(self, request: CaseRequest) -> str:
        """Return what is wrong with the value of a user's request, or ""."""
        return ""

    def merge_requests(self, requests: Sequence[CaseRequest]) -> Sequence[CaseRequest]:
        """Return fewer requests that have the same effect."""
        return requests

    def await_replicas(self) -> Exchange[bool | None]:
        """Return whether all replicas have applied all writes, or None if nothing tells that."""
        yield from ()
        return None

    def find_volatile(self) -> Exchange[Callable[[Any], bool] | None]:
        """Return a test for entries that time alone may have changed by now, or None on failure."""
        yield from ()
        return lambda entry: False

    def clear(self) -> Exchange[None]:
        """Delete the data of all cases, if that is possible."""
        yield from ()

    def name_request(self, request: CaseRequest) -> str:
        """Return the kind of a request, which identifies the cause of a difference."""
        return request.f

    def format_request(self, request: CaseRequest) -> str:
        """Return a request as a message shows it."""
        arguments = [item for item in (request.key, request.value) if item is not None]
        return " ".join([request.f, *(json.encode(item).decode() for item in arguments)])

    def name_part(self, path: str, expected: Any, actual: Any) -> str:
        """Return the kind of data that differs between two entries, of which one may be None."""
        return path


@runtime_checkable
class SupportsRequestDialect(Protocol):
    """A system that knows more about its requests and its dump than the defaults do."""

    def create_dialect(self) -> RequestDialect:
        """Return the dialect for one run."""
        ...


class RoundSummary(Struct, frozen=True, omit_defaults=True):
    """What one round compared. A case counts only if some dump has an entry for it.

    Attributes:
        sent: The number of cases that were sent.
        across_replicas: How many of them were compared between two or more replicas.
        across_episode: How many were compared before and after an episode.
        differing: How many differed.
        obstacle: Why the round compared less than it should have, or "".
    """

    sent: int = 0
    across_replicas: int = 0
    across_episode: int = 0
    differing: int = 0
    obstacle: str = ""


class StateDifference(Struct, frozen=True, kw_only=True):
    """An entry of a dump that is not as it must be, and the requests that led to it.

    Attributes:
        path: Where the entry is in the dump.
        part: The kind of data that differs.
        node: The node that has `actual`.
        reference: The replica that has `expected`, or None if all had it before the episode.
        expected: The entry, or None if it was absent.
        actual: Likewise.
        requests: The case.
        request_texts: Its requests as messages show them.
        ops: The history indexes of its invocations.
        cause: The kind of its last request, if no request can be left out, and otherwise None.
    """

    path: str
    part: str
    node: NodeId
    reference: NodeId | None
    expected: Any
    actual: Any
    requests: Case = ()
    request_texts: tuple[str, ...] = ()
    ops: tuple[int, ...] = ()
    cause: str | None = None
