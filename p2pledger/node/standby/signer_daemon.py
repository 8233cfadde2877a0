"""The remote signer's process: it holds a validator's key and signs for one copy of the node at a time (P25)."""

import signal
from collections.abc import Iterator
from contextlib import closing, contextmanager

import structlog
import trio

from p2pledger import __version__
from p2pledger.home.files import check_data_folder
from p2pledger.home.home import Home
from p2pledger.home.home_lock import SECOND_DAEMON, exclusive_lock
from p2pledger.node.signer.journal_store import SignerStore
from p2pledger.node.signer.port import SignerPort
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.systemd import run_watchdog, tell

log = structlog.get_logger()


@contextmanager
def opened_signer_store(home: Home, accept_resign_risk: bool) -> Iterator[SignerStore]:
    """Open the signer's vote journal under the home's lock. Raises ConfigError or UnusableStore."""
    with exclusive_lock(home.layout.lock, SECOND_DAEMON):
        check_data_folder(home.data)
        path, floor, chain = home.data / "register", home.layout.sign_floor, home.founding.chain
        with closing(SignerStore(path, floor, chain, home.validator, accept_resign_risk)) as register:
            yield register


async def serve_signer(home: Home, register: SignerStore) -> None:
    """Serve signing requests until SIGTERM or SIGINT. Raises ConfigError or StoreError."""
    listen = home.config.signer_listen
    if listen is None:
        raise ConfigError(
            "signer.listen is not set; set it in config.toml to the address at which the node's copies reach the signer"
        )
    port = SignerPort(home.keys.node, home.card.certificate, home.keys.consensus, register)
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async with trio.open_nursery() as nursery:
            try:
                bound = await nursery.start(port.server.serve, listen.host, listen.port)
            except OSError as error:
                raise ConfigError(
                    f"signer.listen = {home.config.signer.listen!r} cannot be listened on: {error.strerror or error}"
                ) from error
            log.info("signer_started", version=__version__, port=bound, height=register.notary.facts.tip)
            nursery.start_soon(run_watchdog)
            async for number in signals:
                log.info("signer_stopping", signal=int(number))
                tell("STOPPING=1")
                nursery.cancel_scope.cancel()
                return
