"""Decide whether known_hosts files vouch for a server's key, without I/O.

The format is that of sshd(8). Paramiko's own parser fails on markers, and has neither wildcards nor
certificates. The tests compare the decisions with those of `ssh`. They are stricter in three ways:
a revocation applies whichever hosts its line names, a certificate must name the host, and an entry
without a port applies only to port 22.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from contextlib import suppress
from enum import Enum, auto

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from msgspec import Struct

CERTIFICATE_SUFFIX = "-cert-v01@openssh.com"


class HostKeyStatus(Enum):
    """What the known_hosts files say about the key that a server presents."""

    TRUSTED = auto()
    UNKNOWN = auto()  # No line names the host. The user may choose to accept only this status.
    CHANGED = auto()
    UNCERTIFIED = auto()  # The host has an authority, but no valid certificate from it.
    REVOKED = auto()


class SshPublicKey(Struct, frozen=True):
    """A public key or certificate, such as `("ssh-ed25519", "AAAA...")`. It may be malformed."""

    key_type: str
    encoded: str

    def __str__(self) -> str:
        try:
            digest = hashlib.sha256(base64.b64decode(self.encoded)).digest()
        except ValueError:
            return "an unreadable key"
        return f"{self.key_type} SHA256:{base64.b64encode(digest).decode().rstrip('=')}"

    def load_certificate(self) -> serialization.SSHCertificate | None:
        """Return the parsed certificate, or None if this is not a well-formed certificate."""
        with suppress(ValueError, UnsupportedAlgorithm):
            loaded = serialization.load_ssh_public_identity(self._to_line())
            if isinstance(loaded, serialization.SSHCertificate):
                return loaded
        return None

    def without_certificate(self) -> SshPublicKey:
        """Return the certified key if this is a certificate, or else this key."""
        certificate = self.load_certificate()
        return self if certificate is None else _serialize(certificate.public_key())

    def _to_line(self) -> bytes:
        return f"{self.key_type} {self.encoded}".encode()


class KnownHostKeys(Struct, frozen=True):
    """The entries of known_hosts files that apply to one host."""

    keys: list[SshPublicKey]
    authorities: list[SshPublicKey]
    revoked: list[SshPublicKey]

    def classify(
        self, key: SshPublicKey, certificate: SshPublicKey | None, host: str, now: float
    ) -> HostKeyStatus:
        """Return the status of a server's key.

        Args:
            key: The key that signed the handshake.
            certificate: The certificate that the server sent with it, if any.
            host: The name that the certificate must have.
            now: The time in seconds since the epoch.
        """
        if key in self.revoked:
            return HostKeyStatus.REVOKED
        parsed = certificate.load_certificate() if certificate else None
        if parsed is not None:
            with suppress(ValueError, UnsupportedAlgorithm):  # The authority's key is malformed.
                authority = _serialize(parsed.signature_key())
                if authority in self.revoked:
                    return HostKeyStatus.REVOKED
                if authority in self.authorities and _certifies(parsed, key, host, now):
                    return HostKeyStatus.TRUSTED

        if key in self.keys:
            return HostKeyStatus.TRUSTED
        if self.keys:
            return HostKeyStatus.CHANGED
        if self.authorities:
            return HostKeyStatus.UNCERTIFIED
        return HostKeyStatus.UNKNOWN


def find_known_keys(text: str, name: str) -> KnownHostKeys:
    """Return the entries in the text of known_hosts for `name`, such as "n1" or "[n1]:2222".

    Malformed lines are skipped. A damaged key or one of an unknown type is kept, so that its host
    is never mistaken for an unknown one.
    """
    known = KnownHostKeys([], [], [])
    for line in text.split("\n"):
        fields = line.split()
        if not fields or fields[0].startswith("#"):
            continue
        marker = fields.pop(0) if fields[0].startswith("@") else ""
        if len(fields) < 3:
            continue

        hosts, key_type, encoded_key = fields[:3]
        key = SshPublicKey(key_type, encoded_key)
        if marker == "@revoked":
            known.revoked.append(key.without_certificate())
        elif marker == "@cert-authority" and _names_host(hosts, name):
            known.authorities.append(key)
        elif not marker and _names_host(hosts, name):
            known.keys.append(key)
    return known


def _names_host(field: str, name: str) -> bool:
    """Return whether a hashed name or a comma-separated list of patterns matches `name`."""
    if field.startswith("|1|"):
        try:
            salt, digest = map(base64.b64decode, field.removeprefix("|1|").split("|"))
        except ValueError:
            return False
        return hmac.digest(salt, name.encode(), "sha1") == digest
    patterns = field.lower().split(",")
    if any(_matches(pattern[1:], name) for pattern in patterns if pattern.startswith("!")):
        return False
    return any(_matches(pattern, name) for pattern in patterns)


def _matches(pattern: str, name: str) -> bool:
    expression = re.escape(pattern).replace(r"\*", ".*").replace(r"\?", ".")
    return re.fullmatch(expression, name) is not None


def _certifies(
    certificate: serialization.SSHCertificate, key: SshPublicKey, host: str, now: float
) -> bool:
    """Return whether a certificate is an intact, current statement that `host` has `key`."""
    try:
        certificate.verify_cert_signature()
    except InvalidSignature:
        return False
    principals = [name.decode(errors="replace") for name in certificate.valid_principals]
    return (
        certificate.type is serialization.SSHCertificateType.HOST
        and _serialize(certificate.public_key()) == key
        and certificate.valid_after <= now < certificate.valid_before
        and any(_matches(principal, host) for principal in principals)
        and not certificate.critical_options
        and not _is_signed_with_sha1(certificate)
    )


def _is_signed_with_sha1(certificate: serialization.SSHCertificate) -> bool:
    authority = certificate.signature_key()
    if not isinstance(authority, RSAPublicKey):
        return False
    # A certificate ends with the signature's algorithm, its 4-byte length, and its bytes.
    data = base64.b64decode(certificate.public_bytes().split()[1])
    signature_size = 4 + (authority.key_size + 7) // 8
    return not data[:-signature_size].endswith((b"rsa-sha2-256", b"rsa-sha2-512"))


def _serialize(key: serialization.SSHCertPublicKeyTypes) -> SshPublicKey:
    line = key.public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH)
    return SshPublicKey(*line.decode().split())
