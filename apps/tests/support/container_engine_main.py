"""Run a private container engine, as the first process of new PID, mount and network namespaces.

Usage: `container_engine_main.py docker|podman CGROUP PATH...`, as root. The engine's socket is at
its default location, and its data is in memory. The user with USER_ID can reach each PATH.

At the end of its input, this process removes everything that the engine has created. So nothing
is left even if pytest is killed.

With `remote-docker` or `remote-podman`, the engine runs in nested namespaces, where each PATH is
empty. As with Docker Desktop, only its API is forwarded: to REMOTE_SOCKET_PATH and REMOTE_PORT.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import socket
import stat
import subprocess
import sys
import sysconfig
import threading
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

USER_ID = 4242  # Also the ID of the user's primary group.
SOCKET_GROUP_ID = 4243
USER_HOME = "/dev/shm/tester"  # Not in /run, which Podman hides while it sets up networks.
ROOT_HOME = "/run"
RUNTIME_DIRECTORY = f"/run/user/{USER_ID}"
SOCKETS = {"docker": "/run/docker.sock", "podman": f"{RUNTIME_DIRECTORY}/podman/podman.sock"}
REMOTE_SOCKET_PATH = "/run/remote-engine.sock"
REMOTE_PORT = 2375
NAMESPACES = ("--pid", "--mount", "--net")
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
NEWER_DOCKER_DIRECTORY = "/opt/docker/bin"  # See .ci/install-docker.
CGROUP_ROOT = Path("/sys/fs/cgroup")
CGROUP_REMOVAL_TIMEOUT_S = 30

# crun rejects hybrid cgroups, and the other defaults need systemd.
CONTAINERS_CONF = """\
[containers]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_backend = "netavark"
"""


def switch_user_command(*groups: int) -> list[str]:
    """Return the arguments that run a command as the ordinary user, with these further groups."""
    membership = f"--groups={','.join(map(str, groups))}" if groups else "--clear-groups"
    return ["setpriv", f"--reuid={USER_ID}", f"--regid={USER_ID}", membership]


def get_docker_path() -> str:
    """Return the search path for Docker's programs."""
    if os.environ.get("WEAKLINK_TEST_DOCKER") == "system":
        return SYSTEM_PATH
    return f"{NEWER_DOCKER_DIRECTORY}:{SYSTEM_PATH}"


def is_docker_current() -> bool:
    """Return whether the selected Docker has version 26 or later."""
    output = subprocess.check_output(["dockerd", "--version"], env={"PATH": get_docker_path()})
    return int(re.findall(rb"\d+", output)[0]) >= 26


def engine_command(kind: str, cgroup: str, directories: Iterable[Path]) -> list[str | Path]:
    """Return the arguments that run this program in new namespaces."""
    return [
        *("unshare", *NAMESPACES, "--fork", "--mount-proc", "--propagation=private"),
        *(sys.executable, "-I", __file__, kind, cgroup, *directories),
    ]


def mount(*arguments: str | Path) -> None:
    subprocess.run(["mount", "--no-canonicalize", *arguments], check=True)


def mount_tmpfs(directory: str | Path, mode: str = "755") -> None:
    mount("-t", "tmpfs", "-o", f"mode={mode}", "tmpfs", directory)


def mount_overlay(directory: str) -> None:
    """Keep changes to a directory from reaching the machine."""
    upper = Path(f"/run/overlay{directory}/upper")
    work = Path(f"/run/overlay{directory}/work")
    upper.mkdir(parents=True)
    work.mkdir()
    options = f"lowerdir={directory},upperdir={upper},workdir={work}"
    mount("-t", "overlay", "-o", options, "overlay", directory)


def expose_directories(directories: Iterable[Path]) -> None:
    """Let every user reach these directories, by replacing their private ancestors."""
    descriptors = {path: os.open(path, os.O_PATH) for path in sorted(directories)}
    for path, descriptor in descriptors.items():
        for ancestor in reversed(path.parents):
            if ancestor.exists() and not ancestor.stat().st_mode & stat.S_IXOTH:
                mount_tmpfs(ancestor)
        if not path.exists():
            path.mkdir(parents=True)
            mount("--rbind", f"/proc/{os.getpid()}/fd/{descriptor}", path)
        os.close(descriptor)


def hide_directories(directories: Iterable[Path]) -> None:
    """Make these directories appear empty, except for those that contain the system's programs."""
    program_directories = [Path(directory) for directory in get_docker_path().split(":")]
    for path in sorted(directories):
        if path.exists() and not any(
            directory.is_relative_to(path) for directory in program_directories
        ):
            mount_tmpfs(path, "1777")


def add_user() -> None:
    with open("/etc/passwd", "a") as file:
        file.write(f"tester:x:{USER_ID}:{USER_ID}::{USER_HOME}:/bin/sh\n")
    for name in ("subuid", "subgid"):
        Path("/etc", name).write_text("tester:200000:65536\n")


def create_user_directories() -> None:
    for directory in (USER_HOME, RUNTIME_DIRECTORY, os.path.dirname(SOCKETS["podman"])):
        os.makedirs(directory, 0o700)
        os.chown(directory, USER_ID, USER_ID)


def prepare_namespaces(directories: Iterable[Path], *, nested: bool) -> None:
    os.umask(0o022)
    mount_tmpfs("/run")
    mount_tmpfs("/dev/shm", "1777")  # Podman keeps its locks there.
    if nested:
        shared = ("/home", "/root", "/tmp", sysconfig.get_path("stdlib"))
        hide_directories([*directories, *map(Path, shared)])
    else:
        mount_overlay("/etc")
        if not os.path.exists("/opt/containerd"):  # Docker would create it.
            mount_overlay("/opt")
        expose_directories(directories)
        add_user()
    create_user_directories()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # The peer groups are new, so no mount propagates to the machine.
    mount("--make-rshared", "/")


