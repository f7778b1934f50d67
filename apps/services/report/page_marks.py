"""Mark the requests that an interceptor or a stub recorded on the timeline of a run's page.

These are not arrows, because an interceptor does not know whether the receiver got a request.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weaklink.apps.intercept.request_faults import find_affected_requests
from weaklink.apps.intercept.steps import find_step_events
from weaklink.apps.services.stubs.calls import decode_stub_call
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.op import Op
from weaklink.harness.report.page.page_data import PageMark
from weaklink.nemesis.recorded.node_periods import get_service_name


def mark_steps(observations: Sequence[Op], nodes: Sequence[str]) -> Iterator[PageMark]:
    """Yield a mark for each request and reply between services."""
    for event in find_step_events(observations):
        step = event.step
        if event.is_waiting:
            continue
        if event.is_reply:
            lane = _find_lane(step.receiver, nodes)
            text = f"replies to {step.request} from {step.sender} {event.status}"
        else:
            lane = _find_lane(step.sender, nodes)
            text = f"sends {step.request} to {step.receiver}"
        yield PageMark(event.time, lane, sanitize_line(text))


def mark_stub_calls(observations: Sequence[Op], nodes: Sequence[str]) -> Iterator[PageMark]:
    """Yield a mark for each call that a stub served."""
    for op in observations:
        if call := decode_stub_call(op):
            caller = f" from {call.caller}" if call.caller else ""
            text = f"gets {call.method} {call.path}{caller}, and replies {call.status}"
            yield PageMark(call.time, _find_lane(call.service, nodes), sanitize_line(text))


def mark_affected_requests(observations: Sequence[Op], nodes: Sequence[str]) -> Iterator[PageMark]:
    """Yield a mark for each request that a fault hit."""
    for request in find_affected_requests(observations):
        label = request.label or f"{request.method} {request.path}"
        text = sanitize_line(f"{request.effect}: {label} from {request.source}")
        yield PageMark(request.time, sanitize_line(request.target), text, is_fault=True)


def _find_lane(service: str, nodes: Sequence[str]) -> str:
    members = [node for node in nodes if get_service_name(node) == service]
    return sanitize_line(members[0] if len(members) == 1 else service)
