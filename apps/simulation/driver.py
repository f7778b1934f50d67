"""The `process-sim` driver, which runs external programs in the simulator.

The run's controller is also a simulated process (controller.py). This module serves its requests.
"""

from __future__ import annotations

import os
import pickle
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import msgspec

from weaklink.apps.cluster.config import extend_config
from weaklink.apps.codes import AppNoteCode
from weaklink.apps.intercept.request_faults import InterceptionReport
from weaklink.apps.intercept.steps import StepReached
from weaklink.apps.services.properties.syntax import Property
from weaklink.apps.simulation.controller_protocol import (
    USER_PYTHONPATH_VAR,
    DebuggedPlan,
    NativeServerSpec,
    decode_call,
    encode_commands,
)
from weaklink.apps.simulation.cpu_affinity import pin_to_one_cpu
from weaklink.apps.simulation.disk import DurabilityTracker
from weaklink.apps.simulation.file_sizes import FileSizeTracker
from weaklink.apps.simulation.guest_acceptor import CONTROLLER_NAME
from weaklink.apps.simulation.host import GuestProcess, guest_environment
from weaklink.apps.simulation.native_server import NativeServer, check_namespaces
from weaklink.apps.simulation.options import ProcessSimOptions
from weaklink.apps.simulation.simulator import ProcessSimulator
from weaklink.harness.analysis import antithesis_assertions
from weaklink.harness.base.captured_secrets import register_captured_secret
from weaklink.harness.base.durations import SECOND, US, Nanos, format_duration
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError, WeaklinkError
from weaklink.harness.base.log import COMMAND_LOGGER, redact
from weaklink.harness.base.project_imports import make_import_variables
from weaklink.harness.base.rng import random_stream
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.base.text import join_truncated
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.capability_probe import check_can_drop_root
from weaklink.harness.drivers.live.platforms.host import ProcessSpec
from weaklink.harness.interfaces.driver import (
    DriverConfig,
    DriverConfigHook,
    DriverResult,
    DriverStatus,
    InterpreterPort,
)
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.node_exits import ExitRecord
from weaklink.harness.interfaces.system import System, all_node_ids
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.node_logs import NODE_LOG_FILE
from weaklink.harness.results.run_directory import CHOICES_FILE
from weaklink.nemesis.actions import CLIENTS, PROCESS_ACTIONS, DropLinks, FailDiskCalls, ShapeLinks
from weaklink.nemesis.runtime.file_operations import CREATES
from weaklink.nemesis.runtime.triggers import LOGS, WRITES, TriggerSet

# A node is killed immediately (""), just after it sends data, or just before it changes or syncs a
# file. A native server is killed just before it responds. These events arm the kill points.
KILL_AFTER_SEND = "doom sends"
KILL_BEFORE_WRITE = "doom"
KILL_POINT_KINDS = ("", KILL_AFTER_SEND, KILL_BEFORE_WRITE, KILL_BEFORE_WRITE)
KILL_POINT_RANGE = 8  # The kill happens at one of the next 8 points of the chosen kind.
TRIGGER_PAUSE = 10 * US  # How long a node pauses at a trigger, so that a fault can hit there.
PACKAGES_COMPILED_MESSAGE = (
    "Python had to compile installed packages during this run, so a replay may differ. Compile "
    "them in advance with `python -m compileall .venv`"
)
OUTSIDE_WRITES_DIR = "outside-writes"  # In the run directory: files that programs wrote outside it.
MAX_LISTED_FILES = 5  # In the note about files written outside {data}.
# The entries that Weaklink itself creates in a node's directory.
HARNESS_FILES = {"data", "data.old", "data.synced", "backup", "node.log", "clock", "disk"}
CONTROLLER_MODULE = "weaklink.apps.simulation.controller"
# The controller imports these up front instead of lazily, so that its fork server preloads them.
PRELOADED_PACKAGES = (
    "weaklink.nemesis.faults.custom",
    "weaklink.checker.run.node_reports",
    "weaklink.systems.programs.system",
    "weaklink.apps.services.workload.assembly",
    "weaklink.apps.cluster.application",
    "weaklink.apps.cluster.driver",
    "weaklink.apps.cluster.factory",
    "weaklink.apps.simulation.backend.platform",
    "weaklink.apps.simulation.provider",
    "weaklink.apps.services.building.assembler",
    "weaklink.harness.build.driver_options",
    "weaklink.harness.build.external_validation",
)


