"""Derive containers from a Compose model that share nothing with the user's own containers.

Every key of a service is kept, translated, dropped or rejected. An unknown key is rejected too,
because it could give a container access to the user's data.
"""

from __future__ import annotations

import hashlib
import os
import re
import stat
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from pathlib import PurePosixPath
from typing import Any

from weaklink.apps.compose.container_spec import (
    FILE_ATTRIBUTES,
    ContainerSpec,
    NetworkIdentity,
    parse_health_check,
)
from weaklink.apps.compose.loader import (
    ComposeModel,
    ServiceConfig,
    escape,
    parse_seconds,
    unescape,
)
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.plan.external_references import find_server_hosts

_KEPT_KEYS = frozenset(
    {"blkio_config", "cap_add", "cap_drop", "cgroup", "command", "cpu_count", "cpu_percent",
     "cpu_period", "cpu_quota", "cpu_rt_period", "cpu_rt_runtime", "cpu_shares", "cpus", "cpuset",
     "devices", "entrypoint", "environment", "gpus", "group_add", "init", "ipc", "isolation",
     "mem_limit", "mem_reservation", "mem_swappiness", "memswap_limit", "oom_kill_disable",
     "oom_score_adj", "pids_limit", "platform", "read_only", "runtime", "security_opt", "shm_size",
     "stdin_open", "stop_signal", "storage_opt", "tmpfs", "tty", "ulimits", "user", "userns_mode",
     "working_dir"}
)  # fmt: skip
_TRANSLATED_KEYS = frozenset(
    {"build", "configs", "container_name", "depends_on", "deploy", "expose", "extra_hosts",
     "healthcheck", "hostname", "image", "links", "network_mode", "networks", "ports", "restart",
     "scale", "secrets", "sysctls", "volumes"}
)  # fmt: skip
# Labels would attract the user's own proxies and monitors, and a log driver may be remote.
_DROPPED_KEYS = frozenset(
    {"annotations", "attach", "cgroup_parent", "develop", "dns", "dns_opt", "dns_search",
     "domainname", "env_file", "extends", "label_file", "labels", "logging", "mac_address",
     "pre_stop", "profiles", "pull_policy", "pull_refresh_after", "stop_grace_period"}
)  # fmt: skip
_REJECTED_KEYS = {
    "device_cgroup_rules": "gives it access to the machine's devices",
    "external_links": "connects it to containers outside the project",
    "pid": "lets it see and signal processes that are not its own",
    "post_start": "hooks are not supported; use `post_start` in the plan's `services`",
    "privileged": "gives it access to the whole machine",
    "use_api_socket": "lets it control all containers of the engine",
    "uts": "lets it rename the machine",
    "volumes_from": "is not supported; name the volumes instead",
}
# No namespace confines these capabilities.
_REJECTED_CAPABILITIES = ("ALL", "SYS_MODULE", "SYS_RAWIO", "SYS_TIME")
_STATELESS_DEVICES = ("/dev/null", "/dev/zero", "/dev/random", "/dev/urandom")
_DEFAULT_FILE_MODE = 0o444  # Of secrets and configs.
_SHARED_MEMORY = "/dev/shm"
_SYSTEM_DIRECTORIES = ("/dev", "/proc", "/sys")
# Engines and databases keep their sockets here. A read-only mount does not protect a socket.
_SOCKET_DIRECTORIES = ("/run", "/var/run", "/private/var/run")  # On macOS, /var is a link.
_LOCAL_HOST = re.compile(r"localhost|127(\.\d+){3}|0\.0\.0\.0|\[?::1?\]?|\*")
_BUILD_KEYS_WITH_SIDE_EFFECTS = ("tags", "cache_to")


def check_isolation(
    name: str, service: ServiceConfig, model: ComposeModel
) -> Iterator[OptionError]:
    """Yield an error for each setting of a service that a private copy of it cannot have."""
    for problem in list_problems(service, model):
        message = (
            f"the service {name} cannot be isolated: {problem}. Leave it out with "
            f"`exclude: [{name}]`, or change it in an override file"
        )
        yield OptionError(("compose",), message, OptionCode.UNSUPPORTED)


def list_problems(service: ServiceConfig, model: ComposeModel) -> Iterator[str]:
    """Yield each reason why a service cannot be isolated."""
    yield from _check_keys(service)
    yield from _check_storage(service, model)
    yield from _check_fixed_addresses(service, model)


