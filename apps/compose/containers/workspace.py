"""The place on the engine's machine that has the files for a project's bind mounts.

If the engine sees this machine's files, that is the project's temporary directory. Otherwise it is
a volume, to which the sources are uploaded. All functions block, and raise InfrastructureError.
"""

from __future__ import annotations

import os
import stat
import sys
import tarfile
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from weaklink.apps.codes import AppErrorCode
from weaklink.apps.compose.containers import helper_image, helper_main
from weaklink.apps.compose.containers.engine import engine_errors, make_labels
from weaklink.apps.compose.containers.engine_address import UNIX_SCHEME, EngineAddress
from weaklink.apps.compose.containers.helper import HelperFactory, make_bind, make_volume_mount
from weaklink.apps.compose.containers.helper_connection import CALL_TIMEOUT_S, HelperConnection
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import LOGGER
from weaklink.harness.drivers.live.platforms.capability_probe import which

_HELPER_NAME = "project.files"  # No node's name has a dot.
_COPIED_KINDS = (stat.S_IFDIR, stat.S_IFREG, stat.S_IFLNK)


class SharedWorkspace:
    """The project's directory, on an engine that shares this machine's kernel and files.

    Attributes:
        path: The workspace's path, for the engine and for all helpers.
        helper: Has the user's files below `source_prefix`.
        helpers: Creates further helpers. The creator must close it.
    """

    source_prefix = "/sources"

    def __init__(
        self, api: Any, address: EngineAddress, directory: Path, sources: Sequence[str]
    ) -> None:
        """Fail, and leave nothing, unless the engine has the very same `sources` and programs."""
        image = helper_image.import_empty_image(api, directory)
        self.path = str(directory)
        with engine_errors("compare the engine's files"), ExitStack() as on_error:
            on_error.callback(api.remove_image, image.name, force=True)
            self.helpers = HelperFactory(api, address, image, directory)
            on_error.callback(self.helpers.close)
            paths = {
                self.source_prefix + source: source for source in sources if os.path.exists(source)
            }
            mounts = [make_bind(source, target) for target, source in paths.items()]
            self.helper = self.helpers.start(_HELPER_NAME, mounts)
            on_error.callback(self.helpers.remove, self.helper)
            paths |= {path: path for path in image.mounted_paths}
            identify = helper_main.identify_files
            if self.helper.call(identify, list(paths)) != identify(list(paths.values())):
                raise OSError("it has other files at the same paths")
            on_error.pop_all()

    def update(self, sources: Sequence[str], excluded: Collection[str]) -> None:
        """Do nothing, because the engine sees each change."""

    def locate(self, source: str) -> str:
        """Return the path at which the engine has one of this machine's files."""
        return source


class VolumeWorkspace:
    """Like `SharedWorkspace`, but a volume on an engine that shares only its API."""

    def __init__(
        self, api: Any, address: EngineAddress, directory: Path, build: helper_image.ImageBuilder
    ) -> None:
        image = helper_image.ensure_built_image(api, directory / "helper-image", build)
        with engine_errors("create a volume"):
            volume = api.create_volume(directory.name, labels=make_labels(directory))
        self.path: str = volume["Mountpoint"]
        self.source_prefix = f"{self.path}/sources"
        with ExitStack() as on_error:
            mount = make_volume_mount(directory.name, self.path)
            self.helpers = HelperFactory(api, address, image, directory, mount)
            on_error.callback(self.helpers.close)
            self.helper = self.helpers.start(_HELPER_NAME)
            on_error.pop_all()
        self._uploader = FileUploader(self.helper.connection, self.source_prefix)

    def update(self, sources: Sequence[str], excluded: Collection[str]) -> None:
        """Upload what has changed in some files and trees, except for the `excluded` paths."""
        try:
            self._uploader.upload(sources, excluded)
        except OSError as error:
            message = f"cannot copy a bind mount to the container engine: {error}"
            raise InfrastructureError(message, code=AppErrorCode.ENGINE_REQUEST_FAILED) from None

    def locate(self, source: str) -> str:
        return self.source_prefix + os.path.realpath(source)


def open_workspace(
    api: Any,
    address: EngineAddress,
    directory: Path,
    sources: Sequence[str],
    build: helper_image.ImageBuilder,
) -> SharedWorkspace | VolumeWorkspace:
    """Try to share the project's `directory` and `sources` with the engine, or use a volume."""
    if sys.platform == "linux" and address.url.startswith(UNIX_SCHEME) and which("nft"):
        with engine_errors("read the engine's version"):
            kernel = api.version().get("KernelVersion")
        try:
            if kernel == os.uname().release:
                return SharedWorkspace(api, address, directory, sources)
        except InfrastructureError as error:
            LOGGER.debug("the engine does not share this machine's files: %s", error)
    return VolumeWorkspace(api, address, directory, build)


class FileUploader:
    """Keeps a copy of some of this machine's files below `prefix` in a helper."""

    def __init__(self, connection: HelperConnection, prefix: str) -> None:
        self._connection = connection
        self._prefix = prefix
        self._uploaded: dict[str, tuple[int, ...]] = {}

    def upload(self, roots: Sequence[str], excluded: Collection[str]) -> None:
        """Make the copy equal to `roots` without `excluded`, with owners. Raises OSError."""
        old = self._uploaded
        new = dict(_list_versions(roots, excluded))
        if old == new:
            return

        changed = [path for path in new if new[path] != old.get(path)]
        # The helper removes these first. A path that is still a directory keeps its contents.
        stale = [
            os.fsencode(path)
            for path, version in old.items()
            if new.get(path) != version
            and not (path in new and stat.S_ISDIR(version[0]) and stat.S_ISDIR(new[path][0]))
        ]

        stream, done = self._connection.open_stream(helper_main.extract, self._prefix, stale)
        # If the helper stops reading, `done` has the reason.
        with suppress(ConnectionError), stream, stream.makefile("wb") as file:
            with tarfile.open(fileobj=file, mode="w|", format=tarfile.GNU_FORMAT) as archive:
                for path in changed:
                    with suppress(FileNotFoundError):
                        archive.add(path, recursive=False)
        done.result(CALL_TIMEOUT_S)
        self._uploaded = new


def _list_versions(
    paths: Iterable[str], excluded: Collection[str]
) -> Iterator[tuple[str, tuple[int, ...]]]:
    """Yield each file of some trees, parents first, with a version that starts with its mode."""
    for path in paths:
        with suppress(FileNotFoundError):
            status = os.lstat(path)
            if path not in excluded and stat.S_IFMT(status.st_mode) in _COPIED_KINDS:
                yield path, (status.st_mode, status.st_size, status.st_ctime_ns)
                if stat.S_ISDIR(status.st_mode):
                    yield from _list_versions(
                        [f"{path}/{name}" for name in os.listdir(path)], excluded
                    )
