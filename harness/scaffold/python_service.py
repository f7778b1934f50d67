"""Work out how a Compose service would run as a Python program outside its container."""

from __future__ import annotations

import json
import posixpath
import re
import shlex
from contextlib import suppress
from copy import deepcopy
from pathlib import Path

from msgspec import Struct

from weaklink.systems.compose.loader import (
    ComposeModel,
    ServiceConfig,
    get_environment,
    unescape,
)

_PYTHON_PROGRAM = re.compile(
    r"(?<![\w.-])(python[\d.]*|uvicorn|gunicorn|hypercorn|daphne|flask|fastapi"
    r"|celery|flower|rq|dramatiq|huey_consumer|alembic|django-admin|\w+\.py)(?![\w./-])"
)
_PYTHON_IMAGE = re.compile(r"(^|/)python(:|$)")
# These describe the image's file system, and Weaklink sets them.
_IMAGE_VARIABLES = ("PATH", "HOME", "VIRTUAL_ENV", "PYTHONHOME", "PYTHONUNBUFFERED")


class PythonService(Struct, frozen=True):
    """A service's program, as its Compose file and its Dockerfile describe it.

    Attributes:
        command: The program and its arguments. It is empty if neither file has them.
        directory: The directory of this machine that stands for the working directory.
        environment: The variables of the image and of the service.
        skipped_entrypoint: The script that would have started `command`, or "".
        dockerfile: The text of the Dockerfile, or "".
    """

    command: list[str]
    directory: Path
    environment: dict[str, str]
    skipped_entrypoint: str
    dockerfile: str


class _BuildStage(Struct):
    """A stage of a Dockerfile. `copies` maps paths in the image to their sources."""

    base: str = ""
    workdir: str = "/"
    entrypoint: list[str] = []
    command: list[str] = []
    environment: dict[str, str] = {}
    copies: dict[str, Path] = {}


def find_python_service(service: ServiceConfig, model: ComposeModel) -> PythonService | None:
    """Return a service's program, or None if it is not Python or its code is not in the project."""
    build = service.get("build") or _find_shared_build(service.get("image", ""), model)
    context, text = Path(unescape(build.get("context", ""))), build.get("dockerfile_inline", "")
    if build and not text:
        with suppress(OSError):
            text = (context / build.get("dockerfile", "Dockerfile")).read_text(errors="replace")
    stage = _parse_dockerfile(text, context, build.get("target", ""))
    entrypoint, command = stage.entrypoint, stage.command
    if service.get("entrypoint") is not None:
        entrypoint, command = [*map(unescape, service["entrypoint"])], []
    command = [*map(unescape, service.get("command") or ())] or command
    is_script = command and len(entrypoint) == 1 and re.search(r"entrypoint|\.sh$", entrypoint[0])
    command = command if is_script else [*entrypoint, *command]
    has_python_image = _PYTHON_IMAGE.search(stage.base or service.get("image", ""))
    mounts = {
        it["target"]: Path(unescape(it["source"]))
        for it in service.get("volumes", ())
        if it["type"] == "bind"
    }
    workdir = posixpath.normpath(service.get("working_dir") or stage.workdir)
    directory = _find_directory(workdir, stage.copies | mounts) or (context if build else None)
    is_python = has_python_image or _PYTHON_PROGRAM.search(" ".join(command))
    if not (is_python and directory and directory.is_dir()):
        return None
    environment = {
        name: re.sub(rf"(?<![^:]){re.escape(workdir)}(?=/|:|$)", ".", value)
        if workdir != "/" and "://" not in value
        else value
        for name, value in (stage.environment | get_environment(service)).items()
        if name not in _IMAGE_VARIABLES
    }
    return PythonService(command, directory, environment, entrypoint[0] if is_script else "", text)


def _find_shared_build(image: str, model: ComposeModel) -> ServiceConfig:
    """Return the `build` section of another service that builds `image`, or an empty one."""
    builds = (
        service["build"]
        for name, service in model.services.items()
        if "build" in service and image == service.get("image", f"{model.name}-{name}")
    )
    return next(builds, {})


def _find_directory(path: str, sources: dict[str, Path]) -> Path | None:
    """Return the directory of this machine that is copied to `path`, or mounted there."""
    for target, source in reversed(sources.items()):
        relative = posixpath.relpath(path, target)
        if not relative.startswith("..") and (source / relative).is_dir():
            return source / relative
    return None


def _parse_dockerfile(text: str, context: Path, target: str) -> _BuildStage:
    """Return the stage named `target`, or else the last one. Variables are not expanded."""
    stages, stage = dict[str, _BuildStage](), _BuildStage()
    text = re.sub(r"\\[ \t]*\n", " ", re.sub(r"(?m)^\s*#.*\n", "", text))
    for keyword, rest in re.findall(r"(?m)^[ \t]*([A-Za-z]+)[ \t]+(\S.*)", text):
        with suppress(ValueError, IndexError):  # The line may be part of a here-document.
            is_list = rest.startswith('["') or re.match(r'\[\s+"', rest)
            words = json.loads(rest) if is_list else shlex.split(rest)
            operands = [word for word in words if not word.startswith("--")]
            shell_command = ["sh", "-c", rest] if re.search(r"[$&;|<>]", rest) else words
            match keyword.upper():
                case "FROM" if len(operands) == 1 or operands[1].upper() == "AS":
                    stage = deepcopy(stages.get(operands[0], _BuildStage(operands[0])))
                    stages[operands[2] if operands[2:] else ""] = stage
                case "WORKDIR":
                    stage.workdir = posixpath.join(stage.workdir, words[0])
                case "CMD":
                    stage.command = words if is_list else shell_command
                case "ENTRYPOINT":
                    stage.entrypoint = words if is_list else shell_command
                case "ENV":
                    pairs = words if "=" in words[0] else [f"{words[0]}={' '.join(words[1:])}"]
                    stage.environment |= dict(it.split("=", 1) for it in pairs if "$" not in it)
                case "COPY" | "ADD" if "--from" not in rest:
                    if (source := context / operands[0].lstrip("/")).is_dir():
                        stage.copies[posixpath.join(stage.workdir, operands[-1])] = source
    return stages[target] if target and target in stages else stage
