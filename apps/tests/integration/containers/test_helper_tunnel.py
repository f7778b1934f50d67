"""Use a helper as a local process, with only the modules of its image.

The tests of TCP also run on the kernel's own sockets, which the tunnel must resemble.
"""

from __future__ import annotations

import ast
import asyncio
import errno
import os
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from random import Random

import msgspec
import pytest

from weaklink.apps.compose.containers import helper_main, helper_server
from weaklink.apps.compose.containers.engine import start_thread
from weaklink.apps.compose.containers.helper_connection import HelperConnection
from weaklink.apps.compose.containers.helper_image import describe_empty_image, read_build_context
from weaklink.apps.compose.containers.holder_sockets import TunneledSockets
from weaklink.apps.compose.containers.workspace import FileUploader
from weaklink.harness.drivers.live.links.tunnel_end import NO_LINGER
from weaklink.harness.drivers.live.processes.child_runtime import temporary_event_loop

pytestmark = pytest.mark.live
ANY_PORT = ("127.0.0.1", 0)
Pair = tuple[socket.socket, socket.socket]


@pytest.fixture(scope="module")
def image(tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("image")
    for name, content in read_build_context().items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(content)
    (root / "msgspec").symlink_to(Path(msgspec.__file__).parent)
    return root


@pytest.mark.quick
@pytest.mark.parametrize(
    "program",
    [helper_server.__name__, "weaklink.harness.drivers.live.links.nfqueue_main"],
)
def test_both_images_have_the_modules_of_their_programs(image: Path, program: str) -> None:
    code = f"import sys, {program}; print(*(m for m in sys.modules if m.startswith('weaklink.')))"
    output = subprocess.check_output([sys.executable, "-S", "-c", code], cwd=image, text=True)
    mounted = describe_empty_image(image).mounted_paths
    for module in output.split():
        source = Path(find_spec(module).origin).resolve()
        assert any(source.is_relative_to(path) for path in mounted), module


@pytest.fixture
def helper(image: Path) -> Iterator[HelperConnection]:
    ours, engine = socket.socketpair()
    command = [sys.executable, "-S", "-m", helper_server.__name__]

    def copy_input() -> None:
        assert process.stdin
        with suppress(OSError), process.stdin:
            while data := engine.recv(10_000):
                os.write(process.stdin.fileno(), data)

    def frame_output() -> None:
        while process.stdout and (data := os.read(process.stdout.fileno(), 10_000)):
            engine.sendall(struct.pack(">BxxxI", 1, len(data)) + data)

    async def connect() -> HelperConnection:
        return HelperConnection(*await asyncio.open_unix_connection(sock=ours))

    with (
        engine,
        subprocess.Popen(
            command, cwd=image, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        ) as process,
    ):
        pumps = start_thread(copy_input), start_thread(frame_output)
        with temporary_event_loop() as loop:
            connection = loop.run_until_complete(connect())
            running = start_thread(loop.run_forever)
            yield connection
            loop.call_soon_threadsafe(loop.stop)
            running.result()
        for pump in pumps:
            pump.exception()
    assert process.returncode == 0


@pytest.fixture(params=["kernel", "outgoing", "incoming"])
def pair(request: pytest.FixtureRequest, helper: HelperConnection) -> Iterator[Pair]:
    sockets = TunneledSockets(helper)
    bind = sockets.bind if request.param == "incoming" else socket.create_server
    with bind(ANY_PORT) as listener:
        listener.listen()
        listener.setblocking(True)
        if request.param == "outgoing":
            client = asyncio.run(sockets.connect(listener.getsockname(), 0))
        else:
            client = socket.create_connection(listener.getsockname())
        server, peer = listener.accept()
    if request.param == "incoming":
        assert sockets.find_real_peer(peer) == client.getsockname()
    with client, server:
        client.setblocking(True)
        yield client, server


def read_all(sock: socket.socket) -> bytes:
    return b"".join(iter(lambda: sock.recv(1 << 20), b""))


def test_each_direction_ends_separately_after_all_its_data(pair: Pair) -> None:
    data = Random(0).randbytes(5_000_000)
    for sender, receiver in (pair, pair[::-1]):
        received = start_thread(read_all, receiver)
        sender.sendall(data)
        sender.shutdown(socket.SHUT_WR)
        assert received.result() == data


@pytest.mark.parametrize("side", [0, 1])
def test_reset_is_not_an_end_of_stream(pair: Pair, side: int) -> None:
    pair[side].setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, NO_LINGER)
    pair[side].close()
    with pytest.raises(ConnectionResetError):
        pair[1 - side].recv(1)


def test_unread_connection_blocks_only_its_sender(pair: Pair, helper: HelperConnection) -> None:
    pair[0].settimeout(0.2)
    sent = 0
    with pytest.raises(TimeoutError):
        while sent < 200_000_000:
            sent += pair[0].send(bytes(1 << 20))
    assert helper.call(helper_main.run_command, ["cat"], b"a", 600) == [0, b"a", b""]
    pair[0].close()
    assert len(read_all(pair[1])) == sent


def test_closed_listener_refuses_connections(helper: HelperConnection) -> None:
    sockets = TunneledSockets(helper)
    with sockets.bind(ANY_PORT) as listener:
        listener.listen()
    with pytest.raises(OSError) as raised:
        asyncio.run(sockets.connect(listener.getsockname(), 0))
    assert raised.value.errno == errno.ECONNREFUSED


def test_pending_call_fails_when_the_connection_ends(helper: HelperConnection) -> None:
    stream, done = helper.open_stream(helper_main.extract, "/nonexistent", [])
    with stream, pytest.raises(OSError, match="was lost"):
        helper.call(helper_main.read_page_size)
        helper.close()
        done.result()


def test_image_has_the_modules_that_helper_functions_import_lazily(image: Path) -> None:
    source = (image / "weaklink/apps/compose/containers/helper_main.py").read_text()
    imports = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.ImportFrom)]
    code = "\n".join(map(ast.unparse, imports))
    subprocess.run([sys.executable, "-S", "-c", code], cwd=image, check=True)


def test_image_has_the_modules_that_its_dockerfile_imports(image: Path) -> None:
    code = (image / "Dockerfile").read_text().split('"')[-2]
    subprocess.run([sys.executable, "-S", "-c", code], cwd=image, check=True)


def describe_tree(root: Path) -> dict[Path, object]:
    return {
        path.relative_to(root): path.readlink()
        if path.is_symlink()
        else (path.stat().st_mode, path.is_file() and path.read_bytes())
        for path in root.rglob("*")
        if "results" not in path.parts
    }


def test_uploads_follow_random_changes(helper: HelperConnection, tmp_path: Path) -> None:
    source = tmp_path / "source"
    prefix = tmp_path / "engine"
    random = Random(0)
    (source / "results").mkdir(parents=True)
    uploader = FileUploader(helper, str(prefix))
    copy = Path(f"{prefix}{source}")
    for size in range(150):
        parents = [
            path for path in sorted(source.rglob("[ab]")) if path.is_dir() and not path.is_symlink()
        ]
        path = random.choice([source, *parents]) / random.choice("ab")
        helper_main.mirror("/nonexistent", str(path), ())
        match random.choice(["directory", "directory", "file", "link", "nothing"]):
            case "directory":
                path.mkdir(random.choice([0o700, 0o755]))
            case "file":
                path.write_bytes(random.randbytes(size))
            case "link":
                path.symlink_to("/elsewhere")
        if random.random() < 0.4:
            uploader.upload([str(source)], [str(source / "results")])
            assert describe_tree(copy) == describe_tree(source)
    assert not (copy / "results").exists()
