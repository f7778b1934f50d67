"""Add the run's certificate authority to the CA bundles in a container's file system.

Some SDKs ship a bundle, and ignore variables such as SSL_CERT_FILE. Bundles are recognized by their
contents. Only the container's writable layer and the run's copies of bind mounts are changed.
"""

from __future__ import annotations

import copy
import io
import re
import tarfile
import warnings
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Any, NamedTuple

from weaklink.apps.compose.containers import helper_main
from weaklink.apps.compose.containers.engine import engine_errors
from weaklink.apps.compose.containers.helper import HelperContainer

MAX_BUNDLE_BYTES = 4 << 20
_END = b"-----END CERTIFICATE-----"
_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]+" + _END)


class CaBundle(NamedTuple):
    entry: tarfile.TarInfo
    content: bytes


_bundles_by_image: dict[str, list[CaBundle]] = {}


def is_ca_bundle(content: bytes) -> bool:
    """Return whether a file is a PEM list of several root certificates.

    A server's chain has at most one root, and source code does not end with a certificate.
    """
    if not content.rstrip().endswith(_END) or b"PRIVATE KEY-----" in content:
        return False
    from cryptography import x509  # Slow to import.

    roots = 0
    for match in _CERTIFICATE.finditer(content):
        # Some public roots violate RFC 5280.
        with suppress(ValueError, x509.InvalidVersion), warnings.catch_warnings(action="ignore"):
            certificate = x509.load_pem_x509_certificate(match[0])
            if certificate.subject == certificate.issuer:
                roots += 1
        if roots > 1:
            return True
    return False


def find_bundles(archive: tarfile.TarFile) -> Iterator[CaBundle]:
    """Yield the bundles in the archive of a file system. Hard links become separate files."""
    contents: dict[str, bytes] = {}
    for entry in archive:
        if entry.islnk() and entry.linkname in contents:
            yield CaBundle(entry, contents[entry.linkname])
        elif entry.isfile() and entry.size <= MAX_BUNDLE_BYTES:
            file = archive.extractfile(entry)
            if file and is_ca_bundle(content := file.read()):
                contents[entry.name] = content
                yield CaBundle(entry, content)


def extend_bundles(api: Any, containers: Iterable[str], certificate: bytes) -> None:
    """Append a certificate to the bundles of new containers, or raise InfrastructureError."""
    for container in containers:
        with engine_errors("add the run's authority to a container's CA bundles"):
            details = api.inspect_container(container)
            if details["HostConfig"].get("ReadonlyRootfs"):
                continue
            if details["Image"] not in _bundles_by_image:
                _bundles_by_image[details["Image"]] = _scan_container(api, container)
            mounts = [mount["Destination"] for mount in details["Mounts"]]
            bundles = [
                bundle
                for bundle in _bundles_by_image[details["Image"]]
                if not any(map(PurePosixPath("/", bundle.entry.name).is_relative_to, mounts))
            ]
            if bundles:
                api.put_archive(container, "/", _pack(bundles, certificate))


def extend_copied_bundles(helper: HelperContainer, roots: list[str], certificate: bytes) -> None:
    """Do the same for the copies of bind mounts, which `helper` has at `roots`."""
    found = helper.call(helper_main.read_files_ending_with, roots, _END, MAX_BUNDLE_BYTES)
    for path, content in found.items():
        if is_ca_bundle(content):
            helper.call(helper_main.append_to_file, path, b"\n" + certificate)


class _ChunkReader(io.RawIOBase):
    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._chunks = filter(None, chunks)
        self._current = io.BytesIO()

    def read(self, size: int = -1) -> bytes:
        if data := self._current.read(size):
            return data
        self._current = io.BytesIO(next(self._chunks, b""))
        return self._current.read(size)


def _scan_container(api: Any, container: str) -> list[CaBundle]:
    try:
        with tarfile.open(fileobj=_ChunkReader(api.export(container)), mode="r|") as archive:
            return list(find_bundles(archive))
    except tarfile.TarError as error:
        raise OSError(error) from None


def _pack(bundles: Iterable[CaBundle], certificate: bytes) -> bytes:
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        for bundle in bundles:
            entry = copy.copy(bundle.entry)
            content = bundle.content + b"\n" + certificate
            entry.type = tarfile.REGTYPE
            entry.linkname = ""
            entry.size = len(content)
            entry.pax_headers = {}
            archive.addfile(entry, io.BytesIO(content))
        size = output.tell() + 2 * tarfile.BLOCKSIZE  # Two empty blocks end an archive.
    # Podman may fail with a broken pipe on the padding that follows (Buildah's issue 6573).
    return output.getvalue()[:size]
