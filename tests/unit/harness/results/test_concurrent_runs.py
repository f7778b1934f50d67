"""Parallel runs create and delete the same directories and links while others inspect them."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.results.file_ownership import check_run_link
from weaklink.harness.results.run_directory import create_unique_directory, format_directory_name

STARTED = datetime(2024, 2, 29, tzinfo=UTC)
SCHEDULES = list(product((False, True), repeat=5))


@contextmanager
def racing(path: Path, schedule: tuple[bool, ...], *, is_link: bool = False) -> Iterator[None]:
    """Create or remove `path` before each system call on it or below it, as `schedule` says."""
    states = list(schedule)
    mkdir = os.mkdir

    def set_existence(exists: bool) -> None:
        if not exists:
            (os.unlink if is_link else os.rmdir)(path)
        elif is_link:
            os.symlink(format_directory_name(STARTED), path)
        else:
            mkdir(path)

    def intercept(call: Callable[..., Any]) -> Callable[..., Any]:
        def intercepted(target: Any, *args: Any, **kwargs: Any) -> Any:
            if states and str(target).startswith(str(path)):
                with suppress(OSError):
                    set_existence(states.pop())
            return call(target, *args, **kwargs)

        return intercepted

    with pytest.MonkeyPatch.context() as patch:
        for name in ("stat", "lstat", "readlink", "mkdir"):
            patch.setattr(os, name, intercept(getattr(os, name)))
        yield


def test_directory_that_another_run_removes_is_not_refused(tmp_path: Path) -> None:
    for schedule in SCHEDULES:
        with racing(tmp_path / "plan", schedule):
            ensure_inside(tmp_path, tmp_path / "plan")


def test_link_that_another_run_removes_is_not_foreign(tmp_path: Path) -> None:
    for schedule in SCHEDULES:
        with racing(tmp_path / "latest", schedule, is_link=True):
            check_run_link(tmp_path / "latest")


def test_run_directory_is_created_although_another_run_removes_its_parent(tmp_path: Path) -> None:
    for schedule in SCHEDULES:
        with racing(tmp_path / "plan", schedule):
            path = create_unique_directory(tmp_path / "plan", STARTED)
        assert path.is_dir()
        path.rmdir()


def test_dangling_link_as_the_parent_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "plan").symlink_to("missing")
    with pytest.raises(FileNotFoundError):
        create_unique_directory(tmp_path / "plan", STARTED)
