"""The TLS settings of stubs, and of relays that decrypt connections."""

import ssl
import tempfile


def create_server_context(key_and_certificate: bytes) -> ssl.SSLContext:
    """Return the context of a server, given its private key and certificate in PEM format."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_alpn_protocols(["http/1.1"])
    context.options |= ssl.OP_NO_TICKET  # Tickets expire in real time, even in a simulation.
    context.num_tickets = 0
    with tempfile.NamedTemporaryFile(buffering=0) as file:  # `ssl` reads keys only from files.
        file.write(key_and_certificate)
        context.load_cert_chain(file.name)
    return context
