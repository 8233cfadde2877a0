"""Pass a rotated account key on to all machines that share a database, in a row that only the box key decrypts.

The row also names the keys that the current one has replaced. A machine takes the current key only in exchange for one
of those, so a database that was restored to an earlier time cannot take a newer key away. All calls block.
"""

from contextlib import suppress

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables, custodian_of, open_tables
from p2pledger.home.files import replace_file
from p2pledger.home.home import Home, load_seed
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ConfigError, StoreError

TABLE = "account key"


class SharedKey(Record, frozen=True):
    """The seed of the current account key, and the public keys that it has replaced."""

    seed: bytes
    retired: tuple[bytes, ...]

    def __repr__(self) -> str:
        return "SharedKey()"

    def instead_of(self, own: SigningKey) -> SigningKey:
        """Return the key with which a machine that has `own` should sign."""
        return SigningKey(self.seed) if own.public in self.retired else own


def key_in_folder(home: Home) -> SigningKey:
    """Return the newest account key in a home's files. Raises ConfigError."""
    return SigningKey(load_seed(home.layout.account_present))


def fetch_key(home: Home, tables: Tables) -> SharedKey | None:
    """Return the shared key, and save it in the home if it is newer. Raises StoreError or ConfigError."""
    data = tables.get(TABLE, b"")
    shared, own = None if data is None else decode(SharedKey, data, ROW_BYTES_MAX), key_in_folder(home)
    if shared is not None and shared.instead_of(own) is not own:
        with suppress(StoreError):  # The keys may be mounted read-only.
            replace_file(home.layout.account_now, shared.seed.hex().encode() + b"\n")
    return shared


def current_account(home: Home) -> SigningKey:
    """Return the organisation's account key, or this home's if a shared database cannot tell. Raises ConfigError."""
    shared = None
    if home.config.store.url:
        with suppress(StoreError, ConfigError):  # `doctor` and votes must work while the store is being set up.
            shared = fetch_key(home, open_tables(home, custodian_of(home)))
    return key_in_folder(home) if shared is None else shared.instead_of(key_in_folder(home))


def publish_key(home: Home, key: SigningKey, replaced: SigningKey | None = None) -> None:
    """Give the other machines a key that the chain has confirmed. Raises StoreError or ConfigError."""
    if not home.config.store.url:
        return
    with open_tables(home, custodian_of(home)).transaction() as rows:
        retired: set[bytes] = {home.card.account, *([] if replaced is None else [replaced.public])}
        if (data := rows.get(TABLE, b"")) is not None:
            before = decode(SharedKey, data, ROW_BYTES_MAX)
            retired |= {*before.retired, SigningKey(before.seed).public}
        rows.put(TABLE, {b"": encode(SharedKey(key.seed, tuple(sorted(retired - {key.public}))))})
