"""Export a patient's access log as a file that people can read and anybody can verify with only the chain id.

The file is canonical JSON. Its readable part is generated from the exact bytes stored beside it, and verification
generates it again. Changing any byte, even in the readable part, therefore makes verification fail.
"""

import json
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import GENESIS_BYTES_MAX, VerifiedGenesis, parse_claimed_genesis
from p2pledger.chain.validators import ValidatorSet
from p2pledger.client.access_marks import needs_no_keys
from p2pledger.client.log_gaps import PartialLog, check_partial_log
from p2pledger.client.verify import (
    VerifiedLog,
    check_epoch_proofs,
    check_history,
    check_line,
    check_log,
    verify_genesis_for_chain,
)
from p2pledger.consensus.anchor import Anchor, ReceiptEvidence
from p2pledger.consensus.epoch_change import EpochChangeProof
from p2pledger.consensus.messages import Certificate
from p2pledger.health.access.log import LogLine
from p2pledger.health.key_release import release_log
from p2pledger.health.wire.api import LogReply
from p2pledger.moved import names_of
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, ProofError
from p2pledger.primitives.ids import U64, Bytes16, ChainId, Height
from p2pledger.primitives.json_text import read_json
from p2pledger.state.tree import StateProof

FORMAT = "p2pledger/access-log/1"
LINE_FORMAT = "p2pledger/access-log-line/1"
LATER_FORMAT = "p2pledger/access-log/2"
LATER_LINE_FORMAT = "p2pledger/access-log-line/2"
"""Version 2 of the format for one exported access log entry. It adds epoch change proofs, for when the validators have
changed since the genesis. Release 0.1.0 cannot read it.
"""
POLICY_FORMAT = "p2pledger/access-log/3"
POLICY_LINE_FORMAT = "p2pledger/access-log-line/3"
"""Version 3 names the policies and the newer denial codes in the readable part. It is written only for lines that have
them, because releases up to 0.2.0 cannot read it. Their own exports of such lines still verify.
"""
GAPS_FORMAT = "p2pledger/access-log-with-gaps/1"
"""The format of a log that has lost lines. `verify_export` refuses it, in every release, because it is not whole."""
_NEWER_CODES = (Code.E_OBJECTION, Code.E_POLICY)
_FILE_BYTES_MAX = 256 * 1024 * 1024
"""Enough for about 200,000 lines."""
_PART_BYTES_MAX = 8 * 1024 * 1024


class Export(Record, frozen=True):
    """The raw parts of an exported access log, exactly as a node returned them."""

    genesis: bytes
    pid: bytes
    height: Height
    lines: tuple[bytes, ...]
    head: bytes | None
    proof: StateProof
    anchor: Anchor
    releases: tuple[bytes, ...] = ()
    passages: tuple[EpochChangeProof, ...] = ()
    """The epoch change proofs from the genesis to the epoch of the log's proof, if the validators have changed."""


def export_from_reply(
    reply: LogReply, founding: VerifiedGenesis, passages: tuple[EpochChangeProof, ...] = ()
) -> Export:
    """Build an access log export from a node's reply. Entries after the checkpoint are unproven and are left out."""
    genesis, log = encode(founding.signed), (reply.pid, reply.height, reply.lines, reply.head)
    return Export(genesis, *log, reply.proof, reply.anchor, reply.releases, passages)


def write_export(export: Export, chain: ChainId) -> bytes:
    """Verify an access log export and return the contents of its file. Raises ProofError."""
    founding, log = _check(export, chain)
    return _dump(export, founding, log, is_third=any(map(_needs_third_format, log.lines)))


def _needs_third_format(line: LogLine) -> bool:
    return line.decision in _NEWER_CODES or bool(line.policies)


def verify_export(data: bytes, chain: ChainId, known: EpochConfigs | None = None) -> VerifiedLog:
    """Verify an exported access log offline against a chain id, and return the log.

    Pass the epochs that you already trust as `known`. This is the only way to detect a history that was forged with the
    stolen keys of former validators.

    Raises ProofError, whose message starts with the step that failed: text, genesis, passages (epoch change proofs),
    anchor, state root, state proof, lines or releases.
    """
    export = read_export(data)
    if not all((*export.lines, *export.releases)):
        raise ProofError("lines: the log has gaps; 'p2pledger verify' and verify_partial_export check the rest")
    founding, log = _check(export, chain)
    is_third = any(map(_needs_third_format, log.lines)) and _parts_of(data)["format"] == POLICY_FORMAT
    if _dump(export, founding, log, is_third=is_third) != data:
        raise ProofError("text: the readable part of the file does not match the proven data")
    if known is not None:
        check_history(export.passages, known)
    return log


