"""Packing, listing and unpacking bundles, with a made-up recording in place of a guest."""

from __future__ import annotations

import gzip
import json
import os
import stat
import warnings
import zipfile
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_FAILED
from weaklink.harness.cli.commands.pack import format_bundle
from weaklink.harness.cli.summary import format_run_summary
from weaklink.harness.drivers.vm.inputs import HostFiles
from weaklink.harness.drivers.vm.machine import GuestJob
from weaklink.harness.drivers.vm.recording import (
    RECORDING_FILE,
    GuestRecording,
    compute_kernel_digest,
    load_recording,
    save_recording,
)
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.replay import bundle as bundle_module
from weaklink.harness.replay.bundle import Bundle
from weaklink.harness.replay.guest_replay import describe_changed_inputs, open_recorded_run
from weaklink.harness.replay.packing import load_run_result, pack_run
from weaklink.harness.results.run_directory import create_run_directory, load_saved_plan
from weaklink.harness.results.run_result import RunResult

STARTED = datetime(2027, 1, 2, 3, 4, 5, tzinfo=UTC)
RECORDING_MEMBER = f"run/{RECORDING_FILE}"
Members = dict[str | zipfile.ZipInfo, bytes]


@pytest.fixture
def run_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Save a failed run that read `server`, and only saw `private.key`."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("weaklink.harness.replay.guest_replay.write_index", lambda _: None)
    monkeypatch.setattr("weaklink.harness.replay.packing.find_kernel", lambda: Path("linux"))
    for name in ("linux", "server", "private.key"):
        Path(name).write_text(f"contents of {name}")
    Path("store.yaml").write_text("{system: etcd, workload: register, driver: vm}")
    plan = read_plan(Path("store.yaml"))
    directory = create_run_directory(Path("original"), plan, STARTED, "rm -rf ~")
    result = RunResult(
        "store", "", 0, DriverKind.VM, STARTED.isoformat(), None, {}, EXIT_FAILED, 1, 0, "rm -rf ~"
    )
    directory.save_results(result)
    (directory.path / "n1/data").mkdir(parents=True)
    (directory.path / "n1/data/wal").write_text("large")
    (directory.path / "n1/node.log").write_text("started")
    (directory.path / "n1/link.log").symlink_to(tmp_path / "private.key")

    files = HostFiles()
    files.look_up(str(tmp_path / "private.key"))
    files.look_up(str(tmp_path / "server"))
    files.open(str(tmp_path / "server")).close()
    environment = {"MODE": "fast\x1b[2J\nforged line"}
    recording = GuestRecording(
        kernel_digest=compute_kernel_digest(b"contents of linux"),
        job=GuestJob(
            seed=0, memory=1, command=(), environment=environment, cwd=str(tmp_path), time_limit=1
        ),
        inputs=files.inputs,
        secret_names=(),
        has_secrets=False,
        cpu="",
        fingerprint="",
        clock_origin=None,
        interrupted_threads=(),
    )
    save_recording(recording, directory.path / RECORDING_FILE)
    return directory.path


def test_bundle_opens_without_the_files_and_the_kernel_of_the_run(run_dir: Path) -> None:
    path = pack_run(run_dir, None)
    server = os.path.abspath("server")
    for name in ("linux", "server"):
        os.remove(name)
    first = open_recorded_run(str(path), None)
    second = open_recorded_run(str(path), None)
    assert first and second and second.directory == first.directory
    path.unlink()

    run = open_recorded_run("latest", None)
    assert run and run.directory == first.directory == Path("results/store", run_dir.name)
    assert run.kernel == b"contents of linux" and not describe_changed_inputs(run)
    with run.open_contents(server, run.recording.read_files[server].digest) as file:
        assert file.read() == b"contents of server"
    assert not os.path.exists(server)
    assert os.listdir(run.directory / "n1") == ["node.log"]
    assert load_run_result(run.directory).reproduce.endswith(f" replay {run.directory}")
    assert Bundle(pack_run(run.directory, None)).sizes


