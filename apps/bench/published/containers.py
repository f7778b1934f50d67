"""Provide a private container engine with an application's image, without using a registry."""

from __future__ import annotations

import os
import shutil
import sysconfig
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from apps.bench.published.measurement import find_cgroup_root
from apps.tests.support.container_engines import ENGINE_KINDS, EngineSession, start_engine
from apps.tests.support.container_images import RootFileSystem, add_python, write_image

SITE_PACKAGES = f"lib/python{sysconfig.get_python_version()}/site-packages"


@contextmanager
def open_engine(situation: str, published: Path) -> Iterator[tuple[EngineSession, list[Path]]]:
    """Start an engine, and yield a session and the cgroups of its containers.

    A rootless engine has no such cgroup, because its containers stay in the caller's.
    """
    directory = published / f"session-{os.getpid()}"
    try:
        with start_engine(ENGINE_KINDS[situation], published) as engine:
            cgroups = list(find_cgroup_root().glob(engine.cgroup))
            yield EngineSession(engine, situation, directory), cgroups
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def load_application_image(session: EngineSession, installation: Path) -> None:
    """Load the image `local/NAME`, which has an installed Python application and its settings."""
    archive = installation / "image.tar"
    if not archive.exists():
        build = partial(_add_application, installation)
        write_image(build, None, [f"local/{installation.name}:latest"], archive)
    with archive.open("rb") as file:
        for message in session.client.api.load_image(file):
            if "error" in message:
                raise RuntimeError(f"cannot load {archive}: {message['error']}")


def _add_application(installation: Path, root: RootFileSystem) -> dict[str, Any]:
    settings = add_python(root)
    sources = {
        f"/usr/local/{SITE_PACKAGES}": installation / "venv" / SITE_PACKAGES,
        "/usr/share/zoneinfo": Path("/usr/share/zoneinfo"),
        "/app": Path(__file__).with_name(installation.name),
    }
    libraries = []
    for destination, source in sources.items():
        for file in sorted(source.rglob("*")):
            # Only the scenario, which runs outside, needs Playwright.
            if file.is_file() and not file.is_relative_to(source / "playwright"):
                root.add_file(f"{destination}/{file.relative_to(source)}", file)
                if file.suffix == ".so":
                    libraries.append(file)
    root.add_libraries(libraries)
    return settings | {"WorkingDir": "/app"}
