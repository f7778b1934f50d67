"""Run a coroutine as the session of a plan, live or simulated."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from weaklink.apps.cluster.config import ApplicationConfig, extend_config
from weaklink.apps.services.building.workload_builder import get_python_declarations
from weaklink.apps.services.properties.python_declarations import PythonDeclarations
from weaklink.apps.sweep.scenario.clients import open_scenario
from weaklink.apps.sweep.scenario.ports import ScenarioClient, ScriptExecution
from weaklink.harness.build import build
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

GATE_APP = [sys.executable, str(Path(__file__).with_name("gate_app.py")), "{client}"]
SessionBody = Callable[[ScenarioClient], Awaitable[Any]]


@dataclass
class SessionHook:
    plan: Plan
    python: PythonDeclarations
    body: SessionBody
    effect: str = ""

    def install(self, config: DriverConfig) -> DriverConfig:
        return extend_config(config, session=self._run, records_steps=True)

    async def _run(self, config: ApplicationConfig, environment: Any, record: Any) -> None:
        scenario = await open_scenario(self.plan, self.python, config, environment, record)
        try:
            self.effect = json.dumps(await asyncio.wait_for(self.body(scenario), 120))
        finally:
            await scenario.close()


def run_session(directory: Path, body: SessionBody, **keys: Any) -> tuple[Any, list[Op]]:
    """Return the result of `body`, and the history."""
    path = directory / "plan.yaml"
    system = {"services": {"api": {"command": GATE_APP}}, "timeout": "100ms"}
    path.write_text(json.dumps({"system": system, "concurrency": 1, **keys}))
    built = build.build_plan(build.load_plan(path))
    hook = SessionHook(built.plan, get_python_declarations(built), body)
    run_plan(built, RunOptions(results_dir=directory / "results", hook=hook))
    history = (directory / "results/latest/history.jsonl").read_bytes()
    return json.loads(hook.effect), msgspec.json.Decoder(Op).decode_lines(history)


async def send_all(execution: ScriptExecution, hold_s: float = 0) -> list[str]:
    """Return each request with its reply, followed by the script's failure."""
    lines = []
    while request := await execution.next_request():
        await asyncio.sleep(hold_s)
        lines.append(f"{request.label} {await request.send()}")
        await asyncio.sleep(hold_s)
    await execution.close()
    return [*lines, execution.failure]


async def execute_and_abort(scenario: ScenarioClient) -> dict[str, list[str]]:
    """Execute each script. Then stop the first at its second request, in variations 0 and 1."""
    lines = {
        script: await send_all(await scenario.start(script, 0), 0.15) for script in scenario.scripts
    }
    for variation in (0, 1):
        execution = await scenario.start(scenario.scripts[0], variation)
        login = await execution.next_request()
        assert login
        await login.send()
        assert await execution.next_request()
        await execution.close()
    return lines


async def list_errors(scenario: ScenarioClient) -> list[tuple[bool, bool]]:
    """Return whether the reply to each request of the first script, and its retry, has an error."""
    execution = await scenario.start(scenario.scripts[0], 0)
    errors = []
    while request := await execution.next_request():
        reply = await request.send()
        second_reply = await request.retry()
        errors.append((reply.has_error, second_reply.has_error))
    return errors