class ProcessSimDriver:
    """Runs one test of a plan whose nodes are programs, in simulated time.

    The controller process builds the test again from `plan`, and applies the setup's hook to it.
    Without a plan it receives the setup itself, which must then be picklable.
    """

    kind = DriverKind.PROCESS_SIM
    supported_actions = PROCESS_ACTIONS - {FailDiskCalls}

    def __init__(self, plan: Plan | None = None, plan_modules: Sequence[str] = ()) -> None:
        self._plan = plan
        self._plan_modules = plan_modules

    def drive(
        self,
        config: DriverConfig,
        interpreter: InterpreterPort,
        on_status: Callable[[DriverStatus], None],
    ) -> DriverResult:
        """Run the test in a new simulator. See `Driver.drive`."""
        with pin_to_one_cpu(), closing(_create_simulator(config)) as simulator:
            view = simulator.view
            run_dir = simulator.view.run_dir
            directory = Path(view.to_guest_path(str(run_dir)))
            run_spec = (
                self._plan or config,
                directory,
                config.hook,
                extend_config(config).properties,
            )
            session = _ControllerSession(
                simulator, interpreter, on_status, run_spec, config.triggers
            )
            with closing(session):
                result = session.drive([*self._plan_modules, *_client_modules(config.system)])
            simulator.kill_all()
            with suppress(OSError):  # A full disk must not prevent a verdict.
                (run_dir / CHOICES_FILE).write_bytes(
                    msgspec.json.encode(simulator.scheduler.choices)
                )
            written = [
                *session.files_outside_data(),
                *view.collect_writes(run_dir / OUTSIDE_WRITES_DIR),
            ]
            nondeterminism = simulator.find_nondeterminism()
        notes = [*result.notes, *simulator.notes, *nondeterminism, *simulator.scheduler.notes()]
        if view.limitation:
            notes.append(RunNote(NoteCode.NO_FILESYSTEM_ISOLATION, view.limitation))
        if session.pending_breakpoint:
            node, at = session.pending_breakpoint
            message = (
                f"the debugger did not stop {node} at {format_duration(at)}: the node was down, "
                "or the run had ended"
            )
            notes.append(RunNote(AppNoteCode.BREAKPOINT_NOT_REACHED, message))
        if view.has_compiled:
            notes.append(RunNote(AppNoteCode.PACKAGES_COMPILED, PACKAGES_COMPILED_MESSAGE))
        if written:
            explanation = (
                "files written outside {data} are not affected by disk faults, and are discarded "
                "after the run"
            )
            notes.append(
                RunNote(
                    AppNoteCode.WRITTEN_OUTSIDE_DATA,
                    f"{explanation}: {join_truncated(written, MAX_LISTED_FILES)}",
                )
            )
        metrics = {"turns": simulator.turns, "trace_hash": simulator.trace_hash()}
        return msgspec.structs.replace(result, metrics={**result.metrics, **metrics}, notes=notes)


def run_custom_controller(
    config: DriverConfig, plan: Plan, module: str, handlers: Mapping[str, Callable[..., Any]]
) -> None:
    """Simulate a plan's nodes under another controller than that of a run, until it finishes.

    Args:
        config: The system and the options of the simulator.
        plan: The plan, which the controller can request.
        module: The module whose `main` function is the controller.
        handlers: The handlers of that controller's additional requests, by name.

    Raises:
        WeaklinkError: If the controller reports an error or crashes.
    """
    with closing(_create_simulator(config)) as simulator:
        directory = Path(simulator.view.to_guest_path(str(simulator.view.run_dir)))
        session = _ControllerSession(
            simulator, None, lambda _: None, (plan, directory, None, ()), ()
        )
        simulator.extra_handlers.update(handlers)
        simulator.scheduler.start_rounds(0)
        with closing(session):
            session.drive(_client_modules(config.system), module)


