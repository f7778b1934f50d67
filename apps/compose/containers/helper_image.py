"""Where helper containers get Python, Weaklink, nft and iptables.

If the engine sees this machine's files, their image is empty and the programs are mounted, so
nothing must be pulled or built. Otherwise it is built from the Dockerfile in this directory.
"""

from __future__ import annotations

import hashlib
import os
import sys
from collections.abc import Callable, Mapping
from importlib import import_module
from pathlib import Path
from typing import Any

from msgspec import Struct

from weaklink.apps.compose.containers.engine import engine_errors, make_labels
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_warning

BASE_IMAGE_VARIABLE = "WEAKLINK_BASE_IMAGE"
SYSTEM_PATHS = (
    *("/usr", "/bin", "/sbin", "/lib", "/lib64", "/nix"),
    *("/etc/alternatives", "/etc/ld.so.cache", "/etc/protocols"),
)
ImageBuilder = Callable[[str, Mapping[str, Any]], None]  # Takes a name and Compose's `build`.
_COPIED_PACKAGES = (
    "apps/checkpoints",
    "apps/compose",
    "apps/intercept",
    "harness/base",
    "harness/interfaces",
    "harness/drivers/live",
    "harness/history",
    "nemesis",
)
_COPIED_MODULES = ("apps/sweep/sqlite_files.py",)
_EMPTY_TAR = bytes(10240)
_BUILD_HINT = (
    "The engine needs this image because it cannot use this machine's programs. If it cannot "
    f"download them, set {BASE_IMAGE_VARIABLE} to an image with python3, msgspec, nft and iptables"
)


class HelperImage(Struct, frozen=True):
    """An image, and what its containers need.

    Attributes:
        python: The command that starts Python.
        mounted_paths: The paths that they need from this machine. None contains another.
    """

    name: str
    python: tuple[str, ...] = ("python3",)
    environment: tuple[str, ...] = ()
    mounted_paths: tuple[str, ...] = ()


def drop_nested_paths(paths: set[str]) -> list[str]:
    """Return the paths that are not inside another of them, in order."""
    return sorted(
        path for path in paths if not any(path.startswith(f"{other}/") for other in paths)
    )


def _locate_package(name: str) -> Path:
    return Path(import_module(name).__file__ or "").resolve().parent


def describe_empty_image(directory: Path) -> HelperImage:
    """Return the image with this machine's programs, for the project with this directory."""
    python = os.path.realpath(sys.executable)
    prefix = os.path.realpath(sys.base_prefix)
    packages = [_locate_package("weaklink"), _locate_package("msgspec")]
    # In a checkout, the top-level packages are symbolic links to directories elsewhere.
    linked = {(packages[0] / Path(name).parts[0]).resolve() for name in _COPIED_PACKAGES}
    paths = {*filter(os.path.exists, SYSTEM_PATHS), prefix, python, *map(str, (*packages, *linked))}
    environment = (
        "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        f"PYTHONPATH={packages[0].parent}:{packages[1].parent}",
        f"LD_LIBRARY_PATH={prefix}/lib",
    )
    name = f"localhost/{directory.name}-helper"
    return HelperImage(name, (python, "-S"), environment, tuple(drop_nested_paths(paths)))


def import_empty_image(api: Any, directory: Path) -> HelperImage:
    """Create the image of `describe_empty_image`, or raise InfrastructureError."""
    image = describe_empty_image(directory)
    changes = [f"LABEL {name}={value}" for name, value in make_labels(directory).items()]
    with engine_errors("create the helper image"):
        api.import_image_from_data(_EMPTY_TAR, image.name, changes=changes)
    return image


def read_build_context() -> dict[str, bytes]:
    """Return the Dockerfile and the modules that it copies, by their paths."""
    root = _locate_package("weaklink")
    modules = sorted(path for name in _COPIED_PACKAGES for path in (root / name).rglob("*.py"))
    modules += [root / name for name in _COPIED_MODULES]
    files = {f"weaklink/{path.relative_to(root)}": path.read_bytes() for path in modules}
    dockerfile = Path(__file__).with_name("Dockerfile").read_bytes()
    return {"Dockerfile": dockerfile, "weaklink/__init__.py": b"", **files}


def ensure_built_image(api: Any, context: Path, build: ImageBuilder) -> HelperImage:
    """Build the image in the new directory `context`, unless the engine has it.

    Raises:
        InfrastructureError: If the build fails.
    """
    from docker.errors import NotFound

    files = read_build_context()
    base = os.environ.get(BASE_IMAGE_VARIABLE, "")
    digest = hashlib.sha256(b"\0".join([base.encode(), *files.values()])).hexdigest()
    image = HelperImage(f"weaklink-helper:{digest[:16]}")
    with engine_errors("look for the helper image"):
        try:
            api.inspect_image(image.name)
        except NotFound:
            log_warning(f"building the image {image.name}, which later runs will reuse")
        else:
            return image
    for name, content in files.items():
        (context / name).parent.mkdir(parents=True, exist_ok=True)
        (context / name).write_bytes(content)
    try:
        build(image.name, {"context": str(context), "args": {"BASE_IMAGE": base} if base else {}})
    except InfrastructureError as error:
        raise error.with_context(hint=_BUILD_HINT) from None
    return image