def _check_keys(service: ServiceConfig) -> Iterator[str]:
    """Yield a problem for each setting that is unsupported, or gives access to the machine."""
    for key in sorted(service.keys() - _KEPT_KEYS - _TRANSLATED_KEYS - _DROPPED_KEYS):
        if service[key] and not key.startswith("x-"):
            yield f"`{key}` {_REJECTED_KEYS.get(key, 'is not supported')}"

    for key, private in (
        ("network_mode", ("bridge", "default", "none")),
        ("ipc", ("private", "shareable", "none")),
        ("cgroup", ("private",)),
    ):
        if service.get(key, private[0]) not in private:
            yield f"each node needs a private namespace, but it has `{key}: {service[key]}`"

    for capability in service.get("cap_add", ()):
        if capability.upper().removeprefix("CAP_") in _REJECTED_CAPABILITIES:
            yield f"`cap_add: {capability}` lets it change the machine's kernel or clock"

    for context in service.get("build", {}).get("additional_contexts", {}).values():
        if context.startswith("service:"):
            yield f"the build context `{context}` is not supported"


def _check_storage(service: ServiceConfig, model: ComposeModel) -> Iterator[str]:
    """Yield a problem for each device, mount, secret or config that cannot be isolated."""
    for device in service.get("devices", ()):
        path = device["source"] if isinstance(device, Mapping) else device.partition(":")[0]
        if stat.S_ISBLK(_file_mode(path)):
            yield f"it uses the disk {path}"

    for mount in service.get("volumes", ()):
        if mount["type"] == "bind":
            yield from _check_bind_mount(unescape(mount["source"]), mount)
        elif mount["type"] not in ("volume", "tmpfs", "image"):
            yield f"mounts of the type {mount['type']} are not supported"

    for key, definitions in (("secrets", model.secrets), ("configs", model.configs)):
        for reference in (*service.get(key, ()), *service.get("build", {}).get(key, ())):
            if not definitions[reference["source"]].keys() & {"file", "content"}:
                yield f"{reference['source']} in its `{key}` is external"


def _check_fixed_addresses(service: ServiceConfig, model: ComposeModel) -> Iterator[str]:
    """Yield a problem for each fixed IP address of a service that other settings refer to."""
    other_settings = str([{**other, "networks": None} for other in model.services.values()])
    for network in (service.get("networks") or {}).values():
        address = (network or {}).get("ipv4_address")
        if address and re.search(rf"(?<![\d.]){re.escape(address)}(?!\d)", other_settings):
            yield f"the file relies on its fixed address {address}; use the service's name instead"


def _check_bind_mount(source: str, mount: Mapping[str, Any]) -> Iterator[str]:
    if source in (*_STATELESS_DEVICES, _SHARED_MEMORY):
        return
    path = PurePosixPath(os.path.realpath(source))
    is_socket = stat.S_ISSOCK(_file_mode(source)) or source.endswith(".sock")
    may_contain_sockets = not stat.S_ISREG(_file_mode(source)) and any(
        path.is_relative_to(directory) or PurePosixPath(directory).is_relative_to(path)
        for directory in _SOCKET_DIRECTORIES
    )
    if is_socket and re.search("docker|podman|containerd", source):
        yield f"it mounts the engine's socket, {source}, and could control your containers"
    elif is_socket or may_contain_sockets:
        yield f"it mounts {source}, through which it could reach this machine's servers"
    elif _needs_copy(mount) and any(map(path.is_relative_to, _SYSTEM_DIRECTORIES)):
        yield f"it can write to {source}, which cannot be copied"


def _file_mode(path: str) -> int:
    with suppress(OSError, ValueError):
        return os.stat(path).st_mode
    return 0


def check_variables(
    name: str, variables: Mapping[str, str], own_hosts: Collection[str], allowed: Collection[str]
) -> Iterator[OptionError]:
    """Yield an error for each variable of a service that points at a server outside the project.

    `own_hosts` are the host names of the project's services. The errors never quote a password.
    """
    for variable in sorted(variables.keys() - set(allowed)):
        for host in find_server_hosts(variable, variables[variable]):
            if not (_LOCAL_HOST.fullmatch(host) or host.lower() in own_hosts):
                message = (
                    f"{variable} of the service {name} points at {host}, a server outside the "
                    f"project that the test could damage. Override it in `services: {{{name}: "
                    f"{{environment: ...}}}}`, or allow it with `allow_external: [{variable}]`. "
                    f"A mail server can be replaced with `{{stub: smtp, hosts: [{host}]}}`"
                )
                yield OptionError(("compose",), message, OptionCode.EXTERNAL_REFERENCE)
                break


