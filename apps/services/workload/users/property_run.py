"""Evaluate a property that is a Python function, and record what it observed and compared."""

from __future__ import annotations

import asyncio
import inspect
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping
from copy import deepcopy
from traceback import walk_tb
from typing import Any, NamedTuple, TypeVar

import httpx
from msgspec import to_builtins
from msgspec.structs import replace

from weaklink.apps.services.properties.evaluations import QueryAnswer
from weaklink.apps.services.properties.functions import (
    EvaluationContext,
    FailedAssertion,
    FunctionReport,
    ValueComparison,
)
from weaklink.apps.services.properties.operations import get_fields
from weaklink.apps.services.properties.query_types import ListOutline, QueryFailure
from weaklink.apps.services.properties.syntax import Occurrence, PythonProperty
from weaklink.apps.services.properties.values import format_query_value, unwrap_single
from weaklink.apps.services.stubs.calls import StubCall, StubCalls
from weaklink.apps.services.workload.queries import QueryExecutor, describe_query_error
from weaklink.apps.services.workload.users.api import ApiMisuseError, Indeterminate, Rejected, User
from weaklink.apps.services.workload.users.assertions import HOOKS
from weaklink.apps.services.workload.users.client import UserClientFactory, describe_start_failure
from weaklink.apps.services.workload.users.false_assertions import find_untracked_error_status
from weaklink.apps.services.workload.users.json_values import (
    OperationRecord,
    is_opaque_object,
    to_json_data,
)
from weaklink.apps.services.workload.users.outcomes import (
    describe_user_exception,
    find_outage_code,
    is_certainly_bug,
    is_failed_check,
    make_code_error,
)
from weaklink.apps.services.workload.users.session import (
    Activity,
    CallResult,
    ServiceUrls,
    UserSession,
)
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import suggest_spelling, truncate_middle
from weaklink.harness.base.literal_braces import protect_braces
from weaklink.harness.base.options import OptionErrors, convert_options
from weaklink.harness.clients.request_codes import SUSPECTED_ERROR
from weaklink.harness.clients.request_outcome import RequestOutcome
from weaklink.harness.clients.requests import ServiceRequest
from weaklink.harness.history.history import Call
from weaklink.harness.interfaces.node_address import NodeAddresses

T = TypeVar("T")
MIN_EVALUATION_TIMEOUT_S = 60.0  # A function may send one request for each operation.
REQUEST_TIMEOUT_S = 10.0
MAX_RECORDED_OBSERVATIONS = 20
MAX_OFFENDING_VALUES = 100


class PropertyQueryError(Exception):
    """An SQL statement, a Redis command or the login of a property failed."""


class PropertyTarget(NamedTuple):
    """What a property's function can query.

    Attributes:
        queries: Executes SQL statements and Redis commands.
        addresses: The addresses of the nodes that faults do not affect.
        urls: The corresponding URLs.
        users: The factory of the workload's clients.
        operation_names: The names of the workload's operations.
        stub_names: The names of the stub services.
        replica: The number of the replica to which HTTP requests go.
    """

    queries: QueryExecutor
    addresses: NodeAddresses
    urls: ServiceUrls
    users: UserClientFactory
    operation_names: frozenset[str]
    stub_names: frozenset[str]
    replica: int = 0


