"""What nodes, clients and stores read: frames, messages, transactions, blocks, proofs, snapshots."""

from collections.abc import Callable, Iterator, Sequence
from functools import cache, partial
from io import BytesIO
from typing import Any, get_args

from p2pledger.chain.batch import check_batch, parse_batch, seal
from p2pledger.chain.genesis import Parameters, parse_genesis
from p2pledger.chain.pruned import PrunedBatch, decode_pruned, prunable
from p2pledger.chain.transaction import parse
from p2pledger.client import verify
from p2pledger.consensus.anchor import ReceiptEvidence, check_receipt
from p2pledger.consensus.journal import JournalRecord
from p2pledger.engine.messages import PeerMessage, parse_message
from p2pledger.execution.windows import UsedNumbers
from p2pledger.health.registry import AnyOperation, decode_event, decode_operations
from p2pledger.health.threshold.one_time import OneTimeCapsule, read_capsule
from p2pledger.health.wire import api
from p2pledger.health.wire.api import NODE
from p2pledger.network.certificates import check_certificate, make_certificate
from p2pledger.network.frame import FrameDecoder, Tag, encode_frame
from p2pledger.network.link import PeerHello, check_hello
from p2pledger.node.maintenance import snapshot
from p2pledger.node.storage.environment import seal as sealed
from p2pledger.node.storage.environment import unseal
from p2pledger.primitives.codec import Shape, decode, encode
from p2pledger.primitives.errors import InvalidInput, PeerFault, ProofError, UnknownRules, UnusableStore
from p2pledger.primitives.ids import NodeId
from p2pledger.records.wire import wire as vault
from p2pledger.sim.consortium import found
from tests.generated.fuzz.judging import Decoder
from tests.generated.fuzz.records import LIMIT, every_kind, read_any, sample_of, write_any
from tests.generated.fuzz.town import asked_chain, simulated
from tests.support.health.world import DOCTOR, PID
from tests.support.ledger.ledger import key

FRAME_BYTES_MAX = 4096
"""Small, so that some are too long."""
_NODE = NodeId(key("node").public)


def wire_decoders() -> Iterator[Decoder]:
    """All of them; what is one record after the other comes as `records`."""
    yield Decoder("frames", _frames, lambda: [_framed()], "bytes")
    yield Decoder("records", read_any, _records, write=write_any)
    yield _shape("node-messages", parse_message, PeerMessage)
    yield _shape("client-requests", partial(_of, NODE.requests), api.Request)
    yield _shape("client-replies", partial(_of, Shape(api.Reply)), api.Reply)
    yield _shape("vault-requests", partial(_of, vault.REQUEST), vault.Question)
    yield _shape("vault-answers", partial(_of, vault.ANSWER), vault.Answer)
    yield _shape("journal", partial(_of, Shape(JournalRecord)), JournalRecord)
    yield Decoder("node-hellos", _hello, lambda: [encode(PeerHello(1, asked_chain().chain, _NODE))], refusal=PeerFault)
    yield Decoder("operations", decode_operations, _operations, write=encode, is_exact=True)
    yield Decoder("events", decode_event, _events, write=encode, is_exact=True)
    yield Decoder(
        "transactions", parse, lambda: [_transaction()], write=lambda one: encode(one.envelope), is_exact=True
    )
    yield Decoder("batches", _checked_batch, lambda: [_batch()], write=encode, is_exact=True)
    yield Decoder("pruned-batches", decode_pruned, lambda: [encode(_pruned())], write=encode, is_exact=True)
    yield Decoder("geneses", parse_genesis, _geneses, refusal=(InvalidInput, UnknownRules), write=encode, is_exact=True)
    yield Decoder("used-numbers", UsedNumbers.decode, _windows, write=UsedNumbers.encode, is_exact=True)
    yield Decoder("one-time-capsules", read_capsule, lambda: [encode(sample_of(OneTimeCapsule))], write=encode)
    yield Decoder("sealed-rows", partial(unseal, what="row"), lambda: [sealed(b"row")], "bytes", UnusableStore)
    yield Decoder("certificates", partial(check_certificate, node=_NODE), _certificates, "bytes")
    yield Decoder("snapshots", _snapshot, lambda: [simulated()[1]], "bytes", ProofError)
    yield from _proofs()