def write_partial_export(export: Export, chain: ChainId) -> bytes:
    """Like `write_export`, for a log in which a lost line is empty. Without any, the file is an ordinary export."""
    if all((*export.lines, *export.releases)):
        return write_export(export, chain)
    return _dump_partial(export, chain)[0]


def verify_partial_export(data: bytes, chain: ChainId, known: EpochConfigs | None = None) -> PartialLog:
    """Like `verify_export`, but accept a log with marked gaps too. The caller must look at `PartialLog.is_whole`."""
    export = read_export(data)
    if all((*export.lines, *export.releases)):
        return PartialLog.of(verify_export(data, chain, known))
    written, log = _dump_partial(export, chain)
    if written != data:
        raise ProofError("text: the readable part of the file does not match the proven data")
    if known is not None:
        check_history(export.passages, known)
    return log


def _dump_partial(export: Export, chain: ChainId) -> tuple[bytes, PartialLog]:
    founding = verify_genesis_for_chain(export.genesis, chain)
    charters = check_epoch_proofs(export.passages, export.anchor, founding)
    proven = (export.head, export.proof, export.anchor)
    log = check_partial_log(
        LogReply(0, export.pid, export.height, export.lines, *proven, (), export.releases), charters
    )
    names = {card.organisation: card.name for card in founding.genesis.cards}
    reads = {
        line.sequence: {
            **_readable(line, names, is_third=True),
            "keys released": log.released.told(line),
            "proven": log.is_proven(line),
        }
        for line in log.lines
    }
    document = {
        "format": GAPS_FORMAT,
        "says": (
            f"INCOMPLETE: {len(log.lines)} of the {len(export.lines)} decisions about the records of this patient up "
            f"to height {log.height}, as counted by a block of {_time(log.proven_ms)}. The others are marked as lost. "
            "Only the lines after the last lost one are proven."
        ),
        "chain": founding.chain.hex(),
        "pid": export.pid.hex(),
        "height": export.height,
        "lines": [
            {"reads": reads.get(number, {"number": number, "lost": True}), "bytes": data.hex()}
            for number, data in enumerate(export.lines, 1)
        ],
        "releases": [
            {"reads": _reported(data) if data else {"number": number, "lost": True}, "bytes": data.hex()}
            for number, data in enumerate(export.releases, 1)
        ],
        "proof": _dump_proof(export),
    }
    return json.dumps(document, indent=1, ensure_ascii=False).encode() + b"\n", log


def read_export(data: bytes) -> Export:
    """Parse an export file without verifying it. Raises ProofError if it is malformed."""
    if len(data) > _FILE_BYTES_MAX:
        raise ProofError(f"text: the file has {len(data)} bytes, but the limit is {_FILE_BYTES_MAX}")
    try:
        parts = _parts_of(data)
        _check_format(parts, FORMAT, LATER_FORMAT, POLICY_FORMAT, GAPS_FORMAT)
        proof = parts["proof"]
        head = proof["head"]
        return Export(
            bytes.fromhex(proof["genesis"]),
            bytes.fromhex(parts["pid"]),
            Height(int(parts["height"])),
            tuple(bytes.fromhex(line["bytes"]) for line in parts["lines"]),
            None if head is None else bytes.fromhex(head),
            decode(StateProof, bytes.fromhex(proof["state"]), _PART_BYTES_MAX),
            decode(Anchor, bytes.fromhex(proof["anchor"]), _PART_BYTES_MAX),
            tuple(bytes.fromhex(report["bytes"]) for report in parts["releases"]),
            _read_passages(proof),
        )
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError, InvalidInput) as error:
        raise ProofError(f"text: not an export of an access log: {error}") from error


def _parts_of(data: bytes) -> Any:
    """Raises ValueError, InvalidInput."""
    return read_json(data.decode(), "JSON")


def _check_format(parts: Mapping[str, Any], *known: str) -> None:
    if parts["format"] not in known:
        raise ProofError(f"text: format {parts['format']!r}, this version verifies {' and '.join(map(repr, known))}")


def _read_passages(parts: Mapping[str, Any]) -> tuple[EpochChangeProof, ...]:
    """Raises InvalidInput, ValueError."""
    data = bytes.fromhex(parts.get("passages", encode(()).hex()))
    return decode(tuple[EpochChangeProof, ...], data, _FILE_BYTES_MAX)


