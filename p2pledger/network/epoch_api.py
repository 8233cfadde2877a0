"""Client protocol: fetch the epoch change proofs, which show who the later validators are. See `ledger_api`."""

from p2pledger.consensus.epoch_change import EpochChangeProof
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Epoch

PAGE_BYTES_MAX = 1024 * 1024
"""Bytes of proofs in one reply: enough for over a hundred, whatever the number of members."""


class GetPassages(Record, frozen=True, tag=40):
    """Get the proofs that end epoch `first` and each later epoch. Anybody may ask. Reply: PassagesReply.

    Nodes of release 0.1.0 do not know this request and end the session. Their chain is in epoch 0, so it has no proofs.
    """

    id: U64
    first: Epoch


class PassagesReply(Record, frozen=True, tag=41):
    """Epoch change proofs in order, as many as fit. There are none if the requested epoch has not ended."""

    id: U64
    passages: tuple[EpochChangeProof, ...]
