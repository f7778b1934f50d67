"""Execute the operations of a YAML or Python workload as scripts."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.apps.services.errors import WorkloadCodeError
from weaklink.apps.services.op_templates import OperationTemplate
from weaklink.apps.services.workload.assembly import ApplicationWorkload
from weaklink.apps.services.workload.sampler import OperationSampler, SampledOperation
from weaklink.apps.services.workload.scripts import (
    OperationScript,
    ScriptedClient,
    ScriptedRandom,
    derive_scripts,
)
from weaklink.apps.sweep.scenario.gate import RequestGate
from weaklink.apps.sweep.scenario.gate_queue import RequestGroup, RequestQueue
from weaklink.apps.sweep.scenario.reply_errors import collect_conditions
from weaklink.harness.clients.http_session import TEMPLATE_OBSERVER
from weaklink.harness.clients.outcome import complete_from_exception
from weaklink.harness.clients.requests import HttpRequest
from weaklink.harness.history.op import INFO, OK, Op, info, invoke
from weaklink.harness.interfaces.node_address import NodeAddresses

ABORTED = "aborted"  # The error code of an operation whose script was stopped.
COMPLETION_TIMEOUT_S = 5.0  # For a client to process a response.


class InvocationRecorder:
    """Records one operation at a time, as the first of `concurrency` client threads."""

    def __init__(
        self, record: Callable[[Op], None], get_next_index: Callable[[], int], concurrency: int
    ) -> None:
        self._record = record
        self._concurrency = concurrency
        self._get_next_index = get_next_index
        self._process = 0
        self.pending: Op | None = None

    def begin(self, name: str, values: Mapping[str, Any]) -> Op:
        index = self._get_next_index()
        self.pending = replace(invoke(name, values, process=self._process), index=index)
        self._record(self.pending)
        return self.pending

    def complete(self, completion: Op) -> None:
        if self.pending:
            self.pending = None
            self._record(completion)
            if completion.type == INFO:
                self._process += self._concurrency


class WorkloadScenario:
    """The `ScenarioClient` of a workload, whose clients reach `gate` at `addresses`."""

    def __init__(
        self,
        application: ApplicationWorkload,
        operations: Mapping[str, SampledOperation],
        read_only: Collection[str],
        gate: RequestGate,
        addresses: NodeAddresses,
        recorder: InvocationRecorder,
    ) -> None:
        self._application = application
        self._gate = gate
        self._addresses = addresses
        self._recorder = recorder
        self._sampler = OperationSampler(operations, Random(0))
        self._scripts = derive_scripts(operations, read_only)
        self.scripts = tuple(self._scripts)
        self._execution: WorkloadExecution | None = None

    async def start(self, script: str, variation: int) -> WorkloadExecution:
        if self._execution:
            await self._execution.close()
        selected = self._scripts[script]
        rng = ScriptedRandom(variation, selected.alternative)
        client = self._application.create_scripted_client(self._addresses, variation)
        self._gate.queue = self._execution = WorkloadExecution(
            selected, client, self._sampler.fork(rng), rng, self._gate, self._recorder
        )
        return self._execution

    async def close(self) -> None:
        if self._execution:
            await self._execution.close()
        await self._gate.close()


class WorkloadExecution(RequestQueue):
    """A `ScriptExecution` that starts an operation only during `next_request`."""

    def __init__(
        self,
        script: OperationScript,
        client: ScriptedClient,
        sampler: OperationSampler,
        rng: Random,
        gate: RequestGate,
        recorder: InvocationRecorder,
    ) -> None:
        super().__init__()
        self._client = client
        self._sampler = sampler
        self._rng = rng
        self._gate = gate
        self._recorder = recorder
        self.failure = ""
        self._group: RequestGroup | None = None
        self._may_continue = False
        self._is_paused = False
        self._task = asyncio.create_task(self._run(script))
        self._task.add_done_callback(lambda _: self.notify())

    async def next_request(self) -> RequestGroup | None:
        if self._group:
            self._group.release()
        self._may_continue = True
        self.notify()
        try:
            await self.wait_until(lambda: self.waiting or self._task.done())
        finally:
            self._may_continue = False
        self._raise_code_error()
        self._group = self.take_group()
        return self._group

    async def after_send(self, group: RequestGroup) -> None:
        group.release()
        await self.wait_until(
            lambda: self.waiting or self._is_paused or self._task.done(), COMPLETION_TIMEOUT_S
        )
        self._raise_code_error()

    def _raise_code_error(self) -> None:
        if self._task.done() and not self._task.cancelled():
            self._task.result()

    async def close(self) -> None:
        if self._gate.queue is not self:
            return
        if op := self._recorder.pending:
            self._recorder.complete(info(self._client.abandon(op), ABORTED))
        self._task.cancel()
        await self._gate.disconnect()
        self.waiting.clear()
        await asyncio.gather(self._task, return_exceptions=True)
        await self._client.close()

    def _observe_template(self, template: HttpRequest) -> None:
        self.declared = collect_conditions(template)

    async def _run(self, script: OperationScript) -> None:
        TEMPLATE_OBSERVER.set(self._observe_template)
        await self._pause()
        self.failure = await self._client.log_in((*script.required, *script.reads))
        if self.failure:
            return
        for name in script.required:
            self.failure = await self._perform(name)
            if self.failure:
                break
        for name in script.reads:
            await self._perform(name)

    async def _pause(self) -> None:
        self._is_paused = True
        self.notify()
        await self.wait_until(lambda: self._may_continue)
        self._is_paused = False

    async def _perform(self, name: str) -> str:
        """Perform an operation if it is eligible, and return why it did not succeed, or ""."""
        template = next(
            (eligible for eligible in self._sampler.list_eligible() if eligible.name == name), None
        )
        if template is None:
            return f"the operation {name} needs a value that no earlier operation captured"

        await self._pause()
        self._rng.seed(name)
        earlier_group = self._group
        op = self._recorder.begin(name, self._sampler.generate_values(template))
        try:
            completion = await self._client.invoke(op)
        except WorkloadCodeError:
            raise
        except Exception as error:  # A client library can raise anything.
            completion = complete_from_exception(op, error, ())
        if self._task.cancelling():  # It can also swallow a cancellation.
            raise asyncio.CancelledError

        self._recorder.complete(completion)
        if completion.type == OK:
            self._sampler.record_ok(name, completion.value)
            return ""
        # Python code has no conditions: it raises an exception after it has seen the response.
        is_raised = completion.declared and not isinstance(template, OperationTemplate)
        if is_raised and self._group and self._group is not earlier_group:
            for member in self._group.members:
                member.declare_failed()
        reasons = completion.error if isinstance(completion.error, list) else [completion.error]
        return f"the operation {name} did not succeed: {': '.join(map(str, reasons))}"
