"""Derive the staff's keys from one secret and each person's name at the identity provider.

No keys need to be stored, and all of an organisation's gateways agree. Anybody who has the secret can act as any member
of its staff.
"""

import secrets
from hashlib import blake2b
from pathlib import Path

from p2pledger.custodian.staff import staff_list
from p2pledger.home.files import write_new
from p2pledger.home.home import load_seed
from p2pledger.primitives.codec import encode
from p2pledger.service.database.keys import StoreKeys
from p2pledger.wallet.keyring import PersonKeys, Wallet

SECRET_BYTES = 32
GATEWAY = staff_list.GATEWAY


class StaffKeys:
    """Derives each staff member's id and keys, and the gateway's own encryption keys, from `staff.secret`."""

    def __init__(self, secret: bytes, organisation: bytes) -> None:
        assert len(secret) == SECRET_BYTES, "staff.secret has 32 bytes"
        self._secret, self._organisation = secret, organisation

    def __repr__(self) -> str:
        return "StaffKeys(…)"

    @staticmethod
    def load(path: Path, organisation: bytes) -> "StaffKeys":
        """Read the secret from a file. Raises ConfigError as `load_seed` does."""
        return StaffKeys(load_seed(path), organisation)

    def of(self, issuer: str, subject: str) -> PersonKeys:
        """Return a person's id and keys, which are the same at every gateway that has the secret."""
        return Wallet(self._derived("wallet", issuer, subject)).at(self._organisation)

    def attestation(self, issuer: str, subject: str) -> bytes:
        """Return the commitment to a staff member that the chain stores. The secret and the two names reproduce it."""
        return self._derived("attestation", issuer, subject)

    def cursor_key(self) -> bytes:
        """Return the key that encrypts the cursors in paging links."""
        return self._derived("cursor")

    def offer_key(self) -> bytes:
        """Return the key that encrypts the notes in offers to other members' gateways."""
        return self._derived("offer")

    def details_key(self) -> bytes:
        """Return the key with which release 0.3.0 encrypted the access details in `details.db`."""
        return self._derived("details")

    def store_keys(self) -> StoreKeys:
        """Return the keys of the gateway's store."""
        return StoreKeys.derive(self._derived("store"), "gateway")

    def copy_secret(self) -> bytes:
        """Return the secret of the gateway's copies of the state."""
        return self._derived("state copy")

    def _derived(self, *names: str) -> bytes:
        return blake2b(encode(names), key=self._secret, digest_size=32, person=b"p2pl/staff/1").digest()


def create_secret(path: Path) -> None:
    """Write a new random secret to a file. Raises InvalidInput if the file exists."""
    write_new(path, secrets.token_hex(SECRET_BYTES).encode() + b"\n", 0o600)
