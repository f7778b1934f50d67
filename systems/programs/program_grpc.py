"""The gRPC calls in a program's description, and the schema against which they are checked."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Mapping
from contextlib import aclosing
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath
from weaklink.harness.clients.declarations import DECLARATION_KEYS
from weaklink.harness.clients.grpc_client import GrpcResponse, send_call
from weaklink.harness.clients.outcome import DefiniteFailureError, describe_failure
from weaklink.harness.clients.request_rendering import pair_with_paths
from weaklink.harness.clients.requests import CONDITION_KEYS, GrpcRequest
from weaklink.harness.interfaces.external_settings import ClientLibrary
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.programs.cluster_steps import ClusterStep
from weaklink.systems.programs.program_operations import StepRefusedError
from weaklink.systems.programs.program_options import (
    GrpcCallOptions,
    HealthcheckOptions,
    ProgramOptions,
)

if TYPE_CHECKING:
    from weaklink.harness.clients.grpc_schema import GrpcMethod, GrpcSchema

# Each depends on grpcio and protobuf.
_COMPILER_LIBRARY = ClientLibrary("grpc_tools", "grpcio-tools")
_REFLECTION_LIBRARY = ClientLibrary("grpc_reflection", "grpcio-reflection")
_HEALTH_METHOD = "/grpc.health.v1.Health/Check"


class _WrittenCall(Struct, frozen=True):
    """A call in the plan.

    Attributes:
        path: Its location among the program's options.
        method: Its `call`.
        message: The template of its request.
        response_paths: The keys that select a part of the response, each with its path.
    """

    path: OptionPath
    method: str
    message: Mapping[str, Any]
    response_paths: list[tuple[OptionPath, str]]


class ProgramGrpc:
    """Checks and sends the gRPC calls of one program.

    Args:
        options: The program's description.
        steps: Its steps, by their locations.
        headers: The metadata of all calls, into which captured values are filled later.
    """

    def __init__(
        self,
        options: ProgramOptions,
        steps: Mapping[OptionPath, ClusterStep],
        headers: Mapping[str, str],
    ) -> None:
        self._options = options
        self._headers = headers
        self._calls = list(_list_calls(options, steps))
        self._schema: GrpcSchema | None = None

    @property
    def library(self) -> ClientLibrary | None:
        """The library that the calls need, or None if there are no calls."""
        if not self._calls:
            return None
        return _COMPILER_LIBRARY if self._options.protos else _REFLECTION_LIBRARY

    def find_errors(self) -> Iterator[OptionError]:
        """Yield the errors that show without the schema."""
        options = self._options
        if self._calls and options.url.lower().startswith("https://"):
            yield OptionError(("url",), "gRPC calls cannot use TLS", OptionCode.UNSUPPORTED)
        if options.protos and not self._calls:
            message = "applies only to a program with a gRPC `call`"
            yield OptionError(("protos",), message, OptionCode.CONFLICT)
        if options.proto_paths and not options.protos:
            yield OptionError(("proto_paths",), "needs `protos`", OptionCode.CONFLICT)

    def find_file_errors(self) -> Iterator[OptionError]:
        """Yield the errors in `protos`, and in the calls according to them, if protoc is there."""
        if self._options.protos and find_spec(_COMPILER_LIBRARY.module):
            yield from self._compile()

    async def load_schema(self, node: NodeAddress) -> GrpcSchema:
        """Return the program's methods. Without `protos`, the first call asks `node` for them.

        Raises:
            InfrastructureError: If there is no schema, or a call in the plan does not fit it.
            OSError: If the node does not answer.
        """
        if self._schema is None:
            errors = self._compile() if self._options.protos else await self._reflect(node)
            if errors:
                message = str(errors[0])
                raise InfrastructureError(message, code=ErrorCode.SETUP_REJECTED, output=message)
        assert self._schema is not None
        return self._schema

    def _compile(self) -> list[OptionError]:
        from weaklink.harness.clients.grpc_schema import compile_protos

        try:
            schema = compile_protos(self._options.protos, self._options.proto_paths)
        except OptionError as error:
            return list(error.with_path_prefix("protos").errors)
        return self._adopt(schema)

    async def _reflect(self, node: NodeAddress) -> list[OptionError]:
        from weaklink.harness.clients.grpc_reflection import fetch_schema
        from weaklink.harness.clients.grpc_transport import NodeGrpcConnection, to_metadata

        try:
            metadata = to_metadata(self._headers)
            async with aclosing(NodeGrpcConnection(node)) as connection:
                schema = await fetch_schema(connection, metadata)
        except OptionError as error:
            return list(error.with_path_prefix("client").errors)
        except ValueError as error:
            message = f"list the program's .proto files: {node.name} cannot describe its methods"
            return [OptionError(("protos",), f"{message}: {error}")]
        return self._adopt(schema)

    def _adopt(self, schema: GrpcSchema) -> list[OptionError]:
        """Keep a schema if all calls fit it, and otherwise return their errors."""
        errors = [error for call in self._calls for error in _check_call(call, schema)]
        errors = errors or list(self._check_declarations(schema))
        if not errors:
            self._schema = schema
        return errors

    def _check_declarations(self, schema: GrpcSchema) -> Iterator[OptionError]:
        """Yield an error for each condition of the client whose path fits no response."""
        client = self._options.client
        if not (client and client.grpc):
            return
        calls = [call for call in self._calls if call.path[0] == "client"]
        methods = [schema.find_method(call.method) for call in calls]
        for key in DECLARATION_KEYS:
            for condition in getattr(client, key):
                problems = [_find_path_problem(method, condition.path) for method in methods]
                if all(problems):
                    message = f"no response has {condition.path!r}; {problems[-1]}"
                    yield OptionError(("client", key), message, OptionCode.UNKNOWN_NAME)

    async def _send(
        self,
        node: NodeAddress,
        request: GrpcRequest,
        placeholders: Mapping[str, Any],
        timeout_s: float,
    ) -> GrpcResponse:
        """Make one call on a new connection, or raise OSError if it gets no response."""
        from weaklink.harness.clients.grpc_transport import NodeGrpcConnection

        async with asyncio.timeout(timeout_s), aclosing(NodeGrpcConnection(node)) as connection:
            schema = await self.load_schema(node)
            try:
                return await send_call(connection, schema, request, placeholders, self._headers)
            except DefiniteFailureError as error:
                raise ConnectionError(describe_failure(error)) from None

    async def send_step(
        self,
        node: NodeAddress,
        step: ClusterStep,
        placeholders: Mapping[str, Any],
        timeout_s: float,
    ) -> str:
        """Make a step's call, and return the response as JSON, or the text of an accepted error."""
        request = GrpcRequest(call=step.call, message=step.message, headers=step.headers)
        response = await self._send(node, request, placeholders, timeout_s)
        if not (response.is_ok or response.status_name in step.ok_on):
            problem = f"responded with status {response.status_name}: {response.excerpt()}"
            raise StepRefusedError(f"{node.name} {problem}")
        if response.is_ok:
            return json.dumps(response.body, ensure_ascii=False)
        return str(response.body)

    async def query(
        self,
        node: NodeAddress,
        options: GrpcCallOptions,
        placeholders: Mapping[str, Any],
        timeout_s: float,
    ) -> Any:
        """Return the response to a health check, or to a query for a role or a dump.

        Raises:
            OSError: Unless the call succeeds.
        """
        request = GrpcRequest(call=options.call, message=options.message)
        response = await self._send(node, request, placeholders, timeout_s)
        if not response.is_ok:
            raise OSError(f"{options.call}: {response.status_name}: {response.excerpt()}")
        # The standard health service answers OK even if it is not serving.
        method = (await self.load_schema(node)).find_method(options.call)
        is_health_check = method.path == _HEALTH_METHOD and isinstance(options, HealthcheckOptions)
        if is_health_check and response.body["status"] != "SERVING":
            raise OSError(f"{options.call}: {response.excerpt()}")
        return response.body


