"""Any source with the right files is accepted, and no other leaves a file behind."""

from __future__ import annotations

import hashlib
import io
import os
import socket
import tarfile
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.vm import linux_source
from weaklink.harness.drivers.vm.linux_source import SOURCE_VARIABLE, fetch_source

NEEDED = {
    "Makefile": b"all:\n",
    "drivers/gpu/Kconfig.debug": b"config GPU\n",
    "kernel/fork.c": b"int fork;\n",
    "scripts/tool.sh": b"#!/bin/sh\n",
}
# The tarball of kernel.org has these, and Debian's does not.
ONLY_UPSTREAM = (
    "Documentation/netlabel/draft-ietf-cipso-ipsecurity-01.txt",
    "arch/powerpc/platforms/8xx/micropatch.c",
    "drivers/media/usb/dvb-usb/af9005-script.h",
    "drivers/video/fbdev/nvidia/Makefile",
    "drivers/video/fbdev/riva/Makefile",
    "tools/testing/selftests/tc-testing/action-ebpf",
)


@pytest.fixture(autouse=True)
def pin_checksum(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = [f"{hashlib.sha256(data).hexdigest()}  {name}\n" for name, data in NEEDED.items()]
    checksum = hashlib.sha256("".join(lines).encode()).hexdigest()
    monkeypatch.setattr(linux_source, "SOURCE_CHECKSUM", checksum)


@pytest.fixture(autouse=True)
def retry_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(linux_source, "_RETRY_DELAYS_S", (0, 0))


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    return tmp_path / "workspace/linux"


def write_tarball(
    path: Path, files: Mapping[str, bytes], headers: Mapping[str, str] | None = None
) -> str:
    with tarfile.open(path, "w:xz", preset=0, pax_headers=headers) as tarball:
        link = tarfile.TarInfo("linux-1.0/kernel")
        link.type = tarfile.SYMTYPE
        link.linkname = str(path.parent)
        tarball.addfile(link)
        for name, data in files.items():
            member = tarfile.TarInfo(f"linux-1.0/{name}")
            member.size = len(data)
            tarball.addfile(member, io.BytesIO(data))
    return str(path)


def read_tree(root: Path) -> dict[str, bytes]:
    files = (path for path in root.rglob("*") if path.is_file())
    return {str(path.relative_to(root)): path.read_bytes() for path in files}


@pytest.mark.parametrize("others", [(), ONLY_UPSTREAM, ("kernel/../../out", "/out/Makefile")])
def test_only_needed_files_are_extracted(
    others: tuple[str, ...], tree: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = {**dict.fromkeys(others, b"other"), **NEEDED}
    monkeypatch.setenv(SOURCE_VARIABLE, write_tarball(tmp_path / "linux.tar.xz", files))
    fetch_source(tree)
    assert read_tree(tree.parent) == {f"linux/{name}": data for name, data in NEEDED.items()}
    assert not (tree / "kernel").is_symlink()
    assert os.access(tree / "scripts/tool.sh", os.X_OK)


def test_unpacked_tree_is_copied(
    tree: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, data in {**NEEDED, ".git/Makefile": b"", "README": b""}.items():
        (tmp_path / "source" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "source" / name).write_bytes(data)
    monkeypatch.setenv(SOURCE_VARIABLE, str(tmp_path / "source"))
    fetch_source(tree)
    assert read_tree(tree) == NEEDED


def test_each_unusable_source_is_named_and_the_next_is_tried(
    tree: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    good = write_tarball(tmp_path / "good", NEEDED)
    (tmp_path / "truncated").write_bytes(Path(good).read_bytes()[:200])
    (tmp_path / "page").write_text("<html>Please log in</html>")
    with socket.socket() as closed_port:
        closed_port.bind(("127.0.0.1", 0))
        sources = [
            f"http://127.0.0.1:{closed_port.getsockname()[1]}/linux.tar.xz",
            "http://[malformed/linux.tar.xz",
            *(str(tmp_path / name) for name in ("absent", "truncated", "page")),
            write_tarball(tmp_path / "changed", {**NEEDED, "kernel/fork.c": b"int spoon;\n"}),
            write_tarball(tmp_path / "added", {**NEEDED, "kernel/extra.c": b""}),
        ]
        monkeypatch.setattr(linux_source, "list_sources", lambda: sources)
        with pytest.raises(InfrastructureError, match=SOURCE_VARIABLE) as raised:
            fetch_source(tree)
        assert raised.value.code == ErrorCode.INSTALL_FAILED
        assert all(f"{source}: " in str(raised.value) for source in sources)
        assert not tree.exists()

        sources.append(good)
        fetch_source(tree)
    assert read_tree(tree) == NEEDED


@contextmanager
def serve(tarball: bytes, responses: list[str]) -> Iterator[str]:
    """Yield a URL. Each request removes its response: a status, "hang-up", "half" or "whole"."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            response = responses.pop(0)
            if response.isdecimal():
                self.send_error(int(response))
            elif response != "hang-up":
                self.send_response(200)
                self.send_header("Content-Length", str(len(tarball)))
                self.end_headers()
                self.wfile.write(tarball if response == "whole" else tarball[: len(tarball) // 2])

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/linux.tar.xz"
        finally:
            server.shutdown()


@pytest.mark.parametrize("failure", ["503", "429", "hang-up", "half"])
def test_download_that_may_have_failed_by_chance_is_retried(
    failure: str, tree: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tarball = Path(write_tarball(tmp_path / "good", NEEDED)).read_bytes()
    with serve(tarball, [failure, failure, "whole"]) as url:
        monkeypatch.setenv(SOURCE_VARIABLE, url)
        fetch_source(tree)
    assert read_tree(tree) == NEEDED


@pytest.mark.parametrize("failures", [["404"], ["503", "403"], ["503", "503", "502"]])
def test_retries_end_at_a_refusal_or_the_third_failure(
    failures: list[str], tree: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    responses = [*failures, "whole"]
    with serve(b"", responses) as url:
        monkeypatch.setenv(SOURCE_VARIABLE, url)
        with pytest.raises(InfrastructureError, match=f"{url}: HTTP Error {failures[-1]}"):
            fetch_source(tree)
    assert responses == ["whole"]


def test_oversized_source_is_refused(
    tree: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(SOURCE_VARIABLE, write_tarball(tmp_path / "linux.tar.xz", NEEDED))
    monkeypatch.setattr(linux_source, "_MAX_EXTRACTED_BYTES", 20)
    with pytest.raises(InfrastructureError, match="too large"):
        fetch_source(tree)


def test_debian_mirrors_of_the_machine_follow_upstream(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv(SOURCE_VARIABLE)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert linux_source.list_sources() == [linux_source.UPSTREAM_URL]

    archives = "http://a.test/debian/ http://a.test/debian/ http://b.test/ubuntu/ file:/debian/"
    (tmp_path / "apt-get").write_text(f"#!/bin/sh\nprintf '%s\\n' {archives}")
    (tmp_path / "apt-get").chmod(0o755)
    mirror = f"http://a.test/debian/{linux_source.DEBIAN_PATH}"
    assert linux_source.list_sources()[1:] == [mirror]


def test_ubuntu_gets_the_source_from_upstream_despite_failures(
    tree: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv(SOURCE_VARIABLE)
    monkeypatch.setenv("PATH", str(tmp_path))
    (tmp_path / "apt-get").write_text("#!/bin/sh\necho http://mirror.test/ubuntu/")
    (tmp_path / "apt-get").chmod(0o755)
    files = {**dict.fromkeys(ONLY_UPSTREAM, b"other"), **NEEDED}
    commit = {"comment": "0" * 40}  # `git archive` begins with this header.
    tarball = Path(write_tarball(tmp_path / "upstream", files, commit)).read_bytes()
    with serve(tarball, ["503", "half", "whole"]) as url:
        monkeypatch.setattr(linux_source, "UPSTREAM_URL", url)
        assert linux_source.list_sources() == [url]
        fetch_source(tree)
    assert read_tree(tree) == NEEDED
