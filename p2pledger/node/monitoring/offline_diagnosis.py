"""Find out why a node does not answer, by inspecting its machine, without changing anything or sending signals."""

import socket
from pathlib import Path

from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.home.home_lock import holder_of
from p2pledger.node.fork_evidence import HaltedOnFork
from p2pledger.node.home.damage import GLANCE_S, require_sound_stores
from p2pledger.node.home.stores import check_stores
from p2pledger.primitives.errors import ConfigError, StoreError


def diagnose_offline(home: Home, failure: str) -> tuple[str, str]:
    """Return (what is wrong, what to do) for a node that does not answer. `failure` is the error from asking it."""
    process = holder_of(home.layout.lock)
    if process is not None and _is_stopped(process):
        return f"its process {process} was stopped by a signal", f"resume it with 'kill -CONT {process}'"
    try:
        if process is None:
            require_sound_stores(home, GLANCE_S)
        check_stores(home)
        if process is None:
            _check_ports(home)
    except HaltedOnFork as fork:
        return f"its node has halted: {fork.problem}", fork.remedy
    except (ConfigError, StoreError) as error:
        verb = "cannot start" if process is None else "cannot continue"
        return f"its node {verb}: {error}", "repair that, then run 'p2pledger start'"
    if process is not None:
        return (
            f"its node runs as process {process}, but does not answer: {failure}",
            f"read the end of its log; 'kill -USR1 {process}' makes it log its tasks and queues. Restart it if it "
            "hangs",
        )
    return "its node is not running, although its home passes all checks", "run 'p2pledger start'"


def _is_stopped(process: int) -> bool:
    try:
        return Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[0] in "Tt"
    except OSError, IndexError:
        return False


def _check_ports(home: Home) -> None:
    """Raise ConfigError if the node could not listen on one of its addresses now."""
    config = home.config
    addresses = {
        "p2p.listen": config.p2p_listen,
        "client.listen": config.client_listen,
        "ops.listen": config.ops_listen,
    }
    for what, address in addresses.items():
        if address.port:
            _check_free(what, address)


def _check_free(what: str, address: Address) -> None:
    try:
        family, kind, _, _, place = socket.getaddrinfo(
            address.host, address.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )[0]
        with socket.socket(family, kind) as trial:
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            trial.bind(place)
            trial.listen(1)
    except OSError as error:
        raise ConfigError(f"{what} = {str(address)!r} cannot be listened on: {error.strerror or error}") from error
