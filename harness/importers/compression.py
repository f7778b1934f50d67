"""Decompress history files, and read them from archives. Nothing is extracted to disk."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from io import BytesIO
from pathlib import PurePosixPath
from typing import Any

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.base.input_limits import (
    MAX_DECOMPRESSED_BYTES,
    MAX_EXPANSION,
    SMALL_CONTENT_BYTES,
)

COMPRESSED_SUFFIXES = (".gz", ".bz2", ".xz")
_CHUNK_BYTES = 1 << 16
_SIGNATURE = re.compile(rb"(?P<gzip>\x1f\x8b)|(?P<bz2>BZh[1-9])|(?P<lzma>\xfd7zXZ\x00)")
_ZSTANDARD_SIGNATURE = b"\x28\xb5\x2f\xfd"
_ZIP_SIGNATURE = b"PK\x03\x04"
_TAR_SIGNATURES = (b"ustar\x00", b"ustar  \x00")
_TAR_SIGNATURE_OFFSET = 257


def decompress(data: bytes, source: str) -> bytes:
    """Decompress gzip, bzip2 or xz data, and return other data unchanged. Raises HistoryError."""
    if data.startswith(_ZSTANDARD_SIGNATURE):
        raise HistoryError(
            f"{source}: Zstandard is not supported. Decompress the file with `zstd -d`", path=source
        )
    signature = _SIGNATURE.match(data)
    if signature is None:
        return data
    with _reporting_damage(source):
        return _decompress_streams(data, str(signature.lastgroup))


def _decompress_streams(data: bytes, format: str) -> bytes:
    """Decompress concatenated streams. `bz2.open` and `lzma.open` would drop a damaged one."""
    compressed = BytesIO(data)
    output = BytesIO()
    decompressor = _create_decompressor(format)
    while chunk := compressed.read(_CHUNK_BYTES):
        limit = _compute_size_limit(compressed.tell(), len(data))
        while chunk:
            if decompressor.eof:
                chunk = chunk.lstrip(b"\0")  # Padding may follow a stream.
                if not chunk:
                    break
                decompressor = _create_decompressor(format)
            output.write(decompressor.decompress(chunk, limit + 1 - output.tell()))
            _check_size(output.tell(), limit)
            chunk = decompressor.unused_data
    if not decompressor.eof:
        raise EOFError("it is truncated")
    return output.getvalue()


def _create_decompressor(format: str) -> Any:
    import bz2
    import lzma
    import zlib

    if format == "gzip":
        return zlib.decompressobj(16 + zlib.MAX_WBITS)  # The 16 selects gzip's header.
    return bz2.BZ2Decompressor() if format == "bz2" else lzma.LZMADecompressor()


def _compute_size_limit(read_bytes: int, total_bytes: int) -> int:
    """Return the size to which the first `read_bytes` of a compressed file may expand.

    A part gets only its share of the limit, so that a large file is refused at its start.
    """
    share = MAX_DECOMPRESSED_BYTES * read_bytes // total_bytes
    return max(SMALL_CONTENT_BYTES, min(share, MAX_EXPANSION * read_bytes))


def _check_size(size: int, limit: int) -> None:
    if size > limit:
        raise ValueError(
            f"it would expand to more than {MAX_DECOMPRESSED_BYTES >> 30} GB, or more than "
            f"{MAX_EXPANSION} times. Extract it first"
        )


def is_archive(data: bytes) -> bool:
    """Return whether decompressed data is a zip or tar archive."""
    is_tar = data.startswith(_TAR_SIGNATURES, _TAR_SIGNATURE_OFFSET)
    return is_tar or data.startswith(_ZIP_SIGNATURE)


def read_archive(
    data: bytes, source: str, choose: Callable[[list[PurePosixPath]], PurePosixPath]
) -> tuple[PurePosixPath, bytes, list[PurePosixPath]]:
    """Read the member of a zip or tar archive that `choose` selects from its regular files.

    Returns:
        The member's path, its decompressed content, and the paths of all regular files.

    Raises:
        HistoryError: If the archive is damaged.
    """
    import tarfile
    import zipfile

    limit = _compute_size_limit(len(data), len(data))
    with _reporting_damage(source):
        if data.startswith(_ZIP_SIGNATURE):
            with zipfile.ZipFile(BytesIO(data)) as archive:
                names = {
                    PurePosixPath(name): name
                    for name in archive.namelist()
                    if not name.endswith("/")
                }
                paths = list(names)
                path = choose(paths)
                _check_size(archive.getinfo(names[path]).file_size, limit)
                content = archive.read(names[path])
        else:
            with tarfile.open(fileobj=BytesIO(data)) as tar:
                members = {PurePosixPath(member.name): member for member in tar if member.isfile()}
                paths = list(members)
                path = choose(paths)
                _check_size(members[path].size, limit)
                file = tar.extractfile(members[path])
                assert file is not None
                content = file.read()
    return path, decompress(content, f"{source}/{path}"), paths


@contextmanager
def _reporting_damage(source: str) -> Iterator[None]:
    import zlib
    from lzma import LZMAError
    from tarfile import TarError
    from zipfile import BadZipFile

    library_errors = LZMAError, TarError, BadZipFile, zlib.error
    try:
        yield
    except (OSError, EOFError, ValueError, RuntimeError, *library_errors) as error:
        raise HistoryError(f"{source}: cannot decompress the file: {error}", path=source) from None