def _client_modules(system: System) -> list[str]:
    """Return the names of the installed library modules that the system's clients use."""
    assert isinstance(system, ExternalSystem)
    libraries = {system.service_of(name).client_settings.library for name in all_node_ids(system)}
    return sorted(filter(find_spec, {library.module for library in libraries if library}))


def _log_for_controller(message: str) -> None:
    COMMAND_LOGGER.debug("%s", redact(message))


def _has_data(path: Path) -> bool:
    """Return whether `path` is a non-empty file. Empty files are usually just locks."""
    return path.is_file() and path.stat().st_size > 0


def _create_simulator(setup: DriverConfig) -> ProcessSimulator:
    """Create a simulator from the driver options, with clock drift applied to the nodes."""
    options = setup.driver_options(ProcessSimOptions)
    nodes = all_node_ids(setup.system)
    simulator = ProcessSimulator(
        setup.seed,
        [*nodes, CLIENTS],
        latency=options.latency,
        jitter=options.jitter,
        fsync=options.fsync,
        start_time=options.start_time,
        depth=options.schedule_depth,
        choices=options.schedule_choices,
        run_dir=setup.directory,
        isolates_writes=True,
    )
    rng = random_stream(setup.seed, "clocks")
    for node in nodes:
        simulator.hosts[node].clock_rate += round(options.clock_drift * SECOND) * rng.choice(
            (-1, 0, 1)
        )
    return simulator


