"""The last words of a validator whose chain has lost its quorum for good (docs/protocol.md, L1).

With them it promises never to vote there again, and names the highest block that it has held a certificate of. So many
closings that no quorum is left without one of them prove where the chain has ended, unless those who closed lie.
"""

from p2pledger.chain.statement import Claim
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain, Ed25519Signer, signed_bytes, verify
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import ChainId, Epoch, Signature, ValidatorId


class Closing(Record, frozen=True):
    """Signed with the consensus key, after the journal has it."""

    validator: ValidatorId
    epoch: Epoch
    """Of the claim."""
    claim: Claim
    signature: Signature

    @property
    def rank(self) -> tuple[int, int, int]:
        """As the ranks of claims (P12), over all epochs."""
        return (self.epoch, *self.claim.rank)


def _signing_bytes(chain: ChainId, validator: ValidatorId, epoch: Epoch, claim: Claim) -> bytes:
    return signed_bytes(Domain.CLOSING, chain, encode((validator, epoch, claim)))


def sign_closing(chain: ChainId, epoch: Epoch, claim: Claim, key: Ed25519Signer) -> Closing:
    """For who has journalled it."""
    validator = ValidatorId(key.public)
    return Closing(validator, epoch, claim, key.sign(_signing_bytes(chain, validator, epoch, claim)))


def check_closing(closing: Closing, chain: ChainId) -> None:
    """Raises InvalidInput unless its validator signed it for this chain."""
    said = _signing_bytes(chain, closing.validator, closing.epoch, closing.claim)
    if not verify(closing.validator, said, closing.signature):
        raise InvalidInput(f"the closing of validator {closing.validator.hex()} is not signed by it for this chain")