class PropertyRun:
    """The argument of a property's function: the run, as one evaluation sees it.

    Its connections are not affected by injected faults. Weaklink creates the instances.
    """

    def __init__(
        self, target: PropertyTarget, context: EvaluationContext, session: UserSession
    ) -> None:
        self._target = target
        self._context = context
        self._session = session
        self._loop = asyncio.get_running_loop()
        self._observed: list[str] = []
        self._comparisons: list[ValueComparison] = []
        self._has_revealed_urls = False
        self._query_error: QueryAnswer | None = None

    def acknowledged(self, operation: str) -> list[OperationRecord]:
        """Return the operations that succeeded before this evaluation began.

        Args:
            operation: The name of the operations.
        """
        return self._select(operation, lambda call: call.is_ok and self._has_ended(call))

    def rejected(self, operation: str) -> list[OperationRecord]:
        """Return the operations that failed without effect before this evaluation began.

        Args:
            operation: The name of the operations.
        """
        return self._select(operation, lambda call: call.is_failed and self._has_ended(call))

    def open(self, operation: str) -> list[OperationRecord]:
        """Return the operations so far that are neither `acknowledged` nor `rejected`.

        They may or may not have taken effect. Call this after reading from the system.

        Args:
            operation: The name of the operations.
        """
        return self._select(operation, lambda call: not self._has_ended(call))

    def operations(self, operation: str) -> list[OperationRecord]:
        """Return all operations so far, whatever their outcome, in the order of invocation.

        Args:
            operation: The name of the operations.
        """
        return self._select(operation, lambda call: True)

    @property
    def user(self) -> User:
        """An instance of the workload's class for this property. First use calls its `on_start`."""
        session = self._session
        if not session.is_started:
            self._start_user()
        self._observed.append("the user's own clients")
        return session.user

    @property
    def http(self) -> httpx.Client:
        """The HTTP client of `user`, with its login."""
        if not self._session.is_started:
            self._start_user()
        return self._session.user.http

    def url(self, name: str | None = None) -> str:
        """Return a URL for another client library.

        Args:
            name: A service or a node. A service stands for its first node. By default, the
                workload's service.
        """
        return self.urls(name)[0]

    def urls(self, service: str | None = None) -> list[str]:
        """Return the URLs of all nodes of a service.

        Args:
            service: The service. By default, the workload's service.
        """
        self._observed.append(f"another client of {service or 'the service'}")
        self._has_revealed_urls = True
        return self._target.urls.resolve(service)

    def sql(
        self, statement: str, /, *, service: str = "", node: str = "", **parameters: Any
    ) -> list[tuple[Any, ...]]:
        """Execute an SQL statement, and return its rows.

        Args:
            statement: The statement, in which `{name}` is a bound parameter.
            service: The database. Required if there are several.
            node: One of its nodes. By default, the first.
            **parameters: The values of the parameters.

        Raises:
            Exception: If the statement fails. The evaluation then counts as failed.
        """
        query = {"sql": statement, "service": service, "node": node}
        return [tuple(row) for row in self._query(query, statement, to_json_data(parameters))]

    def redis(self, *command: Any, service: str = "", node: str = "") -> Any:
        """Send a Redis command, and return its reply. `SCAN` and its variants return all elements.

        Args:
            *command: The command and its arguments, such as `"LRANGE", "jobs", 0, -1`.
            service: The server. Required if there are several.
            node: One of its nodes. By default, the first.

        Raises:
            Exception: If the command fails. The evaluation then counts as failed.
        """
        words = [str(to_json_data(word)) for word in command]
        if not words or " " in words[0]:
            raise ApiMisuseError('pass each word separately, as in run.redis("GET", "key")')
        query = {"redis": list(map(protect_braces, words)), "service": service, "node": node}
        return self._query(query, " ".join(words), {})

    def stub(self, service: str) -> StubCalls:
        """Return a live view of the calls that a stub service receives.

        Args:
            service: The name of the stub service.
        """
        if service not in (known := self._target.stub_names):
            hint = suggest_spelling(service, known) if known else "the plan has none"
            raise ApiMisuseError(f"there is no stub service {service!r}: {hint}")

        calls: list[StubCall] = []

        def fetch() -> list[StubCall]:
            received = [call for call in self._context.stub_calls[:] if call.service == service]
            calls.extend(deepcopy(received[len(calls) :]))  # A property may read in a loop.
            return calls[:]

        self._observed.append(f"stub {service}: {len(fetch())} calls")
        return StubCalls(fetch)

    def assert_exactly_once(
        self,
        field: str,
        values: Iterable[Any],
        *,
        distinct: bool = False,
        ignore_others: bool = False,
    ) -> None:
        """Require one of `values` for each acknowledged operation, and none that no operation sent.

        Open operations may or may not have a value, and values from before the workload are
        ignored. This does not raise: the comparison is made when the function has ended.

        Args:
            field: An operation and its field, such as "order.id". "order" alone stands for the
                value that the operation returned, or for its only field.
            values: What the system has. A row with one column stands for that column.
            distinct: Whether operations with the same value share one element, as in a set.
            ignore_others: Whether there may be values that no successful operation sent.
        """
        self._compare(field, values, Occurrence.EXACTLY_ONCE, distinct, ignore_others)

    def assert_at_least_once(
        self,
        field: str,
        values: Iterable[Any],
        *,
        distinct: bool = False,
        ignore_others: bool = False,
    ) -> None:
        """Compare like `assert_exactly_once`, but allow duplicates.

        Args:
            field: An operation and its field, such as "order.id".
            values: What the system has.
            distinct: Whether operations with the same value share one element.
            ignore_others: Whether there may be values that no successful operation sent.
        """
        self._compare(field, values, Occurrence.AT_LEAST_ONCE, distinct, ignore_others)

    def assert_at_most_once(
        self,
        field: str,
        values: Iterable[Any],
        *,
        distinct: bool = False,
        ignore_others: bool = False,
    ) -> None:
        """Compare like `assert_exactly_once`, but allow missing values.

        Args:
            field: An operation and its field, such as "order.id".
            values: What the system has.
            distinct: Whether operations with the same value share one element.
            ignore_others: Whether there may be values that no successful operation sent.
        """
        self._compare(field, values, Occurrence.AT_MOST_ONCE, distinct, ignore_others)

    def assert_count(self, operation: str, count: float) -> None:
        """Require that a count has grown by one for each operation that took effect.

        Args:
            operation: The name of the operations.
            count: The system's count. A single row with one column stands for that column.
        """
        self._require_operation(operation)
        number = unwrap_single(to_json_data(count))
        outline = self._outline_page(number) if isinstance(number, int) else None
        self._comparisons.append(ValueComparison(operation, count=number or 0, outline=outline))

    def _compare(
        self, field: str, values: Any, occurs: Occurrence, distinct: bool, ignore_others: bool
    ) -> None:
        if not isinstance(field, str) or not re.fullmatch(r"[\w-]+(\.\w+)?", field):
            raise ApiMisuseError('the first argument must name a field, such as "order.id"')
        operation, _, name = field.partition(".")
        self._require_operation(operation)
        if isinstance(values, str | bytes | Mapping):
            raise TypeError(f"expected a list of values, got {truncate_middle(repr(values), 80)}")
        if isinstance(values, set | frozenset):
            values = to_json_data(values)
        values = list(values)
        if opaque := next(filter(is_opaque_object, values), None):
            kind = type(opaque).__name__
            raise ApiMisuseError(f"cannot compare {field} with a {kind}: pass one of its fields")
        elements = [unwrap_single(to_json_data(value)) for value in values]
        options = occurs, distinct, ignore_others, self._outline_page(len(elements))
        self._comparisons.append(ValueComparison(operation, name, elements, None, *options))

    def _outline_page(self, size: int) -> ListOutline | None:
        return self._session.activity.requests.outline_single_page(size)

    def _require_operation(self, name: str) -> None:
        if name not in (known := self._target.operation_names):
            hint = suggest_spelling(str(name), known)
            raise ApiMisuseError(f"there is no operation {name!r}: {hint}")

    def _has_ended(self, call: Call) -> bool:
        return not call.is_indeterminate and call.end_time <= self._context.asked

    def _select(self, name: str, is_wanted: Callable[[Call], bool]) -> list[OperationRecord]:
        self._require_operation(name)

        async def list_records() -> list[OperationRecord]:
            return list(
                map(self._to_record, filter(is_wanted, self._context.operations.calls(name)))
            )

        records = self._wait(list_records)
        self._observed.append(f"{len(records)} {name} operations")
        return records

    def _to_record(self, call: Call) -> OperationRecord:
        running = self._target.users.running.get(call.invoke.index)
        fields = deepcopy({**get_fields(call), **(running.fields if running else {})})
        end_time = None if call.is_indeterminate else call.end_time / SECOND
        times = call.invoke.time / SECOND, end_time
        return OperationRecord(fields, call.outcome, times, call.invoke.index)

    def _query(self, keys: Mapping[str, Any], text: str, parameters: Mapping[str, Any]) -> Any:
        queries = self._target.queries
        try:
            query = convert_options(ServiceRequest, keys)
            queries.validate_query(query, parameters)
        except OptionErrors as error:
            raise ApiMisuseError(str(error.errors[0])) from None

        async def send() -> Any:
            async with asyncio.timeout(REQUEST_TIMEOUT_S):
                return (await queries.run_query(query, self._target.addresses, parameters)).value

        try:
            value = self._wait(send)
        except Exception as error:
            message = f"{truncate_middle(text, 80)}: {str(error) or 'timed out'}"
            self._query_error = replace(describe_query_error(error), error=message)
            raise PropertyQueryError(message) from error
        self._observed.append(truncate_middle(f"{text}: {format_query_value(value)}"))
        return value

    def _wait(self, function: Callable[[], Awaitable[T]]) -> T:
        """Run a coroutine function in the event loop, which owns the connections and the log."""

        async def call() -> T:
            return await function()

        self._session.activity.require_active()
        return asyncio.run_coroutine_threadsafe(call(), self._loop).result()

    def _start_user(self) -> None:
        session = self._session
        requests = self._session.activity.requests
        result = CallResult()
        passed = HOOKS.passed
        target = self._target
        try:
            session.start_user()
            if headers := self._wait(
                lambda: target.queries.render_headers(target.addresses, target.replica)
            ):
                session.user.http.headers.update(headers)
        except Exception as error:
            if is_certainly_bug(error):
                raise
            result = CallResult(error=error)
        if failure := describe_start_failure(result, session.activity):
            self._query_error = QueryAnswer(error=failure)
            raise PropertyQueryError(failure)
        session.is_started = True
        HOOKS.passed = passed  # Those of `on_start` are no evidence for the property.
        requests.exchanges.clear()