def link_buildx() -> None:
    """Make Buildx a plugin of both users. Without it, Compose uses the legacy builder."""
    if buildx := shutil.which("docker-buildx", path=get_docker_path()):
        for home, owner in ((ROOT_HOME, 0), (USER_HOME, USER_ID)):
            plugins = Path(home, ".docker/cli-plugins")
            plugins.mkdir(parents=True)
            os.chown(plugins.parent, owner, owner)
            (plugins / "docker-buildx").symlink_to(buildx)


def start_docker(cgroup: str) -> subprocess.Popen[bytes]:
    settings = {}
    if is_docker_current():
        settings["features"] = {"containerd-snapshotter": True}
        # With hybrid cgroups, version 2 can freeze containers, but cannot limit memory or CPU time.
        if (CGROUP_ROOT / "unified").is_mount():
            mount("--bind", CGROUP_ROOT / "unified", CGROUP_ROOT)
    Path("/run/daemon.json").write_text(json.dumps(settings))
    command = [
        *("dockerd", "--config-file=/run/daemon.json", "--data-root=/run/docker-data"),
        *(f"--group={SOCKET_GROUP_ID}", f"--cgroup-parent=/{cgroup}"),
        "--exec-opt=native.cgroupdriver=cgroupfs",
    ]
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, env={"PATH": get_docker_path()})


def start_podman() -> subprocess.Popen[bytes]:
    Path("/run/containers.conf").write_text(CONTAINERS_CONF)
    # slirp4netns needs this device, which may be accessible only to root.
    os.mknod("/run/tun", stat.S_IFCHR, os.stat("/dev/net/tun").st_rdev)
    os.chmod("/run/tun", 0o666)
    mount("--bind", "/run/tun", "/dev/net/tun")
    environment = {
        "PATH": SYSTEM_PATH,
        "HOME": USER_HOME,
        "XDG_RUNTIME_DIR": RUNTIME_DIRECTORY,
        "TMPDIR": RUNTIME_DIRECTORY,
        "CONTAINERS_CONF": "/run/containers.conf",
        "STORAGE_DRIVER": "overlay",
    }
    command = ["podman", "system", "service", "--time=0", f"unix://{SOCKETS['podman']}"]
    return subprocess.Popen(
        [*switch_user_command(), *command], stdin=subprocess.DEVNULL, env=environment
    )


def copy_stream(source: socket.socket, destination: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(1 << 18):
            destination.sendall(data)
    with suppress(OSError):
        destination.shutdown(socket.SHUT_WR)


def forward_connection(client: socket.socket, path: str) -> None:
    with suppress(OSError), client, socket.socket(socket.AF_UNIX) as engine:
        engine.connect(path)
        requests = threading.Thread(target=copy_stream, args=(client, engine), daemon=True)
        requests.start()
        copy_stream(engine, client)
        requests.join()


def forward_connections(listener: socket.socket, path: str) -> None:
    while True:
        client, _ = listener.accept()
        threading.Thread(target=forward_connection, args=(client, path), daemon=True).start()


def start_remote(kind: str, cgroup: str, directories: Iterable[Path]) -> subprocess.Popen[bytes]:
    process = subprocess.Popen(engine_command(f"nested-{kind}", cgroup, directories))
    tcp = socket.create_server(("127.0.0.1", REMOTE_PORT))
    tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # Connections inherit it.
    unix = socket.create_server(REMOTE_SOCKET_PATH, family=socket.AF_UNIX)
    os.chown(REMOTE_SOCKET_PATH, USER_ID, USER_ID)
    path = f"/proc/{process.pid}/root{SOCKETS[kind]}"
    for listener in (tcp, unix):
        threading.Thread(target=forward_connections, args=(listener, path), daemon=True).start()
    return process


def remove_cgroups(name: str) -> None:
    """Remove the cgroups of killed containers, in all hierarchies of version 1 and 2."""
    deadline = time.monotonic() + CGROUP_REMOVAL_TIMEOUT_S
    while roots := [*CGROUP_ROOT.glob(name), *CGROUP_ROOT.glob(f"*/{name}")]:
        for root in roots:
            for directory, _, files in os.walk(root, topdown=False):
                with suppress(OSError):  # Its processes have not exited yet.
                    if "freezer.state" in files:  # In version 1, frozen processes ignore SIGKILL.
                        Path(directory, "freezer.state").write_text("THAWED")
                    os.rmdir(directory)
        if time.monotonic() > deadline:
            raise TimeoutError(f"cannot remove the cgroup {roots[0]}")
        time.sleep(0.05)


def main(kind: str, cgroup: str, directories: Sequence[Path]) -> None:
    if os.getpid() != 1:
        sys.exit("this program must be the first process of new namespaces")
    location, _, kind = kind.rpartition("-")
    prepare_namespaces(directories, nested=location == "nested")
    if kind == "docker":
        link_buildx()
    if location == "remote":
        engine = start_remote(kind, cgroup, directories)
    else:
        engine = start_docker(cgroup) if kind == "docker" else start_podman()

    def reap_children(*_: object) -> None:
        with suppress(ChildProcessError):
            while pid := os.waitpid(-1, os.WNOHANG)[0]:
                if pid == engine.pid:
                    sys.exit(f"{kind} has exited")

    try:
        signal.signal(signal.SIGCHLD, reap_children)
        reap_children()
        sys.stdin.buffer.read()
    finally:
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)
        with suppress(ProcessLookupError):
            os.kill(-1, signal.SIGKILL)  # This reaches only the processes of this PID namespace.
        remove_cgroups(cgroup)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], [Path(argument) for argument in sys.argv[3:]])
