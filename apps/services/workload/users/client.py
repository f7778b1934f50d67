"""The client that performs the operations of a `User` class."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from copy import deepcopy
from itertools import count
from typing import Any

import httpx
from msgspec.structs import replace

from weaklink.apps.services.op_templates import RESULT_FIELD
from weaklink.apps.services.operation_outcome import combine_outcomes, complete_operation
from weaklink.apps.services.operation_report import ASSERTION_FAILED, UNEXPLAINED_EXCEPTION
from weaklink.apps.services.properties.python_declarations import PythonOperation
from weaklink.apps.services.workload.sampler import extract_input
from weaklink.apps.services.workload.scripts import SCRIPT_TIMEOUT_S, ScriptedRandom
from weaklink.apps.services.workload.users.api import User
from weaklink.apps.services.workload.users.false_assertions import relate_assertion_to_errors
from weaklink.apps.services.workload.users.json_values import OperationRecord
from weaklink.apps.services.workload.users.outcomes import (
    classify_operation,
    describe_user_exception,
    is_certainly_bug,
    locate_exception,
    make_code_error,
    may_be_bug,
)
from weaklink.apps.services.workload.users.session import (
    STOP_TIMEOUT_S,
    Activity,
    CallResult,
    ServiceUrls,
    UserPopulation,
    UserSession,
)
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.request_trace import trace_step
from weaklink.harness.clients.request_outcome import UNDECLARED, HttpDeclarations, RequestOutcome
from weaklink.harness.history.op import OK, Op, fail
from weaklink.harness.interfaces.external_settings import ClientSettings

START_TIMEOUT_S = 30.0  # Before the workload, `on_start` is retried for this long.
START_RETRY_DELAY_S = 0.5
RESTART_TIMEOUT_S = 10.0  # The least time limit of `on_start` during the workload.
# An operation that has never succeeded has a bug if it raises this often at the same line.
MAX_UNEXPLAINED_EXCEPTIONS = 5
# A user is replaced after this many exceptions in a row, because its connection may be dead.
MAX_CONSECUTIVE_EXCEPTIONS = 3
_TRANSIENT_STATUSES = (408, 423, 425, 429)


class UserClientFactory:
    """Creates the clients of a run, and keeps what they share.

    Attributes:
        population: What the instances of the user's class share.
        operations: The operations, by name.
        running: The operations in progress, by the index of their invocation.
        declarations: What the workload declares about the responses to its operations.
    """

    def __init__(
        self,
        user_class: type[User],
        operations: Sequence[PythonOperation],
        seed: int,
        timeout: Nanos,
        declarations: HttpDeclarations = UNDECLARED,
    ) -> None:
        self.declarations = declarations
        self.population = UserPopulation(user_class, seed)
        self.operations = {operation.name: operation for operation in operations}
        self.running: dict[int, Activity] = {}
        self._timeout = timeout
        self._numbers = count()
        self._start_lock = asyncio.Lock()
        self._succeeded: set[str] = set()
        self._exception_counts = Counter[tuple[str, tuple[str, int]]]()

    @property
    def client_settings(self) -> ClientSettings:
        """The settings for the driver. Its timeout is never reached, as that would lose fields."""
        longest_s = max(map(self.get_timeout_s, self.operations), default=0)
        return ClientSettings(
            read_operations=frozenset(
                operation.name for operation in self.operations.values() if operation.read_only
            ),
            timeout=round(2 * (longest_s + RESTART_TIMEOUT_S) * SECOND),
            slow_start=True,  # A user stays logged in after an indeterminate operation.
        )

    def get_timeout_s(self, name: str) -> float:
        """Return the time limit of an operation, in seconds."""
        operation = self.operations[name]
        return ((operation.timeout or self._timeout) + operation.retry_for) / SECOND

    async def open(self, urls: ServiceUrls) -> UserClient:
        """Start a user. Users start one at a time, so that their set-up steps cannot conflict.

        Raises:
            WorkloadCodeError: If `on_start` has a bug.
            InfrastructureError: If the system rejects it, or it keeps failing.
        """
        client = UserClient(self, urls, next(self._numbers))
        try:
            async with self._start_lock:
                await client.start_before_workload()
        except BaseException:
            await client.close()
            raise
        return client

    def check_for_bug(
        self, name: str, error: BaseException | None, outcome: RequestOutcome
    ) -> None:
        """Note the outcome of an operation. Raise WorkloadCodeError if it shows a bug."""
        if outcome.type == OK:
            self._succeeded.add(name)
        if error is None:
            return
        key = name, locate_exception(error)
        is_unexplained = outcome.code == UNEXPLAINED_EXCEPTION and not outcome.status
        if is_unexplained and may_be_bug(error) and name not in self._succeeded:
            self._exception_counts[key] += 1
        if is_certainly_bug(error) or self._exception_counts[key] >= MAX_UNEXPLAINED_EXCEPTIONS:
            raise make_code_error(error, f"the operation {name}")


class UserClient:
    """One user. Its instance is replaced if it hangs, keeps failing or needs a new login."""

    def __init__(self, factory: UserClientFactory, urls: ServiceUrls, number: int) -> None:
        self._factory = factory
        self._urls = urls
        self._number = number
        self._session: UserSession | None = None
        self._start_count = self._exception_streak = 0

    async def start_before_workload(self) -> None:
        """Call `on_start` until it succeeds, or until a retry is pointless."""
        deadline = time.monotonic() + START_TIMEOUT_S
        while True:
            activity = Activity(START_TIMEOUT_S)
            result, failure = await self._start(activity)
            if not failure:
                return
            outcome = combine_outcomes(activity.requests.list_outcomes())
            if result.error and may_be_bug(result.error) and outcome.type == OK:
                raise make_code_error(result.error, "on_start")
            if _is_rejected(activity) or time.monotonic() > deadline:
                raise InfrastructureError(
                    failure,
                    code=ErrorCode.CLIENT_START_FAILED,
                    hint="If an error response is expected, pass it to `self.accept_response`.",
                )
            await asyncio.sleep(START_RETRY_DELAY_S)

    async def _start(self, activity: Activity) -> tuple[CallResult, str]:
        """Create an instance and call `on_start`. Return its result, and why it failed or ""."""
        self._session = session = UserSession(self._factory.population, self._urls, self._number)
        self._start_count = self._start_count + 1
        self._exception_streak = 0
        self._prepare_call(session, None)
        trace_step("on_start")
        result = await session.call(activity, session.start_user)
        if result.error and is_certainly_bug(result.error):
            raise make_code_error(result.error, "on_start")
        if failure := describe_start_failure(result, activity):
            self._discard_session()
        trace_step("on_start failed" if failure else "started")
        return result, failure

    async def invoke(self, op: Op) -> Op:
        """Call the operation's method, and return the completion with the operation's fields.

        Raises:
            WorkloadCodeError: If the user's code has a bug.
        """
        factory = self._factory
        timeout_s = self._get_timeout_s(op.f)
        has_login = factory.population.user_class.on_start is not User.on_start
        reuses_login = has_login and self._session is not None
        if self._session is None:
            _, failure = await self._start(Activity(max(timeout_s, RESTART_TIMEOUT_S)))
            if failure:
                return fail(op, ["unavailable", failure], node=self._urls.home, served=False)
        session = self._session
        operation = factory.operations[op.f]
        assert session is not None
        activity = Activity(
            timeout_s,
            is_operation=True,
            retry_for_s=operation.retry_for / SECOND,
            declarations=factory.declarations,
        )
        inputs = {
            name: OperationRecord(deepcopy(extract_input(op.value, name)), OK)
            for name in operation.inputs
        }

        def perform() -> None:
            method = getattr(type(session.user), op.f)
            activity.record(_to_fields(method(session.user, **inputs)))

        self._prepare_call(session, op)
        factory.running[op.index] = activity
        try:
            result = await session.call(activity, perform)
        finally:
            del factory.running[op.index]
            if activity.is_abandoned:
                self._discard_session()
        outcome = classify_operation(
            result.error,
            activity.requests,
            is_read_only=operation.read_only,
            is_strict=operation.strict,
            uses_other_clients=factory.population.uses_other_clients or activity.is_abandoned,
            assertion=result.describe_assertion(),
        )
        if outcome.code == ASSERTION_FAILED:
            outcome = relate_assertion_to_errors(
                outcome, activity.requests, result, is_strict=operation.strict
            )
        factory.check_for_bug(op.f, result.error, outcome)
        self._replace_broken_user(outcome, activity)
        checks = activity.result_checks
        if operation.inputs:  # The status then shows whether the earlier operation took effect.
            checks += activity.status_checks
        op = replace(op, value={**op.value, **activity.fields}, node=self._urls.home)
        return complete_operation(op, outcome, checks=checks, reuses_login=reuses_login)

    def _get_timeout_s(self, name: str) -> float:
        return self._factory.get_timeout_s(name)

    def _prepare_call(self, session: UserSession, op: Op | None) -> None:
        """Seed the user's random generator for an operation, or for `on_start`."""
        start = f"start/{self._number}/{self._start_count}"
        session.seed_random(f"operation/{op.index}" if op else start)

    def _replace_broken_user(self, outcome: RequestOutcome, activity: Activity) -> None:
        is_library_error = not outcome.is_served and not any(
            exchange.find_problem() for exchange in activity.requests.exchanges[:]
        )
        self._exception_streak = self._exception_streak + 1 if is_library_error else 0
        if outcome.needs_login or self._exception_streak >= MAX_CONSECUTIVE_EXCEPTIONS:
            self._discard_session()

    async def close(self) -> None:
        """Call `on_stop`, and end the user's thread."""
        if self._session is not None:
            session = self._session
            self._session = None
            stopped = session.close()
            try:
                await asyncio.wait([stopped], timeout=STOP_TIMEOUT_S)
            finally:
                stopped.cancel()

    def _discard_session(self) -> None:
        if self._session is not None:
            self._session.close().cancel()
            self._session = None


