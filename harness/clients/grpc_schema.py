"""The methods of a gRPC server, from its `.proto` files or from the descriptors that it sends."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterable, Sequence
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from google.protobuf.descriptor_pool import DescriptorPool
from msgspec import Struct

from weaklink.harness.base.errors import suggest_spelling, truncate_middle
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.base.project_imports import make_import_variables
from weaklink.harness.clients.grpc_messages import MessageType

COMPILE_TIMEOUT_S = 30.0  # It takes a fraction of a second, unless an import names a pipe.


class GrpcMethod(Struct, frozen=True):
    """A method of a service.

    Attributes:
        path: Its name on the wire, such as `/etcdserverpb.KV/Put`.
        request_type: The descriptor of its request.
        response_type: The descriptor of its response.
        returns_stream: Whether it returns any number of messages.
    """

    path: str
    request_type: MessageType
    response_type: MessageType
    returns_stream: bool


class GrpcSchema:
    """The methods that some files declare.

    Raises:
        ValueError: If the files are inconsistent, or lack a type that they use.
    """

    def __init__(self, files: Iterable[FileDescriptorProto]) -> None:
        by_name = {file.name: file for file in files}
        pool = DescriptorPool()
        self._methods: dict[str, GrpcMethod] = {}
        self._found: dict[str, GrpcMethod] = {}
        for file in by_name.values():
            _drop_missing_imports(file, by_name)
        imports = {name: list(file.dependency) for name, file in by_name.items()}
        try:
            for name in TopologicalSorter(imports).static_order():
                pool.Add(by_name[name])
        except (TypeError, CycleError) as error:
            raise ValueError(str(error)) from None

        for file in by_name.values():
            for service in file.service:
                for method in service.method:
                    name = f"{file.package}.{service.name}/{method.name}".removeprefix(".")
                    self._methods[name] = GrpcMethod(
                        f"/{name}",
                        pool.FindMessageTypeByName(method.input_type.removeprefix(".")),
                        pool.FindMessageTypeByName(method.output_type.removeprefix(".")),
                        method.server_streaming,
                    )

    def find_method(self, name: str) -> GrpcMethod:
        """Return the method whose full name ends with `name`, or raise OptionError."""
        if name not in self._found:
            self._found[name] = self._methods[self._complete_name(name)]
        return self._found[name]

    def _complete_name(self, name: str) -> str:
        dotted = "." + name.removeprefix("/").replace("/", ".")
        by_dotted = {"." + full.replace("/", "."): full for full in self._methods}
        if dotted in by_dotted:
            return by_dotted[dotted]
        matches = [full for other, full in by_dotted.items() if other.endswith(dotted)]
        if len(matches) == 1:
            return matches[0]
        if matches:
            message = f"{name} is ambiguous: write {' or '.join(matches)}"
            raise OptionError((), message, OptionCode.CONFLICT)
        short_names = [full.rpartition(".")[2] for full in self._methods]
        hint = suggest_spelling(name, short_names) if short_names else "no service is declared"
        raise OptionError((), f"unknown method {name!r}: {hint}", OptionCode.UNKNOWN_NAME)


def _drop_missing_imports(file: FileDescriptorProto, available: Iterable[str]) -> None:
    """Remove the imports that a server cannot supply. Most only declare options, as gogo.proto."""
    present = [name for name in file.dependency if name in available]
    if len(present) < len(file.dependency):
        del file.dependency[:]
        del file.public_dependency[:]  # These two are indices of the imports.
        del file.weak_dependency[:]
        file.dependency.extend(present)


def compile_protos(files: Sequence[str], import_directories: Sequence[str]) -> GrpcSchema:
    """Parse `.proto` files with protoc, which generates and executes no code here.

    Without `import_directories`, imports are looked up next to the files, and then in the current
    directory.

    Raises:
        OptionError: If a file cannot be read, or is invalid.
    """
    for file in files:
        if not os.path.isfile(file):
            message = f"{file} is not a file; paths are relative to {os.getcwd()}"
            raise OptionError((), message, OptionCode.UNREADABLE_FILE)
    paths = [os.path.abspath(file) for file in files]  # So that none looks like an option.
    # protoc names a file after the first directory that contains it.
    parents = sorted({str(Path(path).parent) for path in paths})
    directories = import_directories or [*parents, os.curdir]
    command = [sys.executable, "-P", "-m", "grpc_tools.protoc"]
    command += [f"--proto_path={os.path.abspath(directory)}" for directory in directories]
    command += ["--include_imports", "--descriptor_set_out=/dev/stdout", *paths]
    try:
        result = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            env={**os.environ, **make_import_variables()},
            timeout=COMPILE_TIMEOUT_S,
        )
    except subprocess.TimeoutExpired:
        raise OptionError((), f"protoc did not finish within {COMPILE_TIMEOUT_S:g} s") from None
    if result.returncode:
        raise OptionError((), _describe_errors(result.stderr.decode(errors="replace")))
    return GrpcSchema(FileDescriptorSet.FromString(result.stdout).file)


def _describe_errors(output: str) -> str:
    """Return protoc's first error, from which the others usually follow."""
    errors = [line for line in output.splitlines() if "warning:" not in line.lower()]
    message = truncate_middle(errors[0] if errors else output, 400)
    if any(text in message for text in ("not found", "already defined", "proto_path")):
        message += " List the directories to which the files' imports are relative in `proto_paths`"
    return message
