"""Minutes on their way to the chain, and the proof that a sample was there in time."""

from itertools import takewhile

from p2pledger.chain.epoch_config import Charters
from p2pledger.chain.genesis import Founding, parse_genesis
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.verify import check_history
from p2pledger.consensus.anchor import ReceiptEvidence, check_receipt
from p2pledger.consensus.epoch_change import Passage
from p2pledger.health.registry import decode_event
from p2pledger.health.vitals import VitalsAnchored
from p2pledger.primitives import merkle
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Refused, Rejected
from p2pledger.primitives.ids import ChainId, Millis
from p2pledger.vitals.collector import StreamMinute
from p2pledger.vitals.minutes import GatewayFolder, GatewayMinute, leaf_of
from p2pledger.vitals.observations import ProvenMinute

PROOF_BYTES_MAX = 8 * 1024 * 1024


class SampleProof(Record, frozen=True):
    """That one stream said this in a minute, with nothing of the others."""

    genesis: bytes
    passages: tuple[Passage, ...]
    evidence: ReceiptEvidence
    minute: ProvenMinute


async def anchor_all(ledger: LedgerClient, folder: GatewayFolder) -> int:
    """Bring all closed minutes onto the chain, in their order; how many there were.

    Raises Refused(E_DUP, E_STATE) where somebody else speaks for this gateway, Rejected and Unavailable as `send` does.
    """
    waiting = folder.unproven()
    for number in waiting:
        minute = folder.minute(number)
        signed = folder.sent(number) or await _signed(ledger, folder, minute)
        try:
            receipt = await ledger.send(signed)
        except Rejected as error:
            if error.code is not Code.E_TX_EXPIRED:
                raise
            receipt = await ledger.send(await _signed(ledger, folder, minute))  # an expired one never executes
        if receipt.code != Code.OK:
            raise Refused(Code(receipt.code))
        folder.keep_proof(number, encode(receipt.evidence))
    return len(waiting)


async def _signed(ledger: LedgerClient, folder: GatewayFolder, minute: GatewayMinute) -> bytes:
    signed = await ledger.sign(minute.anchor)
    folder.keep_sent(minute.number, signed)
    return signed


def receipts_since(folder: GatewayFolder, since_ms: int) -> list[ReceiptEvidence]:
    """Of a gateway's anchors, in their order."""
    newest = (decode(ReceiptEvidence, folder.proof(number), PROOF_BYTES_MAX) for number in reversed(folder.proven()))
    return list(takewhile(lambda one: one.anchor.headers[0].time_ms >= since_ms, newest))[::-1]


def prove(founding: Founding, passages: tuple[Passage, ...], folder: GatewayFolder, minute: ProvenMinute) -> bytes:
    """The proof of one stream's minute, as a file; raises InvalidInput where its anchor is not on the chain yet."""
    if minute.gateway != folder.gateway:
        raise InvalidInput(f"the samples are of gateway {minute.gateway.hex()}, whose folder has the rest of the proof")
    evidence = decode(ReceiptEvidence, folder.proof(minute.number), PROOF_BYTES_MAX)
    return encode(SampleProof(encode(founding.signed), passages, evidence, minute))


def check_proof(data: bytes, chain: ChainId | None = None) -> tuple[StreamMinute, Millis, ChainId]:
    """What a proof shows: the samples, when the ledger had fixed them, and on which chain.

    Raises ProofError naming the step: text, chain, passages, receipt, samples.
    """
    try:
        proof = decode(SampleProof, data, PROOF_BYTES_MAX)
        founding = Founding(parse_genesis(proof.genesis))
    except InvalidInput as error:
        raise ProofError(f"text: {error}") from error
    if chain is not None and founding.chain != chain:
        raise ProofError(f"chain: the proof is of chain {founding.chain.hex()}")
    charters = Charters(founding)
    check_history(proof.passages, charters)
    try:
        executed = check_receipt(proof.evidence, charters)
        events = [decode_event(event) for event in executed.known]
    except (ProofError, InvalidInput) as error:
        raise ProofError(f"receipt: {error}") from error
    anchored = [event for event in events if isinstance(event, VitalsAnchored)]
    minute = proof.minute
    root = merkle.root_from_path(leaf_of(minute.salt, minute.stream), minute.place, minute.size, minute.path)
    if [(minute.gateway, minute.number, root)] != [(one.gateway, one.number, one.root) for one in anchored]:
        raise ProofError("samples: they are not those that the ledger has fixed")
    return minute.stream, proof.evidence.anchor.headers[0].time_ms, founding.chain
