"""Permanently stop a validator from voting on a chain that has lost its quorum (docs/protocol.md, L1).

Closing takes three steps, and each is durable before the next begins. First the vote journal is marked closed. Then the
sign floor is marked too, because it survives the loss of the journal. Last, the consensus key signs a closing statement
that names the highest block for which it has held a certificate. After a crash, running the command again finishes the
job and produces the same statement.
"""

import json
from dataclasses import dataclass

from p2pledger.chain.closing_statement import ClosingStatement, check_closing, sign_closing
from p2pledger.chain.statement import Claim
from p2pledger.consensus.journal import ClosedRecord, LockRecord, ViewRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.engine.ports import PutJournal
from p2pledger.execution.plain import PlainApplication
from p2pledger.home.founding_files import bytes_of, fields_of
from p2pledger.home.home import Home, RemoteConsensusKey
from p2pledger.home.paths import exists
from p2pledger.node.application import rules_of
from p2pledger.node.home.ledger import stopped_ledger
from p2pledger.node.home.stores import closing_mark
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.ids import BlockHash, ChainId, Epoch, Height, Signature, ValidatorId, View

FORMAT = "p2pledger/closing/1"
_CERTIFICATE_BYTES_MAX = 16 * 1024
_NUMBERS = ("epoch", "view", "height")
_BYTES = ("chain", "validator", "block", "certificate", "signature")


@dataclass(frozen=True, slots=True)
class ClosingStatementFile:
    """The file that a member sends to the other members during a chain recovery.

    It holds the closing statement, in which the member's validator promises never to vote on the old chain again and
    names the highest certified block that it knows. It also holds that block's certificate, as proof.
    """

    chain: ChainId
    member: str
    closing: ClosingStatement
    certificate: Certificate


def close(home: Home) -> ClosingStatementFile:
    """Permanently stop this validator from voting on its chain, and return its signed closing statement.

    Calling this function again returns the same statement. Raises ConfigError if the node is running, has never signed,
    no longer has its consensus key, or has signed more than its vote journal records.
    """
    if home.founding.application and not all(isinstance(one, PlainApplication) for one in rules_of(home).values()):
        raise ConfigError(
            f"this chain runs the application {home.founding.application!r}, and only a chain of the health "
            "application or of a PlainApplication can be recovered. Nothing was closed"
        )
    if exists(home.layout.ended):
        raise ConfigError(
            "this node has left the validator set and its consensus key is erased, so it has nothing to close. If "
            "the member has moved to another machine, close there; if not, create a home for the new chain with "
            "'p2pledger node init-replacement'"
        )
    if isinstance(home.keys.consensus, RemoteConsensusKey):
        raise ConfigError(
            "a remote signer holds this validator's key and vote journal; run this command on the signer's home"
        )
    chain = home.founding.chain
    with stopped_ledger(home) as ledger:
        floor = SignFloor(home.layout.sign_floor)
        _check_journal_complete(floor, ledger)
        closed = closing_mark(ledger) or ClosedRecord(_highest_certificate(ledger))
        ledger.apply([PutJournal(closed)])
        floor.close(chain)
    held = closed.certificate
    claim = Claim(held.view, held.height, held.block_hash)
    return ClosingStatementFile(
        chain, home.card.name, sign_closing(chain, held.epoch, claim, home.keys.consensus), held
    )


def _check_journal_complete(floor: SignFloor, ledger: LmdbLedgerStore) -> None:
    """Raise ConfigError unless the journal has every vote of this key; otherwise its highest claim is unknown."""
    if not floor.exists:
        raise ConfigError(f"sign floor {floor.path} is missing, so there is no record of what this node has signed")
    standing = next((record for record in ledger.journal() if isinstance(record, ViewRecord)), None)
    floor.check(ledger.identity, ledger.tip(), standing)
    if floor.lost is not None:
        raise ConfigError(
            "this node has signed more than its vote journal records, so it cannot state where the chain ended. "
            "Continue the recovery without its closing statement"
        )


def _highest_certificate(ledger: LmdbLedgerStore) -> Certificate:
    """Return the highest certificate that this validator has held, ordered by epoch, view and height (P12)."""
    held = [record.certificate for record in ledger.journal() if isinstance(record, LockRecord)]
    for height in range(ledger.tip(), 0, -1):
        record = ledger.block(Height(height))
        if record is None or record.certificate is not None:
            held += [record.certificate] if record is not None and record.certificate is not None else []
            break
    if not held:
        raise ConfigError("this chain has no block yet, so there is nothing to recover; found a new chain instead")
    return max(held, key=lambda one: (one.epoch, *one.rank, one.kind == "commit"))  # on a tie, commit beats prepare


def closing_to_json(paper: ClosingStatementFile) -> str:
    """Return the closing statement as JSON text that can be sent by email."""
    closing, claim = paper.closing, paper.closing.claim
    fields = {
        "format": FORMAT,
        "member": paper.member,
        "chain": paper.chain.hex(),
        "validator": closing.validator.hex(),
        "epoch": str(closing.epoch),
        "view": str(claim.view),
        "height": str(claim.height),
        "block": claim.block_hash.hex(),
        "certificate": encode(paper.certificate).hex(),
        "signature": closing.signature.hex(),
    }
    return json.dumps(fields, indent=2, ensure_ascii=False) + "\n"


def closing_from_json(text: str, source: str) -> ClosingStatementFile:
    """Parse a closing statement and verify its signature. Raises InvalidInput.

    The caller must verify the certificate, because that requires the validator set of its epoch.
    """
    fields = fields_of(text, source, FORMAT, ("member", *_NUMBERS, *_BYTES))
    epoch, view, height = (_number(fields[name], f"{source}: {name}") for name in _NUMBERS)
    chain, validator, block, certified, signature = (bytes_of(fields[name], f"{source}: {name}") for name in _BYTES)
    claim = Claim(View(view), Height(height), BlockHash(block))
    closing = ClosingStatement(ValidatorId(validator), Epoch(epoch), claim, Signature(signature))
    try:
        check_closing(closing, ChainId(chain))
        certificate = decode(Certificate, certified, _CERTIFICATE_BYTES_MAX)
    except InvalidInput as error:
        raise InvalidInput(f"{source}: {error}") from error
    if (certificate.epoch, certificate.view, certificate.height, certificate.block_hash) != (
        epoch,
        view,
        height,
        block,
    ):
        raise InvalidInput(f"{source}: the certificate is not for the block that the closing statement names")
    return ClosingStatementFile(ChainId(chain), fields["member"], closing, certificate)


def _number(text: str, what: str) -> int:
    if not text.isascii() or not text.isdigit() or len(text) > 18:
        raise InvalidInput(f"{what} is not a number")
    return int(text)