class ScriptedUser(UserClient):
    """A `ScriptedClient` that is a new instance of the first user."""

    def __init__(self, factory: UserClientFactory, urls: ServiceUrls, variation: int) -> None:
        super().__init__(factory, urls, 0)
        self._random = ScriptedRandom(variation)
        self._stops: list[asyncio.Future[CallResult]] = []

    async def log_in(self, operations: Sequence[str]) -> str:
        """Call `on_start` once, and return why it failed, or ""."""
        _, failure = await self._start(Activity(SCRIPT_TIMEOUT_S))
        return failure

    def abandon(self, op: Op) -> Op:
        """Keep a running operation from sending requests, and return it with its fields."""
        if activity := self._factory.running.get(op.index):
            activity.abandon()
            return replace(op, value={**op.value, **activity.fields})
        return op

    async def close(self) -> None:
        """Wait for every `on_stop`, whose requests must not become part of the next script."""
        self._discard_session()
        try:
            if self._stops:
                await asyncio.wait(self._stops, timeout=STOP_TIMEOUT_S)
        finally:
            for stop in self._stops:
                stop.cancel()

    def _get_timeout_s(self, name: str) -> float:
        return SCRIPT_TIMEOUT_S

    def _prepare_call(self, session: UserSession, op: Op | None) -> None:
        session.user.random = self._random
        session.ignores_request_timeouts = True
        self._random.seed(op.f if op else "on_start")

    def _discard_session(self) -> None:
        if self._session is not None:
            self._stops.append(self._session.close())
            self._session = None


