"""The fixture `engine`, which gives a test a private Docker or Podman with the test images.

    @on_engines(DOCKER, PODMAN)
    def test_shop_is_correct(engine: EngineSession) -> None:
        result = engine.run_plan(engine.copy_example("compose-shop"), BUG="")
        assert result.exit_code == 0

Each engine starts once for all tests, in namespaces that have no route to any other network (see
container_engine_main.py). A test fails if it leaves anything on the engine. It is skipped if the
engine cannot run a container on this machine.

The Docker from .ci/install-docker is preferred. Set WEAKLINK_TEST_DOCKER=system to use the
distribution's instead. Version 26 or later runs with cgroup v2 and the containerd image store.
"""

from __future__ import annotations

import os
import re
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
import psutil
import pytest

from apps.tests.support.container_engine_main import (
    NAMESPACES,
    REMOTE_PORT,
    REMOTE_SOCKET_PATH,
    ROOT_HOME,
    RUNTIME_DIRECTORY,
    SOCKET_GROUP_ID,
    SOCKETS,
    SYSTEM_PATH,
    USER_HOME,
    USER_ID,
    engine_command,
    get_docker_path,
    switch_user_command,
)
from tests.support.paths import ROOT
from weaklink.apps.compose.containers.compose_command import find_compose
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError

if TYPE_CHECKING:
    import docker

DOCKER = "docker"  # Weaklink runs as root.
DOCKER_GROUP = "docker-group"  # Weaklink runs as a user whose only privilege is the socket's group.
PODMAN = "podman"  # Podman and Weaklink run as an ordinary user.
# Weaklink runs as an ordinary user, and shares neither files nor a network with the engine.
REMOTE_SOCKET = "remote-socket"
REMOTE_TCP = "remote-tcp"
REMOTE_PODMAN = "remote-podman"

ENGINE_KINDS = {
    DOCKER: "docker",
    DOCKER_GROUP: "docker",
    PODMAN: "podman",
    REMOTE_SOCKET: "remote-docker",
    REMOTE_TCP: "remote-docker",
    REMOTE_PODMAN: "remote-podman",
}
REMOTE_ADDRESSES = {
    REMOTE_SOCKET: f"unix://{REMOTE_SOCKET_PATH}",
    REMOTE_TCP: f"tcp://127.0.0.1:{REMOTE_PORT}",
    REMOTE_PODMAN: f"unix://{REMOTE_SOCKET_PATH}",
}
REQUIRED_PROGRAMS = {
    DOCKER: ("dockerd", "iptables"),
    PODMAN: ("podman", "runc", "slirp4netns", "newuidmap", "iptables"),
}
NAMESPACE_PROGRAMS = ("unshare", "nsenter", "setpriv", "mount", "ip", "nft")
# An engine starts these on demand, and may keep them after the containers are gone.
ENGINE_PROCESSES = ("aardvark-dns", "catatonit", "conmon", "podman", "slirp4netns")
CACHED_IMAGE = re.compile(r"-build:|(^|/)weaklink-helper:")
TIMEOUT_S = 120
TEST_TIMEOUT_S = 900


class EngineUnavailableError(Exception):
    """An engine cannot run containers on this machine."""


class PrivateEngine(NamedTuple):
    """A running engine.

    Attributes:
        client: A client of its API.
        init: The first process of its namespaces.
        cgroup: The name of the parent cgroup of Docker's containers.
    """

    client: docker.DockerClient
    init: psutil.Process
    cgroup: str


class PrintedRun(msgspec.Struct):
    """The output of `weaklink run --json`."""

    exit_code: int
    directory: str
    results: dict[str, dict[str, Any]]
    evidence: dict[str, Any]
    error: ErrorInfo | None = None

    @property
    def failed_checks(self) -> list[str]:
        return [name for name, result in self.results.items() if result["verdict"] == "invalid"]


def on_engines(*situations: str, slow: str = "") -> pytest.MarkDecorator:
    """Run a test with the fixture `engine` in each situation. Only `slow` is in the slow suite."""
    marks = [
        pytest.mark.live,
        pytest.mark.real,
        pytest.mark.timeout(TEST_TIMEOUT_S),
        pytest.mark.xdist_group("containers"),
    ]
    parameters = [
        pytest.param(name, marks=[*marks, pytest.mark.slow] if name == slow else marks)
        for name in situations
    ]
    return pytest.mark.parametrize("engine", parameters, indirect=True)