class _ControllerSession:
    """Runs the controller process, and handles its requests.

    `run_spec` holds the plan or driver configuration, a directory, an optional configuration hook
    and the properties. The controller requests it when it starts.
    """

    def __init__(
        self,
        simulator: ProcessSimulator,
        interpreter: InterpreterPort | None,
        on_status: Callable[[DriverStatus], None],
        run_spec: tuple[Plan | DriverConfig, Path, DriverConfigHook | None, Sequence[Property]],
        triggers: Sequence[str],
    ) -> None:
        self._simulator = simulator
        self._interpreter = interpreter
        self._on_status = on_status
        self._run_spec = run_spec
        plan = run_spec[0]
        # The node and time of `--debug`. Cleared when the debugger has opened.
        self.pending_breakpoint = plan.stop_at if isinstance(plan, DebuggedPlan) else None
        self._started: dict[int, GuestProcess] = {}
        # By node directory: the entries that the program did not create.
        self._initial_files: dict[Path, set[str]] = {}
        self._result: DriverResult | WeaklinkError | None = None
        self._triggers = TriggerSet(triggers, self._on_trigger)
        # By watched node: how many bytes of its log have been read.
        self._log_offsets: dict[str, int | None] = {}
        self._size_trackers: dict[str, FileSizeTracker] = {}  # By directory.
        self._paused_until: dict[str, Nanos] = {}  # By node: when its pause at a trigger ends.
        for host in simulator.hosts.values():
            host.watch_flags = (
                self._triggers.has_verb(LOGS),
                self._triggers.has_verb(CREATES, WRITES),
            )
        simulator.on_process_exit = self._on_process_exit
        simulator.extra_handlers = {
            "plan": lambda: pickle.dumps(self._run_spec),
            "step": self._call_interpreter,
            "status": self._report_status,
            "finish": self._finish,
            "start": self._start_task,
            "signal": self._send_signal,
            "set process state": self._set_process_state,
            "kill process": self._kill_process,
            "arm kill point": self._arm_kill_point,
            "track durability": self._track_durability,
            "sync all": self._sync_disk,
            "protect": simulator.view.protect,
            "power loss": self._apply_power_loss,
            "reap": self._reap,
            "link fault": self._apply_link_fault,
            "heal": simulator.network.heal,
            "intercept": self._intercept,
            "alias port": simulator.network.alias_port,
            "segment count": lambda: simulator.network.tcp.segment_count,
            "has connected": lambda host: host in simulator.network.connected_hosts,
            "route port": self._route_port,
            "lend port": self._lend_port,
            "port owner": simulator.network.find_port_owner,
            "watch": self._watch_node,
            "changed": self._on_file_changed,
            "file sizes": self._read_file_sizes,
            "log": _log_for_controller,
            "secret": register_captured_secret,
        }

    def drive(
        self, preloaded_modules: Sequence[str], main: str = CONTROLLER_MODULE
    ) -> DriverResult:
        """Start the simulated process that drives the test, and return the test's result.

        `preloaded_modules` names further modules that the process imports in advance. `main` names
        the module whose `main` function the process runs.

        Raises:
            WeaklinkError: If the controller reports an error or crashes.
        """
        user_path = os.environ.get("PYTHONPATH", "")
        environment = {
            **os.environ,
            **make_import_variables(),
            USER_PYTHONPATH_VAR: user_path,
        }
        log = str(self._simulator.view.run_dir / "controller.log")
        modules = main, *PRELOADED_PACKAGES, *preloaded_modules
        command = [
            sys.executable,
            "-P",
            "-c",
            f"import {', '.join(modules)}; {main}.main()",
        ]
        self._controller = self._simulator.start(
            CLIENTS, command, environment, log_path=log, name=CONTROLLER_NAME
        )
        self._simulator.run()
        if isinstance(self._result, WeaklinkError):
            info = self._with_real_log_path(self._result.info)
            raise self._result if info is self._result.info else self._result.from_info(info)
        if self._result is None:
            message = f"the controller exited unexpectedly with code {self._controller.exit_code}"
            raise InfrastructureError(
                f"{message}; its log: {log}",
                code=ErrorCode.CONTROLLER_CRASHED,
                exit_status=self._controller.exit_code,
                log_path=log,
            )
        return msgspec.structs.replace(
            self._result,
            node_failures=list(map(self._with_real_log_path, self._result.node_failures)),
            infrastructure_errors=list(
                map(self._with_real_log_path, self._result.infrastructure_errors)
            ),
            exits=self._with_real_log_paths(self._result.exits),
        )

    def close(self) -> None:
        """Stop watching files."""
        while self._size_trackers:
            self._size_trackers.popitem()[1].close()

    def _with_real_log_paths(self, record: ExitRecord | None) -> ExitRecord | None:
        if record is None:
            return None
        events = (
            msgspec.structs.replace(event, error=self._with_real_log_path(event.error))
            for event in record.events
        )
        return msgspec.structs.replace(record, events=tuple(events))

    def _with_real_log_path(self, error: ErrorInfo) -> ErrorInfo:
        """Return `error` with its `log_path` converted to a path outside the simulation."""
        if "log_path" not in error.fields:
            return error
        return error.with_context(
            log_path=self._simulator.view.to_real_path(error.fields["log_path"])
        )

    def files_outside_data(self) -> Iterator[str]:
        """Yield the names of files that node programs wrote outside their data directory.

        Only each node's own directory and its home directory are searched.
        """
        for directory, initial in self._initial_files.items():
            expected = initial | {
                path.name for path in directory.glob(antithesis_assertions.ASSERTION_FILE_GLOB)
            }
            yield from (
                f"{directory.name}/{entry}"
                for entry in sorted(set(os.listdir(directory)) - expected)
            )
            home = self._simulator.home_directory(directory.name)
            leftovers = sorted(
                entry.relative_to(home) for entry in home.rglob("*") if _has_data(entry)
            )
            yield from (f"~/{file} of {directory.name}" for file in leftovers)

    def _on_process_exit(self, process: GuestProcess) -> None:
        """Handle the exit of a simulated process.

        If the process is the controller, which drives the test, the simulation stops. If the
        controller started the process, the controller is notified.
        """
        if process.name == CONTROLLER_NAME and not process.parent_pid:
            self._simulator.should_stop = True
        elif process.sim_pid in self._started:
            self._simulator.call_at(
                self._simulator.now,
                self._simulator.deliver,
                self._controller,
                [("gone", process.sim_pid)],
            )

    # The run

    def _call_interpreter(self, data: bytes) -> bytes:
        """Execute an encoded `InterpreterCall`, and return the encoded commands that result."""
        call = decode_call(data)
        interpreter = self._interpreter
        assert interpreter is not None
        if call.method == "start":
            origin = self._simulator.now - call.now
            plan = self._run_spec[0]
            self._simulator.scheduler.start_rounds(origin, getattr(plan, "time_limit", 0))
            if self.pending_breakpoint:
                _, break_at = self.pending_breakpoint
                self._simulator.call_at(origin + break_at, self._open_debugger)

        if call.op is None:
            handle_time = interpreter.start if call.method == "start" else interpreter.on_wake
            return encode_commands(handle_time(call.now))
        if call.method == "completed":
            return encode_commands(interpreter.on_completion(call.op, call.now))
        return encode_commands(interpreter.on_observation(call.op, call.now))

    def _open_debugger(self) -> None:
        """Open the debugger in the node that `--debug` names, if that node is running."""
        assert self.pending_breakpoint
        host = self._simulator.hosts.get(self.pending_breakpoint[0])
        if host and self._simulator.debugger.open(host):
            self.pending_breakpoint = None

    def _report_status(self, status: bytes) -> None:
        self._on_status(pickle.loads(status))

    def _finish(self, result: bytes, hook_effect: str) -> None:
        """Store the run's pickled result or error, and stop the simulation.

        The test's controller process calls this when it is done. That process works on a copy of
        the run's `DriverConfigHook`. `hook_effect` is the copy's `effect` attribute, which is
        stored in the original hook here.
        """
        self._result = pickle.loads(result)
        hook = self._run_spec[2]
        if hook:
            hook.effect = hook_effect
        self._simulator.should_stop = True

    # Nodes

    def _start_task(self, host: str, fields: Mapping[str, Any], is_native_server: bool) -> Any:
        """Start a process from the fields of a `ProcessSpec` or a `NativeServerSpec`.

        Returns:
            The simulated PID, or `("error", pickled_exception)`.
        """
        task = NativeServerSpec(**fields) if is_native_server else ProcessSpec(**fields)
        view = self._simulator.view
        node_dir = view.to_real_path(task.directory)
        if task.name in self._simulator.hosts:
            self._simulator.hosts[task.name].node_dir = node_dir
        environment = guest_environment(task.environment)
        process_class = NativeServer if is_native_server else GuestProcess
        if not is_native_server:
            self._initial_files.setdefault(Path(node_dir), {*HARNESS_FILES, *os.listdir(node_dir)})
        try:
            if isinstance(task, NativeServerSpec):
                check_namespaces(task.name)
                if task.init_argv:
                    self._simulator.initialize_data(task.name, task.init_argv, environment)
            elif task.as_nobody:
                check_can_drop_root(task.name)
            process = self._simulator.start(
                host,
                task.argv,
                environment,
                cwd=task.cwd,
                log_path=view.to_real_path(task.log_path),
                name=task.name,
                process_class=process_class,
            )
        except InfrastructureError as error:
            return "error", pickle.dumps(error)
        self._started[process.sim_pid] = process
        return process.sim_pid

    def _send_signal(self, sim_pid: int, signal: int) -> None:
        process = self._started[sim_pid]
        self._simulator.call_at(
            self._simulator.now, self._simulator.deliver, process, [("signal", signal)]
        )

    def _set_process_state(self, host: str, sim_pid: int, state: str) -> str:
        """Kill, pause or resume a simulated node.

        A `state` of "gone" kills the process `sim_pid`. "stopped" pauses the node `host`. Any other
        value resumes that node.

        Returns:
            Where the process was when it was killed, such as "after sending". This is "" unless the
                kill had been postponed until a send or a file write (see `_arm_kill_point`).
        """
        if state == "gone":
            self._simulator.kill(self._started[sim_pid])
        elif state == "stopped":
            self._simulator.pause(self._simulator.hosts[host])
        else:
            self._simulator.call_at(
                self._simulator.now, self._simulator.resume, self._simulator.hosts[host]
            )
        return self._started[sim_pid].kill_point

    def _kill_process(self, sim_pid: int) -> bool:
        """Kill a process but not its children, and return whether it existed."""
        if process := self._simulator.processes.get(sim_pid):
            self._simulator.remove(process)
        return process is not None

    def _arm_kill_point(self, sim_pid: int) -> bool:
        """Try to delay a node's kill until one of its next sends or file writes.

        Returns:
            Whether the kill was delayed. If False, the caller must kill the node immediately.
        """
        process = self._started[sim_pid]
        is_up = process.sim_pid in self._simulator.processes and not process.host.is_paused
        if not is_up or self._simulator.now < self._paused_until.get(process.host.name, 0):
            return False

        choose = self._simulator.scheduler.choose
        choice = choose(f"doom {process.name}", len(KILL_POINT_KINDS))
        kind = KILL_POINT_KINDS[choice % len(KILL_POINT_KINDS)]
        if not kind:
            return False

        has_files = self._simulator.shim_path and any(
            not path.is_symlink() and path.name != "__pycache__"  # These come from `files`.
            for path in Path(process.host.node_dir).glob("data/*")
        )
        if not has_files or isinstance(process, NativeServer):
            kind = KILL_AFTER_SEND
        event = kind, 1 + choose(f"point {process.name}", KILL_POINT_RANGE)
        for target in self._simulator.processes_on(process.host):
            self._simulator.call_at(self._simulator.now, self._simulator.deliver, target, [event])
        return True

    def _track_durability(self, node: str, node_dir: str) -> Any:
        """Start recording which data a node syncs to disk, so that a power loss can be simulated.

        This is called before the node starts.

        Returns:
            None, or `("error", pickled_exception)` if disk faults are unavailable.
        """
        host = self._simulator.hosts[node]
        data_dir = Path(self._simulator.view.to_real_path(node_dir), "data")
        if not self._simulator.shim_path:  # Syncs by C code would be missed, and their data lost.
            message = (
                f"disk faults cannot be simulated on this machine: {self._simulator.shim_error}"
            )
            error = InfrastructureError(message, code=ErrorCode.DISK_FAULTS_UNAVAILABLE)
            return "error", pickle.dumps(error)
        if host.disk is None or not data_dir.exists():
            if host.disk:
                host.disk.close()
            host.disk = DurabilityTracker(data_dir)
        return None

    def _sync_disk(self, node: str) -> None:
        """Make all of a node's data survive a power loss."""
        if disk := self._simulator.hosts[node].disk:  # A node that has never started has none.
            disk.sync()

    def _apply_power_loss(
        self, node: str, torn: bool, tear_fraction: float
    ) -> tuple[dict[str, int], list[str]]:
        disk = self._simulator.hosts[node].disk
        assert disk is not None
        return disk.apply_power_loss(torn, tear_fraction)

    def _reap(self, sim_pid: int) -> int:
        """Kill a process if it is still running, and return its exit code."""
        process = self._started[sim_pid]
        self._simulator.hosts[process.host.name].is_paused = False
        self._simulator.kill(process)
        return process.exit_code or 0

    # Triggers

    def _watch_node(self, node: str) -> bool:
        """Start watching a node's log and data files for events that trigger faults.

        Returns:
            Whether the node can be watched. The events come from a preloaded library that
                intercepts libc calls, so the result is False for a node that runs without that
                library.
        """
        started = [process for process in self._started.values() if process.host.name == node]
        if not self._simulator.shim_path or any(
            isinstance(process, NativeServer) for process in started
        ):
            return False
        self._log_offsets[node] = None
        self._on_file_changed(node, "", False)
        return True

    def _read_file_sizes(self, directory: str, only_if_changed: bool) -> dict[str, int] | None:
        """Call `FileSizeTracker.read_sizes` for a directory of a node that cannot be watched."""
        if directory not in self._size_trackers:
            real_path = self._simulator.view.to_real_path(directory)
            self._size_trackers[directory] = FileSizeTracker(real_path)
        return self._size_trackers[directory].read_sizes(only_if_changed=only_if_changed)

    def _on_file_changed(self, node: str, path: str, is_new: bool) -> Nanos:
        """Check whether a node's latest file write should trigger a fault.

        Args:
            node: The node that wrote.
            path: The data file that changed, or "" if the node wrote to its log.
            is_new: Whether the data file was just created.

        Returns:
            How long the node must pause so that the fault hits it at this point. This is 0 if no
                fault was triggered.
        """
        if node not in self._log_offsets:
            return 0

        # A trigger that fires adds this entry again, which is how the code below detects it.
        paused_until = self._paused_until.pop(node, 0)
        if path:
            self._triggers.on_file_change(node, path, is_new=is_new)
        else:
            log = f"{self._simulator.hosts[node].node_dir}/{NODE_LOG_FILE}"
            self._log_offsets[node], new_text = host_files.read_appended(
                log, self._log_offsets[node]
            )
            self._triggers.on_log_output(node, new_text)
        has_triggered = node in self._paused_until
        self._paused_until.setdefault(node, paused_until)
        return TRIGGER_PAUSE if has_triggered else 0

    def _on_trigger(self, node: str, trigger: str, description: str) -> None:
        """Tell the test's controller process that an event on `node` triggers a fault.

        The node is paused briefly, so that the fault hits the node at this point. `trigger`
        identifies the trigger that fired, and `description` describes the event.
        """
        simulator = self._simulator
        self._paused_until[node] = simulator.now + TRIGGER_PAUSE
        simulator.call_at(
            simulator.now,
            simulator.deliver,
            self._controller,
            [("moment", node, trigger, description)],
        )

    # Links

    def _apply_link_fault(self, action: bytes) -> None:
        """Add a msgpack-encoded link fault to the simulated network."""
        self._simulator.network.add(msgspec.msgpack.decode(action, type=DropLinks | ShapeLinks))

    def _intercept(self, services: dict[str, str], tracks_code: bool) -> None:
        """Implement `RequestInterception.open`, and serve the requests that follow."""
        from weaklink.apps.intercept.step_tracker import StepTracker

        simulator = self._simulator
        tracker = simulator.network.steps = StepTracker(
            services, self._report_interception, has_real_servers=True
        )
        for name, host in simulator.hosts.items():
            host.tracks_steps = tracks_code and name != CLIENTS
        simulator.extra_handlers |= {
            "terminate tls": lambda certificate: tracker.terminate_tls(pickle.loads(certificate)),
            "record steps": lambda rules: tracker.start_recording(pickle.loads(rules)),
            "add rule": lambda rule: tracker.add_rule(pickle.loads(rule)),
            "remove rule": tracker.remove_rule,
            "list flows": lambda: msgspec.msgpack.encode(tracker.traffic.list_flows()),
            "take trace": lambda: msgspec.msgpack.encode(tracker.take_trace()),
            "hold writes": tracker.hold_writes,
            "file step": tracker.on_file_operation,
        }

    def _report_interception(self, report: InterceptionReport) -> None:
        """Pass a report to the controller. A kill that follows at once is not postponed."""
        simulator = self._simulator
        event = ("interception report", pickle.dumps(report))
        if isinstance(report, StepReached):
            self._paused_until[report.node] = simulator.now + TRIGGER_PAUSE
        simulator.call_at(simulator.now, simulator.deliver, self._controller, [event])

    def _lend_port(self, host: str, port: int) -> None:
        """Let the controller listen on a port of `host`, to serve a stub."""
        hosts = self._simulator.hosts
        self._simulator.network.lent_ports[hosts[CLIENTS], port] = hosts[host]

    def _route_port(self, port: int, host: str) -> None:
        """Route connections to 127.0.0.1:`port` from other hosts to `host`."""
        self._simulator.network.loopback_routes[port] = self._simulator.hosts[host]