def _dump_passages(passages: tuple[EpochChangeProof, ...]) -> dict[str, str]:
    """Return the `passages` field, or no field if there are none, so that release 0.1.0 can read the file."""
    return {"passages": encode(passages).hex()} if passages else {}


class _Line(Record, frozen=True):
    """The raw parts of a single-line export."""

    genesis: bytes
    pid: Bytes16
    sequence: U64
    line: bytes
    evidence: ReceiptEvidence


def write_line(
    founding: VerifiedGenesis,
    pid: bytes,
    sequence: int,
    line: bytes,
    evidence: ReceiptEvidence,
    passages: tuple[EpochChangeProof, ...] = (),
) -> bytes:
    """Verify one access log entry, and return a file that proves this entry on its own. Raises ProofError."""
    return _dump_line(_Line(encode(founding.signed), pid, sequence, line, evidence), founding, passages)[0]


def verify_line(data: bytes, chain: ChainId, known: EpochConfigs | None = None) -> LogLine:
    """Verify an export of a single access log entry, and return the entry.

    The arguments and errors are the same as for `verify_export`.
    """
    if len(data) > 2 * _PART_BYTES_MAX:
        raise ProofError(f"text: the file has {len(data)} bytes, but the limit is {2 * _PART_BYTES_MAX}")
    try:
        parts = _parts_of(data)
        _check_format(parts, LINE_FORMAT, LATER_LINE_FORMAT, POLICY_LINE_FORMAT)
        found = decode(_Line, bytes.fromhex(parts["proof"]), _PART_BYTES_MAX)
        passages = _read_passages(parts)
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError, InvalidInput) as error:
        raise ProofError(f"text: not an export of a line of an access log: {error}") from error
    founding = verify_genesis_for_chain(found.genesis, chain)
    written, line = _dump_line(found, founding, passages, may_be_third=parts["format"] == POLICY_LINE_FORMAT)
    if written != data:
        raise ProofError("text: the readable part of the file does not match the proven data")
    if known is not None:
        check_history(passages, known)
    return line


def chain_in(data: bytes) -> ChainId:
    """Return the chain id that an export claims, without verifying it. Raises ProofError if the file is malformed."""
    try:
        line = decode(_Line, bytes.fromhex(_parts_of(data)["proof"]), _PART_BYTES_MAX) if is_line(data) else None
        return parse_claimed_genesis(read_export(data).genesis if line is None else line.genesis).genesis.chain
    except (ValueError, KeyError, TypeError, InvalidInput) as error:
        raise ProofError(f"genesis: {error}") from error


def commit_in(data: bytes, chain: ChainId) -> tuple[Certificate, ValidatorSet]:
    """Verify an export, and return its commit certificate and validator set, which show how far the chain got.

    Raises ProofError as `verify_export` and `verify_line` do.
    """
    if is_line(data):
        verify_line(data, chain)
        parts = _parts_of(data)
        found = decode(_Line, bytes.fromhex(parts["proof"]), _PART_BYTES_MAX)
        genesis, anchor, passages = found.genesis, found.evidence.anchor, _read_passages(parts)
    else:
        verify_partial_export(data, chain)
        export = read_export(data)
        genesis, anchor, passages = export.genesis, export.anchor, export.passages
    charters = check_epoch_proofs(passages, anchor, verify_genesis_for_chain(genesis, chain))
    return anchor.certificate, charters.upto(anchor.certificate.epoch).validators


def is_line(data: bytes) -> bool:
    """Return whether a file claims to be an export of a single access log entry."""
    try:
        parts = _parts_of(data)
    except ValueError, InvalidInput:
        return False
    return isinstance(parts, dict) and parts.get("format") in (LINE_FORMAT, LATER_LINE_FORMAT, POLICY_LINE_FORMAT)


def _dump_line(
    found: _Line, founding: VerifiedGenesis, passages: tuple[EpochChangeProof, ...], *, may_be_third: bool = True
) -> tuple[bytes, LogLine]:
    charters = check_epoch_proofs(passages, found.evidence.anchor, founding)
    line = check_line(charters, found.pid, found.sequence, found.line, found.evidence)
    names = {card.organisation: card.name for card in founding.genesis.cards}
    is_third = may_be_third and _needs_third_format(line)
    document = {
        "format": POLICY_LINE_FORMAT if is_third else LATER_LINE_FORMAT if passages else LINE_FORMAT,
        "says": f"Line {line.sequence} of the access log of this patient. What other lines there are, it does not say.",
        "chain": founding.chain.hex(),
        "pid": found.pid.hex(),
        "reads": _readable(line, names, is_third=is_third),
        "proof": encode(found).hex(),
        **_dump_passages(passages),
    }
    return json.dumps(document, indent=1, ensure_ascii=False).encode() + b"\n", line


