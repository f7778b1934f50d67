"""The methods of a started cluster that concern stubs and single requests."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.apps.intercept.steps import DISK, StepEffect, StepFault
from weaklink.apps.requirements import require_apps_extra
from weaklink.apps.services.stubs.calls import StubCalls
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import FaultError, UserError, suggest_spelling
from weaklink.harness.base.options import OptionErrors, convert_options
from weaklink.harness.interactive.cluster import Cluster
from weaklink.harness.interactive.protocol import NO_INTERCEPTION_REASON
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.nemesis.actions import CLIENTS, HealLinks
from weaklink.nemesis.runtime.manual import InjectedFault, Side, describe_call

HTTP_FAULT_OPTIONS = ("effect", "status", "delay", "method", "path", "probability", "count")
STEP_NOT_REACHED_HINT = (
    "Cause the request, and wait for it, inside the `with` block. Check that its label is right, "
    "as `weaklink sweep --list` shows it, and that the server could give the error there"
)


class ServiceCluster(Cluster):
    """The `Cluster` that `weaklink.start` returns for programs and databases.

    It can also read the calls of stubs, and inject faults into single requests.
    """

    def stub(self, service: str) -> StubCalls:
        """Return a live view of the calls that a stub service receives.

        Args:
            service: The name of the stub service.

        Returns:
            A view that can be read until the cluster is closed. The `time` of a call is in
            nanoseconds since the cluster became ready.

        Raises:
            UserError: If no stub service has this name.
        """
        __tracebackhide__ = True
        stubs = [name for name, nodes in self.services.items() if self._is_auxiliary(nodes[0])]
        if service not in stubs:
            hint = suggest_spelling(service, stubs) if stubs else "the plan has none"
            raise UserError(f"unknown stub service {service!r}; {hint}")
        return StubCalls(lambda: self._call("stub_calls", service))

    def http_fault(
        self, *sides: Side, require_effect: bool = True, **options: str | float
    ) -> InjectedFault:
        """Fail or delay HTTP requests. The default is to respond to all of them with status 503.

        Args:
            *sides: As for `partition`. With a single side, the requests to it are affected.
            require_effect: Whether healing raises FaultError if no request was affected.
            **options: The options of a plan's `http` fault: `effect` (such as "reset" or
                "lose-reply"), `status`, `delay`, `method`, `path`, `probability` and `count`.

        Returns:
            The active fault, which is a context manager.

        Raises:
            FaultError: If a name or option is invalid, or the cluster cannot intercept requests.
        """
        __tracebackhide__ = True
        from weaklink.apps.intercept.http_fault import HttpFaultOptions, build_request_action

        require_apps_extra("http_fault")
        arguments = [*sides, *(f"{name}={value}" for name, value in options.items())]
        description = describe_call("http_fault", arguments)
        tag = next(self._tags)

        if unknown := sorted(options.keys() - HTTP_FAULT_OPTIONS):
            hint = suggest_spelling(unknown[0], HTTP_FAULT_OPTIONS)
            raise FaultError(f"{description}: unknown option {unknown[0]!r}; {hint}")
        try:  # No checker interprets the test's responses, so it may receive any status.
            parsed = convert_options(HttpFaultOptions, {**options, "clients": False})
        except OptionErrors as error:
            raise FaultError(f"{description}: {error}") from None

        if len(sides) == 1:
            receivers = self._resolve(description, sides[0])
            links = self._links_between(description, [receivers])
            links = tuple((source, target) for source, target in links if target in receivers)
        else:
            links = self._links_between(description, sides)
        action = replace(build_request_action(parsed), tag=tag, links=links)
        return self._inject(description, {action: HealLinks(tag)}, require_effect=require_effect)

    def step_fault(
        self,
        sender: str,
        receiver: str,
        request: str = "",
        *,
        effect: str,
        require_effect: bool = True,
        **options: str | float,
    ) -> InjectedFault:
        """Inject a fault when one service next sends a request to another.

        Args:
            sender: The service that sends the request, or "clients" for the test itself.
            receiver: The service that receives it, or "disk".
            request: Its label, such as "INSERT INTO orders". "" matches all but handshakes.
            effect: Any effect of a sweep, such as "crash-after", "error" or "terminate".
            require_effect: Whether healing raises FaultError if the step was not reached.
            **options: The other options of a plan's `step` fault, such as `error`, `occurrence`
                and `count`. Without a `duration`, the fault lasts until it is healed.

        Returns:
            The waiting fault, which is a context manager.

        Raises:
            FaultError: If a name or option is invalid, or the cluster cannot inject the fault.
        """
        __tracebackhide__ = True
        from weaklink.apps.intercept.step_fault import StepOptions
        from weaklink.nemesis.faults.fault_report import sum_evidence

        require_apps_extra("step_fault")
        step = {"sender": sender, "receiver": receiver, "request": request, "effect": effect}
        try:
            parsed = convert_options(StepOptions, {**step, **options})
        except OptionErrors as error:
            raise FaultError(f"step_fault: {error}") from None
        fault = parsed.to_fault()
        if problem := self._find_step_problem(fault):
            raise FaultError(f"cannot {fault.describe()}: {problem}")
        self._call("arm_step_fault", fault, parsed.duration or None)

        def heal(injected: InjectedFault) -> None:
            __tracebackhide__ = True
            injected.ended = self.now
            results = self._call("end_step_fault", fault)
            if reasons := [result.reason for result in results if not result.applied]:
                raise FaultError(f"cannot {fault.describe()}: {reasons[0]}")
            injected.evidence = sum_evidence(results)
            if require_effect and not injected.evidence:
                message = f"did not {fault.describe()}, because that step was not reached"
                raise FaultError(
                    message, code=ErrorCode.FAULT_WITHOUT_EFFECT, hint=self._explain_miss(fault)
                )

        self.faults.append(InjectedFault(fault.describe(), self.now, heal))
        return self.faults[-1]

    def _explain_miss(self, fault: StepFault) -> str:
        for flow in self._call("list_undecoded_flows"):
            if (flow.sender, flow.receiver) == (fault.step.sender, fault.step.receiver):
                reason = flow.reason or "the protocol is unknown or encrypted"
                return f"{STEP_NOT_REACHED_HINT}. Some of this traffic is not decoded: {reason}"
        return STEP_NOT_REACHED_HINT

    def _find_step_problem(self, fault: StepFault) -> str:
        step = fault.step
        names = list(self._system.services or self.nodes)
        for name, special in ((step.sender, CLIENTS), (step.receiver, DISK)):
            if name not in (*names, special):
                return f"unknown service {name!r}; {suggest_spelling(name, [*names, special])}"
        if step.receiver == DISK and self._plan.driver is not DriverMode.SIM:
            return "syncs and renames are observed only with `driver: sim`"
        needs_disk = step.receiver == DISK or fault.effect is StepEffect.POWER_LOSS
        if needs_disk and not self._has_disk_faults:
            return "pass disk_faults=True to `weaklink.start`"
        return "" if isinstance(self._system, ExternalSystem) else NO_INTERCEPTION_REASON
