"""All TCP between containers is intercepted, whatever the Compose file declares."""

from __future__ import annotations

from pathlib import Path

from apps.tests.support.container_engines import (
    DOCKER,
    PODMAN,
    REMOTE_TCP,
    EngineSession,
    on_engines,
)
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK

PROJECT = {
    path.name: path.read_text()
    for path in Path(__file__).with_name("undeclared_port").iterdir()
    if path.is_file()
}
# For each request, `back` opens a new port, to which `front` connects at once.
LATE_PORTS = """
import socket, sys, threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.request import urlopen

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        port = 0
        if self.path == "/open":
            server = HTTPServer(("", 0), Handler)
            threading.Thread(target=server.serve_forever).start()
            port = server.server_port
        elif self.path == "/":
            assert socket.socket().connect_ex(("back", 9)) == 111
            urlopen(f"http://back:{int(urlopen('http://back/open', b'').read())}/late", b"")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"%d" % port)

HTTPServer(("", 80), Handler).serve_forever()
"""


@on_engines(DOCKER, PODMAN, REMOTE_TCP)
def test_sweep_finds_the_duplicate_behind_an_undeclared_port(engine: EngineSession) -> None:
    engine.write_files(PROJECT)
    options = ("--service=ledger", "--effect=lose-reply", "--fail-fast", "--jobs=1")
    result = engine.run("weaklink", "sweep", "plan.yaml", *options)
    assert result.returncode == EXIT_FAILED and "each entry is booked once" in result.stdout


@on_engines(DOCKER, PODMAN, REMOTE_TCP)
def test_first_connection_to_a_new_port_is_a_step_and_a_closed_port_refuses(
    engine: EngineSession,
) -> None:
    service = "{build: ., expose: [80], volumes: [./app.py:/app.py:ro]}"
    files = {
        "app.py": LATE_PORTS,
        "compose.yaml": f"services: {{front: {service}, back: {service}}}",
        "plan.yaml": "system: {compose: compose.yaml}",
    }
    engine.write_files(PROJECT | files)
    client = "import sys, urllib.request as r; r.urlopen(sys.argv[1], b'')"
    command = ("python", "-c", client, "{front}")
    result = engine.run("weaklink", "sweep", "plan.yaml", "--list", "--", *command)
    assert result.returncode == EXIT_OK and "POST /late" in result.stdout
    if engine.situation != REMOTE_TCP:  # A local engine sees the mounted file, and needs no image.
        assert "weaklink-helper" not in result.stderr


@on_engines(DOCKER)
def test_query_of_a_property_behind_a_proxy_is_no_step(engine: EngineSession) -> None:
    query = '{get: /entries, expect: {contains_each: "{book.id}"}}'
    always = f"  - {{name: listed, always: {query}}}\nrate:"
    engine.write_files(PROJECT | {"plan.yaml": PROJECT["plan.yaml"].replace("rate:", always)})
    cases = engine.run("weaklink", "sweep", "plan.yaml", "--list", "--depth=2").stdout
    assert "POST /entries from front" in cases and "GET" not in cases
