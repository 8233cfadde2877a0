"""Accesses that were answered while the chain could not decide: signed, durable before the answer, and sent later.

One file for each, named by its transaction. It is removed once the chain has decided it. What was shown and the chain
then denies, or no longer takes, moves to `contradicted`: the privacy officer must know.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryFile
from threading import Lock

from p2pledger.chain.transaction import Transaction, parse
from p2pledger.node.home.home import read_bounded, write_new
from p2pledger.primitives import limits

_WAITING, _CONTRADICTED = "waiting", "contradicted"
_SHOWN, _REFUSED = ".shown", ".refused"


class Journal:
    """A folder of signed transactions."""

    def __init__(self, folder: Path) -> None:
        self._waiting, self._contradicted = folder / _WAITING, folder / _CONTRADICTED
        for path in (self._waiting, self._contradicted):
            path.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._numbers: dict[bytes, int] | None = None
        """The first free nonce of each sender that has waited here; None until somebody asks."""
        self._lock = Lock()

    def keep(self, data: bytes, *, is_shown: bool) -> None:
        """Durable when this returns. `is_shown`: records leave before the chain decides. Raises InvalidInput."""
        transaction = parse(data)
        write_new(self._waiting / f"{transaction.id.hex()}{_SHOWN if is_shown else _REFUSED}", data, 0o600)
        with self._lock:
            if self._numbers is not None:
                _count(self._numbers, transaction)

    def waiting(self) -> list[Transaction]:
        """Those that the chain has not decided, in the order of their senders' nonces."""
        found = list[Transaction]()
        for path in self._files(self._waiting):
            with suppress(FileNotFoundError):  # the chain has decided it meanwhile
                found.append(parse(read_bounded(path, limits.TRANSACTION_BYTES_MAX)))
        return sorted(found, key=lambda one: (one.body.sender, one.body.nonce))

    def nonce_after(self, sender: bytes) -> int:
        """A nonce of a sender from which on no waiting transaction has used any; 0 where none waits.

        All files are read once in the life of a gateway: after a long outage there are many of them.
        """
        with self._lock:
            if self._numbers is None:
                self._numbers = {}
                for one in self.waiting():
                    _count(self._numbers, one)
            return self._numbers.get(sender, 0)

    def settle(self, transaction: Transaction, *, is_allowed: bool) -> bool:
        """The chain has decided it; whether that agrees with what was shown."""
        shown, refused = (self._waiting / f"{transaction.id.hex()}{end}" for end in (_SHOWN, _REFUSED))
        refused.unlink(missing_ok=True)
        if is_allowed or not shown.exists():
            shown.unlink(missing_ok=True)
            return True
        shown.rename(self._contradicted / shown.name)
        return False

    def check(self) -> None:
        """Raises OSError where nothing can be written."""
        with TemporaryFile(dir=self._waiting) as file:
            file.write(b"written")

    def __len__(self) -> int:
        return sum(1 for _ in self._files(self._waiting))

    @property
    def shown(self) -> int:
        """How many of those that wait have shown records. A count of the others would tell of hidden ones."""
        return sum(1 for _ in self._waiting.glob(f"*{_SHOWN}"))

    @property
    def contradicted(self) -> int:
        """How many accesses the privacy officer should look at."""
        return sum(1 for _ in self._files(self._contradicted))

    @staticmethod
    def _files(folder: Path) -> Iterator[Path]:
        return (path for end in (_SHOWN, _REFUSED) for path in folder.glob(f"*{end}"))


def _count(numbers: dict[bytes, int], transaction: Transaction) -> None:
    body = transaction.body
    numbers[body.sender] = max(numbers.get(body.sender, 0), body.nonce + 1)
