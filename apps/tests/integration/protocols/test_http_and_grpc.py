"""Real HTTP and gRPC clients treat an injected error like the server's own, and then continue."""

import shutil
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpx
import pytest

from apps.tests.support.conversations import decoding_proxy
from weaklink.apps.intercept.protocols.decoder import Request

pytestmark = [
    pytest.mark.live,
    pytest.mark.parametrize("language", ["python", "node"]),
    pytest.mark.parametrize("size", [10, 1_000_000]),  # The latter exceeds the initial windows.
]
HTTP_SERVER = """
const server = require(process.argv[1]).createServer((request, response) => {
  console.log(request.method, request.url);
  const status = { busy: 503, throttled: 429 }[request.url.split("/")[2]] ?? 200;
  const headers = status === 429 ? { "retry-after": 1 } : {};
  request.resume().on("end", () => response.writeHead(status, headers).end("done"));
});
server.listen(0, "127.0.0.1", () => console.log(`${server.address().port}`));
"""
INJECTED = {"/fake/busy": "503", "/fake/throttled": "429", "/shop.Shop/Fake": "unavailable"}


def choose_error(request: Request) -> str:
    return error if (error := INJECTED.get(request.path, "")) in request.errors else ""


def post_with_httpx(protocol: str, port: int, size: int, paths: list[str]) -> list[list[object]]:
    with httpx.Client(http1=protocol == "http", http2=True, trust_env=False, timeout=60) as client:
        replies = [
            client.post(f"http://127.0.0.1:{port}{path}", content=bytes(size)) for path in paths
        ]
    return [[reply.status_code, reply.headers.get("retry-after")] for reply in replies]


@pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js")
@pytest.mark.parametrize("protocol", ["http", "http2"])
def test_injected_status_equals_the_real_one(
    protocol: str, language: str, size: int, run_node: Callable[..., Any]
) -> None:
    paths = ["/fake/busy", "/ok", "/fake/throttled", "/real/busy", "/ok", "/real/throttled"]
    command = ["node", "-e", HTTP_SERVER, protocol]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout
        try:
            with decoding_proxy(int(server.stdout.readline()), choose_error) as (port, transcripts):
                if language == "node":
                    results = run_node("http.js", protocol, port, size, *paths)
                else:
                    results = post_with_httpx(protocol, port, size, paths)
        finally:
            server.kill()
        log = server.stdout.read().splitlines()

    assert results == [[503, None], [200, None], [429, "1"]] * 2
    labels = [
        label for transcript in transcripts for label in transcript.labels if "fake" not in label
    ]
    assert sorted(labels) == sorted(log)
    assert protocol == "http" or len(transcripts) == 1


def call_with_grpcio(grpc: Any, port: int, size: int, methods: list[str]) -> Iterator[list[object]]:
    with grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
        for method in methods:
            call = channel.stream_stream(method)(iter([bytes(size)] * 2), timeout=60)
            try:
                yield ["OK", len(list(call))]
            except grpc.RpcError as error:
                yield [error.code().name, 0]


def test_injected_unavailable_equals_the_real_one(
    language: str, size: int, run_node: Callable[..., Any]
) -> None:
    grpc = pytest.importorskip("grpc", reason="needs `pip install grpcio`")
    log = []

    def make_handler(name: str) -> object:
        def echo(messages: Iterator[bytes], context: Any) -> Iterator[bytes]:
            log.append(f"/shop.Shop/{name}")
            if name == "Busy":
                context.abort(grpc.StatusCode.UNAVAILABLE, "busy")
            yield from messages

        return grpc.stream_stream_rpc_method_handler(echo)

    names = ["Fake", "Echo", "Busy", "Echo"] * 2
    methods = [f"/shop.Shop/{name}" for name in names]
    handlers = {name: make_handler(name) for name in names}
    with ThreadPoolExecutor(2) as pool:
        server = grpc.server(pool, [grpc.method_handlers_generic_handler("shop.Shop", handlers)])
        server_port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        try:
            with decoding_proxy(server_port, choose_error) as (port, transcripts):
                if language == "node":
                    results = run_node("grpc.js", port, size, *methods)
                else:
                    results = list(call_with_grpcio(grpc, port, size, methods))
        finally:
            server.stop(None).wait()

    assert results == [["UNAVAILABLE", 0], ["OK", 2]] * 4
    assert [transcript.labels for transcript in transcripts] == [methods]
    assert log == [method for method in methods if method not in INJECTED]
