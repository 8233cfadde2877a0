"""Fetch a study's history from the chain with proofs, and save it in a file that can be verified offline.

The verifier needs to trust only the chain id.
"""

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import GENESIS_BYTES_MAX, VerifiedGenesis, parse_claimed_genesis, parse_genesis
from p2pledger.client.fresh import fresh_proof
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.verify import check_final, check_history, check_value, state_root_at
from p2pledger.consensus.epoch_change import EpochChangeProof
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
from p2pledger.health.wire.api import StateReply
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Rejected
from p2pledger.primitives.ids import Bytes16, ChainId, Millis
from p2pledger.primitives.json_text import read_json

FORMAT = "p2pledger/study-history/1"
HISTORY_BYTES_MAX = 64 * 1024 * 1024
T = TypeVar("T")


class StudyEvidence(Record, frozen=True):
    """The proofs of a study's history, exactly as the nodes sent them."""

    genesis: bytes
    study: Bytes16
    passages: tuple[EpochChangeProof, ...]
    values: tuple[StateReply, ...]
    """The proven state values: the study itself, followed by its design versions, data cuts and analyses."""


@dataclass(frozen=True, slots=True)
class StudyHistory:
    """Everything that the sponsor had committed for a study by the time `proven_ms`."""

    chain: ChainId
    identifier: Bytes16
    proven_ms: Millis
    study: Study
    versions: tuple[StudyVersion, ...]
    cuts: tuple[RecordedCut, ...]
    runs: tuple[RecordedRun, ...]


async def fetch_study_history(ledger: LedgerClient, study: bytes) -> StudyEvidence:
    """Fetch a study's whole history with proofs. Raise Rejected(E_NOT_FOUND) if the study is unknown."""
    first = await fresh_proof(ledger, state_keys.study(study))
    if first.value is None:
        raise Rejected(
            Code.E_NOT_FOUND, f"the last checkpoint has no study {study.hex()}; if it is new, try again in a minute"
        )
    values = [first, *[await ledger.proven(key) for key in _keys(study, decode_study(first.value))]]
    passages = max((ledger.epochs.passages_to(one.anchor) for one in values), key=len)
    return StudyEvidence(encode(ledger.founding.signed), Bytes16(study), passages, tuple(values))


def _keys(study: bytes, found: Study) -> list[bytes]:
    """Return the state keys of all design versions, data cuts and analyses of a study."""
    parts = (
        (state_keys.study_version, found.versions),
        (state_keys.data_cut, found.cuts),
        (state_keys.analysis, found.analyses),
    )
    return [key(study, number) for key, count in parts for number in range(1, count + 1)]


def write_history(evidence: StudyEvidence) -> str:
    """Serialise the proofs of a study's history as the text of `chain.json`."""
    chain = VerifiedGenesis(parse_genesis(evidence.genesis)).chain
    parts = {"format": FORMAT, "chain": chain.hex(), "study": evidence.study.hex(), "proofs": encode(evidence).hex()}
    return json.dumps(parts, indent=1) + "\n"


def read_history(text: str) -> StudyHistory:
    """Verify the text of `chain.json` and return the history. Raise ProofError, naming the step that failed.

    The caller must still check that the history's `chain` is the consortium's chain id.
    """
    try:
        parts = read_json(text, "a study history")
        if not isinstance(parts, dict) or parts.get("format") != FORMAT:
            raise ProofError(f"text: not a study history in the format {FORMAT}")
        evidence = decode(StudyEvidence, bytes.fromhex(str(parts.get("proofs"))), HISTORY_BYTES_MAX)
        founding = VerifiedGenesis(parse_claimed_genesis(evidence.genesis))
    except (InvalidInput, ValueError) as error:
        raise ProofError(f"text: {error}") from error
    assert len(evidence.genesis) <= GENESIS_BYTES_MAX, "parse_genesis refuses longer ones"
    charters = EpochConfigs(founding)
    check_history(evidence.passages, charters)
    return check_study(evidence, charters)


def check_study(evidence: StudyEvidence, charters: EpochConfigs) -> StudyHistory:
    """Verify the evidence against trusted epoch configurations and return the history. Raises ProofError."""
    if not evidence.values:
        raise ProofError("state proof: the file contains none")
    study_key = state_keys.study(evidence.study)
    study = _read(decode_study, _proven(evidence.values[0], study_key, charters)[1])
    expected = _keys(evidence.study, study)
    if len(evidence.values) != len(expected) + 1:
        raise ProofError(f"state proof: the study has {len(expected)} parts, but {len(evidence.values) - 1} are proven")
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


def _proven(reply: StateReply, key: bytes, charters: EpochConfigs) -> tuple[Millis, bytes]:
    header = check_final(reply.anchor, charters)
    check_value(reply.proof, key, reply.value, state_root_at(header, reply.height))
    if reply.value is None:
        raise ProofError("state proof: a part of the study is not on the chain")
    return header.time_ms, reply.value


def _read(decoder: Callable[[bytes], T], data: bytes) -> T:
    try:
        return decoder(data)
    except InvalidInput as error:
        raise ProofError(f"state proof: {error}") from error
