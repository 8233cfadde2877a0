"""What the chain says of a study, as a file with its proofs: it verifies with nothing but the chain's id."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from p2pledger.chain.epoch_config import Charters
from p2pledger.chain.genesis import GENESIS_BYTES_MAX, Founding, parse_genesis
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.verify import check_final, check_history, check_value, state_root_at
from p2pledger.consensus.epoch_change import Passage
from p2pledger.health import state_keys
from p2pledger.health.trials import (
    RecordedCut,
    RecordedRun,
    Study,
    StudyVersion,
    decode_cut,
    decode_run,
    decode_study,
    decode_version,
)
from p2pledger.network.api import StateReply
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Rejected
from p2pledger.primitives.ids import Bytes16, ChainId, Millis
from p2pledger.primitives.json_text import read_json

FORMAT = "p2pledger/study-history/1"
HISTORY_BYTES_MAX = 64 * 1024 * 1024
T = TypeVar("T")


class StudyEvidence(Record, frozen=True):
    """The exact parts, as nodes answered them."""

    genesis: bytes
    study: Bytes16
    passages: tuple[Passage, ...]
    values: tuple[StateReply, ...]
    """The study itself, its versions, cuts and analyses."""


@dataclass(frozen=True, slots=True)
class StudyHistory:
    """All that a sponsor has ever told the chain about a study, up to a moment."""

    chain: ChainId
    identifier: Bytes16
    proven_ms: Millis
    study: Study
    versions: tuple[StudyVersion, ...]
    cuts: tuple[RecordedCut, ...]
    runs: tuple[RecordedRun, ...]


async def ask_history(ledger: LedgerClient, study: bytes) -> StudyEvidence:
    """Ask for everything with its proof; raises Rejected(E_NOT_FOUND) for an unknown study."""
    first = await ledger.proven(state_keys.study(study))
    if first.value is None:
        raise Rejected(Code.E_NOT_FOUND, f"the last checkpoint has no study {study.hex()}; try again in a minute")
    values = [first, *[await ledger.proven(key) for key in _keys(study, decode_study(first.value))]]
    passages = max((ledger.epochs.passages_to(one.anchor) for one in values), key=len)
    return StudyEvidence(encode(ledger.founding.signed), Bytes16(study), passages, tuple(values))


def _keys(study: bytes, found: Study) -> list[bytes]:
    """Of everything that the study's own value counts."""
    parts = (
        (state_keys.study_version, found.versions),
        (state_keys.data_cut, found.cuts),
        (state_keys.analysis, found.analyses),
    )
    return [key(study, number) for key, count in parts for number in range(1, count + 1)]


def write_history(evidence: StudyEvidence) -> str:
    """The file."""
    chain = Founding(parse_genesis(evidence.genesis)).chain
    parts = {"format": FORMAT, "chain": chain.hex(), "study": evidence.study.hex(), "proofs": encode(evidence).hex()}
    return json.dumps(parts, indent=1) + "\n"


def read_history(text: str) -> StudyHistory:
    """What a file proves; raises ProofError naming the step. Compare `chain` with the consortium's."""
    try:
        parts = read_json(text, "a study's history")
        if not isinstance(parts, dict) or parts.get("format") != FORMAT:
            raise ProofError(f"text: not a study's history of format {FORMAT}")
        evidence = decode(StudyEvidence, bytes.fromhex(str(parts.get("proofs"))), HISTORY_BYTES_MAX)
        founding = Founding(parse_genesis(evidence.genesis))
    except (InvalidInput, ValueError) as error:
        raise ProofError(f"text: {error}") from error
    assert len(evidence.genesis) <= GENESIS_BYTES_MAX, "parse_genesis refuses longer ones"
    charters = Charters(founding)
    check_history(evidence.passages, charters)
    return check_study(evidence, charters)


def check_study(evidence: StudyEvidence, charters: Charters) -> StudyHistory:
    """What its values prove to whoever trusts these members; raises ProofError."""
    if not evidence.values:
        raise ProofError("state proof: there is none")
    study_key = state_keys.study(evidence.study)
    study = _read(decode_study, _proven(evidence.values[0], study_key, charters)[1])
    expected = _keys(evidence.study, study)
    if len(evidence.values) != len(expected) + 1:
        raise ProofError(f"state proof: {len(evidence.values) - 1} parts of a study that has {len(expected)}")
    found = [_proven(reply, key, charters) for reply, key in zip(evidence.values[1:], expected, strict=True)]
    data = [value for _, value in found]
    cuts, runs = study.versions, study.versions + study.cuts
    return StudyHistory(
        charters.chain,
        evidence.study,
        _proven(evidence.values[0], study_key, charters)[0],
        study,
        tuple(_read(decode_version, one) for one in data[:cuts]),
        tuple(_read(decode_cut, one) for one in data[cuts:runs]),
        tuple(_read(decode_run, one) for one in data[runs:]),
    )


def _proven(reply: StateReply, key: bytes, charters: Charters) -> tuple[Millis, bytes]:
    header = check_final(reply.anchor, charters)
    check_value(reply.proof, key, reply.value, state_root_at(header, reply.height))
    if reply.value is None:
        raise ProofError("state proof: the chain has no such part")
    return header.time_ms, reply.value


def _read(decoder: Callable[[bytes], T], data: bytes) -> T:
    try:
        return decoder(data)
    except InvalidInput as error:
        raise ProofError(f"state proof: {error}") from error
