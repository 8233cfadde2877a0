"""Export the chain's data on a study, a medicine package or a vitals gateway as a file that verifies offline.

The readable lines are generated from the proofs, and generated again during verification, so they cannot differ.
"""

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Literal, TypeAlias

from p2pledger.applications.trials.history import StudyEvidence, check_study, fetch_study_history
from p2pledger.applications.vitals.samples import TIME_MS_MAX
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.plurals import counted
from p2pledger.client.times import instant
from p2pledger.client.verify import check_final, check_history, check_value, state_root_at, verify_genesis_for_chain
from p2pledger.consensus.anchor import ReceiptEvidence, check_receipt
from p2pledger.consensus.epoch_change import EpochChangeProof
from p2pledger.health import state_keys
from p2pledger.health.medicines.stock import LEVELS_MAX, UnitStatus, decode_lot, decode_pack, decode_unit
from p2pledger.health.registry import decode_event
from p2pledger.health.vitals import VitalsAnchored, decode_gateway
from p2pledger.health.wire.api import StateReply
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import InvalidInput, ProofError, Unavailable
from p2pledger.primitives.ids import Bytes16, ChainId
from p2pledger.primitives.json_text import read_json

FORMAT = "p2pledger/extract/1"
PROOFS_BYTES_MAX = 192 * 1024 * 1024
COLUMNS = ("height", "when", "what", "detail")
_TRIES = 10
Subject: TypeAlias = Literal["study", "package", "vitals"]
_Line: TypeAlias = tuple[int, int, str, str]
"""The values for `COLUMNS`, with the time in milliseconds."""


class ExtractProofs(Record, frozen=True):
    """The raw proofs about a study, medicine package or vitals gateway, exactly as nodes returned them."""

    subject: Subject
    identifier: Bytes16
    genesis: bytes
    passages: tuple[EpochChangeProof, ...]
    values: tuple[StateReply, ...]
    receipts: tuple[ReceiptEvidence, ...]


@dataclass(frozen=True, slots=True)
class ChainExtract:
    """A verified export of the chain's data on one subject, with its readable text and the contents of its file."""

    about: str
    lines: list[dict[str, object]]
    file: bytes


async def ask_extract(
    ledger: LedgerClient, subject: Subject, identifier: bytes, receipts: Sequence[ReceiptEvidence] = ()
) -> ExtractProofs:
    """Fetch the last checkpoint's proofs about a study, a medicine package or a vitals gateway.

    For a vitals gateway, pass the `receipts` of its `VitalsAnchor` operations. Raises Rejected or Unavailable.
    """
    if subject == "study":
        values = (await fetch_study_history(ledger, identifier)).values
    elif subject == "package":
        values = await _ask_package(ledger, identifier)
    else:
        values = (await ledger.proven(state_keys.vitals_gateway(identifier)),)
    anchors = [one.anchor for one in values] + [one.anchor for one in receipts[-1:]]
    passages = max(map(ledger.epochs.passages_to, anchors), key=len)
    return ExtractProofs(subject, identifier, encode(ledger.founding.signed), passages, values, tuple(receipts))


async def _ask_package(ledger: LedgerClient, handle: bytes) -> tuple[StateReply, ...]:
    """Fetch a unit, its lot and the packs that contain it, all from one checkpoint."""
    for _ in range(_TRIES):
        values = [await ledger.proven(state_keys.unit(handle))]
        if values[0].value is not None:
            unit = decode_unit(values[0].value)
            values.append(await ledger.proven(state_keys.lot(unit.lot)))
            inside: bytes | None = unit.pack
            while inside is not None and len(values) < 2 + LEVELS_MAX:
                values.append(pack := await ledger.proven(state_keys.pack(inside)))
                inside = None if pack.value is None else decode_pack(pack.value).inside
        if len({one.height for one in values}) == 1:
            return tuple(values)
    raise Unavailable("checkpoints follow each other faster than the node answers: try again")


def extract_of(proofs: ExtractProofs, chain: ChainId) -> ChainExtract:
    """Verify the proofs about one subject, and build the file in which they can be verified offline.

    Raises ProofError, or InvalidInput if the file would be too large.
    """
    if len(data := encode(proofs)) > PROOFS_BYTES_MAX:
        raise InvalidInput(f"the proofs have {len(data)} bytes, the limit is {PROOFS_BYTES_MAX}: use --since")
    charters = EpochConfigs(verify_genesis_for_chain(proofs.genesis, chain))
    check_history(proofs.passages, charters)
    read = {"study": _study, "package": _package, "vitals": _vitals}[proofs.subject]
    lines = [
        dict[str, object](zip(COLUMNS, (height, instant(time_ms), what, detail), strict=True))
        for height, time_ms, what, detail in sorted(read(proofs, charters), key=lambda line: line[0])
    ]
    about = f"{proofs.subject} {proofs.identifier.hex()}"
    parts = {"format": FORMAT, "chain": chain.hex(), "about": about, "lines": lines, "proofs": data.hex()}
    return ChainExtract(about, lines, json.dumps(parts, indent=1).encode() + b"\n")


def is_extract(data: bytes) -> bool:
    """Return whether a file claims to be a chain extract: proofs about a study, medicine package or collector."""
    return f'"{FORMAT}"'.encode() in data[:100]