class PropertyEvaluator:
    """Evaluates one property in a dedicated thread, with one user that stays logged in."""

    def __init__(
        self, prop: PythonProperty, function: Callable[[PropertyRun], Any], target: PropertyTarget
    ) -> None:
        self._property = prop
        self._function = function
        self._target = target
        self._session: UserSession | None = None
        self._session_count = 0
        self._has_revealed_urls = False  # The function may keep a client between evaluations.

    async def evaluate(self, context: EvaluationContext) -> QueryAnswer:
        """Call the function, and return a `FunctionReport` as JSON data, or an error.

        A login or a connection may have expired since the last evaluation. The function is then
        called again, with a new user.

        Raises:
            WorkloadCodeError: If the function has a bug.
        """
        is_reused = self._session is not None
        answer, needs_new_user = await self._call_function(context)
        if is_reused and needs_new_user:
            answer, _ = await self._call_function(context)
        return answer

    async def _call_function(self, context: EvaluationContext) -> tuple[QueryAnswer, bool]:
        """Return the answer of one call, and whether its user lost a login or a connection."""
        if self._session is None:
            population = self._target.users.population
            self._session_count += 1
            self._session = UserSession(population, self._target.urls, 0, REQUEST_TIMEOUT_S)
            self._session.seed_random(f"property/{self._property.name}/{self._session_count}")
        session = self._session
        run = PropertyRun(self._target, context, session)
        activity = Activity(_evaluation_timeout_s(self._property.within))
        try:
            result = await session.call(activity, lambda: self._function(run))
        finally:
            if activity.is_abandoned:
                self.close()

        self._raise_if_bug(result)
        problems = list(
            filter(None, (exchange.find_problem() for exchange in activity.requests.exchanges[:]))
        )
        self._has_revealed_urls |= run._has_revealed_urls
        kind = self._classify_exception(activity, result.error)
        failure = run._query_error or _find_request_failure(problems)
        if isinstance(result.error, Rejected | Indeterminate):
            failure = QueryAnswer(error=describe_user_exception(result.error), failure=kind)
        elif activity.is_abandoned and not failure:
            failure = QueryAnswer(error=str(result.error), failure=QueryFailure.TIMEOUT)
        elif is_failed_check(result.error) and (
            status := find_untracked_error_status(activity.requests, result)
        ):
            failure = QueryAnswer(error=f"status {status}", failure=QueryFailure.UNSERVED)

        is_library_error = kind is not QueryFailure.SERVED and not failure
        needs_new_user = is_library_error or any(problem.needs_login for problem in problems)
        if needs_new_user or (run._query_error and not session.is_started):
            self.close()
        if failure:  # The function may have taken the error for data.
            return failure, needs_new_user
        report = _build_report(run, activity, result, kind)
        # Another call must not replace a comparison that may show a violation.
        return QueryAnswer(to_builtins(report)), needs_new_user and not report.comparisons

    def _classify_exception(self, activity: Activity, error: BaseException | None) -> QueryFailure:
        if error is None or is_failed_check(error):
            return QueryFailure.SERVED
        if isinstance(error, Rejected | Indeterminate):
            return QueryFailure.DECLARED if isinstance(error, Rejected) else QueryFailure.UNSERVED
        has_clients = self._has_revealed_urls or self._target.users.population.uses_other_clients
        code = find_outage_code(error, activity.requests, has_clients)
        return _classify_outage(code) if code else QueryFailure.SERVED

    def _raise_if_bug(self, result: CallResult) -> None:
        where = f"the property {self._property.name}"
        if result.error and is_certainly_bug(result.error):
            raise make_code_error(result.error, where)
        if result.value is not None:
            code = self._function.__code__
            message = f"a property must use `assert`, but it returned {result.value!r:.80}"
            if inspect.iscoroutine(result.value):
                result.value.close()
                message = "a property must not use `async def`"
            error = SyntaxError(message, (code.co_filename, code.co_firstlineno, 0, None))
            raise make_code_error(error, where)

    def close(self) -> None:
        """Call the user's `on_stop`, and end the thread, without waiting for either."""
        if self._session is not None:
            self._session.close().cancel()
            self._session = None


