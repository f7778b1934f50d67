"""A `ContainerProject` on an engine: its network, holders, images, volumes and containers.

A container gets a new network namespace at each start, without the rules of active faults. So each
node has a holder: a helper container that owns the node's namespace, address and names.

The network, the holders and the built images serve all runs of a process. Each run gets new
containers and volumes, and the copies of bind mounts are restored. All methods block.
"""

from __future__ import annotations

import os
import re
import secrets
import subprocess
import tempfile
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import wait
from contextlib import suppress
from functools import cached_property
from multiprocessing.util import Finalize
from pathlib import Path
from typing import Any

from msgspec import json
from msgspec.structs import replace

from weaklink.apps.codes import AppErrorCode
from weaklink.apps.compose.container_spec import (
    CONTAINER_TRUST_DIRECTORY,
    FILE_ATTRIBUTES,
    ContainerProject,
    ContainerSpec,
    NetworkIdentity,
    parse_health_check,
)
from weaklink.apps.compose.containers import helper_main
from weaklink.apps.compose.containers.build_context import exclude_results
from weaklink.apps.compose.containers.ca_bundles import extend_copied_bundles
from weaklink.apps.compose.containers.checkpoints import EngineCheckpoints
from weaklink.apps.compose.containers.cleanup import ProjectReaper
from weaklink.apps.compose.containers.compose_command import compose_environment, find_compose
from weaklink.apps.compose.containers.engine import (
    NODE_LABEL,
    PROJECT_LABEL,
    connect,
    engine_errors,
    make_labels,
    remove_containers,
    start_thread,
)
from weaklink.apps.compose.containers.engine_address import EngineAddress, find_engine_address
from weaklink.apps.compose.containers.helper import (
    HelperContainer,
    HelperFactory,
    make_volume_mount,
)
from weaklink.apps.compose.containers.helper_image import drop_nested_paths
from weaklink.apps.compose.containers.workspace import (
    SharedWorkspace,
    VolumeWorkspace,
    open_workspace,
)
from weaklink.apps.intercept.certificates import TRUST_DIRECTORY, RunAuthority, add_trust_variables
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import LOGGER, log_command
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.results.file_ownership import is_results_directory
from weaklink.nemesis.actions import CLIENTS
from weaklink.nemesis.runtime.tcp_settings import select_tcp_sysctls

BUILD_ATTEMPTS = 3
OUTPUT_TAIL_LINES = 15
DEFAULT_HEALTH_TIMEOUT_S = 30.0  # As in Docker.
BUILD_CONTAINER_PATTERN = re.compile(r"(?m)^ ---> Running in ([0-9a-f]{12})$")
# The sockets of a killed node must not keep its ports, as they would not in a new namespace.
HOLDER_SYSCTLS = {"net.ipv4.tcp_max_tw_buckets": "0", "net.ipv4.tcp_orphan_retries": "1"}
JOB_IDENTITY = NetworkIdentity(hostname=CLIENTS)

_idle_projects: list[EngineProject] = []
_idle_lock = threading.Lock()


def acquire_project(model: ContainerProject) -> EngineProject:
    """Return an idle project that fits `model`, or else a new one, which is not open yet.

    Raises:
        InfrastructureError: If there is no engine.
    """
    address = find_engine_address()
    with _idle_lock:
        idle = _idle_projects.pop() if _idle_projects else None
    if idle and idle.adopt(address, model):
        return idle
    if idle:
        idle.close()
    return EngineProject(address, model)


def release_project(project: EngineProject) -> None:
    """Keep a project without containers for the next run. It is closed when the process exits."""
    with _idle_lock:
        _idle_projects.append(project)


def _find_copy_roots(model: ContainerProject) -> list[str]:
    """Return the paths to copy. A source inside another is part of that one's copy."""
    sources = {
        os.path.realpath(mount["source"])
        for container in model.containers.values()
        for mount in container.copies
        if mount["source"] not in model.files
    }
    return drop_nested_paths(sources)


