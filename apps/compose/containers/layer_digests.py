"""Find out cheaply whether the writable layer of a container has changed.

With containerd's image store, both `docker diff` and `docker commit` compare every file of the
image, which takes seconds. Reading the upper directory of the container's overlay does not.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from weaklink.apps.compose.containers import helper_main
from weaklink.apps.compose.containers.engine import start_thread
from weaklink.apps.compose.containers.helper import HelperContainer, HelperFactory, make_bind
from weaklink.harness.base.errors import InfrastructureError


class LayerDigests:
    """Reads the layers of some running containers. Call `close` before they are removed."""

    def __init__(self, helpers: HelperFactory, containers: Iterable[str]) -> None:
        self._helpers = helpers
        self._helper: HelperContainer | None = None
        lookups = {container: start_thread(self._locate, container) for container in containers}
        mounts = [
            make_bind(lookup.result(), f"/layers/{container}")
            for container, lookup in lookups.items()
            if lookup.result()
        ]
        with suppress(InfrastructureError):  # An engine may refuse to mount its own files.
            self._helper = helpers.start("project.layers", mounts)

    def _locate(self, container: str) -> str:
        with suppress(InfrastructureError):
            find = helper_main.find_upper_directory
            return str(self._helpers.call_once(find, PidMode=f"container:{container}"))
        return ""

    def compute(self, container: str) -> str:
        """Return the digest of a paused container's layer, or "" if that cannot be read."""
        if self._helper:
            with suppress(InfrastructureError):
                return str(self._helper.call(helper_main.hash_tree, f"/layers/{container}"))
        return ""

    def close(self) -> None:
        """Remove the helper, or raise InfrastructureError."""
        if self._helper:
            self._helpers.remove(self._helper)