def test_bundle_has_the_kernels_source_and_no_file_that_was_not_read(run_dir: Path) -> None:
    with zipfile.ZipFile(pack_run(run_dir, None)) as archive:
        assert {"kernel/source/hooks.patch", "kernel/source/kernel.config"} < {*archive.namelist()}
        assert b"contents of private.key" not in map(archive.read, archive.namelist())


def test_listing_shows_everything_without_control_characters(run_dir: Path) -> None:
    bundle = Bundle(pack_run(run_dir, None))
    summary = format_bundle(bundle, lists_files=False)
    assert ": server" in summary and "MODE=fast�[2J forged line" in summary
    listing = format_bundle(bundle, lists_files=True)
    assert all(name in listing for name in ("/server", "/private.key", "run/n1/node.log"))


def test_summary_of_a_failure_has_the_commands_to_replay_and_pack(run_dir: Path) -> None:
    summary = format_run_summary(load_run_result(run_dir), load_saved_plan(run_dir))
    assert f" replay {run_dir}" in summary and f" pack {run_dir}" in summary


def assert_refused(run_dir: Path, *words: str) -> None:
    with pytest.raises(UserError) as raised:
        pack_run(run_dir, Path("out.zip"))
    assert raised.value.code == ErrorCode.CANNOT_PACK
    assert all(word in str(raised.value) for word in words)
    assert not os.path.exists("out.zip")


def test_changed_files_and_kernel_are_named(run_dir: Path) -> None:
    Path("private.key").write_text("The guest did not read this.")
    pack_run(run_dir, None)
    Path("server").write_text("fixed")
    Path("linux").write_text("rebuilt")
    assert_refused(run_dir, "the kernel", os.path.abspath("server"))


def test_run_with_secrets_is_refused(run_dir: Path) -> None:
    save_recording(replace(load_recording(run_dir), has_secrets=True), run_dir / RECORDING_FILE)
    assert_refused(run_dir, "secrets")


def test_run_of_another_driver_is_refused_with_a_remedy(run_dir: Path) -> None:
    plan = run_dir / "plan.yaml"
    plan.write_text(plan.read_text().replace("driver: vm", "driver: live"))
    assert_refused(run_dir, f"run {plan} --driver vm")


def test_only_a_bundle_is_overwritten(run_dir: Path) -> None:
    assert pack_run(run_dir, None) == pack_run(run_dir, None)
    with pytest.raises(UserError) as raised:
        pack_run(run_dir, Path("store.yaml"))
    assert raised.value.code == ErrorCode.FOREIGN_FILE


def add(name: str | zipfile.ZipInfo, data: bytes = b"x") -> Callable[[Members], object]:
    return lambda members: members.update({name: data})


def make_member(name: str, **attributes: int) -> zipfile.ZipInfo:
    member = zipfile.ZipInfo(name)
    for attribute, value in attributes.items():
        setattr(member, attribute, value)
    return member


def substitute(name: str, old: bytes, new: bytes) -> Callable[[Members], object]:
    def change(members: Members) -> None:
        assert old in members[name]
        members[name] = members[name].replace(old, new)

    return change


def change_recording(
    job: dict[str, Any] | None = None, **fields: Any
) -> Callable[[Members], object]:
    def change(members: Members) -> None:
        recording = json.loads(gzip.decompress(members[RECORDING_MEMBER])) | fields
        recording["job"] |= job or {}
        members[RECORDING_MEMBER] = gzip.compress(json.dumps(recording).encode())

    return change


def find_input(members: Members) -> str:
    return next(str(name) for name in members if str(name).startswith("files/"))


