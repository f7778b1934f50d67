"""The parts of checkpoints that stay on the container engine, so that no data crosses its API.

Each node's writable layer becomes an image. Volumes and the copies of bind mounts become snapshots
in one volume. All have the labels of a project that is named like the `CheckpointStore`.
"""

from __future__ import annotations

import secrets
import shlex
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import wait
from contextlib import contextmanager
from pathlib import Path, PurePosixPath
from typing import Any

from msgspec import json

from weaklink.apps.checkpoints.file_snapshots import MAX_BYTES
from weaklink.apps.checkpoints.store import CheckpointError
from weaklink.apps.compose.container_spec import ContainerProject
from weaklink.apps.compose.containers import cleanup, helper_main
from weaklink.apps.compose.containers.engine import engine_errors, make_labels, start_thread
from weaklink.apps.compose.containers.engine_address import EngineAddress
from weaklink.apps.compose.containers.helper import (
    HelperContainer,
    HelperFactory,
    make_volume_mount,
)
from weaklink.apps.compose.containers.layer_digests import LayerDigests
from weaklink.harness.drivers.live.processes.scratch_directory import CLEANUP_HOOK
from weaklink.harness.history.node_state import NodeId

# By the Filesystem Hierarchy Standard, programs must tolerate the loss of these files.
_VOLATILE_DIRECTORIES = ("/tmp", "/run", "/dev", "/var/tmp", "/var/run", "/var/cache", "/var/log")
_IMAGES_FILE = "images.json"
_REAPER_INPUT_FILE = "_reaper-input"
_SNAPSHOTS = "/checkpoints"  # These two paths are in the storage helper.
_VOLUMES = "/saved-volumes"


def check_memory_mounts(model: ContainerProject) -> None:
    """Raise CheckpointError if a node may keep data in a tmpfs, which cannot be restored."""
    for node in sorted(model.containers.keys() & model.identities.keys()):
        spec = model.containers[node]
        targets = [entry.partition(":")[0] for entry in spec.config.get("tmpfs", ())]
        targets += [
            mount["target"]
            for mount in (*spec.volumes, *spec.config.get("volumes", ()))
            if mount["type"] == "tmpfs" or mount.get("source") in model.memory_volumes
        ]
        for target in targets:
            if not any(map(PurePosixPath(target).is_relative_to, _VOLATILE_DIRECTORIES)):
                raise CheckpointError(f"{spec.service} keeps {target} in a tmpfs, not in a volume")


class EngineCheckpoints:
    """One run's access to checkpoints. Methods block, and raise InfrastructureError or OSError.

    Args:
        api: The client of the Docker SDK.
        store: The path of the `CheckpointStore`.
        restored: The checkpoint from which the run starts, or "".
        copies: The directory on the engine that has the run's copies of bind mounts.
    """

    def __init__(self, api: Any, store: Path, restored: str, copies: str) -> None:
        self._api = api
        self._store = store
        self.restored = restored
        self._roots = {f"{_SNAPSHOTS}/volumes": _VOLUMES, f"{_SNAPSHOTS}/copies": copies}
        self._layer_bytes = 0
        self._digests: LayerDigests | None = None
        self._images_by_digest: dict[str, str] = {}

    def create_volume(self, address: EngineAddress) -> None:
        """Create the volume for the snapshots, and tie all parts to the lifetime of the store."""
        hook = self._store / CLEANUP_HOOK
        if hook.exists():
            return
        variables = [f"{name}={value}" for name, value in cleanup.make_environment().items()]
        command = shlex.join(["env", "-i", *variables, *cleanup.make_command(address, self._store)])
        with self._announce_requests():
            hook.write_text(f"{command} <{shlex.quote(str(self._store / _REAPER_INPUT_FILE))}\n")
            with engine_errors("create the volume for checkpoints"):
                self._api.create_volume(self._store.name, labels=make_labels(self._store))

    @contextmanager
    def _announce_requests(self) -> Iterator[None]:
        """Make the cleanup wait for the engine, if this process dies during a request."""
        (self._store / _REAPER_INPUT_FILE).write_bytes(b"")
        yield
        (self._store / _REAPER_INPUT_FILE).write_bytes(cleanup.NO_PENDING_REQUESTS)

    def list_mounts(self, project: str, volumes: Iterable[str]) -> list[dict[str, Any]]:
        """Return the mounts that the storage helper needs, at the same paths in every project."""
        snapshots = make_volume_mount(self._store.name, _SNAPSHOTS)
        # If the store has just been closed, the engine creates the volume again.
        snapshots["VolumeOptions"]["Labels"] = make_labels(self._store)
        mounts = [snapshots]
        for name in volumes:
            target = f"{_VOLUMES}/{name.removeprefix(project)}"
            mounts.append(make_volume_mount(name, target))
        return mounts

    def read_images(self) -> dict[NodeId, str]:
        """Return the image of each node in the restored checkpoint."""
        content = (self._store / self.restored / _IMAGES_FILE).read_bytes()
        return json.decode(content, type=dict[NodeId, str])

    def restore_files(self, helper: HelperContainer) -> None:
        """Give the volumes and copies the files of the restored checkpoint."""
        for parent, root in self._roots.items():
            helper.call(helper_main.restore_tree, root, f"{parent}/{self.restored}")

    def track_files(self, helper: HelperContainer) -> None:
        """Prepare for `save`. Call this before any container starts."""
        for root in self._roots.values():
            helper.call(helper_main.track_tree, root)

    def track_layers(self, helpers: HelperFactory, containers: Iterable[str]) -> None:
        """Let `save` skip the unchanged layers of these running containers."""
        if self._digests is None:
            self._digests = LayerDigests(helpers, containers)

    def close(self) -> None:
        """Release the containers, so that they can be removed."""
        if self._digests:
            self._digests.close()

    def save(self, name: str, helper: HelperContainer, containers: Mapping[NodeId, str]) -> None:
        """Save the volumes, the copies, and the layers of some paused containers.

        Raises:
            CheckpointError: If the layers are too large.
        """
        with self._announce_requests():
            commits = {node: start_thread(self._commit, containers[node]) for node in containers}
            try:
                for parent, root in self._roots.items():
                    helper.call(helper_main.save_tree, root, f"{parent}/{name}")
            finally:
                wait(commits.values())
            images = {}
            for node, commit in commits.items():
                images[node], size = commit.result()
                self._layer_bytes += size
        if self._layer_bytes > MAX_BYTES:
            limit = f"{MAX_BYTES / 1e9:g} GB"
            raise CheckpointError(f"the copies of files outside volumes take more than {limit}")
        (self._store / name / _IMAGES_FILE).write_bytes(json.encode(images))

    def _commit(self, container: str) -> tuple[str, int]:
        """Return the name of an image with a container's files, and the bytes that it adds."""
        digest = self._digests.compute(container) if self._digests else ""
        if digest and digest in self._images_by_digest:
            return self._images_by_digest[digest], 0

        labels = make_labels(self._store)
        changes = "\n".join(f"LABEL {name}={value}" for name, value in labels.items())
        # `docker image prune` would remove an image without a name.
        repository = f"localhost/weaklink-checkpoint-{secrets.token_hex(8)}"
        with engine_errors("save the files of a container"):
            self._api.commit(container, repository, "latest", pause=False, changes=changes)
            self._images_by_digest[digest] = repository
            return repository, self._api.history(repository)[0]["Size"]