class EngineSession:
    """One test's use of an engine.

    Attributes:
        situation: A key of ENGINE_KINDS.
        client: A client of the engine's API.
        directory: The default working directory of commands. It belongs to their user.
    """

    def __init__(self, engine: PrivateEngine, situation: str, directory: Path) -> None:
        self.situation = situation
        self.client = engine.client
        self._init = engine.init
        self.directory = directory / "work"
        self._temporary = directory / "tmp"
        for path in (self.directory, self._temporary):
            path.mkdir(parents=True)
            self._give_to_user(path)
        self._commands: list[subprocess.Popen[str]] = []
        self._initial_resources = self.list_resources()

    def _give_to_user(self, tree: Path) -> None:
        if self.situation != DOCKER:
            for path in (tree, *tree.rglob("*")):
                os.lchown(path, USER_ID, USER_ID)

    def write_files(self, files: Mapping[str, str]) -> None:
        """Create files, given by their paths relative to `directory`."""
        for name, text in files.items():
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).write_text(text)
        self._give_to_user(self.directory)

    def copy_example(self, name: str) -> Path:
        """Copy the examples to `directory`, and return the plan in its subdirectory `name`."""
        ignore = shutil.ignore_patterns("__pycache__", "results", "queue-data")
        shutil.copytree(
            ROOT / "apps/docs/examples", self.directory, ignore=ignore, dirs_exist_ok=True
        )
        self._give_to_user(self.directory)
        return self.directory / name / "plan.yaml"

    @property
    def environment(self) -> dict[str, str]:
        """The variables with which commands run."""
        python = os.path.dirname(sys.executable)
        compose = os.path.dirname(find_compose()[0])
        variables = {
            "PATH": f"{python}:{get_docker_path()}:{compose}",
            "HOME": ROOT_HOME if self.situation == DOCKER else USER_HOME,
            "LANG": "C.UTF-8",
            "TMPDIR": str(self._temporary),
            "XDG_RUNTIME_DIR": RUNTIME_DIRECTORY,
        }
        if address := REMOTE_ADDRESSES.get(self.situation):
            variables |= {"DOCKER_HOST": address, "WEAKLINK_BASE_IMAGE": "local/helper-base"}
        return variables

    @property
    def command_prefix(self) -> list[str]:
        """The arguments that run a command in the client's namespaces, as the situation's user."""
        groups = [SOCKET_GROUP_ID] if self.situation == DOCKER_GROUP else []
        switch_user = [] if self.situation == DOCKER else switch_user_command(*groups)
        return ["nsenter", f"--target={self._init.pid}", *NAMESPACES, *switch_user]

    def start(
        self, *command: str | Path, cwd: Path | None = None, **variables: str
    ) -> subprocess.Popen[str]:
        """Start a command as the situation's user, with pipes for its output.

        The returned process leads a new process group, and the command is its only child.
        """
        process = subprocess.Popen(
            [*self.command_prefix, "env", f"--chdir={cwd or self.directory}", *command],
            env=self.environment | variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        self._commands.append(process)
        return process

    def run(
        self, *command: str | Path, cwd: Path | None = None, **variables: str
    ) -> subprocess.CompletedProcess[str]:
        """Run a command, such as `weaklink doctor`, to its end. Failed tests show its output."""
        process = self.start(*command, cwd=cwd, **variables)
        stdout, stderr = process.communicate()
        sys.stdout.write(stdout)
        sys.stderr.write(stderr)
        return subprocess.CompletedProcess(command, process.returncode, stdout, stderr)

    def run_plan(self, plan: str | Path, *options: str, **variables: str) -> PrintedRun:
        """Run a plan once from its directory, with `weaklink run`, and return the result."""
        path = self.directory / plan
        command = ("weaklink", "run", path.name, "--json", *options)
        output = self.run(*command, cwd=path.parent, **variables).stdout
        return msgspec.json.decode(output, type=PrintedRun)

    def run_compose(self, *arguments: str, cwd: Path | None = None) -> None:
        """Run Compose directly, as a user would, and assert that it succeeds."""
        address = (
            REMOTE_ADDRESSES.get(self.situation)
            or f"unix://{SOCKETS[ENGINE_KINDS[self.situation]]}"
        )
        assert self.run(*find_compose(), *arguments, cwd=cwd, DOCKER_HOST=address).returncode == 0

    def list_resources(self) -> set[str]:
        """Describe everything that a run could leave behind, except for built images."""
        api = self.client.api
        tags = (tag for image in api.images() for tag in image["RepoTags"] or ())
        return {
            *(f"container {container['Names'][0]}" for container in api.containers(all=True)),
            *(f"network {network['Name']}" for network in api.networks()),
            *(f"volume {volume['Name']}" for volume in api.volumes()["Volumes"] or ()),
            *(
                f"image {tag}"
                for tag in tags
                if "weaklink-" in tag and not CACHED_IMAGE.search(tag)
            ),
            # After SIGKILL, Python's multiprocessing leaves the socket of its fork server.
            *(f"file {path}" for path in self._temporary.iterdir() if not path.match("pymp-*")),
            *self._describe_processes(),
        }

    def _describe_processes(self) -> Iterator[str]:
        for process in self._init.children(recursive=True):  # It adopts all orphans.
            with suppress(psutil.NoSuchProcess):
                if not process.name().startswith(ENGINE_PROCESSES):
                    yield f"process {process.pid} {' '.join(process.cmdline())}"

    def wait_for_leftovers(self, expected: set[str]) -> set[str]:
        """Wait until only `expected` resources exist, and return the others at the timeout."""
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            with suppress(OSError):  # Podman cannot list images while it removes one.
                if self.list_resources() <= expected:
                    return set()
            time.sleep(0.2)
        return self.list_resources() - expected

    def close(self) -> None:
        """Kill the commands that are still running, and assert that nothing is left."""
        for process in self._commands:
            with process:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGKILL)
        assert self.wait_for_leftovers(self._initial_resources) == set()


