"""Sign transactions for the simulated clients, and keep track of their nonces."""

from collections.abc import Sequence

from p2pledger.chain.transaction import Transaction, parse, sign
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import Millis, Nonce
from p2pledger.sim.consortium import Consortium

VALID_MS = 3_600_000
"""How long a transaction stays valid: longer than any run."""


class Clients:
    """The signer for all accounts in a simulated consortium."""

    def __init__(self, consortium: Consortium) -> None:
        self._consortium = consortium
        self._nonces: dict[bytes, int] = {}

    def used(self, sender: int) -> int:
        """Return how many nonces a member's account has used."""
        return self._nonces.get(self._consortium.accounts[sender].public, 0)

    def reuse(self, sender: int) -> None:
        """Make the account's next transaction reuse its last nonce, as a double spender would."""
        self._nonces[self._consortium.accounts[sender].public] -= 1

    def sign(
        self, key: SigningKey, operations: Sequence[Record], wall_ms: int, cosigners: Sequence[SigningKey] = ()
    ) -> Transaction:
        """Sign a transaction with the account's next nonce, valid for an hour from `wall_ms`."""
        nonce = self._nonces[key.public] = self._nonces.get(key.public, 0) + 1
        until = Millis(wall_ms + VALID_MS)
        return parse(sign(self._consortium.founding.chain, key, Nonce(nonce), until, list(operations), cosigners))
