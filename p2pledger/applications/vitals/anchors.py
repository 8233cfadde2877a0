"""Commit to batches of vital sign samples on the chain, and prove that a sample existed by a certain time.

A collector stores about one batch per minute, so the code calls a batch a *minute*. The on-chain commitment to a batch
is its *anchor*.
"""

from itertools import takewhile

from p2pledger.applications.vitals.beds import span_of
from p2pledger.applications.vitals.collector import StreamMinute
from p2pledger.applications.vitals.minutes import GatewayFolder, GatewayMinute, decode_any_release, leaf_of
from p2pledger.applications.vitals.observations import ProvenMinute, minutes_in
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import VerifiedGenesis, parse_claimed_genesis
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.verify import check_history
from p2pledger.consensus.anchor import ReceiptEvidence, check_receipt
from p2pledger.consensus.epoch_change import EpochChangeProof
from p2pledger.health.registry import decode_event
from p2pledger.health.vitals import VitalsAnchored
from p2pledger.primitives import merkle
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Refused, Rejected
from p2pledger.primitives.ids import ChainId, Millis
from p2pledger.primitives.json_text import read_json

PROOF_BYTES_MAX = 16 * 1024 * 1024


class SampleProof(Record, frozen=True):
    """The proof that one stream's batch of samples is committed on the chain. It reveals nothing about
    other streams.
    """

    genesis: bytes
    passages: tuple[EpochChangeProof, ...]
    evidence: ReceiptEvidence
    minute: ProvenMinute


async def anchor_all(ledger: LedgerClient, folder: GatewayFolder) -> int:
    """Anchor each completed batch of samples that is not yet on the chain, oldest first, and return their number.

    Raises Refused(E_DUP or E_STATE) if a copy of this vitals gateway has sent commitments too, and Rejected or
    Unavailable as `LedgerClient.send` does.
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
            receipt = await ledger.send(await _signed(ledger, folder, minute))  # The expired one can never execute.
        if receipt.code != Code.OK:
            raise Refused(Code(receipt.code))
        folder.keep_proof(number, encode(receipt.evidence))
    return len(waiting)


async def _signed(ledger: LedgerClient, folder: GatewayFolder, minute: GatewayMinute) -> bytes:
    signed = await ledger.sign(minute.anchor)
    folder.keep_sent(minute.number, signed)
    return signed


def receipts_since(folder: GatewayFolder, since_ms: int) -> list[ReceiptEvidence]:
    """Return the receipts of a vitals gateway's commitments since a given block time, oldest first."""
    newest = (decode(ReceiptEvidence, folder.proof(number), PROOF_BYTES_MAX) for number in reversed(folder.proven()))
    return list(takewhile(lambda one: one.anchor.headers[0].time_ms >= since_ms, newest))[::-1]


def prove(
    founding: VerifiedGenesis, passages: tuple[EpochChangeProof, ...], folder: GatewayFolder, minute: ProvenMinute
) -> bytes:
    """Return the proof file for one stream's batch of samples.

    Raises InvalidInput if the commitment to the batch is not on the chain yet.
    """
    if minute.gateway != folder.gateway:
        raise InvalidInput(
            f"these samples came through gateway {minute.gateway.hex()}; make the proof in that gateway's home"
        )
    if not minute.size:
        raise InvalidInput("these samples are only a part of an anchored minute, and cannot be proven by themselves")
    evidence = decode(ReceiptEvidence, folder.proof(minute.number), PROOF_BYTES_MAX)
    return encode(SampleProof(encode(founding.signed), passages, evidence, minute))


def check_proof(data: bytes, chain: ChainId | None = None) -> tuple[StreamMinute, Millis, ChainId]:
    """Verify a proof of samples, and return the samples, the time by which the chain had them, and the chain id.

    Raises ProofError naming the step that failed: `text`, `chain`, `passages` (epoch change proofs), `receipt` or
    `samples`.
    """
    try:
        proof = decode_any_release(SampleProof, data, PROOF_BYTES_MAX)
        founding = VerifiedGenesis(parse_claimed_genesis(proof.genesis))
    except InvalidInput as error:
        raise ProofError(f"text: {error}") from error
    if chain is not None and founding.chain != chain:
        raise ProofError(f"chain: the proof is for another chain, {founding.chain.hex()}")
    charters = EpochConfigs(founding)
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
        raise ProofError("samples: they are not the ones that were anchored on the ledger")
    return minute.stream, proof.evidence.anchor.headers[0].time_ms, founding.chain


def minute_with_sample(record: str, time_ms: int) -> ProvenMinute | None:
    """Return the provable minute of a filed Observation that covers a time, or None if it has none."""
    parts = read_json(record, "a record")
    minutes = (decode(ProvenMinute, data, PROOF_BYTES_MAX) for data in minutes_in(parts))
    covering = [one for one in minutes if _covers(one.stream, time_ms)]
    return min(covering, key=lambda one: min(abs(time - time_ms) for time, _, _ in one.stream.readings), default=None)


def _covers(stream: StreamMinute, time_ms: int) -> bool:
    """Check whether a time lies within a stream's minute. A whole second stands for every instant in it."""
    start_ms, end_ms = span_of(stream)
    return start_ms - (0 if time_ms % 1000 else 999) <= time_ms <= end_ms
