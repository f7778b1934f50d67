"""Run a command with the engine of DOCKER_HOST behind TLS or SSH, as a Docker context.

Usage: `engine_front.py tls|ssh COMMAND...`.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import shutil
import ssl
import subprocess
import sys
from contextlib import closing, suppress
from pathlib import Path

import trustme

CONFIG = Path("docker-config").absolute()
CONTEXT_KEY = hashlib.sha256(b"front").hexdigest()


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()


async def serve_tls(socket_path: str) -> str:
    authority = trustme.CA()
    directory = CONFIG / "contexts/tls" / CONTEXT_KEY / "docker"
    client = authority.issue_cert("client")
    directory.mkdir(parents=True)
    authority.cert_pem.write_to_path(directory / "ca.pem")
    client.cert_chain_pems[0].write_to_path(directory / "cert.pem")
    client.private_key_pem.write_to_path(directory / "key.pem")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=directory / "ca.pem")
    context.verify_mode = ssl.CERT_REQUIRED
    authority.issue_cert("127.0.0.1").configure_cert(context)

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        engine = await asyncio.open_unix_connection(socket_path)
        await asyncio.gather(copy(reader, engine[1]), copy(engine[0], writer))

    server = await asyncio.start_server(forward, "127.0.0.1", 0, ssl=context)
    return f"tcp://127.0.0.1:{server.sockets[0].getsockname()[1]}"


def serve_ssh(socket_path: str) -> str:
    """Put an `ssh` on the PATH that starts an sshd for each connection."""
    key = CONFIG / "key"
    wrapper = CONFIG / "ssh"
    subprocess.run(["ssh-keygen", "-q", "-N", "", "-t", "ed25519", "-f", key], check=True)
    server = f"{shutil.which('sshd')} -i -f /dev/null -h {key} -oStrictModes=no"
    wrapper.write_text(
        f"#!/bin/sh\nexec {shutil.which('ssh')} -i {key} -oStrictHostKeyChecking=no "
        f"-oUserKnownHostsFile=/dev/null '-oProxyCommand={server} -oAuthorizedKeysFile={key}.pub' "
        '"$@"\n'
    )
    wrapper.chmod(0o755)
    os.environ["PATH"] = f"{CONFIG}:{os.environ['PATH']}"
    return f"ssh://localhost{socket_path}"


async def main(kind: str, *command: str) -> int:
    path = os.environ.pop("DOCKER_HOST").removeprefix("unix://")
    metadata = CONFIG / "contexts/meta" / CONTEXT_KEY / "meta.json"
    metadata.parent.mkdir(parents=True)
    url = await serve_tls(path) if kind == "tls" else serve_ssh(path)
    metadata.write_text(json.dumps({"Name": "front", "Endpoints": {"docker": {"Host": url}}}))
    os.environ.update(DOCKER_CONFIG=str(CONFIG), DOCKER_CONTEXT="front")
    return await (await asyncio.create_subprocess_exec(*command)).wait()


if __name__ == "__main__":
    sys.exit(asyncio.run(main(*sys.argv[1:])))