def _check_prerequisites(kind: str) -> None:
    from apps.tests.support import container_images

    if os.geteuid() != 0:
        raise EngineUnavailableError("the tests need root to create its namespaces")
    programs = (*REQUIRED_PROGRAMS[kind], *NAMESPACE_PROGRAMS, *container_images.REQUIRED_PROGRAMS)
    if missing := [name for name in programs if not shutil.which(name, path=SYSTEM_PATH)]:
        raise EngineUnavailableError(f"{', '.join(missing)} not installed; run .ci/install")
    try:
        find_compose()
    except InfrastructureError:
        raise EngineUnavailableError("Compose is not installed; run .ci/install") from None


def _list_runtime_directories() -> set[Path]:
    """Return the directories from which an ordinary user must be able to run Weaklink."""
    paths = [Path(path) for path in (ROOT, sys.prefix, sys.base_prefix)]
    programs = [Path(find_compose()[0]), Path(sys.executable)]
    programs += [
        program.parent / program.readlink() for program in programs if program.is_symlink()
    ]
    return {*(path.resolve() for path in paths), *(path.parent.resolve() for path in programs)}


def _connect(kind: str, cgroup: str, process: subprocess.Popen[bytes], log: Path) -> PrivateEngine:
    """Wait until the engine that `process` is starting responds."""
    import docker

    path = SOCKETS.get(kind, REMOTE_SOCKET_PATH)
    deadline = time.monotonic() + TIMEOUT_S
    while process.poll() is None and time.monotonic() < deadline:
        with suppress(psutil.NoSuchProcess, ValueError, OSError, docker.errors.DockerException):
            (init,) = psutil.Process(process.pid).children()
            root = f"/proc/{init.pid}/root"
            # Until it is replaced, /run is that of the machine, where another engine may listen.
            if not os.path.samefile(f"{root}/run", "/run"):
                with socket.socket(socket.AF_UNIX) as probe:  # The SDK leaks a refused socket.
                    probe.connect(root + path)
                client = docker.DockerClient(f"unix://{root}{path}", timeout=TIMEOUT_S)
                return PrivateEngine(client, init, cgroup)
        time.sleep(0.1)
    lines = log.read_text(errors="replace").splitlines()
    raise EngineUnavailableError(f"it did not start: {' '.join(lines[-2:])}")


def _check_container_runs(client: docker.DockerClient) -> None:
    import docker

    try:
        network = client.networks.create("probe", driver="bridge")
        container = client.containers.create("local/busybox", ["true"], network=network.name)
        container.start()
    except docker.errors.APIError as error:
        raise EngineUnavailableError(f"it cannot start a container: {error.explanation}") from None
    container.wait()
    container.remove()
    network.remove()


@contextmanager
def start_engine(kind: str, directory: Path) -> Iterator[PrivateEngine]:
    """Run one of ENGINE_KINDS with the test images. Ordinary users can reach `directory`.

    Raises:
        EngineUnavailableError: If the engine cannot run a container on this machine.
    """
    from apps.tests.support.container_images import load_images

    _check_prerequisites(kind.removeprefix("remote-"))
    cgroup = f"weaklink-test-{secrets.token_hex(4)}"
    log = directory / f"{kind}.log"
    command = engine_command(kind, cgroup, [directory, *_list_runtime_directories()])
    with (
        log.open("wb") as output,
        # Leaving this block closes the pipe, and waits until the engine has been removed.
        subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=output,
            cwd="/",
            env={**os.environ, "PATH": SYSTEM_PATH},
            start_new_session=True,
        ) as process,
    ):
        engine = _connect(kind, cgroup, process, log)
        with closing(engine.client):
            load_images(engine.client, directory)
            _check_container_runs(engine.client)
            yield engine


@pytest.fixture(scope="session")
def open_engine_session(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[Callable[[str], EngineSession]]:
    """Yield a function that opens a session for a situation. It starts each engine once."""
    directory = tmp_path_factory.mktemp("engines")
    directory.chmod(0o755)
    engines: dict[str, PrivateEngine | EngineUnavailableError] = {}

    def open_session(situation: str) -> EngineSession:
        kind = ENGINE_KINDS[situation]
        if kind not in engines:
            try:
                engines[kind] = stack.enter_context(start_engine(kind, directory))
            except EngineUnavailableError as error:
                engines[kind] = error
        if isinstance(engine := engines[kind], EngineUnavailableError):
            pytest.skip(f"no private container engine: {kind}: {engine}")
        return EngineSession(engine, situation, directory / f"{situation}-{secrets.token_hex(3)}")

    with ExitStack() as stack:
        yield open_session


@pytest.fixture
def engine(
    request: Any, open_engine_session: Callable[[str], EngineSession]
) -> Iterator[EngineSession]:
    """Yield a session in the situation that `on_engines` has selected."""
    with closing(open_engine_session(request.param)) as session:
        yield session
