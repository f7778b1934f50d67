"""The driver that runs state machines in simulated time. The same seed gives the same run."""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from traceback import format_exception, walk_tb
from typing import Any

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import (
    ErrorFields,
    ErrorInfo,
    InvariantViolationError,
    stable_exception_name,
)
from weaklink.harness.base.rng import random_stream
from weaklink.harness.drivers.sim.backlog_recorder import BacklogRecorder
from weaklink.harness.drivers.sim.client_pool import SimClientPool
from weaklink.harness.drivers.sim.fault_target import SimCluster
from weaklink.harness.drivers.sim.liveness import ClusterInspector, LivenessMonitor
from weaklink.harness.drivers.sim.metrics import collect_metrics
from weaklink.harness.drivers.sim.node_logs import SimNodeLogs
from weaklink.harness.drivers.sim.options import SimOptions
from weaklink.harness.drivers.sim.random_streams import RandomStreams
from weaklink.harness.drivers.sim.serialization import make_effect_round_trip
from weaklink.harness.drivers.sim.simulator import StateMachineSimulator
from weaklink.harness.drivers.sim.state import SimNetwork
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import EVENT_LIMIT_F, Op, observation
from weaklink.harness.interfaces.driver import (
    REPLICAS_COMPARED,
    REPLICAS_DIFFER,
    REPLICAS_SETTLED,
    STATES_READ,
    CheckReplicasCommand,
    CompareReplicasCommand,
    DriverCommand,
    DriverConfig,
    DriverResult,
    DriverStatus,
    DumpStacksCommand,
    InjectCommand,
    InterpreterPort,
    InvokeCommand,
    ReadStatesCommand,
    StopCommand,
    WakeCommand,
)
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.performance import (
    BusyTimeCounters,
    MessageCounters,
    NodeActivity,
    NodeResource,
)
from weaklink.harness.interfaces.state_machine import find_diverged_nodes
from weaklink.harness.interfaces.system import (
    NullInvariantChecker,
    StateMachineSystem,
    all_node_ids,
    get_step_checker,
)
from weaklink.harness.results.node_logs import write_node_logs
from weaklink.nemesis.actions import (
    EXTERNAL_SYSTEM_ACTIONS,
    PROCESS_ACTIONS,
    Action,
    ActionResult,
    RunAdminOp,
)
from weaklink.nemesis.runtime.actions import (
    admin_op_result,
    apply_action,
    choose_admin_node,
    skip_reason,
)
from weaklink.nemesis.runtime.bandwidth import BandwidthScheduler
from weaklink.nemesis.runtime.chain_guard import make_data_guard
from weaklink.nemesis.runtime.executor import NemesisExecutor, ResultCallback

_STATUS_INTERVAL = 8_192  # Events between two calls of `on_status`.
_LIVELOCK_EVENTS = 100_000  # More events than this at a single instant count as a livelock.
_FAULT_DURATION = 1 * MS  # From the invocation of a nemesis operation to its completion.
_DUMP_RETRIES = 12
_DUMP_RETRY_DELAY = 13 * MS  # A round delay could meet a periodic write every time.
# The modules whose frames lie between the driver and a node's state machine in a traceback.
_DRIVER_MODULES = ("weaklink.harness.drivers.sim.", "weaklink.nemesis.runtime.")


class SimDriver:
    """Runs one test in the simulator. Writes no files unless `config.directory` is set."""

    kind = DriverKind.SIM
    supported_actions = PROCESS_ACTIONS - EXTERNAL_SYSTEM_ACTIONS

    def drive(
        self,
        config: DriverConfig,
        interpreter: InterpreterPort,
        on_status: Callable[[DriverStatus], None],
    ) -> DriverResult:
        """Run a test, as `Driver.drive` specifies.

        An exception from a node's state machine counts as a crash of that node, and is reported
        like a violated invariant.
        """
        run = SimRun(config, interpreter)
        try:
            with infrequent_gc():
                return run.drive(on_status)
        finally:
            if config.directory:
                write_node_logs(config.directory, run.journal.get_texts())


