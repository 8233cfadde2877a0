"""Reserve a port for a server whose address must be known before it starts."""

import secrets
import socket


def reserve(port: int) -> bool:
    """Keep a loopback port for about a minute, and return whether it was free.

    A closed connection leaves the port in TIME_WAIT. A server can still listen there, because servers set
    SO_REUSEADDR, but no process can reserve the port again.
    """
    with socket.socket() as listener:
        try:
            listener.bind(("127.0.0.1", port))
            listener.listen(1)
        except OSError:
            return False
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # The accepted socket inherits it.
        with socket.create_connection(("127.0.0.1", port)) as client:
            listener.accept()[0].close()  # The end that closes first is the one that waits.
            client.recv(1)
    return True


def reserve_any() -> int:
    """Reserve an unused port below the ephemeral range, where no outgoing connection takes it in the meantime."""
    while not reserve(port := 20_000 + secrets.randbelow(12_000)):
        pass
    return port