def _find_bind_source(mount: Mapping[str, Any]) -> str:
    """Return the path that a mount needs from this machine, or "". Devices are the engine's."""
    source: str = mount["source"].replace("$$", "$") if mount["type"] == "bind" else ""
    is_virtual = f"{source}/".startswith(("/dev/", "/proc/", "/sys/"))
    return "" if is_virtual and not source.startswith("/dev/shm/") else source


def _list_sources(model: ContainerProject, specs: Iterable[ContainerSpec]) -> list[str]:
    """Return the files and trees that are copied, or that these containers mount read-only."""
    shared = (
        _find_bind_source(mount) for spec in specs for mount in spec.config.get("volumes", ())
    )
    paths = {*map(os.path.realpath, filter(None, shared)), *_find_copy_roots(model)}
    return drop_nested_paths(paths)


def _describe_shared_parts(address: EngineAddress, model: ContainerProject) -> object:
    """Return what two runs must have in common to use the same project."""
    sources = _list_sources(model, model.containers.values())
    inodes = {path: os.path.exists(path) and os.stat(path).st_ino for path in sources}
    return address, model.identities, model.builds, _find_copy_roots(model), inodes


def _keep_volumes_empty(spec: ContainerSpec) -> ContainerSpec:
    """Return a container for which the engine does not fill empty volumes from the image."""
    volumes = [
        {**mount, "volume": {**(mount.get("volume") or {}), "nocopy": True}}
        for mount in spec.volumes
    ]
    return replace(spec, volumes=tuple(volumes))


