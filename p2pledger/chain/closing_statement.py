"""The closing statement of a validator whose chain has permanently lost its quorum (docs/protocol.md, L1).

In it, the validator promises never to vote on that chain again, and names the highest block for which it has held a
certificate. Once every possible quorum includes a validator that has closed, the statements prove where the chain
ended, unless those validators lie.
"""

from p2pledger.chain.statement import Claim
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain, Ed25519Signer, signed_bytes, verify
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import ChainId, Epoch, Signature, ValidatorId


class ClosingStatement(Record, frozen=True):
    """A validator's promise never to vote on this chain again, which names the highest certified block that it knows.

    The statement is written to the vote journal first, and then signed with the consensus key.
    """

    validator: ValidatorId
    epoch: Epoch
    """The epoch of the certified block that the statement names."""
    claim: Claim
    signature: Signature

    @property
    def rank(self) -> tuple[int, int, int]:
        """The sort key of the certified blocks named by closing statements: (epoch, view, height), as in P12."""
        return (self.epoch, *self.claim.rank)


def _signing_bytes(chain: ChainId, validator: ValidatorId, epoch: Epoch, claim: Claim) -> bytes:
    return signed_bytes(Domain.CLOSING, chain, encode((validator, epoch, claim)))


def sign_closing(chain: ChainId, epoch: Epoch, claim: Claim, key: Ed25519Signer) -> ClosingStatement:
    """Sign a closing statement. The caller must have journalled it first."""
    validator = ValidatorId(key.public)
    return ClosingStatement(validator, epoch, claim, key.sign(_signing_bytes(chain, validator, epoch, claim)))


def check_closing(closing: ClosingStatement, chain: ChainId) -> None:
    """Raise InvalidInput unless the statement's validator signed it for this chain."""
    said = _signing_bytes(chain, closing.validator, closing.epoch, closing.claim)
    if not verify(closing.validator, said, closing.signature):
        raise InvalidInput(
            f"the closing statement of validator {closing.validator.hex()} is not signed by it for this chain"
        )
