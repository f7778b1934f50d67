"""Count the steps of a run, and select the rule that applies to each, without I/O."""

from __future__ import annotations

import functools
import itertools
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Protocol
from urllib.parse import unquote

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.intercept.protocols.decoder import Request, SharedTable
from weaklink.apps.intercept.protocols.labels import mask_identifiers
from weaklink.apps.intercept.repetition import WriteBarrier
from weaklink.apps.intercept.request_faults import (
    AffectedRequest,
    BrokenConnection,
    InterceptionReport,
)
from weaklink.apps.intercept.steps import (
    DISK,
    EMPTY_REPLY_SUFFIX,
    OTHER_PROTOCOL,
    RequestRule,
    Step,
    StepEffect,
    StepEvent,
    StepKind,
    StepOrigin,
    StepReached,
)
from weaklink.apps.intercept.tls_termination import TlsTerminator
from weaklink.apps.intercept.traffic_log import TrafficLog
from weaklink.apps.services.stubs.calls import RunCertificate
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import CLIENTS, DirectedLink

MAX_REPETITION = 3  # Later repetitions of a step within one operation are not reported.
MAX_DISTINCT_STEPS = 50_000
MAX_TRACE_LENGTH = 10_000


class StepOccurrence(Struct):
    """A request or a reply on a link between two nodes.

    Attributes:
        site: The line of the user's code that sent the request, or "".
        status: The reply's HTTP status or error code, if any.
        sender_handle: As in `StepOrigin`.
        connection: As in `StepEvent`.
    """

    link: DirectedLink
    request: Request
    site: str
    protocol: str = OTHER_PROTOCOL
    is_reply: bool = False
    status: str = ""
    sender_handle: int = 0
    connection: int = 0

    @property
    def origin(self) -> StepOrigin:
        """The sender of the request."""
        return StepOrigin(self.link[0], self.sender_handle)


class TrackedConnection(Protocol):
    """An established connection."""

    def abort(self) -> bool:
        """Reset both ends, and return whether the connection was still open."""
        ...


class _RuleState(Struct):
    rule: RequestRule
    anchors: int = 0
    matched: int = 0
    selected: int = 0
    affected: int = 0
    connections: int = 0  # Those that it has reset.
    absent_node: NodeId | None = None
    on_removal: list[Callable[[], object]] = []


class _SiteCounts(Struct):
    """How often one line of code has performed a step."""

    by_repetition: list[int]
    operation: int = 0  # The value of `client_requests` at the latest occurrence.
    in_operation: int = 0
    has_repeatable: bool = False


class _StepCounts(Struct):
    total: int = 0
    sites: dict[str, _SiteCounts] = {}
    waits: int = 0
    is_wait_reported: bool = False


