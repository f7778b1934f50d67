"""Reach the SQLite files in the volumes and bind mounts of containers, through a helper."""

from __future__ import annotations

import tempfile
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from weaklink.apps.compose.containers import helper_main
from weaklink.apps.compose.containers.engine import run_in_thread
from weaklink.apps.compose.containers.hosts import ContainerHosts
from weaklink.apps.compose.containers.project import EngineProject
from weaklink.apps.compose.servers import is_database_program
from weaklink.apps.sweep.sqlite_files import FILE_SUFFIXES
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.platforms.host import HostGroup
from weaklink.harness.history.node_state import NodeId


class VolumeSqliteSource:
    """The `SqliteSource` of a service in containers. The paths are the storage helper's."""

    def __init__(self, project: EngineProject, roots: list[str], excluded: list[str]) -> None:
        self._project = project
        self._roots = roots
        self._excluded = excluded

    async def find_versions(self) -> Mapping[str, str]:
        helper = await run_in_thread(self._project.get_storage_helper)
        find = helper_main.find_sqlite_files
        return dict(await helper.call_async(find, self._roots, self._excluded))

    async def find_other_files(self, age_s: float) -> tuple[str, ...]:
        """Return some of the files that are no part of a database, and were written in `age_s`."""
        helper = await run_in_thread(self._project.get_storage_helper)
        find = helper_main.find_other_files
        return tuple(await helper.call_async(find, self._roots, self._excluded, age_s))

    @asynccontextmanager
    async def copy(self, path: str) -> AsyncIterator[str]:
        with tempfile.TemporaryDirectory(dir=self._project.directory) as directory:
            await run_in_thread(self._download, path, f"{directory}/copy")
            yield f"{directory}/copy"

    def _download(self, path: str, target: str) -> None:
        helper = self._project.get_storage_helper()
        with helper.converting_errors():
            stream, done = helper.connection.open_stream(helper_main.send_sqlite_file, path)
            with stream, stream.makefile("rb") as file:
                for suffix in FILE_SUFFIXES:
                    Path(target + suffix).write_bytes(file.read(int(file.readline() or 0)))
            done.result()


def list_volume_sources(
    hosts: HostGroup, services: Mapping[str, Sequence[NodeId]]
) -> Iterator[tuple[str, VolumeSqliteSource]]:
    """Yield the mounts of each service. One that is shared belongs to the first service."""
    assert isinstance(hosts, ContainerHosts)
    owners: dict[str, str] = {}
    for name, nodes in services.items():
        for path in hosts.project.list_storage_paths(nodes):
            owners.setdefault(path, name)
    for name in services:
        if roots := [path for path, owner in owners.items() if owner == name]:
            yield name, VolumeSqliteSource(hosts.project, roots, list(owners))


async def describe_hidden_databases(hosts: HostGroup, node: NodeId, age_s: float) -> list[str]:
    """Describe the servers in a program's container, and its SQLite files that no source has."""
    assert isinstance(hosts, ContainerHosts)
    try:
        paths, programs = await run_in_thread(hosts.project.inspect_node, node, age_s)
    except InfrastructureError as error:
        return [f"the files of {node} could not be searched for SQLite databases: {error}"]
    servers = [
        f"{node} also runs {program}, which is compared and gets faults only as a separate service"
        for program in programs
        if is_database_program(program)
    ]
    return servers + [
        f"{node} writes the SQLite file {path}, which can be read only in a volume"
        for path in paths
    ]
