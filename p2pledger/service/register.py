"""Record in a folder which services were started from it, so that `doctor` can try them and miss them.

The settings cannot tell it that for a service that was given its address as an option.
"""

import signal
import socket
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
import structlog

from p2pledger.home.config import Address
from p2pledger.home.files import replace_file
from p2pledger.home.paths import glob
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.service.runner import Serve, Service

PATTERN = "service-*.json"
_log = structlog.get_logger()


class Listing(msgspec.Struct, frozen=True):
    """Where one service can be reached."""

    kind: str
    listen: str
    has_tls: bool = False
    base: str = ""
    """The URL that its clients use."""
    ops_listen: str = ""
    is_configured: bool = False
    """Whether a section of config.toml has started it. Without that section, it is not missed."""

    def file(self, folder: Path) -> Path:
        """Return the file that holds this listing."""
        return folder / f"service-{self.kind}-{Address.parse(self.listen).port}.json"


def read_listings(folder: Path) -> list[Listing]:
    """Return the services that have run from a folder. Raises ConfigError."""
    found = []
    for path in sorted(glob(folder, PATTERN)):
        try:
            found.append(msgspec.json.decode(path.read_bytes(), type=Listing))
        except (OSError, msgspec.DecodeError) as error:
            raise ConfigError(f"{path} cannot be read: {error}; delete it, and restart that service") from error
    return found


def with_listing(serve: Serve, folder: Path, listing: Listing) -> Serve:
    """List a service from its start until it starts on another port, or somebody who tries it out presses Ctrl-C."""

    async def listed(service: Service) -> None:
        service.on_started.append(partial(_write, folder, listing))
        await serve(service)
        if service.runner.signal == signal.SIGINT:
            with suppress(OSError):
                listing.file(folder).unlink()

    return listed if Address.parse(listing.listen).port else serve


def _write(folder: Path, listing: Listing) -> None:
    try:
        replace_file(listing.file(folder), msgspec.json.encode(listing))
        for other in read_listings(folder):
            if other.kind == listing.kind and other != listing and not _is_listening(other):
                other.file(folder).unlink(missing_ok=True)
    except (OSError, StoreError, ConfigError) as error:  # A full disk must not keep a service from starting.
        _log.warning("service_not_listed", reason=str(error))


def _is_listening(listing: Listing) -> bool:
    with suppress(OSError), socket.create_connection(Address.parse(listing.listen).local, timeout=1):
        return True
    return False
