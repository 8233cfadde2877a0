"""A signer whom only the rule with the cofactor lets in: R has a part of small order."""

from hashlib import sha512

from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import Signature
from tests.releases.vectors.edwards import BASE, ORDER, add, encode, times
from tests.releases.vectors.generate_signatures import TORSION


class OddKey(SigningKey):
    """Signs as no honest program does."""

    __slots__ = ()

    def sign(self, message: bytes) -> Signature:
        secret = int.from_bytes(sha512(self.seed).digest()[:32], "little") & (1 << 254) - 8 | 1 << 254
        nonce = int.from_bytes(sha512(self.seed + message).digest(), "little") % ORDER
        r = encode(add(times(nonce, BASE), TORSION[1]))
        h = int.from_bytes(sha512(r + self.public + message).digest(), "little")
        return Signature(r + ((nonce + h * secret) % ORDER).to_bytes(32, "little"))