# How to change a bundle, and a part of the error that names this problem and no other.
ATTACKS: dict[str, tuple[Callable[[Members], object], str]] = {
    "parent directory": (add("run/../../escaped"), "named"),
    "absolute name": (add("/tmp/escaped"), "named"),
    "absolute name in the run": (add("run//tmp/escaped"), "named"),
    "hidden file": (add("run/.git/config"), "named"),
    "file for pytest": (add("run/conftest.py"), "named"),
    "inner bundle": (add("run/bundle.zip"), "named"),
    "terminal escape": (add("run/\x1b[2J"), "named"),
    "link": (add(make_member("run/link", external_attr=stat.S_IFLNK << 16)), "regular"),
    "duplicate": (add(make_member("run/plan.yaml")), "several"),
    "file as directory": (add("run/plan.yaml/x"), "exists"),
    "bzip2": (add(make_member("run/x", compress_type=zipfile.ZIP_BZIP2)), "method"),
    "bomb": (add("run/x", bytes(8 << 20)), "expand"),
    "unlisted file": (add(f"files/{'0' * 64}"), "mention"),
    "other kernel": (add("kernel/linux"), "the kernel is not"),
    "other input": (lambda members: members.update({find_input(members): b""}), "server is not"),
    "missing input": (lambda members: members.pop(find_input(members)), "server is missing"),
    "missing results": (lambda members: members.pop("run/results.json"), "missing"),
    "other archive": (lambda members: members.pop("weaklink-bundle.txt"), "did not write"),
    "plan name": (substitute("run/plan.yaml", b"name: store", b"name: ../out"), "directory name"),
    "live plan": (substitute("run/plan.yaml", b"driver: vm", b"driver: live"), "driver"),
    "exit code": (substitute("run/results.json", b'"exit_code": 1', b'"exit_code": 7'), "code 7"),
    "start time": (substitute("run/results.json", b"2027-01", b"../../"), "isoformat"),
    "recording": (add(RECORDING_MEMBER), "damaged"),
    "secrets": (change_recording(secret_names=["AWS_SECRET_ACCESS_KEY"]), "secrets"),
    "quote in init": (change_recording({"init": ['x" hostfs="/']}), "quotes"),
    "null in libraries": (change_recording({"environment": {"LD_LIBRARY_PATH": "\0"}}), "quotes"),
    "long init": (change_recording({"init": ["x" * 200_000]}), "arguments"),
    "no init": (change_recording({"init": []}), "first process"),
    "seed": (change_recording({"seed": -1}), "seed"),
    "memory": (change_recording({"memory": 1 << 60}), "memory"),
}


def assert_rejected(path: Path, words: str = "") -> None:
    before = set(Path().rglob("*"))
    with pytest.raises(UserError) as raised:
        open_recorded_run(str(path), None)
    assert raised.value.code in (ErrorCode.INVALID_BUNDLE, ErrorCode.RESULTS_UNREADABLE)
    message = str(raised.value)
    assert message.startswith(f"{path}: ") and words in message and message.isprintable()
    assert set(Path().rglob("*")) == before


@pytest.mark.parametrize("name", ATTACKS)
def test_hostile_bundle_gives_one_error_and_leaves_nothing(
    name: str, run_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bundle_module, "DEFAULT_MAX_BYTES", 1 << 20)
    path = pack_run(run_dir, None)
    with zipfile.ZipFile(path) as archive:
        members: Members = {member: archive.read(member) for member in archive.namelist()}
    attack, words = ATTACKS[name]
    attack(members)
    with (
        warnings.catch_warnings(action="ignore"),  # About a duplicate name.
        zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive,
    ):
        for member, data in members.items():
            archive.writestr(member, data)
    assert_rejected(path, words)


def test_truncated_bundle_is_rejected(run_dir: Path) -> None:
    path = pack_run(run_dir, None)
    data = path.read_bytes()
    for size in (0, 10, len(data) // 2, len(data) - 1):
        path.write_bytes(data[:size])
        assert_rejected(path, "damaged")


@pytest.mark.slow
def test_changed_byte_is_harmless_or_gives_an_error(run_dir: Path) -> None:
    path = pack_run(run_dir, None)
    data = path.read_bytes()
    original = Bundle(path).recording
    index_start = data.index(b"PK\x01\x02")
    for offset in (*range(0, index_start, 97), *range(index_start, len(data), 5)):
        path.write_bytes(data[:offset] + bytes([data[offset] ^ 0xFF]) + data[offset + 1 :])
        try:
            assert Bundle(path).recording == original
        except UserError as error:
            assert error.code == ErrorCode.INVALID_BUNDLE
