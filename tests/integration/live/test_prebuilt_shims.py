"""A shim that was built at installation is used only where it is current and can be loaded."""

from __future__ import annotations

import ctypes
import os
import shutil
import subprocess
from pathlib import Path

import pytest

import weaklink
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.native import c_sources, native_build
from weaklink.harness.drivers.live.platforms import capability_probe

pytestmark = pytest.mark.skipif(not c_sources.glibc_version(), reason="needs Linux with glibc")
needs_cc = pytest.mark.skipif(
    not shutil.which("cc"), reason="needs a C compiler: apt-get install gcc"
)


@pytest.fixture
def source(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a C file with a shim that was prebuilt with glibc 2.9, at a path with a space."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    source = tmp_path / "site packages" / "shim.c"
    source.parent.mkdir()
    source.write_text("int answer(void) { return 1; }")
    c_sources.prebuilt_shim_path(source, "2.9").write_text("prebuilt")
    return source


@pytest.fixture
def no_compiler(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(capability_probe, "search_path", lambda: os.devnull)


@pytest.mark.usefixtures("no_compiler")
def test_prebuilt_shim_needs_no_compiler(source: Path) -> None:
    binary = native_build.ensure_built(source, shared=True)
    assert binary.read_text() == "prebuilt"
    assert " " not in str(binary), "LD_PRELOAD would split the path"


def test_reinstalled_shim_replaces_the_cached_one(source: Path) -> None:
    before = native_build.ensure_built(source, shared=True)
    c_sources.prebuilt_shim_path(source, "2.9").write_text("reinstalled")
    after = native_build.ensure_built(source, shared=True)
    assert after.read_text() == "reinstalled"
    assert after != before, "fork servers and initial data are keyed by the path"


def test_damaged_copy_is_replaced(source: Path) -> None:
    native_build.ensure_built(source, shared=True).write_text("")
    assert native_build.ensure_built(source, shared=True).read_text() == "prebuilt"


@needs_cc
def test_prebuilt_shim_is_preferred_to_one_compiled_earlier(source: Path) -> None:
    source.write_text("int answer(void) { return 2; }")
    native_build.ensure_built(source, shared=True)
    c_sources.prebuilt_shim_path(source, "2.9").write_text("installed")
    assert native_build.ensure_built(source, shared=True).read_text() == "installed"


@needs_cc
def test_binary_is_compiled_again_only_after_a_library_update(
    source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    header = source.with_name("library.h")
    index = source.with_name("ld.so.cache")
    monkeypatch.setattr(native_build, "LIBRARY_INDEX", index)
    index.touch()
    source.write_text('#include "library.h"\nint main(void) { return VERSION; }')
    header.write_text("#define VERSION 1")
    native_build.ensure_built(source)
    header.write_text("#define VERSION 2")
    assert subprocess.call([native_build.ensure_built(source)]) == 1
    os.utime(index, (1, 1))
    assert subprocess.call([native_build.ensure_built(source)]) == 2


@needs_cc
def test_edited_shim_is_compiled_again(source: Path) -> None:
    native_build.ensure_built(source, shared=True)
    source.write_text("int answer(void) { return 2; }")
    assert ctypes.CDLL(str(native_build.ensure_built(source, shared=True))).answer() == 2


@pytest.mark.parametrize("glibc", ["2.8", None])
def test_shim_is_ignored_with_older_or_other_libc(
    glibc: str | None, source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(c_sources, "glibc_version", lambda: glibc)
    assert c_sources.find_prebuilt_shim(source) is None


def test_shim_is_ignored_on_another_architecture(source: Path) -> None:
    shim = c_sources.prebuilt_shim_path(source, "2.9")
    shim.rename(shim.with_name(shim.name.replace(os.uname().machine, "vax")))
    assert c_sources.find_prebuilt_shim(source) is None


@pytest.mark.usefixtures("no_compiler")
def test_doctor_reports_shims_only_while_they_are_usable(
    source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(c_sources, "SHIM_SOURCES", [source])
    assert capability_probe.PROBES["shims"]()[0]
    source.write_text("int answer(void) { return 2; }")
    assert not capability_probe.PROBES["shims"]()[0]
    with pytest.raises(InfrastructureError, match="needs a C compiler"):
        native_build.ensure_built(source, shared=True)


def test_every_shim_is_prebuilt() -> None:
    sources = set(Path(weaklink.__file__).parent.glob("*/**/native/*.c")) - set(
        c_sources.SHIM_SOURCES
    )
    assert {path.name for path in sources} == {"fuse_fs.c"}
