"""Which names count as outside a project, and which files count as CA bundles."""

from __future__ import annotations

import io
import socket
import tarfile

import pytest

from weaklink.apps.compose.containers.ca_bundles import CaBundle, _pack, is_ca_bundle
from weaklink.apps.compose.containers.helper_main import NameServer
from weaklink.apps.intercept.certificates import RunAuthority


def encode_query(name: str) -> bytes:
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    return bytes(12) + labels + b"\0\0\x01\0\x01"


@pytest.mark.parametrize("name", ["db", "API.pay.example", "db.dns.podman", "1.in-addr.arpa"])
def test_engine_resolves_the_names_that_it_may_know(name: str) -> None:
    assert NameServer(["api.pay.example"], ["dns.podman"]).answer(encode_query(name)) is None


def test_address_identifies_the_outside_name() -> None:
    server = NameServer([], [])
    names = ["a.example", "b.example", "a.example"]
    responses = [server.answer(encode_query(name)) or b"" for name in names]
    assert [server.names[socket.inet_ntoa(response[-4:])] for response in responses] == names


def test_short_name_is_outside_unless_the_engine_resolves_it() -> None:
    server = NameServer(["db"], ["corp"])
    for name in ("db.corp", "billing.corp", "billing", "peer.corp", "peer"):
        server.answer(query := encode_query(name))
        server.note_response(query[:7] + bytes([name == "peer"]) + query[8:])
    assert server.count_failures() == {"billing": 2}


def test_truncated_query_is_left_to_the_engine() -> None:
    query = encode_query("a.example")
    assert not any(NameServer([], []).answer(query[:end]) for end in range(len(query)))


@pytest.mark.slow
def test_chains_keys_and_source_code_are_not_bundles() -> None:
    authority = RunAuthority()
    roots = authority.pem + RunAuthority().pem
    issued = authority.issue(["a.example"])
    assert is_ca_bundle(b"# Roots\n" + roots)
    assert not is_ca_bundle(issued[issued.index(b"-----BEGIN CERT") :] + authority.pem)
    assert not is_ca_bundle(issued + roots)
    assert not is_ca_bundle(b"const roots = `" + roots + b"`")


def test_archive_of_bundles_has_no_padding_after_its_end() -> None:
    packed = _pack([CaBundle(tarfile.TarInfo("roots.pem"), b"old")], b"new")
    assert len(packed) == 4 * tarfile.BLOCKSIZE  # A header, the content, and two empty blocks.
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        bundle = archive.extractfile("roots.pem")
        assert bundle and bundle.read() == b"old\nnew"