def _evaluation_timeout_s(within: Nanos) -> float:
    return max(MIN_EVALUATION_TIMEOUT_S, within / SECOND)


def _classify_outage(code: str) -> QueryFailure:
    return QueryFailure.TIMEOUT if code == "timeout" else QueryFailure.UNSERVED


def _find_request_failure(problems: list[RequestOutcome]) -> QueryAnswer | None:
    """Return the answer for a function whose request was not served or may be an error, or None."""
    for problem in problems:
        if not problem.is_served:
            error = f"{problem.code}: {problem.detail}"
            return QueryAnswer(error=error, failure=_classify_outage(problem.code))
    suspect = next((problem for problem in problems if problem.code == SUSPECTED_ERROR), None)
    return QueryAnswer(suspect.detail, suspected_error=suspect.condition) if suspect else None


def _build_report(
    run: PropertyRun, activity: Activity, result: CallResult, error_kind: QueryFailure
) -> FunctionReport:
    responses = [
        f"{exchange.describe()}: {exchange.response.status_code}"
        for exchange in activity.requests.exchanges
        if exchange.response
    ]
    failure = None
    error = ""
    if result.error and is_failed_check(result.error):
        trace = result.failed_assertion
        failure = FailedAssertion(
            message=result.describe_assertion(),
            condition=trace.source if trace else "",
            values=trace.find_offending_values()[:MAX_OFFENDING_VALUES] if trace else [],
            operations=_find_local_operations(result.error),
            distance=trace.measure_distance() if trace else 0,
        )
    elif result.error:
        last = activity.requests.exchanges[-1:]
        problem = last[0].find_problem() if last else None
        error = describe_user_exception(result.error)
        if problem:
            error += f"; after {problem.code}: {problem.detail}"

    observed = list(dict.fromkeys((*run._observed, *responses)))[:MAX_RECORDED_OBSERVATIONS]
    report = FunctionReport(observed, run._comparisons, result.passed_assertions, failure)
    return replace(report, error=error, error_kind=error_kind) if error else report


def _find_local_operations(error: BaseException) -> list[int]:
    """Return the history index of each operation in a local variable where `error` was raised."""
    values = [
        value for frame, _ in walk_tb(error.__traceback__) for value in frame.f_locals.values()
    ]
    indexes = (value._history_index for value in values if type(value) is OperationRecord)
    return sorted({index for index in indexes if index is not None})