def _list_calls(
    options: ProgramOptions, steps: Mapping[OptionPath, ClusterStep]
) -> Iterator[_WrittenCall]:
    operations = options.client.grpc if options.client else None
    for f, requests in (operations or {}).items():
        for path, request in pair_with_paths(("client", "grpc", f), requests):
            paths = [(("value_path",), request.value_path), *_list_captures(request)]
            for key in CONDITION_KEYS:
                paths += [((key,), condition.path) for condition in getattr(request, key)]
            yield _WrittenCall(path, request.call, request.message, paths)
    for path, step in steps.items():
        if step.call:
            yield _WrittenCall(path, step.call, step.message, _list_captures(step))

    if (healthcheck := options.healthcheck) and healthcheck.call:
        yield _WrittenCall(("healthcheck",), healthcheck.call, healthcheck.message, [])
    if (role := options.role) and role.call:
        paths = [(("name",), role.name), (("epoch",), role.epoch)]
        yield _WrittenCall(("role",), role.call, role.message, paths)
    if (dump := options.dump) and dump.call:
        yield _WrittenCall(("dump",), dump.call, dump.message, [(("value_path",), dump.value_path)])


def _list_captures(request: GrpcRequest | ClusterStep) -> list[tuple[OptionPath, str]]:
    return [(("capture", name), path) for name, path in request.capture.items()]


def _check_call(call: _WrittenCall, schema: GrpcSchema) -> Iterator[OptionError]:
    """Yield an error for an unknown method, and for each field that its messages do not have."""
    from weaklink.harness.clients.grpc_messages import check_message

    try:
        method = schema.find_method(call.method)
    except OptionError as error:
        yield from error.with_path_prefix(*call.path, "call").errors
        return
    for problem in check_message(method.request_type, call.message):
        yield from problem.with_path_prefix(*call.path, "message").errors
    for key, path in call.response_paths:
        if message := _find_path_problem(method, path):
            yield OptionError((*call.path, *key), message, OptionCode.UNKNOWN_NAME)


def _find_path_problem(method: GrpcMethod, path: str) -> str | None:
    from weaklink.harness.clients.grpc_messages import find_unknown_field

    if path.startswith("headers."):
        return None
    return find_unknown_field(method.response_type, path)