class StepTracker:
    """The steps of a run, and the rules that apply to them. All its interceptors share it.

    Args:
        services: The service of each node. Other nodes are known by their own names.
        on_report: Called with each affected request, and when a rule's step is first reached. After
            `start_recording`, it is also called with the 1st, 2nd, 4th, 8th and so on occurrence of
            each step at each line of code. The second and third time that an operation performs a
            step are counted separately.
        has_real_servers: Whether the servers can answer a decoder's own query, unlike a replay.

    Attributes:
        traffic: The data that no decoder has understood.
        client_requests: The number of requests that the clients have sent.
        on_outage_change: Called when the result of `is_refusing` may have changed.
        is_query_running: Returns whether a property is being evaluated.
        tls: Selects the connections to decrypt, after `terminate_tls`.
        connection_numbers: Gives each interceptor its number.
        shared: What the decoders of all connections have learned.
        write_barrier: Holds the writes of all nodes while a request is repeated concurrently.
    """

    def __init__(
        self,
        services: Mapping[NodeId, str],
        on_report: Callable[[InterceptionReport], object],
        *,
        has_real_servers: bool = False,
    ) -> None:
        self._has_real_servers = has_real_servers
        self._services = services
        self._on_report = on_report
        self._rules: dict[str, _RuleState] = {}
        self._is_recording = False
        self._trace: list[StepEvent] | None = None
        self.traffic = TrafficLog(services)
        self.client_requests = 0
        self.connection_numbers = itertools.count(1)
        self.shared = SharedTable()
        self.on_outage_change: Callable[[], object] = lambda: None
        self.is_query_running: Callable[[], bool] = bool
        self._connections: dict[TrackedConnection, DirectedLink] = {}
        self._broken: dict[TrackedConnection, BrokenConnection] = {}
        self._waiting_steps = set[Step]()
        self.write_barrier: WriteBarrier | None = None
        self._counts: dict[tuple[Step, bool], _StepCounts] = {}
        self.tls: TlsTerminator | None = None

    def terminate_tls(self, certificate: RunCertificate) -> None:
        """Have the interceptors decrypt the connections whose clients accept `certificate`."""
        self.tls = TlsTerminator(certificate)

    @property
    def allows_queries(self) -> bool:
        """Whether decoders may ask servers which errors are possible, because the run uses that."""
        return self._has_real_servers and (
            self._is_recording
            or any(state.rule.step and state.rule.error for state in self._rules.values())
        )

    def start_recording(self, rules: Iterable[RequestRule]) -> None:
        """Start to report steps, and add `rules`, which thus count the same occurrences."""
        self._is_recording = True
        self.traffic = TrafficLog(self._services)
        for rule in rules:
            self.add_rule(rule)

    def take_trace(self) -> list[StepEvent]:
        """Return every step since the previous call, up to a limit, with the occurrence 0."""
        trace = self._trace or []
        self._trace = []
        return trace

    def hold_writes(self) -> None:
        """Hold the next writes of all services briefly, and release them together."""
        self.write_barrier = WriteBarrier()

    def add_rule(self, rule: RequestRule) -> None:
        """Apply a rule from now on. If several select a step, the oldest applies."""
        state = self._rules[rule.tag] = _RuleState(rule)
        if rule.is_immediate:
            state.connections = self._abort_connections(lambda link: link in rule.links)

    def remove_rule(self, tag: str) -> dict[str, int]:
        """End a rule's effects, and return the nonzero counts of "requests" and "connections"."""
        if (state := self._rules.pop(tag, None)) is None:
            return {}
        for callback in state.on_removal:
            callback()
        counts = {"requests": state.affected, "connections": state.connections}
        return {name: count for name, count in counts.items() if count}

    def add_connection(self, connection: TrackedConnection, link: DirectedLink) -> None:
        """Register a connection once it is established."""
        self._connections[connection] = link
        if self.is_refusing(link[1]):  # A relay accepted it just before the outage.
            connection.abort()

    def remove_connection(self, connection: TrackedConnection) -> None:
        """Forget a connection that has ended, or was never established."""
        self._connections.pop(connection, None)
        if broken := self._broken.pop(connection, None):
            self._on_report(replace(broken, is_closed=True))

    def report_broken(self, connection: TrackedConnection, error: str) -> None:
        """Record that a connection will keep getting `error` until it is removed."""
        if connection in self._connections and connection not in self._broken:
            self._broken[connection] = BrokenConnection(*self._connections[connection], error)
            self._on_report(self._broken[connection])

    def start_outage(self, rule: RequestRule, node: NodeId) -> None:
        """Reset the connections to a node, and refuse new ones until the rule is removed."""
        state = self._rules[rule.tag]
        state.absent_node = node
        state.on_removal.append(self.on_outage_change)
        self.on_outage_change()
        state.connections += self._abort_connections(lambda link: link[1] == node)

    def is_refusing(self, node: NodeId) -> bool:
        """Return whether the driver must refuse the intercepted connections to a node."""
        return any(state.absent_node == node for state in self._rules.values())

    def find_persistent_error(self, link: DirectedLink) -> str:
        """Return the error of a `persistent-error` that has started on a link, or ""."""
        for state in self._rules.values():
            rule = state.rule
            if state.selected and rule.step and rule.effect is StepEffect.PERSISTENT_ERROR:
                services = [self._services.get(node, node) for node in link]
                if services == [rule.step.sender, rule.step.receiver]:
                    return rule.error
        return ""

    def _abort_connections(self, is_selected: Callable[[DirectedLink], bool]) -> int:
        """Abort the connections on the selected links, and return how many were aborted."""
        return sum(
            connection.abort()
            for connection, link in list(self._connections.items())
            if is_selected(link)
        )

    def make_step(self, link: DirectedLink, label: str) -> Step:
        """Return the step of a request between two nodes, which names their services."""
        sender, receiver = (self._services.get(node, node) for node in link)
        return Step(sender, receiver, label)

    def count_wait(self, link: DirectedLink, label: str, *, is_conclusive: bool) -> None:
        """Count a sign that a request waits for work. This only ranks the cases of a sweep.

        A sign that is not conclusive must occur repeatedly, and at most of the step's requests.
        """
        step = self.make_step(link, label)
        if counts := self._counts.get((step, False)):
            counts.waits += 1
            is_conclusive |= counts.waits > max(MAX_REPETITION, counts.total // 2)
        if is_conclusive and len(self._waiting_steps) < MAX_DISTINCT_STEPS:
            self._waiting_steps.add(step)

    def call_on_removal(self, rule: RequestRule, callback: Callable[[], object]) -> None:
        """Call `callback` when an active rule is removed."""
        self._rules[rule.tag].on_removal.append(callback)

    def on_file_operation(self, node: NodeId, verb: str, path: str, site: str) -> bool:
        """Count a sync or rename that is about to happen, and return whether a fault stops it."""
        request = Request(f"{verb} {mask_identifiers(path)}", StepKind.WRITE)
        occurrence = StepOccurrence((node, DISK), request, site)
        if rule := self.observe(occurrence, lambda: 0.0):
            self.report_effect(rule, occurrence)
        return bool(rule)

    def observe(
        self, occurrence: StepOccurrence, random: Callable[[], float]
    ) -> RequestRule | None:
        """Count a request or a reply, and return the rule to apply to it, if any.

        `random` returns a uniform value in [0, 1).
        """
        sender, receiver = occurrence.link
        services = self._services
        label = occurrence.request.label
        step = Step(services.get(sender, sender), services.get(receiver, receiver), label)
        if sender == CLIENTS and not occurrence.is_reply:
            self.client_requests += 1
        is_reported = not self._may_serve_only_queries(step, occurrence.request)
        if self._is_recording and is_reported:
            self._record(step, occurrence)

        chosen = None
        for state in self._rules.values():
            anchor = state.rule.after
            if anchor and state.anchors < anchor.occurrence:  # The rule is not active yet.
                if anchor.step == step and anchor.is_reply == occurrence.is_reply:
                    state.anchors += 1
            elif _matches(state, step, occurrence):
                state.matched += 1
                if chosen is None and _is_due(state, occurrence.request, random):
                    state.selected += 1
                    chosen = state.rule

        if self._trace is not None and len(self._trace) < MAX_TRACE_LENGTH:
            if is_reported or chosen:
                self._trace.append(_make_trace_event(step, occurrence, chosen))
        return chosen

    def _may_serve_only_queries(self, step: Step, request: Request) -> bool:
        """Return whether a step writes nothing, and has occurred only during properties' queries.

        A query bypasses the interception, but the requests that a service sends for it cannot.
        """
        return (
            self.is_query_running()
            and step.sender != CLIENTS
            and request.kind in (StepKind.READ, StepKind.SETUP)
            and (step, False) not in self._counts
        )

    def report_effect(self, rule: RequestRule, occurrence: StepOccurrence) -> None:
        """Record the evidence that a rule has taken effect, unless it has been removed."""
        if (state := self._rules.get(rule.tag)) is None:
            return
        state.affected += 1
        sender, receiver = occurrence.link
        request = occurrence.request
        status = rule.error or occurrence.status
        if rule.step and state.affected == 1:
            node = sender if rule.effect.hits_sender(rule.step) else receiver
            self._on_report(StepReached(rule.tag, node, occurrence.site, occurrence.origin))
        if receiver != DISK:
            self._on_report(
                AffectedRequest(
                    rule.tag,
                    rule.effect,
                    sender,
                    receiver,
                    request.method,
                    request.path,
                    int(status) if status.isdecimal() else 0,
                    rule.delay,
                    request.label,
                    rule.error,
                )
            )

    def report_skip(self, rule: RequestRule, occurrence: StepOccurrence, reason: str) -> None:
        """Report why a rule's effect cannot be applied to the step that it has reached."""
        node = occurrence.link[1]
        self._on_report(StepReached(rule.tag, node, occurrence.site, occurrence.origin, reason))

    def _record(self, step: Step, occurrence: StepOccurrence) -> None:
        """Count an occurrence of a step, and report a sample of the occurrences.

        Each call site has a count for its first call within an operation, one for its second call,
        and so on. An occurrence is reported when its count reaches a power of two.
        """
        is_reply = occurrence.is_reply
        site = occurrence.site
        request = occurrence.request
        if (counts := self._counts.get((step, is_reply))) is None:
            if len(self._counts) >= MAX_DISTINCT_STEPS:
                self.traffic.add_unlabeled_data(occurrence.link, b"", "there are too many labels")
                return
            counts = self._counts[step, is_reply] = _StepCounts()
        if (at_site := counts.sites.get(site)) is None:
            at_site = counts.sites[site] = _SiteCounts([0] * (MAX_REPETITION + 1))

        if at_site.operation != self.client_requests or step.sender == CLIENTS:
            at_site.operation = self.client_requests
            at_site.in_operation = 0
        counts.total += 1
        at_site.in_operation += 1

        if not (is_reply or counts.is_wait_reported) and step in self._waiting_steps:
            counts.is_wait_reported = True
            self._on_report(StepEvent(step, request.kind, counts.total, site=site, is_waiting=True))

        # Polls repeat without limit. Counting them as first calls keeps them in the history.
        repetition = at_site.in_operation if at_site.in_operation <= MAX_REPETITION else 1
        at_site.by_repetition[repetition] += 1
        is_repeatable = request.is_repeatable and request.kind is StepKind.WRITE and not is_reply
        is_first_repeatable = is_repeatable and not at_site.has_repeatable
        is_power_of_two = at_site.by_repetition[repetition].bit_count() == 1
        if is_power_of_two or is_first_repeatable:
            at_site.has_repeatable |= is_repeatable
            errors = () if is_reply else tuple(sorted(request.errors))
            self._on_report(
                StepEvent(
                    step,
                    request.kind,
                    counts.total,
                    is_reply,
                    site,
                    occurrence.protocol,
                    repetition,
                    errors=errors,
                    connection=occurrence.connection,
                    is_repeatable=is_repeatable,
                    origin=None if is_reply or step.receiver == DISK else occurrence.origin,
                )
            )


def _make_trace_event(
    step: Step, occurrence: StepOccurrence, rule: RequestRule | None
) -> StepEvent:
    request = occurrence.request
    is_reply = occurrence.is_reply
    return StepEvent(
        step,
        request.kind,
        0,
        is_reply,
        occurrence.site,
        occurrence.protocol,
        errors=() if is_reply else tuple(sorted(request.errors)),
        is_repeatable=request.is_repeatable and request.kind is StepKind.WRITE and not is_reply,
        connection=occurrence.connection,
        status=(rule.error if rule else "") or occurrence.status,
        effect=rule.effect if rule else None,
    )


def _matches(state: _RuleState, step: Step, occurrence: StepOccurrence) -> bool:
    """Return whether a rule selects this kind of request or reply. `_is_due` decides when."""
    rule = state.rule
    request = occurrence.request
    if rule.effect.is_at_reply(step) != occurrence.is_reply and step.receiver != DISK:
        return False
    if rule.step is None:  # An HTTP fault, which selects by link, method and path.
        return (
            occurrence.link in rule.links
            and not rule.is_immediate
            and bool(request.method)
            and rule.method in ("", request.method)
            and (not rule.path or bool(_compile_path(rule.path).fullmatch(unquote(request.path))))
        )

    if (rule.step.sender, rule.step.receiver) != (step.sender, step.receiver):
        return False
    if rule.effect is StepEffect.PERSISTENT_ERROR and state.selected:
        return True
    if rule.step.request:
        return rule.step == step
    return request.kind is not StepKind.SETUP and not step.request.endswith(EMPTY_REPLY_SUFFIX)


def _is_due(state: _RuleState, request: Request, random: Callable[[], float]) -> bool:
    """Return whether a rule takes effect on this request, which the rule matches."""
    rule = state.rule
    # A request that can get the status 503 can get any HTTP status.
    is_status = rule.error.isdecimal() and "503" in request.errors
    return (
        state.matched >= rule.occurrence
        and (rule.count is None or state.selected < rule.count)
        and (not rule.error or is_status or rule.error in request.errors)
        and (request.is_repeatable or not rule.only_repeatable)
        and (rule.probability >= 1 or random() < rule.probability)
    )


@functools.cache
def _compile_path(pattern: str) -> re.Pattern[str]:
    """Compile a path in which `*` matches any text, and `{name}` matches one segment."""
    parts = re.split(r"(\*|\{\w+\})", unquote(pattern))
    # Literal text and wildcards alternate.
    parts[::2] = map(re.escape, parts[::2])
    parts[1::2] = [".*" if wildcard == "*" else "[^/]+" for wildcard in parts[1::2]]
    return re.compile("".join(parts), re.DOTALL)
