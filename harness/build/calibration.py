"""Measure what a user's program can carry, and fit the clients of its episodes to that.

This takes place in the first visit that has more than one client. A value that the plan sets stays
as it is, and so does one that an earlier run has saved under `calibration`.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.harness.clients.served import (
    Outcome,
    classify_operation,
    classify_outcome,
    identify_error,
)
from weaklink.harness.generator.gated import WorkloadGate
from weaklink.harness.generator.script import Script, ScriptRunner, tell_driver
from weaklink.harness.history.op import INVOKE, Op
from weaklink.harness.interfaces.driver import ExtendTimeoutsCommand
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.service_check import ServiceReport
from weaklink.harness.plan.schema import UNLIMITED_RATE
from weaklink.nemesis.episodes.capacity import Volley, choose_load, list_volley_sizes, raise_timeout
from weaklink.nemesis.episodes.load import ClientLoad
from weaklink.nemesis.episodes.observer import ServiceObserver
from weaklink.nemesis.recorded.episodes import Load
from weaklink.workloads.patience import PATIENT_TIMEOUT, TIMEOUT_FACTOR
from weaklink.workloads.service_rounds import RoundSender

VOLLEY_ATTEMPTS = 2  # The first may meet cold code, new connections or a hiccup of the machine.
# A volley that is too large is still answered in this many timeouts, so it leaves no backlog.
MEASURING_TIMEOUTS = 3
MAX_RETRY_TIME = 5 * SECOND  # Later, no volley is repeated, so that a calibration takes under 10 s.
_SENDING_TIME = 100 * MS  # A workload that has nothing more to send by then sends a smaller volley.


class Calibrator:
    """Chooses the load of one run, and applies it.

    Args:
        built: The plan and its components. Its system is an external one.
        runner: The script runner of the service check.
        sender: That of the service check, which has measured the latency of the idle system.
        report: The report of that check, which knows the refusals.
        observer: Follows the updates during a fault.
        gate: The gate of the workload.
        load: Decides which clients send requests.

    Attributes:
        chosen: The load, once it has been measured or taken from the plan.
    """

    def __init__(
        self,
        built: BuiltPlan,
        runner: ScriptRunner,
        sender: RoundSender,
        report: ServiceReport,
        observer: ServiceObserver,
        gate: WorkloadGate,
        load: ClientLoad,
    ) -> None:
        assert isinstance(built.system, ExternalSystem)
        plan = built.plan
        saved = plan.calibration
        self.chosen: Load | None = None
        self._reported: Load | None = None
        self._runner = runner
        self._sender = sender
        self._report = report
        self._observer = observer
        self._gate = gate
        self._load = load
        self._node_count = len(built.nodes)
        self._default_rate = plan.resolve_rate(built.workload.rate)
        self._served = self._unanswered = 0

        self._sends_volleys = load.is_flexible and built.workload.pipeline == 1
        may_drop_clients = self._sends_volleys and not plan.pinned_clients
        has_default_clients = may_drop_clients and plan.has_default_concurrency
        self._fits_clients = has_default_clients and saved.clients is None
        self._fits_rate = plan.rate is None and saved.rate is None
        self._may_raise_timeout = not plan.sets_system_option("timeout")
        self._fits_timeout = self._may_raise_timeout and saved.timeout is None

        clients = plan.concurrency
        if has_default_clients and saved.clients:
            clients = min(clients, max(saved.clients, self._node_count))
        rate = min(self._default_rate, plan.rate or saved.rate or UNLIMITED_RATE)
        timeout = built.system.client_settings.timeout
        if self._may_raise_timeout:
            timeout = max(timeout, saved.timeout or 0)
        self._given = Load(clients, None if rate == UNLIMITED_RATE else rate, timeout)

    def apply_given_load(self) -> Script[None]:
        """Apply what the plan says, before the first request."""
        yield from self._apply(self._given)

    def calibrate(self) -> Script[None]:
        """Measure the system and apply the result."""
        given = self._given
        self.chosen = given
        if not (self._fits_clients or self._fits_rate or self._fits_timeout):
            return
        latency = self._sender.patience.slowest_latency
        timeout = given.timeout
        if self._fits_timeout:
            needed = max(TIMEOUT_FACTOR * latency, self._sender.patience.min_timeout)
            timeout = raise_timeout(timeout, needed)
        volleys = (yield from self._send_volleys(timeout)) if self._sends_volleys else []
        default = Load(given.clients, given.rate, timeout)
        fitted = choose_load(default, latency, volleys, self._node_count)
        self.chosen = Load(
            fitted.clients if self._fits_clients else given.clients,
            fitted.rate if self._fits_rate else given.rate,
            fitted.timeout if self._fits_timeout else given.timeout,
        )
        yield from self._apply(self.chosen)

    def retry_patiently(self, await_service: Callable[[Nanos], Script[bool]]) -> Script[bool]:
        """Wait for an update with a long timeout, and return whether it needed that timeout.

        While a node is out, many small stores make each update wait for their own timeout. Later
        requests then keep a timeout that allows for that.
        """
        load = self.chosen
        if load is None or not self._may_raise_timeout or load.timeout >= PATIENT_TIMEOUT:
            return False
        yield tell_driver(ExtendTimeoutsCommand(PATIENT_TIMEOUT))
        has_served = yield from await_service(load.timeout + PATIENT_TIMEOUT)
        # A quick answer shows a failover that came after its time limit.
        is_slow = has_served and self._observer.latency > load.timeout
        if is_slow:
            needed = min(TIMEOUT_FACTOR * self._observer.latency, PATIENT_TIMEOUT)
            load = replace(load, timeout=raise_timeout(load.timeout, needed))
            self.chosen = load
        yield from self._sender.patience.extend_timeouts(load.timeout)
        return is_slow

    def take_new_load(self) -> Load | None:
        """Return the chosen load, if it has changed since the last call."""
        if self.chosen == self._reported:
            return None
        self._reported = self.chosen
        return self.chosen

    def record(self, event: Op) -> None:
        """Count the outcome of a request."""
        if not event.is_client or event.type == INVOKE:
            return
        outcome = classify_outcome(event)
        if outcome.is_served:
            self._served += 1
        elif outcome is Outcome.NO_ANSWER:
            if not self._report.is_refusal(classify_operation(event), identify_error(event)):
                self._unanswered += 1

    def _apply(self, load: Load) -> Script[None]:
        self._sender.client_count = load.clients
        self._load.use_clients(load.clients)
        if load.rate and load.rate < self._default_rate:
            self._load.slow_down(self._default_rate, load.rate)
        yield from self._sender.patience.extend_timeouts(load.timeout)

    def _send_volleys(self, timeout: Nanos) -> Script[list[Volley]]:
        """Send ever larger volleys, until one would have made a client give up."""
        began = self._runner.now
        yield from self._sender.patience.begin(MEASURING_TIMEOUTS * timeout)
        self._gate.is_open = True
        volleys = []
        for size in list_volley_sizes(self._node_count, self._given.clients):
            for _ in range(VOLLEY_ATTEMPTS):
                volleys.append((yield from self._send_volley(size)))
                if volleys[-1].keeps_up(timeout) or self._runner.now > began + MAX_RETRY_TIME:
                    break
            if not volleys[-1].keeps_up(timeout):
                break
        self._gate.is_open = False
        self._load.end_volleys()
        return volleys

    def _send_volley(self, size: int) -> Script[Volley]:
        start = self._runner.now
        self._served = self._unanswered = 0
        self._load.use_clients(size)
        self._load.send_volley(size)

        def await_sending(ctx: gen.Context) -> gen.GeneratorLike:
            if self._gate.quota and ctx.time < start + _SENDING_TIME:
                return gen.sleep(MS)
            self._load.send_volley(0)
            return None

        yield await_sending  # The script continues once all requests have ended.
        return Volley(size, self._runner.now - start, self._served, self._unanswered)
