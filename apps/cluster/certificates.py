"""The certificate authority of a run, and the certificate that its stubs and relays present."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from weaklink.apps.intercept.certificates import RunAuthority
from weaklink.apps.services.stubs.calls import CA_FILE
from weaklink.apps.services.stubs.options import CA_FILE_PLACEHOLDER
from weaklink.harness.clients.services import MultiServiceSystem
from weaklink.harness.interfaces.system import System


class RunCertificates:
    """Creates both when they are first needed, unless a checkpoint has set them.

    Attributes:
        known_authority: The authority, or None if the run has needed none so far.
        pem: The certificate with its key, or b"".
    """

    def __init__(self) -> None:
        self.known_authority: RunAuthority | None = None
        self.pem = b""

    @property
    def authority(self) -> RunAuthority:
        """The authority of the run."""
        if self.known_authority is None:
            self.known_authority = RunAuthority()
        return self.known_authority

    def issue(self, hosts: Iterable[str]) -> bytes:
        """Return the run's certificate. If it is new, it is valid for `hosts` and localhost."""
        if not self.pem:
            self.pem = self.authority.issue(["localhost", *hosts])
        return self.pem


def export_authority(system: System, directory: Path, authority: RunAuthority) -> str:
    """Write an authority's certificate for programs on this machine, and return its directory."""
    assert isinstance(system, MultiServiceSystem)
    authority.export(directory)
    system.auxiliary_placeholders = {CA_FILE_PLACEHOLDER: str(directory / CA_FILE)}
    return str(directory)