def _records() -> list[bytes]:
    return [encode(sample_of(kind)) for kind in every_kind()]


def _of(shape: Shape[Any], data: bytes) -> Any:
    return decode(shape, data, LIMIT)


def _shape(name: str, read: Callable[[bytes], Any], union: Any) -> Decoder:
    """One of several kinds of records, each of which is a sample."""
    return Decoder(
        name, read, lambda: [encode(sample_of(kind)) for kind in get_args(union)], write=encode, is_exact=True
    )


# Frames and hellos


def _framed() -> bytes:
    return encode_frame(b"one") + encode_frame(b"", Tag.PING) + encode_frame(b"another") * 2


def _frames(data: bytes) -> list[bytes]:
    """However a stream is cut, the same comes out."""
    whole, pieces = _fed([data]), _fed([data[at : at + 3] for at in range(0, len(data), 3)])
    assert type(whole) is type(pieces) and (isinstance(whole, InvalidInput) or whole == pieces), "depends on the cuts"
    if isinstance(whole, InvalidInput):
        raise whole
    return whole


def _fed(pieces: Sequence[bytes]) -> list[bytes] | InvalidInput:
    decoder, bodies = FrameDecoder(FRAME_BYTES_MAX), list[bytes]()
    try:
        for piece in pieces:
            bodies += decoder.feed(piece)
            assert decoder.unfinished <= FRAME_BYTES_MAX + 4 + len(piece), "keeps more than a frame"
    except InvalidInput as error:
        return error
    return bodies


def _hello(data: bytes) -> PeerHello:
    return check_hello(data, asked_chain().chain, _NODE)


# Transactions and blocks


@cache
def _transaction() -> bytes:
    return asked_chain().signed(DOCTOR, asked_chain().request("third"), nonce=7)


@cache
def _batch() -> bytes:
    return seal(asked_chain().chain, key("node"), 3, [_transaction()])


def _checked_batch(data: bytes) -> Any:
    batch = parse_batch(data)
    check_batch(asked_chain().chain, batch)
    prunable(data)
    return batch


def _pruned() -> PrunedBatch:
    return prunable(_batch()).without({0})


def _operations() -> list[bytes]:
    return [encode((sample_of(kind),)) for kind in get_args(AnyOperation)]


def _events() -> list[bytes]:
    return [data for executed in asked_chain().receipts.values() for data in executed.known]


def _geneses() -> list[bytes]:
    return [encode(found(4, Parameters()).founding.signed)]


def _windows() -> list[bytes]:
    used = UsedNumbers()
    for number in (1, 2, 9, 700):
        used = used.use(number) or used
    return [UsedNumbers().encode(), used.encode()]


def _certificates() -> list[bytes]:
    return [make_certificate(key("node"))]


def _snapshot(data: bytes) -> snapshot.SnapshotSummary:
    return snapshot.check(simulated()[0], BytesIO(data)).saved


# What a client believes


def _proofs() -> Iterator[Decoder]:
    chain = asked_chain()
    name = verify.log_head(PID)

    def log(data: bytes) -> Any:
        return verify.check_log_reply(decode(api.LogReply, data, LIMIT), chain.founding, PID)

    def line(data: bytes) -> Any:
        reply = decode(api.LineReply, data, LIMIT)
        return verify.check_line(chain.founding, PID, 1, reply.line, reply.evidence)

    def state(data: bytes) -> Any:
        return verify.check_state_reply(decode(api.StateReply, data, LIMIT), chain.founding, name)

    def receipt(data: bytes) -> Any:
        return check_receipt(decode(ReceiptEvidence, data, LIMIT), verify.charters_of(chain.founding))

    refusal = (InvalidInput, ProofError)
    yield Decoder("proven-logs", log, lambda: [encode(chain.log_reply(PID))], refusal=refusal)
    yield Decoder("proven-lines", line, lambda: [encode(chain.line_reply(PID, 1))], refusal=refusal)
    yield Decoder("proven-values", state, lambda: [encode(chain.state_reply(name))], refusal=refusal)
    yield Decoder("proven-receipts", receipt, lambda: [encode(chain.line_reply(PID, 1).evidence)], refusal=refusal)