class EngineProject:
    """One project on an engine. The creator must call `close` or `release_project`.

    Attributes:
        name: The unique prefix of the names of its containers and volumes.
        api: The client of the Docker SDK.
        directory: Its temporary directory on this machine.
        holders: The holder of each node. That of CLIENTS serves the clients and the jobs.
        containers: The ID of the current run's container of each node and job.
    """

    def __init__(self, address: EngineAddress, model: ContainerProject) -> None:
        """Connect to the engine at `address`, or raise InfrastructureError."""
        self.api = connect(address)
        self.address = address
        self._model = model
        self._compose = find_compose()
        self._shared_parts = _describe_shared_parts(address, model)
        self.name = f"weaklink-{secrets.token_hex(6)}"
        self.directory = Path(tempfile.gettempdir()).resolve() / self.name
        self._reaper = ProjectReaper(address, self.directory)
        self.directory.mkdir(0o700)
        self._copy_roots = _find_copy_roots(model)
        self._is_idle = False
        # Unlike `atexit`, this also runs at the end of a worker process.
        self.close = Finalize(None, self._remove, exitpriority=0)
        self._workspace: SharedWorkspace | VolumeWorkspace | None = None
        self.holders: dict[NodeId, HelperContainer] = {}
        self.containers: dict[NodeId, str] = {}
        self._specs: dict[NodeId, ContainerSpec] = {}
        self._storage_helper: HelperContainer | None = None
        self._checkpoints: EngineCheckpoints | None = None
        self._restored_images: dict[NodeId, str] = {}

    @property
    def workspace(self) -> SharedWorkspace | VolumeWorkspace:
        """The project's files on the engine, once it is open."""
        assert self._workspace is not None
        return self._workspace

    @property
    def helpers(self) -> HelperFactory:
        """Creates further helper containers."""
        return self.workspace.helpers

    @property
    def _labels(self) -> dict[str, str]:
        return make_labels(self.directory)

    @cached_property
    def is_podman(self) -> bool:
        """Whether the engine is Podman instead of Docker."""
        with engine_errors("read the engine's version"):
            return "Podman" in str(self.api.version())

    def adopt(self, address: EngineAddress, model: ContainerProject) -> bool:
        """Use this idle project for `model` if possible, and return whether it is."""
        if _describe_shared_parts(address, model) != self._shared_parts:
            return False
        if any(
            helper.connection.loss for helper in (self.workspace.helper, *self.holders.values())
        ):
            return False
        self._model = model
        self._is_idle = False
        return True

    def _remove(self) -> None:
        self._reaper.close(has_pending_requests=not self._is_idle)
        if self._workspace:
            self.helpers.close()
        self.api.close()

    # Parts that all runs share

    def open(self) -> None:
        """Build the images, and start the network and the holders, unless that has been done.

        Raises:
            InfrastructureError: If an image is missing or cannot be built.
        """
        if self.holders:
            return
        for container in self._model.containers.values():
            if container.image not in self._model.builds:
                self._inspect_image(container)
        self._build_images()

        sources = _list_sources(self._model, self._model.containers.values())
        self._workspace = open_workspace(
            self.api, self.address, self.directory, sources, self._build_helper_image
        )
        with engine_errors("create the network"):
            self.api.create_network(self.name, driver="bridge", labels=self._labels)

        identities = {**self._model.identities, CLIENTS: JOB_IDENTITY}
        starts = {
            node: start_thread(self._start_holder, node, identity)
            for node, identity in identities.items()
        }
        wait(starts.values())
        self.holders = {node: start.result() for node, start in starts.items()}

    def _inspect_image(self, container: ContainerSpec) -> Mapping[str, Any]:
        """Return the configuration of a container's image, or raise InfrastructureError."""
        from docker.errors import NotFound

        with engine_errors(f"inspect the image {container.image}"):
            try:
                return self.api.inspect_image(container.image).get("Config") or {}
            except NotFound:
                pass
        raise InfrastructureError(
            f"the engine does not have the image {container.image} of the service "
            f"{container.service}, and Weaklink never pulls: run `docker compose pull`",
            code=ErrorCode.DEPENDENCY_MISSING,
            program=container.image,
        )

    def _write_files(self) -> None:
        for name, text in self._model.files.items():
            (self.directory / name).write_text(text)
            (self.directory / name).chmod(0o644)

    def _build_images(self) -> None:
        self._write_files()
        for image, build in self._model.builds.items():
            service = next(
                spec.service for spec in self._model.containers.values() if spec.image == image
            )
            LOGGER.info("building the image of %s", service)
            with exclude_results(build, self.directory) as staged:
                document = {
                    "services": {service: {"image": image, "build": staged}},
                    "secrets": self._model.build_secrets,
                }
                self._run_build(document, f"build the image of {service}")

    def _build_helper_image(self, image: str, build: Mapping[str, Any]) -> None:
        document = {"services": {"helper": {"image": image, "build": build}}}
        self._run_build(document, "build Weaklink's helper image")

    def _run_build(self, document: Mapping[str, Any], action: str) -> None:
        """Retry after a conflict, which containerd reports if two builds set one tag at once."""
        for remaining in reversed(range(BUILD_ATTEMPTS)):
            try:
                self._run_compose(document, ["build"], action)
            except InfrastructureError as error:
                if not (remaining and '": already exists' in error.info.fields.get("log_tail", "")):
                    raise
            else:
                return

    def _start_holder(self, node: NodeId, identity: NetworkIdentity) -> HelperContainer:
        supported = select_tcp_sysctls(self.workspace.helper.call(helper_main.list_ipv4_sysctls))
        sysctls = {f"net.ipv4.{name}": value for name, value in supported.items()}
        holder = self.helpers.start(
            node,
            Hostname=identity.hostname,
            HostConfig={
                "NetworkMode": self.name,
                "CapAdd": ["NET_ADMIN", "NET_RAW"],
                "ExtraHosts": identity.extra_hosts,
                "Sysctls": sysctls | HOLDER_SYSCTLS | dict(identity.sysctls),
            },
            NetworkingConfig={"EndpointsConfig": {self.name: {"Aliases": identity.aliases}}},
        )
        with engine_errors(f"inspect the holder of {node}"):
            networks = self.api.inspect_container(holder.id)["NetworkSettings"]["Networks"]
        holder.address = networks[self.name]["IPAddress"]
        return holder

    def _run_compose(self, document: Mapping[str, Any], arguments: list[str], action: str) -> None:
        """Save a Compose file and run a command on it, or raise InfrastructureError."""
        (self.directory / "compose.json").write_bytes(json.encode(document))
        command = [*self._compose_prefix, *arguments]
        log_command("local", command)
        is_build = arguments == ["build"]  # The reaper cancels a build instead of waiting for it.
        with subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env=self._compose_variables,
            pass_fds=() if is_build else (self._reaper.pipe,),
            start_new_session=is_build,
        ) as process:
            self._reaper.report_build(process.pid if is_build else 0)
            output = process.communicate()[0].decode(errors="replace")
        self._reaper.report_build(0)

        if process.returncode:
            if containers := BUILD_CONTAINER_PATTERN.findall(output):
                with suppress(OSError):  # The classic builder keeps the container of a failed step.
                    self.api.remove_container(containers[-1], v=True)
            lines = [line for line in output.strip().splitlines() if "level=warning" not in line]
            raise InfrastructureError(
                f"cannot {action}",
                code=ErrorCode.BUILD_FAILED if is_build else AppErrorCode.ENGINE_REQUEST_FAILED,
                log_tail="\n".join(lines[-OUTPUT_TAIL_LINES:]),
            )

    @property
    def _compose_prefix(self) -> tuple[str, ...]:
        file = self.directory / "compose.json"
        return (*self._compose, f"--project-name={self.name}", f"--file={file}")

    @property
    def _compose_variables(self) -> dict[str, str]:
        return compose_environment() | self.address.to_variables()

    def get_exec_prefix(self, node: NodeId) -> tuple[str, ...]:
        """Return the arguments that make a command run in a node's container."""
        variables = (f"{name}={value}" for name, value in self._compose_variables.items())
        return ("env", *variables, *self._compose_prefix, "exec", "-T", node)

    # Parts of one run

    def open_checkpoints(self, store: Path, restored: str) -> None:
        """Let the next run save to `store`, and start from the checkpoint `restored`, if not "".

        Raises:
            InfrastructureError: If the store or the checkpoint cannot be used.
        """
        self._checkpoints = EngineCheckpoints(self.api, store, restored, self._copy_directory)
        with engine_errors("open the checkpoints"):
            self._checkpoints.create_volume(self.address)
            if restored:
                self._restored_images = self._checkpoints.read_images()

    def prepare_checkpoint(self) -> None:
        """Do the part of the first `save_checkpoint` for which the nodes need not be paused."""
        assert self._checkpoints
        self._checkpoints.track_layers(self.helpers, self._find_writable_nodes().values())

    def save_checkpoint(self, name: str) -> None:
        """Save the files of the paused nodes; see `EngineCheckpoints.save`."""
        assert self._checkpoints
        self._checkpoints.save(name, self.get_storage_helper(), self._find_writable_nodes())

    def _find_writable_nodes(self) -> dict[NodeId, str]:
        return {
            node: container
            for node, container in self.containers.items()
            if node in self._model.identities and not self._specs[node].config.get("read_only")
        }

    def create_containers(
        self, results: Path, authority: RunAuthority | None = None, *, limits_volumes: bool
    ) -> None:
        """Create the volumes, copies and containers of a run, or raise InfrastructureError.

        Args:
            results: A directory that is left out of the copies.
            authority: The certificate authority that the containers must trust, if any.
            limits_volumes: Whether each volume is a small file system in memory.
        """
        self._specs = {node: self._complete(node) for node in self._model.containers}
        if authority:
            authority.export(self.directory / TRUST_DIRECTORY)
            self._specs = {node: self._add_trust(spec) for node, spec in self._specs.items()}

        for name in self.list_volumes(self._specs):
            self.create_volume(name, is_limited=limits_volumes)
        if limits_volumes:  # A file system in memory exists only while a container uses it.
            self.get_storage_helper()

        excluded = self._update_sources(results)
        if self._checkpoints and self._checkpoints.restored:
            self._checkpoints.restore_files(self.get_storage_helper())
            self._specs = {node: _keep_volumes_empty(spec) for node, spec in self._specs.items()}
        else:
            self._copy_sources(excluded)
            if authority and self._model.stub_hosts:
                extend_copied_bundles(self.workspace.helper, [self._copy_directory], authority.pem)

        self._create_mounted_files()
        if self._specs:
            self._create()
        if self._checkpoints:
            self._checkpoints.track_files(self.get_storage_helper())

    def create_volume(self, name: str, *, is_limited: bool) -> None:
        """Create a volume, optionally as a small tmpfs, or raise InfrastructureError."""
        # Podman would interpret the option `size` as a disk quota.
        blocks = self._model.volume_size // self.workspace.helper.call(helper_main.read_page_size)
        options = {"type": "tmpfs", "device": "tmpfs", "o": f"nr_blocks={blocks},mode=755"}
        chosen = self._memory_volumes.get(name, options if is_limited else None)
        if self._checkpoints and self._checkpoints.restored and self.is_podman:
            chosen = {**(chosen or {}), "nocopy": ""}  # Podman ignores that option of a mount.
        with engine_errors("create a volume"):
            self.api.create_volume(name, driver_opts=chosen, labels=self._labels)

    def _complete(self, node: NodeId) -> ContainerSpec:
        """Return a container with the volumes and the health check that its image declares."""
        spec = self._model.containers[node]
        image = self._inspect_image(spec)
        mounts = (*spec.volumes, *spec.copies, *spec.config.get("volumes", ()))
        targets = {os.path.normpath(mount["target"]) for mount in mounts}
        targets |= {entry.partition(":")[0] for entry in spec.config.get("tmpfs", ())}
        declared = [
            {"type": "volume", "source": f"{node}.image{index}", "target": target}
            for index, target in enumerate(sorted(image.get("Volumes") or ()))
            if os.path.normpath(target) not in targets
        ]
        volumes = (
            {**mount, "source": f"{self.name}_{mount['source']}"}
            for mount in (*spec.volumes, *declared)
        )

        check = spec.health_check
        health = image.get("Healthcheck") or {}
        if check is None:
            check = parse_health_check(health.get("Test"))
        timeout_s = spec.health_timeout_s or health.get("Timeout", 0) / SECOND
        return replace(spec, volumes=tuple(volumes), health_check=check, health_timeout_s=timeout_s)

    def _add_trust(self, spec: ContainerSpec) -> ContainerSpec:
        """Return a container that trusts the run's authority, with its image's Java options."""
        variables = {}
        for assignment in self._inspect_image(spec).get("Env") or ():
            name, _, value = assignment.partition("=")
            if name == "JAVA_TOOL_OPTIONS":
                variables[name] = value.replace("$", "$$")
        variables |= spec.config.get("environment") or {}

        source = str(self.directory / TRUST_DIRECTORY)
        target = CONTAINER_TRUST_DIRECTORY
        mount = {"type": "bind", "source": source, "target": target, "read_only": True}
        additions = {
            "environment": add_trust_variables(variables, target),
            "volumes": [*spec.config.get("volumes", ()), mount],
        }
        return replace(spec, config={**spec.config, **additions})

    def has_terminal(self, node: NodeId) -> bool:
        """Return whether a node's container writes to a terminal."""
        return bool(self._specs[node].config.get("tty"))

    def get_health_check(self, node: NodeId) -> tuple[Sequence[str], float]:
        """Return the command that tests a node's container, or (), and its timeout in seconds."""
        spec = self._specs[node]
        return spec.health_check or (), spec.health_timeout_s or DEFAULT_HEALTH_TIMEOUT_S

    def list_volumes(self, nodes: Iterable[NodeId]) -> list[str]:
        """Return the names of the volumes that these nodes mount."""
        return sorted({mount["source"] for mount in self._list_mounts(nodes)})

    def list_disks(self, nodes: Iterable[NodeId]) -> list[str]:
        """Return the names of the volumes in which these nodes can store files durably."""
        writable = {
            mount["source"] for mount in self._list_mounts(nodes) if not mount.get("read_only")
        }
        return sorted(writable - self._memory_volumes.keys())

    def _list_mounts(self, nodes: Iterable[NodeId]) -> Iterator[Mapping[str, Any]]:
        return (
            mount for node in nodes if node in self._specs for mount in self._specs[node].volumes
        )

    @property
    def _memory_volumes(self) -> dict[str, Mapping[str, str]]:
        return {
            f"{self.name}_{name}": options for name, options in self._model.memory_volumes.items()
        }

    def get_storage_helper(self) -> HelperContainer:
        """Return a helper that has all disks of the run. It starts at the first call."""
        if self._storage_helper is None:
            self._storage_helper = self.start_volume_helper(self.list_disks(self._specs))
        return self._storage_helper

    def list_storage_paths(self, nodes: Sequence[NodeId]) -> list[str]:
        """Return where the storage helper sees the mounts that these nodes can write to."""
        copies = (mount for node in nodes for mount in self._specs[node].copies)
        return [
            *(f"/volumes/{name}" for name in self.list_disks(nodes)),
            *(self._locate_copy(mount["source"]) for mount in copies if not mount.get("read_only")),
        ]

    def inspect_node(self, node: NodeId, age_s: float) -> tuple[list[str], list[str]]:
        """Return a node's recently written SQLite files outside its mounts, and its programs.

        Raises:
            InfrastructureError: If its container is not running.
        """
        spec = self._specs[node]
        disks = (mount for mount in spec.volumes if mount["source"] not in self._memory_volumes)
        read_only = (mount for mount in spec.config.get("volumes", ()) if mount["type"] == "bind")
        mounts = [os.path.normpath(mount["target"]) for mount in (*disks, *spec.copies, *read_only)]
        settings = {"PidMode": f"container:{self.containers[node]}", "CapAdd": ["SYS_PTRACE"]}
        inspect = helper_main.inspect_container
        paths, programs = self.helpers.call_once(inspect, mounts, age_s, **settings)
        return paths, programs

    def start_volume_helper(self, volumes: Sequence[str]) -> HelperContainer:
        """Start a helper that has each volume at /volumes/NAME, or raise InfrastructureError."""
        mounts = [make_volume_mount(name, f"/volumes/{name}") for name in volumes]
        if self._checkpoints:
            mounts += self._checkpoints.list_mounts(self.name, volumes)
        return self.helpers.start("project.storage", mounts)

    @property
    def _copy_directory(self) -> str:
        return f"{self.workspace.path}/copies"

    def _locate_copy(self, source: str) -> str:
        """Return the path of the run's copy of a bind mount's source."""
        path = os.path.realpath(source)
        index, root = next(
            (index, root)
            for index, root in enumerate(self._copy_roots)
            if f"{path}/".startswith(f"{root}/")
        )
        return f"{self._copy_directory}/copy{index}{path.removeprefix(root)}"

    def _update_sources(self, results: Path) -> set[str]:
        """Give the engine the user's files, and return the paths that are left out."""
        sources = _list_sources(self._model, self._specs.values())
        results = results.resolve()
        if is_results_directory(results.parent):  # Those of all plans.
            results = results.parent
        excluded = {str(results), str(self.directory)} - set(sources)
        self.workspace.update(sources, excluded)
        return excluded

    def _copy_sources(self, excluded: Iterable[str]) -> None:
        helper = self.workspace.helper
        prefix = self.workspace.source_prefix
        helper.call(helper_main.ensure_exists, self._copy_directory)
        for root in self._copy_roots:
            try:
                skipped = [prefix + path for path in excluded]
                helper.call(helper_main.mirror, prefix + root, self._locate_copy(root), skipped)
            except InfrastructureError as error:
                raise error.with_context(f"cannot copy the bind mount {root}") from None

    def _create_mounted_files(self) -> None:
        helper = self.workspace.helper
        for spec in self._specs.values():
            for mount in spec.copies:
                path = self._locate_mount(mount)
                if attributes := mount.get(FILE_ATTRIBUTES):
                    text = self._model.files[mount["source"]]
                    helper.call(helper_main.write_file, path, text, *attributes)
                else:
                    helper.call(helper_main.ensure_exists, path)

    def _locate_mount(self, mount: Mapping[str, Any]) -> str:
        if attributes := mount.get(FILE_ATTRIBUTES):
            return ".".join([f"{self.workspace.path}/{mount['source']}", *map(str, attributes)])
        return self._locate_copy(mount["source"])

    def _relocate_mount(self, mount: Mapping[str, Any]) -> Mapping[str, Any]:
        if source := _find_bind_source(mount):
            return {**mount, "source": self.workspace.locate(source).replace("$", "$$")}
        return mount

    def _list_services(self) -> Iterator[tuple[NodeId, dict[str, Any]]]:
        for node, spec in self._specs.items():
            identity = self._model.identities.get(node, JOB_IDENTITY)
            # Docker takes the host name from the holder, and rejects another. Podman needs it.
            hostname = {"hostname": identity.hostname} if self.is_podman else {}
            copies = (
                {**mount, "source": self._locate_mount(mount).replace("$", "$$")}
                for mount in spec.copies
            )
            shared = map(self._relocate_mount, spec.config.get("volumes", ()))
            yield (
                node,
                {
                    **spec.config,
                    **hostname,
                    "image": self._restored_images.get(node, spec.image),
                    "pull_policy": "never",
                    "network_mode": f"container:{self.holders.get(node, self.holders[CLIENTS]).id}",
                    "healthcheck": {"disable": True},  # It would run during the whole test.
                    "labels": {**self._labels, NODE_LABEL: node},
                    "volumes": [*shared, *spec.volumes, *copies],
                },
            )

    def _create(self, *nodes: NodeId) -> None:
        """Have Compose create the containers of these nodes, or of all."""
        volumes = {
            name: {"name": name, "external": True} for name in self.list_volumes(self._specs)
        }
        document = {"services": dict(self._list_services()), "volumes": volumes}
        self._run_compose(document, ["create", "--no-build", *nodes], "create the containers")
        with engine_errors("list the containers"):
            listed = self.api.containers(
                all=True, filters={"label": f"{PROJECT_LABEL}={self.name}"}
            )
        self.containers = {
            container["Labels"][NODE_LABEL]: container["Id"]
            for container in listed
            if NODE_LABEL in container["Labels"]
        }

    def wipe(self, node: NodeId) -> int:
        """Give a stopped node a new container and empty its own volumes. Count their files."""
        remove_containers(self.api, [self.containers.pop(node)])
        shared = self.list_volumes(self._model.identities.keys() - {node})
        count = 0
        for name in self.list_disks([node]):
            if name not in shared:
                count += self.get_storage_helper().call(helper_main.clear, f"/volumes/{name}")
        self._restored_images.pop(node, None)
        self._create(node)
        return count

    def remove_containers(self) -> None:
        """Remove the containers and volumes of the run, or raise InfrastructureError."""
        if self._checkpoints:
            self._checkpoints.close()
        remove_containers(self.api, list(self.containers.values()))
        if self._storage_helper:
            self.helpers.remove(self._storage_helper)
        with engine_errors("remove a volume"):
            for name in self.list_volumes(self._specs):
                self.api.remove_volume(name)
        self.containers = {}
        self._specs = {}
        self._storage_helper = None
        self._checkpoints = None
        self._restored_images = {}
        self._is_idle = True