def verify_extract(data: bytes, chain: ChainId, known: EpochConfigs | None = None) -> ChainExtract:
    """Verify a file with the chain's data on a study, a medicine package or a vitals gateway.

    `known` has the epochs that you already trust. Raises ProofError, naming the step that failed.
    """
    try:
        written = bytes.fromhex(read_json(data.decode(), "an extract")["proofs"])
        proofs = decode(ExtractProofs, written, PROOFS_BYTES_MAX)
    except (InvalidInput, ValueError, KeyError, TypeError) as error:
        raise ProofError(f"text: not an extract: {error}") from error
    found = extract_of(proofs, chain)
    if found.file != data:
        raise ProofError("text: the readable part of the file does not match the proven data")
    if known is not None:
        check_history(proofs.passages, known)
    return found


class _Checkpoint:
    """Verifies an extract's state values one by one against the same checkpoint."""

    def __init__(self, values: Sequence[StateReply], charters: EpochConfigs) -> None:
        if not values:
            raise ProofError("state proof: there is none in the file")
        header = check_final(values[0].anchor, charters)
        self._values, self._root = iter(values), state_root_at(header, values[0].height)
        self.at: tuple[int, int] = values[0].height, header.time_ms

    def next(self, key: bytes) -> bytes:
        """Verify and return the next value, which must be for `key`. It is empty if the key is proven to be absent."""
        reply = next(self._values, None)
        if reply is None:
            raise ProofError("state proof: one is missing, so the file does not prove every value that it needs")
        check_value(reply.proof, key, reply.value, self._root)
        return reply.value or b""


def _study(proofs: ExtractProofs, charters: EpochConfigs) -> Iterator[_Line]:
    history = check_study(StudyEvidence(proofs.genesis, proofs.identifier, proofs.passages, proofs.values), charters)
    for number, version in enumerate(history.versions, start=1):
        detail = f"{version.phase}; {counted(len(version.design.endpoints), 'outcome')}"
        yield version.height, version.time_ms, f"design {number}", detail
    for number, data in enumerate(history.cuts, start=1):
        detail = (
            f"{counted(data.cut.rows, 'row')} of {counted(data.cut.participants, 'participant')}, "
            f"{data.cut.withdrawn} withdrawn"
        )
        yield data.height, data.time_ms, f"data cut {number}", f"{data.phase}; {detail}"
    for number, one in enumerate(history.runs, start=1):
        detail = f"data cut {one.run.cut}, code {one.run.code.hex()}, environment {one.run.environment.hex()}"
        yield one.height, one.time_ms, f"analysis {number}", f"{one.phase}; {detail}"
    yield (
        proofs.values[0].height,
        history.proven_ms,
        "study",
        f"{history.study.phase}; sponsor {history.study.sponsor.hex()}",
    )


def _package(proofs: ExtractProofs, charters: EpochConfigs) -> Iterator[_Line]:
    state = _Checkpoint(proofs.values, charters)
    data = state.next(state_keys.unit(proofs.identifier))
    if not data:
        yield *state.at, "package", "no maker has put it on the chain"
        return
    unit = decode_unit(data)
    lot = decode_lot(state.next(state_keys.lot(unit.lot)))
    yield *state.at, "package", f"{unit.fate.name.lower().replace('_', ' ')}, since block {unit.since}"
    recalled = "recalled" if lot.is_recalled else "not recalled"
    yield *state.at, "lot", f"{recalled}; maker {lot.maker.hex()}, use by {instant(min(lot.expires_ms, TIME_MS_MAX))}"
    if unit.fate > UnitStatus.HELD_BACK:  # its pack has gone on without it
        return
    pack = decode_pack(state.next(state_keys.pack(unit.pack)))
    while pack.inside is not None:
        pack = decode_pack(state.next(state_keys.pack(pack.inside)))
    assert pack.owner is not None, "the outermost pack has a holder"
    yield *state.at, "holder", pack.owner.hex() + ("" if pack.to is None else f", on its way to {pack.to.hex()}")


def _vitals(proofs: ExtractProofs, charters: EpochConfigs) -> Iterator[_Line]:
    """Yield a collector's anchors, checking for gaps, and then a line with the number of anchors on the chain."""
    state, last = _Checkpoint(proofs.values, charters), None
    for evidence in proofs.receipts:
        executed = check_receipt(evidence, charters)
        events = map(decode_event, executed.known)
        anchors = [one for one in events if isinstance(one, VitalsAnchored) and one.gateway == proofs.identifier]
        if not anchors:
            raise ProofError(
                "receipt: it has no anchor of this gateway (no commitment to the vitals gateway's samples)"
            )
        for one in anchors:
            if last is not None and one.number - one.skipped != last + 1:
                raise ProofError(f"receipt: the anchor after number {last} is left out")
            last = one.number
            detail = f"root {one.root.hex()}" + (
                f"; {one.skipped} before it were never anchored" if one.skipped else ""
            )
            yield executed.receipt.height, evidence.anchor.headers[0].time_ms, f"anchor {one.number}", detail
    data = state.next(state_keys.vitals_gateway(proofs.identifier))
    if not data:
        yield *state.at, "gateway", "no anchor up to this checkpoint"
        return
    gateway = decode_gateway(data)
    unseen = ", which is not in this file" if gateway.count > (last or 0) else ""
    yield *state.at, "gateway", f"of {gateway.organisation.hex()}; its newest anchor is {gateway.count}{unseen}"
