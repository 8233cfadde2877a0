"""Store the access journal: signed accesses that the chain has not decided, each written before its answer is sent.

Each access is a file named after its transaction, and is removed once the patient's log has the access. If records were
shown and the chain then denies the access, the file moves to `contradicted` for the privacy officer. The folder
`readers` records who owns each key, so that an access can be signed again when its transaction has expired (see
`late_reports`).
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryFile
from threading import Lock

from p2pledger.chain.transaction import Transaction, parse
from p2pledger.client.times import instant
from p2pledger.node.home.home import read_bounded, write_new
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.storage.files import make_folder

_WAITING, _CONTRADICTED = "waiting", "contradicted"
_SHOWN, _REFUSED, _LEASE = ".shown", ".refused", ".lease"


class JournalledReader(Record, frozen=True):
    """The names from which a staff member's keys are derived."""

    issuer: str
    subject: str
    is_service: bool


class Journal:
    """A folder of signed transactions."""

    def __init__(self, folder: Path) -> None:
        self._waiting, self._contradicted = folder / _WAITING, folder / _CONTRADICTED
        self._readers = folder / "readers"
        for path in (self._waiting, self._contradicted, self._readers):
            make_folder(path)
        self._next_nonces: dict[bytes, int] | None = None
        """The first free nonce of each sender that has had transactions in the journal.

        None until it is first needed.
        """
        self._lock = Lock()

    def keep(self, data: bytes, *, is_shown: bool) -> None:
        """Durably store a signed access. Raise InvalidInput if it cannot be written.

        `is_shown` says whether its records are sent before the chain decides.
        """
        transaction = parse(data)
        write_new(self._waiting / f"{transaction.id.hex()}{_SHOWN if is_shown else _REFUSED}", data, 0o600)
        with self._lock:
            if self._next_nonces is not None:
                _note_nonce(self._next_nonces, transaction)

    def keep_reader(self, account: bytes, reader: JournalledReader) -> None:
        """Durably note who signs with this key. Raises InvalidInput."""
        path = self._readers / account.hex()
        with self._lock:
            if not path.exists():
                write_new(path, encode(reader), 0o600)

    def reader(self, account: bytes) -> JournalledReader | None:
        """Return who signs with this key, or None if an earlier release wrote their accesses."""
        path, bytes_max = self._readers / account.hex(), limits.TRANSACTION_BYTES_MAX
        return decode(JournalledReader, read_bounded(path, bytes_max), bytes_max) if path.exists() else None

    def is_shown(self, transaction: Transaction) -> bool:
        """Return whether records were sent under this waiting access."""
        return (self._waiting / f"{transaction.id.hex()}{_SHOWN}").exists()

    def has(self, transaction: Transaction) -> bool:
        """Return whether this transaction is still waiting."""
        return any((self._waiting / f"{transaction.id.hex()}{end}").exists() for end in (_SHOWN, _REFUSED))

    def drop(self, transaction: Transaction) -> None:
        """Remove a transaction that another one has replaced."""
        self.settle(transaction, is_allowed=True)

    def waiting(self) -> list[Transaction]:
        """Return the transactions that the chain has not decided, sorted by sender and nonce."""
        found = list[Transaction]()
        for path in self._files(self._waiting):
            with suppress(FileNotFoundError):  # The chain has decided it meanwhile.
                found.append(parse(read_bounded(path, limits.TRANSACTION_BYTES_MAX)))
        return sorted(found, key=lambda one: (one.body.sender, one.body.nonce))

    def nonce_after(self, sender: bytes) -> int:
        """Return a nonce above all those of a sender's waiting transactions, or 0 if the sender has had none.

        The files are read only once per run, because a long outage leaves many of them.
        """
        with self._lock:
            if self._next_nonces is None:
                self._next_nonces = {}
                for one in self.waiting():
                    _note_nonce(self._next_nonces, one)
            return self._next_nonces.get(sender, 0)

    def settle(self, transaction: Transaction, *, is_allowed: bool) -> bool:
        """Remove an access that the chain has decided. Return False if it was denied after its records were shown."""
        shown, refused = (self._waiting / f"{transaction.id.hex()}{end}" for end in (_SHOWN, _REFUSED))
        refused.unlink(missing_ok=True)
        if is_allowed or not shown.exists():
            shown.unlink(missing_ok=True)
            return True
        shown.rename(self._contradicted / shown.name)
        return False

    def contradict_lease(self, access_id: bytes, revoked_ms: int, last_ms: int) -> None:
        """Durably note that a lease was used after its consent had been revoked. Raises InvalidInput."""
        path = self._contradicted / f"{access_id.hex()}{_LEASE}"
        if not path.exists():
            times = f"consent revoked: {instant(revoked_ms)}\nlast answer: {instant(last_ms)}\n"
            write_new(path, f"access: {access_id.hex()}\n{times}".encode(), 0o600)

    def check(self) -> None:
        """Raise OSError if the journal's folder is not writable."""
        with TemporaryFile(dir=self._waiting) as file:
            file.write(b"written")

    def __len__(self) -> int:
        return sum(1 for _ in self._files(self._waiting))

    @property
    def shown(self) -> int:
        """The number of waiting accesses that showed records. Counting the denials too would reveal hidden records."""
        return sum(1 for _ in self._waiting.glob(f"*{_SHOWN}"))

    @property
    def contradicted(self) -> int:
        """Return the number of accesses that showed what the chain denies, which the privacy officer should review."""
        return len([*self._files(self._contradicted), *self._contradicted.glob(f"*{_LEASE}")])

    @staticmethod
    def _files(folder: Path) -> Iterator[Path]:
        return (path for end in (_SHOWN, _REFUSED) for path in folder.glob(f"*{end}"))


def _note_nonce(next_nonces: dict[bytes, int], transaction: Transaction) -> None:
    body = transaction.body
    next_nonces[body.sender] = max(next_nonces.get(body.sender, 0), body.nonce + 1)