def list_aliases(name: str, model: ComposeModel) -> list[str]:
    """Return the names under which the other services of a Compose project find a service."""
    service = model.services[name]
    aliases = [name, service.get("container_name"), service.get("hostname")]
    if service.get("domainname"):
        aliases.append(f"{service.get('hostname', name)}.{service['domainname']}")
    for key, network in (service.get("networks") or {}).items():
        aliases += (network or {}).get("aliases", ())
        aliases.append(f"{name}.{model.name}_{key}")
    for other in model.services.values():
        links = (link.partition(":") for link in other.get("links", ()))
        aliases += [alias for target, _, alias in links if target == name]
    return [alias for alias in dict.fromkeys(aliases) if alias]


def list_host_names(model: ComposeModel) -> set[str]:
    """Return the host names of all services of a Compose project, in lower case."""
    identities = (derive_identity(name, name, 1, model) for name in model.services)
    return {alias.lower() for identity in identities for alias in identity.aliases}


def derive_identity(name: str, node: NodeId, replica: int, model: ComposeModel) -> NetworkIdentity:
    """Return the network identity of a service's replica, which is numbered from 1."""
    service = model.services[name]
    extra_hosts = service.get("extra_hosts") or ()
    if isinstance(extra_hosts, Mapping):
        extra_hosts = [f"{host}={address}" for host, address in extra_hosts.items()]
    container_name = f"{model.name}-{name}-{replica}"
    return NetworkIdentity(
        hostname=service.get("hostname") or node.replace("_", "-"),
        aliases=tuple(dict.fromkeys([*list_aliases(name, model), node, container_name])),
        extra_hosts=tuple(entry.replace("=", ":", 1) for entry in extra_hosts),
        sysctls={key: str(value) for key, value in _get_sysctls(service) if key.startswith("net.")},
    )


def _get_sysctls(service: ServiceConfig) -> list[tuple[str, Any]]:
    return list((service.get("sysctls") or {}).items())


def derive_builds(model: ComposeModel, names: Collection[str]) -> dict[str, Mapping[str, Any]]:
    """Return the `build` section of each image that these services need, by its new name."""
    builders = filter(None, (_find_builder(name, model) for name in names))
    return {_name_built_image(build): build for build in map(_derive_build, builders)}


def derive_build_secrets(
    model: ComposeModel, builds: Iterable[Mapping[str, Any]]
) -> dict[str, Mapping[str, str]]:
    """Return `ContainerProject.build_secrets` for these `build` sections."""
    names = {secret["source"] for build in builds for secret in build.get("secrets", ())}
    return {name: {"file": model.secrets[name].get("file") or f"secrets-{name}"} for name in names}


def _find_builder(name: str, model: ComposeModel) -> ServiceConfig | None:
    """Return the service that builds the image of the service `name`, if there is one."""
    if "build" in model.services[name]:
        return model.services[name]
    image = model.services[name]["image"].removesuffix(":latest")
    for other, service in model.services.items():
        built = service.get("image", f"{model.name}-{other}").removesuffix(":latest")
        if "build" in service and built == image:
            return service
    return None


def _derive_build(service: ServiceConfig) -> dict[str, Any]:
    build = {
        key: value
        for key, value in service["build"].items()
        if key not in _BUILD_KEYS_WITH_SIDE_EFFECTS
    }
    if "platform" in service:
        build["platforms"] = [service["platform"]]
    return build


def _name_built_image(build: Mapping[str, Any]) -> str:
    """Return a name for an image that replaces none of the user's, and is the same in each run."""
    return f"weaklink-build:{hashlib.sha256(repr(build).encode()).hexdigest()[:16]}"


def list_inline_files(model: ComposeModel) -> dict[str, str]:
    """Return `ContainerProject.files`: the secrets and configs that are not in files."""
    return {
        f"{key}-{name}": unescape(definition["content"])
        for key, definitions in (("secrets", model.secrets), ("configs", model.configs))
        for name, definition in definitions.items()
        if "content" in definition
    }


def list_memory_volumes(model: ComposeModel) -> dict[str, Mapping[str, str]]:
    """Return `ContainerProject.memory_volumes`. Other driver options name the user's storage."""
    options = {name: volume.get("driver_opts", {}) for name, volume in model.volumes.items()}
    return {name: settings for name, settings in options.items() if settings.get("type") == "tmpfs"}


