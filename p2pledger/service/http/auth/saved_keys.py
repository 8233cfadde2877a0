"""Keep an identity provider's last published keys in a file, for a service that starts while the provider is down.

Whoever could write the file could forge tokens, so it is encrypted with the service's own secret.
"""

from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import structlog

from p2pledger.home.files import make_folder, read_private, replace_file
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.service.database.keys import ROW_BYTES_MAX, StoreKeys
from p2pledger.service.http.auth.settings import TokensSection

FILE = "provider-keys-1"
AGE_S_MAX = 24 * 3600
"""A service that was stopped for longer may have missed that a key was withdrawn."""
_log = structlog.get_logger()


class Published(Record, frozen=True):
    """A provider's discovery document and key set, as it has sent them."""

    discovery: bytes
    key_set: bytes
    fetched_s: int


@dataclass(frozen=True, slots=True)
class SavedKeys:
    """The file in one folder. It opens only with the settings under which it was written. The calls block."""

    folder: Path
    keys: StoreKeys

    def load(self, config: TokensSection, now_s: float) -> Published | None:
        """Return what was saved, unless it is missing, damaged, too old or from other settings."""
        with suppress(OSError, P2PLedgerError):
            _, data = self.keys.open(read_private(self.folder / FILE, ROW_BYTES_MAX), _place(config), FILE)
            found = decode(Published, data, ROW_BYTES_MAX)
            if abs(now_s - found.fetched_s) <= AGE_S_MAX:
                return found
        return None

    def save(self, config: TokensSection, published: Published) -> None:
        """Replace the file, or else remove it, because it may have a key that has been withdrawn."""
        try:
            make_folder(self.folder)
            replace_file(self.folder / FILE, self.keys.seal(b"", encode(published), _place(config)))
        except (OSError, P2PLedgerError) as error:
            _log.warning("provider_keys_not_saved", reason=str(error))
            with suppress(OSError):
                (self.folder / FILE).unlink()


def _place(config: TokensSection) -> bytes:
    return encode((FILE, config.issuer, config.audience, config.algorithms))
