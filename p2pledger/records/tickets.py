"""Store what a reader needs between requesting access and reading: the ephemeral key and the scope's salt.

A ticket can decrypt every share that was released for its access, so each is kept in its own file with mode 0600. It is
written before the request is sent, to avoid a logged access that nobody can use, and deleted once the records have been
read. Deleting only unlinks the file, so the disk may retain its blocks.
"""

from pathlib import Path
from typing import Annotated

from msgspec import Meta

from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.threshold import key_release
from p2pledger.health.threshold.encryption import BoxSecret
from p2pledger.home.files import create_private, make_private_folder, read_private, sync_folder
from p2pledger.home.paths import is_dir
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import Bytes16, Bytes32, ChainId, Millis

_BYTES_MAX = 64 * limits.FHIR_ENTRIES_MAX


class Ticket(Record, frozen=True):
    """The secrets and the record list that a reader needs in order to use one access."""

    chain: ChainId
    access_id: Bytes16
    pid: Bytes16
    custodian: Bytes16
    salt: Bytes32
    """The salt of the on-chain commitment to the list of requested records."""
    secret: Bytes32
    """The private half of the ephemeral X25519 key, to which validators encrypt their key shares."""
    scope: Annotated[tuple[RecordRef, ...], Meta(min_length=1, max_length=limits.FHIR_ENTRIES_MAX)]
    not_after_ms: Millis

    def __repr__(self) -> str:
        return f"Ticket({self.access_id.hex()}, {len(self.scope)} records)"

    __str__ = __repr__

    @property
    def key(self) -> BoxSecret:
        return BoxSecret(self.secret)

    @property
    def access(self) -> key_release.AccessContext:
        return key_release.AccessContext(self.access_id, self.key.public)


class Tickets:
    """A private directory with one reader's tickets: the secrets that are needed to use each requested access."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def __repr__(self) -> str:
        return f"Tickets({self._folder})"

    def keep(self, ticket: Ticket) -> None:
        """Durably store the secrets of an access. Raises ConfigError if the directory is not private, or StoreError."""
        make_private_folder(self._folder)
        create_private(self._path(ticket.access_id), encode(ticket))

    def load(self, access_id: bytes) -> Ticket:
        """Return the stored secrets of an access.

        Raises Rejected(E_NOT_FOUND) if there are none, InvalidInput if their file is malformed, or ConfigError.
        """
        try:
            data = read_private(self._path(access_id), _BYTES_MAX)
        except FileNotFoundError as error:
            raise Rejected(
                Code.E_NOT_FOUND, f"{self._folder} has no ticket of access {access_id.hex()}: request access again"
            ) from error
        return decode(Ticket, data, _BYTES_MAX)

    def all(self) -> list[Ticket]:
        """Return the stored secrets of all accesses, ordered by access id."""
        if not is_dir(self._folder):
            return []
        names = sorted(path.name for path in self._folder.iterdir() if len(path.name) == 32)
        return [self.load(bytes.fromhex(name)) for name in names]

    def forget(self, access_id: bytes) -> None:
        """Delete the stored secrets of an access, if any. Its released key shares can then no longer be decrypted."""
        try:
            self._path(access_id).unlink(missing_ok=True)
        except OSError as error:
            raise InvalidInput(f"{self._path(access_id)} cannot be deleted: {error.strerror}") from error
        if is_dir(self._folder):
            sync_folder(self._folder)

    def _path(self, access_id: bytes) -> Path:
        return self._folder / access_id.hex()