def derive_container(name: str, node: NodeId, model: ComposeModel) -> ContainerSpec:
    """Return the container of one node of a service that has passed `check_isolation`."""
    service = model.services[name]
    config = {key: value for key, value in service.items() if key in _KEPT_KEYS}
    config["sysctls"] = {
        key: value for key, value in _get_sysctls(service) if not key.startswith("net.")
    }
    if resources := (service.get("deploy") or {}).get("resources"):
        config["deploy"] = {"resources": resources}
    if "security_opt" in config:
        config["security_opt"] = [
            _locate_profile(option, model) for option in config["security_opt"]
        ]

    config["volumes"] = []
    volumes = []
    copies = []
    changeable = [
        mount["source"]
        for other in model.services.values()
        for mount in other.get("volumes", ())
        if mount["type"] == "bind" and _can_change_source(mount)
    ]
    for index, mount in enumerate(
        [*service.get("volumes", ()), *_list_file_mounts(service, model)]
    ):
        if mount["type"] == "volume":
            volumes.append({**mount, "source": mount.get("source") or f"{node}.anonymous{index}"})
        elif mount["type"] != "bind" or mount["source"] in _STATELESS_DEVICES:
            config["volumes"].append(mount)
        elif mount["source"] == _SHARED_MEMORY:
            config["volumes"].append({"type": "tmpfs", "target": mount["target"]})
        elif _needs_copy(mount) or any(_overlap(mount["source"], source) for source in changeable):
            copies.append({**mount, "source": unescape(mount["source"]), "bind": {}})
        else:
            config["volumes"].append(mount)

    builder = _find_builder(name, model)
    health = service.get("healthcheck") or {}
    test = ["NONE"] if health.get("disable") else list(map(unescape, health.get("test") or ()))
    return ContainerSpec(
        service=name,
        image=_name_built_image(_derive_build(builder)) if builder else service["image"],
        config=config,
        volumes=tuple(volumes),
        copies=tuple(copies),
        health_check=parse_health_check(test),
        health_timeout_s=parse_seconds(health.get("timeout", "")) or None,
    )


def _locate_profile(option: str, model: ComposeModel) -> str:
    """Make the path in a seccomp option absolute, which `docker compose config` does not do."""
    profile = re.fullmatch(r"seccomp[:=](?!unconfined$|builtin$)(.+)", option)
    return f"seccomp={os.path.join(escape(model.directory), profile[1])}" if profile else option


def _list_file_mounts(service: ServiceConfig, model: ComposeModel) -> Iterator[dict[str, Any]]:
    """Yield a read-only bind mount for each of a service's secrets and configs."""
    for key, definitions, parent in (
        ("secrets", model.secrets, "/run/secrets"),
        ("configs", model.configs, "/"),
    ):
        for reference in service.get(key, ()):
            name = reference["source"]
            mode = reference.get("mode", _DEFAULT_FILE_MODE)
            owner_ids = (str(reference.get("uid")), str(reference.get("gid")))
            owners = [int(text) if text.isdecimal() else 0 for text in owner_ids]
            attributes = [int(mode, 8) if isinstance(mode, str) else mode, *owners]
            yield {
                **({} if definitions[name].get("file") else {FILE_ATTRIBUTES: attributes}),
                "type": "bind",
                "source": definitions[name].get("file") or f"{key}-{name}",
                "target": str(PurePosixPath(parent, reference.get("target") or name)),
                "read_only": True,
            }


def _can_change_source(mount: Mapping[str, Any]) -> bool:
    """Return whether a bind mount could change its source, by writing, creating or relabeling."""
    source = unescape(mount["source"])
    exists = os.path.isabs(source) and os.path.exists(source)
    exists |= _is_virtual(source)  # The engine's machine has these, even if the client's does not.
    return not (mount.get("read_only") and exists) or "selinux" in (mount.get("bind") or {})


def _is_virtual(path: str) -> bool:
    return any(map(PurePosixPath(os.path.normpath(path)).is_relative_to, ("/proc", "/sys")))


def _needs_copy(mount: Mapping[str, Any]) -> bool:
    """Return whether a bind mount could change its source, or reach a server through a socket."""
    return _can_change_source(mount) or _contains_socket(unescape(mount["source"]))


@lru_cache(maxsize=256)  # A system is built several times for each run.
def _contains_socket(root: str) -> bool:
    """Return whether there is a socket below a directory. A copy has no sockets."""
    directories = [] if _is_virtual(root) else [root]
    while directories:
        with suppress(OSError), os.scandir(directories.pop()) as entries:
            for entry in entries:
                is_special = not (entry.is_file() or entry.is_symlink())  # This needs no stat().
                if entry.is_dir(follow_symlinks=False):
                    directories.append(entry.path)
                elif is_special and stat.S_ISSOCK(_file_mode(entry.path)):
                    return True
    return False


def _overlap(first: str, second: str) -> bool:
    """Return whether one path contains the other, so that a reader of one sees writes to both."""
    return PurePosixPath(first).is_relative_to(second) or PurePosixPath(second).is_relative_to(
        first
    )
