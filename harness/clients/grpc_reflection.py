"""Ask a gRPC server for the descriptors of its services."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from google.protobuf.descriptor_pb2 import FileDescriptorProto
from grpc_reflection.v1alpha.reflection_pb2 import ServerReflectionRequest, ServerReflectionResponse

from weaklink.harness.clients.grpc_schema import GrpcSchema
from weaklink.harness.clients.grpc_transport import GrpcMetadata, NodeGrpcConnection

# A server may have either version. Their messages are the same.
_METHODS = (
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
)


async def fetch_schema(connection: NodeGrpcConnection, metadata: GrpcMetadata) -> GrpcSchema:
    """Return the methods of all services that a server describes.

    Raises:
        ValueError: If the server has no reflection, or its descriptors are unusable.
        OSError: If it does not answer, so that another attempt may succeed.
    """
    files: dict[str, FileDescriptorProto] = {}

    async def fetch_files(**query: str) -> None:
        response = await _ask(connection, metadata, ServerReflectionRequest(**query))
        for data in response.file_descriptor_response.file_descriptor_proto:
            file = FileDescriptorProto.FromString(data)
            files[file.name] = file

    listing = await _ask(connection, metadata, ServerReflectionRequest(list_services="*"))
    for service in listing.list_services_response.service:
        if not service.name.startswith("grpc.reflection."):
            await fetch_files(file_containing_symbol=service.name)

    requested: set[str] = set()
    while missing := _list_imports(files) - files.keys() - requested:
        name = min(missing)
        requested.add(name)
        await fetch_files(file_by_filename=name)
    return GrpcSchema(files.values())


def _list_imports(files: Mapping[str, FileDescriptorProto]) -> set[str]:
    return {name for file in files.values() for name in file.dependency}


async def _ask(connection: NodeGrpcConnection, metadata: GrpcMetadata, request: Any) -> Any:
    for method in _METHODS:
        data = request.SerializeToString()
        result = await connection.call(method, data, metadata, returns_stream=True)
        if result.messages:
            return ServerReflectionResponse.FromString(result.messages[0])
        if result.status != "UNIMPLEMENTED":
            raise ConnectionError(f"reflection failed with {result.status}: {result.details}")
    raise ValueError("it has no reflection service")