def describe_start_failure(result: CallResult, activity: Activity) -> str:
    """Return why a call of `on_start` failed, or "" if it succeeded.

    It fails if it raises, or if its last request fails. An earlier request may be one that only
    the first user can make, such as creating a shared account.
    """
    last = activity.requests.exchanges[-1:]
    problem = last[0].find_problem() if last else None
    if result.error is None and not (problem and (problem.is_outage or last[0].is_write)):
        return ""
    if result.error is None and problem and problem.code == "status-409":
        return ""  # Another user has created it.
    reasons = [f"{problem.code}: {problem.detail}"] if problem else []
    if result.error:
        reasons.insert(0, result.describe_assertion() or describe_user_exception(result.error))
    return f"on_start failed: {'; after '.join(reasons)}"


def _is_rejected(activity: Activity) -> bool:
    """Return whether the last response shows that the server is up, and would answer the same."""
    exchanges = activity.requests.exchanges
    response = exchanges[-1].response if exchanges else None
    status = response.status_code if response else 0
    return 400 <= status < 500 and status not in _TRANSIENT_STATUSES


def _to_fields(returned: Any) -> Mapping[str, Any]:
    if returned is None or isinstance(returned, httpx.Response):
        return {}
    return returned if isinstance(returned, Mapping) else {RESULT_FIELD: returned}