def _check(export: Export, chain: ChainId) -> tuple[VerifiedGenesis, VerifiedLog]:
    if len(export.genesis) > GENESIS_BYTES_MAX:
        raise ProofError(f"genesis: it has {len(export.genesis)} bytes, but the limit is {GENESIS_BYTES_MAX}")
    founding = verify_genesis_for_chain(export.genesis, chain)
    charters = check_epoch_proofs(export.passages, export.anchor, founding)
    proven = (export.head, export.proof, export.anchor)
    return founding, check_log(charters, export.pid, export.height, export.lines, *proven, export.releases)


def _dump(export: Export, founding: VerifiedGenesis, log: VerifiedLog, *, is_third: bool) -> bytes:
    """Write the file. Every release must write the same bytes, because verification compares them."""
    names = {card.organisation: card.name for card in founding.genesis.cards}

    def released(line: LogLine) -> str:
        if not needs_no_keys(line.access_id):
            return log.released.told(line)
        return log.released.about(line.access_id).text if line.decision == Code.OK else "-"

    document = {
        "format": POLICY_FORMAT if is_third else LATER_FORMAT if export.passages else FORMAT,
        "says": (
            f"All {len(log.lines)} decisions about the records of this patient up to height {log.height}, "
            f"proven by a block of {_time(log.proven_ms)}."
        ),
        "chain": founding.chain.hex(),
        "pid": export.pid.hex(),
        "height": export.height,
        "lines": [
            {
                "reads": {**_readable(line, names, is_third=is_third), "keys released": released(line)},
                "bytes": data.hex(),
            }
            for line, data in zip(log.lines, export.lines, strict=True)
        ],
        "releases": [{"reads": _reported(data), "bytes": data.hex()} for data in export.releases],
        "proof": _dump_proof(export),
    }
    return json.dumps(document, indent=1, ensure_ascii=False).encode() + b"\n"


def _dump_proof(export: Export) -> dict[str, str | None]:
    return {
        "head": None if export.head is None else export.head.hex(),
        "state": encode(export.proof).hex(),
        "anchor": encode(export.anchor).hex(),
        "genesis": export.genesis.hex(),
        **_dump_passages(export.passages),
    }


def _readable(line: LogLine, names: Mapping[bytes, str], *, is_third: bool) -> dict[str, object]:
    code = code_name(line.decision) if is_third or line.decision not in _NEWER_CODES else line.decision
    decision = "ALLOWED" if line.decision == Code.OK else f"DENIED ({code})"
    return {
        "number": line.sequence,
        "when": _time(line.time_ms),
        "who": names.get(line.organisation, line.organisation.hex()),
        "person": None if line.actor is None else line.actor.hex(),
        "purpose": line.purpose,
        "answer": decision,
        **({"policies": [*map(str, line.policies)]} if is_third else {}),
        "basis": line.basis,
        "consent": None if line.consent_id is None else line.consent_id.hex(),
        "records": line.n_records,
        "record list": line.scope_commit.hex(),
        "reason": None if line.reason_commit is None else line.reason_commit.hex(),
        "compartments": [handle.hex() for handle in line.compartments],
        "height": line.height,
        "transaction": line.transaction.hex(),
        "access": line.access_id.hex(),
    }


def _reported(data: bytes) -> dict[str, object]:
    """Return the readable form of a key release report that has already been verified."""
    line = release_log.decode_line(data)
    return {
        "number": line.sequence,
        "when": _time(line.time_ms),
        "validator": line.validator.hex(),
        "access": line.access_id.hex(),
        "records": line.records,
        "height": line.height,
    }


def code_name(number: int) -> str:
    """Return the name of a result code, or its number if this version does not know it."""
    return Code(number).name if number in Code.__members__.values() else str(number)


def _time(milliseconds: int) -> str:
    try:
        return datetime.fromtimestamp(milliseconds // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    except ValueError, OverflowError, OSError:
        return f"{milliseconds} ms"


__getattr__ = names_of(__name__)
