"""Generate short simulated runs with many faults, and record them."""

from __future__ import annotations

from random import Random
from typing import Any

from weaklink.harness.base.durations import MS
from weaklink.harness.build.build import assemble_test, load_plan
from weaklink.harness.drivers.sim import tracer
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.op import Op
from weaklink.harness.plan.schema import Plan
from weaklink.harness.recording.focus import RecordingFocus
from weaklink.harness.recording.recorded_steps import ValueFormatter
from weaklink.harness.recording.recording import Recording

KEYS = (0, 1)
SHORT_PLAN = {"workload": "register", "time_limit": "1.5s", "recovery_time": "0s", "rate": 40}


def generate_plan(system: str, seed: int) -> Plan:
    rng = Random(f"{system} {seed}")
    faults: list[dict[str, Any]] = [
        {"fault": "partition"},
        {"fault": "packet", "targets": "all", "loss": 0.1, "duplicate": 0.3, "delay": "8ms"},
        {"fault": "kill", "targets": rng.choice(["one", "all"])},
        {"fault": "pause"},
        {"fault": rng.choice(["fill-disk", "kill", "membership"])},
    ]
    for fault in faults:
        fault["at"] = f"{rng.randrange(600, 1100)}ms"
        fault["duration"] = f"{rng.randrange(100, 400)}ms"
    keys = {
        "system": {"name": system, "timeout": "200ms"},
        "nodes": 4,
        "nemesis": faults,
        "seed": seed,
        "rate": 100,
        "driver_options": {
            "fsync": rng.choice(["1ms", "15ms"]),
            "latency": "5ms",
            "cooldown": "100ms",
        },
        "service_times": rng.choice([{}, {"appendentries": "1ms"}]),
    }
    return load_plan({**SHORT_PLAN, **keys})


def record_plan(plan: Plan) -> tuple[Recording, list[Op]]:
    """Record the middle of a run and two short intervals, even if the run has no violation."""
    ops: list[Op] = []
    test = assemble_test(plan)
    interpreter = Interpreter(test.generator, plan.concurrency, ops.append)
    first_run = test.driver.drive(test.driver_config, interpreter, lambda status: None)
    intervals = ((400 * MS, 450 * MS), (1450 * MS, 1500 * MS))
    focus = RecordingFocus(950 * MS, other_intervals=intervals, keys=KEYS)
    test = assemble_test(plan)
    interpreter = Interpreter(test.generator, plan.concurrency, lambda op: None)
    formatter = ValueFormatter(lambda value: value)
    recording, _ = tracer.replay_with_trace(
        test.driver_config, interpreter, first_run, focus, [], formatter
    )
    assert recording
    return recording, ops