@contextmanager
def infrequent_gc() -> Iterator[None]:
    """Run garbage collection less often within this context, to speed up a simulation."""
    thresholds = gc.get_threshold()
    gc.set_threshold(100_000, 20, 100)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


class SimRun:
    """The main loop of one run. It executes the interpreter's commands and checks invariants.

    Attributes:
        violation: The violated invariant or step rule that ended the run, if any.
    """

    def __init__(
        self,
        config: DriverConfig,
        interpreter: InterpreterPort,
        create_simulator: Callable[..., StateMachineSimulator] | None = None,
    ) -> None:
        assert isinstance(config.system, StateMachineSystem)
        self._config = config
        self._interpreter = interpreter
        self._options = options = config.driver_options(SimOptions)
        self._invariants = (
            config.system.invariants() if options.invariants else NullInvariantChecker()
        )
        self._invariant_checks = 0
        self.violation: InvariantViolationError | None = None
        self._commands: list[DriverCommand | None] = []  # None ends the run.
        self._final_dumps: dict[NodeId, NodeState] = {}
        # The event count at which `_handle_event_limit` is due. It must be exact, so that a replay
        # with another `check_every` reaches it at the same point.
        self._event_limit = options.max_events or sys.maxsize
        self._is_workload_running = False
        self._stop_reason: str | None = None
        self._wake_id = 0  # Only the latest WakeCommand takes effect.
        self._streams = streams = RandomStreams(config.seed)
        bandwidth: BandwidthScheduler[Any] | None = None
        if options.is_limited:
            bandwidth = BandwidthScheduler(options, all_node_ids(config.system))
        network = SimNetwork(
            streams.create("network", is_busy=True), options.latency, options.jitter, bandwidth
        )
        create_simulator = create_simulator or StateMachineSimulator
        self._sim = sim = create_simulator(
            network,
            streams.create("disk"),
            options.fsync,
            round_trip=make_effect_round_trip(config.system),
        )
        self.journal = SimNodeLogs(self.time)
        step_checker = get_step_checker(self._invariants)
        self.cluster = SimCluster(config, options, sim, streams, self.journal, step_checker)
        self._clients = SimClientPool(
            config,
            sim,
            self.cluster.nodes.values(),
            self._report_completion,
            self._report_observation,
            step_checker,
        )
        self._nemesis = NemesisExecutor(
            config.nemesis,
            random_stream(config.seed, "nemesis"),
            make_data_guard(config.system.capabilities, self.cluster.members),
            get_view=self.cluster.view,
            get_time=self.time,
            apply=self._apply,
            on_completion=self._finish_nemesis_op,
        )
        sim.on_complete = self._clients.on_complete
        sim.on_observe = self._clients.on_observe
        self._liveness = self._create_liveness_monitor()
        self._replicas = [
            node for node in self.cluster.nodes.values() if node.name not in config.system.managers
        ]
        self._message_counters = MessageCounters([node.name for node in self._replicas])
        resources = self._list_limited_resources()
        self._busy_times = BusyTimeCounters(resources) if resources else None
        self._backlogs = BacklogRecorder(sim) if resources or bandwidth else None

    def _list_limited_resources(self) -> list[NodeResource]:
        resources = []
        for name, node in self.cluster.nodes.items():
            if node.service:
                resources.append((name, NodeActivity.PROCESSING))
            if self._options.bandwidth:
                resources += [(name, NodeActivity.SENDING), (name, NodeActivity.RECEIVING)]
        return resources

    def _create_liveness_monitor(self) -> LivenessMonitor | None:
        """Return a monitor, unless the run is outside the conditions of the system's rule."""
        config = self._config
        assert isinstance(config.system, StateMachineSystem)
        rule = config.system.liveness()
        if rule is None or config.may_destroy_data:
            return None
        inspector = ClusterInspector(self.cluster, self._sim)
        if inspector.find_longest_delay() > rule.max_delay:
            return None
        return LivenessMonitor(
            rule,
            inspector,
            tuple(self.cluster.nodes),
            watches_operations=not config.has_composite_ops,
        )

    def time(self) -> Nanos:
        """Return the time since the start of the run, which is negative during the warm-up."""
        return self._sim.now - self._options.warmup

    def drive(self, on_status: Callable[[DriverStatus], None]) -> DriverResult:
        """Simulate the whole test, and return the final node states, metrics and any violation.

        The run ends after the cooldown that follows the workload, at the first invariant
        violation or node crash, or when it has used up `max_recovery_events`.
        """
        cluster = self.cluster
        violation = None
        try:
            for node in cluster.nodes:
                cluster.start(node)
            self._sim.schedule(self._options.warmup, self._start_workload)
            if self._options.reseed:
                self._sim.schedule(self._options.reseed, self._reseed)
            self._loop(on_status)
            self.check_invariants()
            if self._stop_reason:  # The nodes' states are not final, so checkers must not use them.
                self._final_dumps = {}
            else:
                self._final_dumps = self._final_dumps or cluster.node_states()
        except InvariantViolationError as error:
            self.violation = error
            violation = error.info.with_context(time_ns=self.time())
        except (Exception, SystemExit) as error:
            name = self._find_crashed_node(error)
            if name is None:
                error.add_note(f"simulated time {self.time()} ns, seed {self._config.seed!r}")
                raise
            violation = _describe_crash(name, error).with_context(time_ns=self.time())
            self.journal.record(name, "ends:\n" + "".join(format_exception(error)), {})
            cluster.nodes[name].stop()
            cluster.roles.record_exit(name)
        if violation:
            self._final_dumps = {}
            with suppress(Exception):  # If `dump` itself raises, that has been reported already.
                self._final_dumps = cluster.node_states()
        metrics = collect_metrics(
            self._sim,
            cluster.nodes.values(),
            end=self.time(),
            invariant_checks=self._invariant_checks,
        )
        return DriverResult(
            self._final_dumps,
            violation,
            metrics,
            stop_reason=self._stop_reason,
            liveness=self._liveness.get_result() if self._liveness else None,
            message_counters=self._message_counters,
            busy_times=self._busy_times,
            node_logs=self.journal.get_texts(),
            tail_queries=[time - self._options.warmup for time in cluster.tail_queries],
        )

    def call_periodically(self, interval: Nanos, callback: Callable[[], None]) -> None:
        """Call `callback` between events, once per `interval` of simulated time."""

        def call(_a: None, _b: None) -> None:
            self._sim.event_count -= 1  # An observer must not move the event limits.
            callback()
            self.call_periodically(interval, callback)

        self._sim.schedule(self._sim.now + interval, call)

    def check_invariants(self) -> None:
        """Check the system's invariants against the current state of the running nodes."""
        self._invariant_checks += 1
        self._invariants.check(self.cluster.durable_machines())

    def _find_crashed_node(self, error: BaseException) -> NodeId | None:
        """Return the node whose state machine raised `error`, or None if no node's did."""
        for frame, _ in walk_tb(error.__traceback__):
            if not str(frame.f_globals.get("__name__")).startswith(_DRIVER_MODULES):
                receiver = next(iter(frame.f_locals.values()), None)  # A method's `self`.
                for name, node in self.cluster.nodes.items():
                    if node.state_machine and node.state_machine is receiver:
                        return name
                return None
        return None

    def _loop(self, on_status: Callable[[DriverStatus], None]) -> None:
        """Run the simulator's main loop until the test ends.

        The loop processes simulated events, and executes the commands that start operations and
        faults. It periodically checks the invariants and reports progress to `on_status`.

        Raises:
            InvariantViolationError: If an invariant fails, or simulated time stops advancing.
        """
        sim = self._sim
        commands = self._commands
        check_interval = self._options.check_every
        check_at = check_interval
        status_at = 0
        last_time = sim.now
        events_at_last_advance = 0
        while True:
            sim.run(min(check_at, self._event_limit) - sim.event_count, commands)
            if commands and self._execute_commands():
                return
            if sim.event_count >= self._event_limit and self._handle_event_limit():
                return
            assert sim.queue, "the event queue is empty, but the interpreter has not stopped"

            if sim.now != last_time:
                last_time = sim.now
                events_at_last_advance = sim.event_count
            elif sim.event_count - events_at_last_advance > _LIVELOCK_EVENTS:
                raise InvariantViolationError(
                    "livelock: simulated time does not advance, because "
                    f"{sim.describe_next_event()} keeps recurring",
                    code=ErrorCode.TIMER_LIVELOCK,
                )

            if sim.event_count >= check_at:
                self.check_invariants()
                check_at = sim.event_count + check_interval
            if sim.event_count >= status_at:
                on_status(DriverStatus(self.time(), self.cluster.view()))
                status_at = sim.event_count + _STATUS_INTERVAL

    def _handle_event_limit(self) -> bool:
        """Handle a run that has reached `max_events`, and return whether the run is over."""
        options = self._options
        count = self._sim.event_count
        last_event = options.max_events + options.max_recovery_events
        if count >= last_event:
            self._stop_reason = f"the run had not finished after {count:,} simulator events"
            return True
        self._event_limit = last_event if self._is_workload_running else count + 1
        if self._is_workload_running:
            self._report_observation(observation(EVENT_LIMIT_F, count))
        return self._execute_commands()

    def _execute_commands(self) -> bool:
        """Execute the interpreter's queued commands, and return whether the run is over."""
        commands = self._commands
        sim = self._sim
        i = 0
        while i < len(commands):  # A command may append others.
            command: Any = commands[i]
            i += 1
            kind = type(command)
            if kind is InvokeCommand:
                if self._liveness:
                    home = self._clients.get_home(command.thread)
                    self._liveness.on_invocation(command.op, home, self.time())
                self._clients.invoke(command.thread, command.op)
            elif kind is WakeCommand:
                self._wake_id += 1
                sim.schedule(
                    max(command.time + self._options.warmup, sim.now), self._wake, self._wake_id
                )
            elif kind is InjectCommand:
                self._read_counters(self.time())
                self._nemesis.submit(command.op)
            elif kind is CheckReplicasCommand:
                sim.schedule(sim.now, self._check_replicas, self.time(), command.allowed_lag)
            elif kind is ReadStatesCommand:
                sim.schedule(sim.now, self._read_states)
            elif kind is CompareReplicasCommand and self._final_dumps:
                sim.schedule(sim.now, self._answer, REPLICAS_COMPARED)
            elif kind is CompareReplicasCommand:
                sim.schedule(sim.now + self._options.cooldown, self._await_members, self.time())
            elif kind is StopCommand and not self._final_dumps:
                self._is_workload_running = False
                self._wake_id += 1
                sim.schedule(sim.now + self._options.cooldown, self._await_members, self.time())
            elif kind is not DumpStacksCommand:
                return True
        commands.clear()
        return False

    # Simulator events, which always take two arguments

    def _start_workload(self, _a: None, _b: None) -> None:
        self.cluster.roles.start_reporting(self._report_observation)
        self._commands.extend(self._interpreter.start(0))
        self._is_workload_running = True

    def _wake(self, wake_id: int, _b: None) -> None:
        """Wake the interpreter at its requested time, unless a later request replaced `wake_id`."""
        if wake_id == self._wake_id:
            self._commands.extend(self._interpreter.on_wake(self.time()))

    def _reseed(self, _a: None, _b: None) -> None:
        self._streams.reseed(self._sim.now)
        self._sim.schedule(self._sim.now + self._options.reseed, self._reseed)

    def _await_members(self, workload_end: Nanos, _b: None) -> None:
        if self._liveness and self._liveness.is_catching_up(workload_end, self.time()):
            self._sim.schedule(self._sim.now + _DUMP_RETRY_DELAY, self._await_members, workload_end)
        else:
            self._finish(_DUMP_RETRIES, None)

    def _finish(self, retries: int, _b: None) -> None:
        """End the run, or retry while replicas differ, because managers may still be writing."""
        self._final_dumps = self.cluster.node_states()
        if retries and find_diverged_nodes(self._final_dumps):
            self._sim.schedule(self._sim.now + _DUMP_RETRY_DELAY, self._finish, retries - 1)
        elif self._is_workload_running:
            self._answer(REPLICAS_COMPARED)
        else:
            self._commands.append(None)

    def _check_replicas(self, started: Nanos, allowed_lag: Nanos) -> None:
        """Wait until the replicas agree. If they do not, their states are the final ones."""
        delay = _DUMP_RETRY_DELAY
        if not (self._liveness and self._liveness.is_catching_up(started, self.time())):
            if not find_diverged_nodes(self.cluster.node_states(with_logs=False)):
                return self._answer(REPLICAS_SETTLED)
            waited = self.time() - started
            if waited > allowed_lag:
                self._final_dumps = self.cluster.node_states()
                return self._answer(REPLICAS_DIFFER)
            delay += waited // 4  # Taking the states is expensive.
        return self._sim.schedule(self._sim.now + delay, self._check_replicas, started, allowed_lag)

    def _read_states(self, _a: None, _b: None) -> None:
        states = self.cluster.node_states(with_logs=False)
        self._report_observation(observation("state", STATES_READ, observed=states))

    def _answer(self, answer: str, _b: None = None) -> None:
        self._report_observation(observation("state", answer))

    def _report_completion(self, op: Op, _b: None = None) -> None:
        """Pass a completed operation to the interpreter, and queue the commands that it returns."""
        now = self._sim.now - self._options.warmup
        if self._liveness and op.is_client:
            self._liveness.on_completion(op, now)
        if self._backlogs and op.is_client and (event := self._backlogs.find_event(op)):
            self._report_observation(event)
        self._read_counters(now)
        self._commands.extend(self._interpreter.on_completion(op, now))

    def _read_counters(self, now: Nanos) -> None:
        """Record the nodes' work so far, at an event with which a phase may begin or end."""
        by_replica = [node.sent_count for node in self._replicas]
        self._message_counters.record(now, self._sim.message_count, by_replica)
        if self._busy_times:
            self._busy_times.record(
                now, list(map(self._measure_busy_time, self._busy_times.resources))
            )

    def _measure_busy_time(self, resource: NodeResource) -> Nanos:
        name, activity = resource
        service = self.cluster.nodes[name].service
        if service and activity is NodeActivity.PROCESSING:
            return service.busy_time
        assert self._sim.network.bandwidth is not None
        return self._sim.network.bandwidth.measure_busy_time(resource, self._sim.now)

    def _report_observation(self, op: Op) -> None:
        self._commands.extend(self._interpreter.on_observation(op, self.time()))

    # Nemesis operations

    def _finish_nemesis_op(self, completion: Op) -> None:
        self.check_invariants()
        self._sim.schedule(self._sim.now + _FAULT_DURATION, self._report_completion, completion)

    def _apply(self, action: Action, on_result: ResultCallback) -> ActionResult | None:
        """Apply a nemesis action and return its result, or None if `on_result` gets it later."""
        view = self.cluster.view()
        if reason := skip_reason(
            action, view, self._sim.network.active, self._config.system.supports
        ):
            return ActionResult(False, reason)
        if isinstance(action, RunAdminOp):
            if self._liveness:
                self._liveness.on_admin_request(action.op, self.time())
            self._clients.invoke_admin(
                action.op, choose_admin_node(view), lambda op: on_result(admin_op_result(op))
            )
            return None
        outcome = apply_action(action, self.cluster)
        if outcome.applied:
            self.cluster.node_faults.record(action)
            if self._liveness:
                self._liveness.on_fault_action(self.time())
        return outcome


def _describe_crash(node: NodeId, error: BaseException) -> ErrorInfo:
    """Describe an exception that a node's state machine raised."""
    *_, (frame, line) = walk_tb(error.__traceback__)
    name = type(error).__name__
    function = f"{frame.f_globals.get('__name__')}.{frame.f_code.co_qualname}"
    output = "".join(str(error).splitlines()[:1])
    message = f"{node} exited unexpectedly with {name} in {function}, line {line}"
    fields = ErrorFields(
        node=node, exception=stable_exception_name(error), function=function, output=output
    )
    return ErrorInfo(ErrorCode.NODE_CRASHED, f"{message}: {output}" if output else message, fields)
