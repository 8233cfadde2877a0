"""Issue the challenges that patients sign, and accept each only once, at any process of the notice service.

Anybody can ask for a challenge, so issuing one stores nothing: it carries its own expiry time and a MAC. Only a
challenge that a patient has signed is recorded as used.
"""

import hmac
import secrets
from dataclasses import dataclass

from p2pledger.service.database.store import Store

CHALLENGE_S = 120
_USED = "used challenges"
_USED_MS = 3_600_000
"""How long a used challenge is remembered, which allows for a process whose clock is behind."""
_TIME_BYTES, _RANDOM_BYTES, _MAC_BYTES = 4, 4, 8


@dataclass(frozen=True, slots=True)
class Challenges:
    """The challenges of one organisation."""

    store: Store

    def issue(self) -> bytes:
        """Return a new challenge of 16 bytes."""
        ends_s = self.store.now_ms() // 1000 + CHALLENGE_S
        return self._with_mac(ends_s.to_bytes(_TIME_BYTES) + secrets.token_bytes(_RANDOM_BYTES))

    def is_current(self, challenge: bytes) -> bool:
        """Return whether we have issued a challenge, and it has not expired."""
        is_ours = hmac.compare_digest(challenge, self._with_mac(challenge[:-_MAC_BYTES]))
        return is_ours and self.store.now_ms() < int.from_bytes(challenge[:_TIME_BYTES]) * 1000

    def use(self, challenge: bytes) -> bool:
        """Use a challenge up, and return False if it was used before. Blocks, and raises StoreError."""
        with self.store.transaction() as rows:
            return rows.increment(_USED, challenge, expires_ms=self.store.now_ms() + _USED_MS) == 1

    def _with_mac(self, body: bytes) -> bytes:
        return body + self.store.keys.hashed("challenges", body)[:_MAC_BYTES]
