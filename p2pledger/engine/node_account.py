"""Submit the transactions that a validator's node signs with its own key, and assign their nonces in one place.

Evidence (`evidence.py`), key generation messages and key release reports (`health/threshold_key/key_keeper.py`) all go
through here into the node's own mempool, and are then ordered like any other transaction. Delivery is not guaranteed,
so callers must submit again if their operation does not reach the chain.
"""

from collections.abc import Iterator, Sequence

from p2pledger.chain.epoch_config import EpochConfig
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.transaction import Transaction, parse, sign
from p2pledger.engine.admission import Admission
from p2pledger.engine.events import DutiesDue, EngineEffect, Note
from p2pledger.engine.executor import Executor
from p2pledger.engine.timers import Timers
from p2pledger.execution import keys
from p2pledger.execution.contract import Duty
from p2pledger.primitives.crypto import Ed25519Signer, SigningKey
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import AccountKey, Millis, Nonce

OFFER_MS = 60_000
"""The lifetime of a transaction that the node signs itself, to which the allowed clock drift is added."""


class NodeAccount:
    """The on-chain account with which this validator's node submits its own transactions."""

    def __init__(
        self, founding: VerifiedGenesis, node_key: SigningKey, executor: Executor, admission: Admission, timers: Timers
    ) -> None:
        self.offer_ms = OFFER_MS + founding.parameters.drift_ms
        """The time after which a transaction that has not been executed never will be."""
        self._chain = founding.chain
        self._key = node_key
        self._executor = executor
        self._admission = admission
        self._timers = timers
        self._nonce = 0
        """The last nonce used since the node started. Earlier ones are in the state."""

    def follow(self, charter: EpochConfig) -> None:
        """Adopt a new epoch's parameters."""
        self.offer_ms = OFFER_MS + charter.parameters.drift_ms

    def offer(self, operations: Sequence[Duty], cosigners: Sequence[Ed25519Signer] = ()) -> Transaction:
        """Sign the operations as one transaction and add it to our mempool. Raise Rejected if admission fails."""
        now = self._timers.now
        nonce = self._next_nonce()
        expires_ms = Millis(max(now.wall_ms, self._executor.last.time_ms) + self.offer_ms)
        transaction = parse(sign(self._chain, self._key, nonce, expires_ms, operations, cosigners))
        self._admission.admit(transaction, now)
        self._nonce = nonce
        return transaction

    def on_duties_due(self, event: DutiesDue) -> Iterator[EngineEffect]:
        """Submit validator-only operations (duties) for a component outside the engine. A rejection is only logged."""
        if not self._admission.has_seat:
            return  # Peers do not accept this node's batches at present.
        names = ", ".join(type(operation).__name__ for operation in event.operations)
        try:
            transaction = self.offer(event.operations, event.cosigners)
        except Rejected as refusal:
            yield Note("duties_not_offered", (("duties", names), ("reason", str(refusal))))
            return
        yield Note("duties_offered", (("duties", names), ("transaction", transaction.id.hex())))

    def _next_nonce(self) -> Nonce:
        """Return a nonce above all those on the chain and all those used since the node started.

        A nonce that was used before a restart, but is not on the chain, may be used again. Only one of the two
        transactions is then executed; the other either says the same or is submitted again.
        """
        state = self._executor.state
        number = keys.account_number(AccountKey(self._key.public), state)
        assert number is not None, "the genesis opens an account for the node of each validator"
        return Nonce(max(self._nonce, keys.window_at(keys.nonces(number), state).highest) + 1)
