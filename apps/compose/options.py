"""The options of the system `compose`. apps/docs/reference/compose.md describes them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Literal

from msgspec import Meta, field

from weaklink.apps.services.stubs.options import StubService
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import (
    EnvironmentValue,
    OneOrMany,
    Options,
    OsString,
    Period,
    PositiveDuration,
    VariableName,
)
from weaklink.harness.clients.requests import CommandArgv, HttpRequest
from weaklink.harness.plan.schema import LogRules
from weaklink.systems.programs.client_config import ClientOptions
from weaklink.systems.programs.program_options import DumpOptions, HealthcheckOptions, RoleOptions
from weaklink.systems.programs.service_options import OneshotRequest, Replicas

Port = Annotated[int, Meta(ge=1, le=65_535)]
RestartPolicy = Literal["always", "no"] | bool


class EtcdClientOptions(Options):
    """How Weaklink's client for etcd uses a cluster.

    Attributes:
        read_mode: The consistency of reads. `strong` is linearizable; with `serializable`, one node
            answers from its own state.
        lock_timeout: How long a client waits for a lock.
    """

    read_mode: Literal["strong", "serializable"] = "strong"
    lock_timeout: PositiveDuration = 10 * SECOND


class ContainerService(Options):
    """Additions to a service of the Compose file.

    Attributes:
        replicas: The number of nodes, instead of the number in the file.
        oneshot: Whether the container runs once and exits. By default, it does if another service
            waits for it with `service_completed_successfully`.
        depends_on: Further services that must be ready first.
        environment: Further variables. `{name}` is the URL of a service inside the project.
        port: The container's port that clients connect to, or `none`.
        protocol: What that port speaks. The default is that of a stock image, or else `http`.
        login: The variable that has a database's login, as in `api.DATABASE_URL`.
        url: The URL of a node, with the placeholders `{address}` and `{client}`.
        certificate: A PEM file on this machine, with the certificate that an `https://` node must
            present to be ready, or with its authority. By default, any certificate is accepted.
        restart: Whether a node that exits is restarted, instead of the policy in the file.
        healthcheck: Further conditions for a node to be ready. A command runs in the container.
        post_start: A request or command that runs once all nodes of the service are up. It is
            retried until it succeeds.
        startup_timeout: How long a node may take to become ready, or a job to finish.
        client: How clients perform the operations of a built-in workload.
        etcd: Use Weaklink's client for etcd, instead of `client`, `role` and `dump`.
        role: How to query a node for its role.
        dump: How to read a node's entire state.
        logs: Patterns that the service must not log.
    """

    replicas: Replicas | None = None
    oneshot: bool | None = None
    depends_on: OneOrMany[str] = ()
    environment: dict[VariableName, EnvironmentValue] = field(default_factory=dict)
    port: Port | Literal["none"] | None = None
    protocol: Literal["http", "https", "postgres", "mysql", "mongodb", "redis"] | None = None
    login: str = ""
    url: str = ""
    certificate: OsString = ""
    restart: RestartPolicy | None = None
    healthcheck: HealthcheckOptions | None = None
    post_start: HttpRequest | CommandArgv | None = None
    startup_timeout: Period | None = None
    client: ClientOptions | None = None
    etcd: EtcdClientOptions | None = None
    role: RoleOptions | None = None
    dump: DumpOptions | None = None
    logs: LogRules | None = None


class ComposeOptions(Options):
    """The services of a Compose file, run in containers on Docker or Podman.

    Attributes:
        compose: The Compose file, or a list in which later files override earlier ones.
        profiles: The profiles to enable.
        exclude: The services to leave out.
        variables: The values for `${NAME}` in the files. The shell's variables are not used.
        env_file: Files with further values, instead of the project's `.env`.
        services: Additions to the file's services, and stubs and one-shot requests, by name.
        restart: Whether a node that exits is restarted, if the file has no policy for it.
        allow_external: The variables that may point at a server outside the project.
        external_network: Whether containers may connect to addresses outside the project.
        volume_size_mb: The size of each volume, in a plan with the fault `fill-disk`.
        timeout: The time limit of one operation.
    """

    compose: OneOrMany[OsString]
    profiles: OneOrMany[OsString] = ()
    exclude: OneOrMany[str] = ()
    variables: dict[VariableName, EnvironmentValue] = field(default_factory=dict)
    env_file: OneOrMany[OsString] = ()
    services: Mapping[str, ContainerService | OneshotRequest | StubService] = {}
    restart: RestartPolicy = "no"
    allow_external: OneOrMany[VariableName] = ()
    external_network: bool = False
    volume_size_mb: Annotated[int, Meta(ge=1)] = 512
    timeout: Period = 5 * SECOND
