"""Create the certificate authority of a run, and have the run's nodes trust it.

The authority's key exists only in the controller's memory, and in a sweep's checkpoints. Nodes find
its certificate through their environment, so no trust store is changed.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Mapping
from pathlib import Path

from weaklink.apps.services.stubs.calls import CA_FILE
from weaklink.apps.services.stubs.options import CERTIFIABLE_HOST
from weaklink.harness.base.errors import UserError

TRUST_DIRECTORY = "trusted.certs"  # Has the certificate of a run's authority, and no key.
JAVA_TRUST_STORE = "ca.p12"
CA_FILE_VARIABLES = (
    "SSL_CERT_FILE",  # OpenSSL, Go and httpx.
    "REQUESTS_CA_BUNDLE",
    "CURL_CA_BUNDLE",
    "NODE_EXTRA_CA_CERTS",
    "AWS_CA_BUNDLE",
    "HTTPLIB2_CA_CERTS",
)


class RunAuthority:
    """A new certificate authority, or the one with the given `key_pair`.

    Raises:
        UserError: If a simulated clock shows a time at which its certificate is not valid yet.
    """

    def __init__(self, key_pair: tuple[bytes, bytes] | None = None) -> None:
        import trustme  # Slow to import.
        from cryptography import x509

        if key_pair:
            self._authority = trustme.CA.from_pem(*key_pair)
        else:
            self._authority = trustme.CA(path_length=0, organization_name="Weaklink")
        self._certificate = x509.load_pem_x509_certificate(self._authority.cert_pem.bytes())
        if time.time() < (start := self._certificate.not_valid_before_utc).timestamp():
            raise UserError(f"with TLS, `start_time` must be in {start.year} or later")

    @property
    def pem(self) -> bytes:
        """The authority's certificate."""
        return self._authority.cert_pem.bytes()

    @property
    def key_pair(self) -> tuple[bytes, bytes]:
        """The authority's certificate and private key."""
        return self.pem, self._authority.private_key_pem.bytes()

    def issue(self, hosts: Iterable[str]) -> bytes:
        """Return a private key and a certificate for host names and addresses, in PEM format."""
        import trustme

        names = sorted({host for host in hosts if re.fullmatch(CERTIFIABLE_HOST, host)})
        # ECDSA signatures vary in length, which would make simulated runs differ.
        issued = self._authority.issue_cert(*names, key_type=trustme.KeyType.RSA)
        return issued.private_key_and_cert_chain_pem.bytes()

    def export(self, directory: Path) -> None:
        """Write the authority's certificate to a directory, for any user to read."""
        from cryptography.hazmat.primitives.serialization import NoEncryption, pkcs12

        entry = pkcs12.PKCS12Certificate(self._certificate, b"weaklink")
        files = {
            CA_FILE: self.pem,
            JAVA_TRUST_STORE: pkcs12.serialize_java_truststore([entry], NoEncryption()),
        }
        directory.mkdir(parents=True, exist_ok=True)
        directory.chmod(0o755)
        for name, content in files.items():
            (directory / name).write_bytes(content)
            (directory / name).chmod(0o644)


def add_trust_variables(environment: Mapping[str, str], directory: str) -> dict[str, str]:
    """Return an environment that trusts the authority that was exported to `directory`.

    The settings in `environment` take precedence.
    """
    store = f'-Djavax.net.ssl.trustStore="{directory}/{JAVA_TRUST_STORE}"'
    return {
        **dict.fromkeys(CA_FILE_VARIABLES, f"{directory}/{CA_FILE}"),
        **environment,
        "JAVA_TOOL_OPTIONS": f"{store} {environment.get('JAVA_TOOL_OPTIONS') or ''}".strip(),
    }
