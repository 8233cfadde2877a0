"""The code with which a patient claims their record: 24 symbols that can be read aloud and typed.

The symbols are Crockford's base32, in which O reads as 0, and I and L as 1. The first 22 are random, which is 110 bits.
The chain shows a public key that is derived from them, so they must withstand an offline search. The last two are a
checksum that catches typing mistakes before anything is sent. `web/src/core/claim.ts` implements the same format.
"""

import secrets
from dataclasses import dataclass, field

from p2pledger.primitives.crypto import Domain, SigningKey, tagged_hash
from p2pledger.primitives.errors import InvalidInput

_ALPHABET = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
_LOOKALIKES = str.maketrans("OIL", "011")
_RANDOM_SYMBOLS = 22
_SYMBOLS = 24


@dataclass(frozen=True, slots=True)
class ClaimCode:
    """A claim code. It is a secret: `str` gives the form to print, and `repr` reveals nothing."""

    symbols: str = field(repr=False)
    """The random symbols, without the checksum."""

    @staticmethod
    def generate() -> "ClaimCode":
        """Generate a random code."""
        return ClaimCode("".join(secrets.choice(_ALPHABET) for _ in range(_RANDOM_SYMBOLS)))

    @staticmethod
    def parse(text: str) -> "ClaimCode":
        """Parse a typed code, ignoring case, spaces and dashes. Raises InvalidInput, which never quotes the code."""
        typed = "".join(symbol for symbol in text.upper() if symbol.isalnum()).translate(_LOOKALIKES)
        if len(typed) != _SYMBOLS:
            raise InvalidInput(f"a claim code has {_SYMBOLS} letters and digits, but this one has {len(typed)}")
        code = ClaimCode(typed[:_RANDOM_SYMBOLS])
        if not set(typed) <= set(_ALPHABET) or code._checksum != typed[_RANDOM_SYMBOLS:]:
            raise InvalidInput("the claim code has a typing mistake: compare it with your letter and try again")
        return code

    def __str__(self) -> str:
        whole = self.symbols + self._checksum
        return "-".join(whole[start : start + 4] for start in range(0, _SYMBOLS, 4))

    @property
    def signing(self) -> SigningKey:
        """The key that cosigns the claim."""
        return SigningKey(self._derived("sign"))

    @property
    def wrapping_key(self) -> bytes:
        """The key with which the hospital wraps the secret that opens the patient's earlier records."""
        return self._derived("wrap")

    @property
    def _checksum(self) -> str:
        return "".join(_ALPHABET[byte % 32] for byte in self._derived("check")[:2])

    def _derived(self, purpose: str) -> bytes:
        return tagged_hash(Domain.CLAIM_CODE, f"{purpose}:{self.symbols}".encode())


def wrap(secret: bytes, key: bytes, pid: bytes) -> bytes:
    """Encrypt a patient's first box secret with a secret key, or decrypt it again.

    This is a one-time pad: a patient has only one such secret, so no pad is used for two. It needs no authentication
    tag, because the chain has the public key against which the result can be checked.
    """
    pad = tagged_hash(Domain.CLAIM_CODE, b"pad:" + key + pid)
    return bytes(left ^ right for left, right in zip(secret, pad, strict=True))
