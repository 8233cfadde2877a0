"""A member closes its part in a chain that has lost its quorum for good (docs/protocol.md, L1).

Three things in this order, each durable before the next: the journal takes no vote any more; the sign floor, which
outlives a lost journal, says so too; the consensus key signs which block it has held a certificate of last. After a
crash the same command goes on, and makes the same paper again.
"""

import json
from dataclasses import dataclass

from p2pledger.chain.closing_statement import Closing, check_closing, sign_closing
from p2pledger.chain.statement import Claim
from p2pledger.consensus.journal import ClosedRecord, LockRecord, ViewRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.engine.ports import PutJournal
from p2pledger.node.genesis.files import bytes_of, fields_of
from p2pledger.node.home.home import Home, KeyElsewhere
from p2pledger.node.home.ledger import stopped_ledger
from p2pledger.node.home.stores import closing_mark
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.ids import BlockHash, ChainId, Epoch, Height, Signature, ValidatorId, View
from p2pledger.storage.ledger import LmdbLedgerStore
from p2pledger.storage.sign_floor import SignFloor

FORMAT = "p2pledger/closing/1"
_CERTIFICATE_BYTES_MAX = 16 * 1024
_NUMBERS = ("epoch", "view", "height")
_BYTES = ("chain", "validator", "block", "certificate", "signature")


@dataclass(frozen=True, slots=True)
class ClosingPaper:
    """What a member hands to the others: its last words, and what proves their claim."""

    chain: ChainId
    member: str
    closing: Closing
    certificate: Certificate


def close(home: Home) -> ClosingPaper:
    """Close for good, or make the paper of a home that has closed already.

    Raises ConfigError for a node that runs, has never signed, has no key any more, or does not know all that it has
    signed.
    """
    if home.layout.ended.exists():
        raise ConfigError(
            "the seat of this home has ended and its key is erased, so it has nothing to close. If the member has "
            "another machine now, close there; if not, 'p2pledger node init-replacement' makes a home for the new chain"
        )
    if isinstance(home.keys.consensus, KeyElsewhere):
        raise ConfigError("a signer has the key of this home, and what it said: close where both are")
    chain = home.founding.chain
    with stopped_ledger(home) as ledger:
        floor = SignFloor(home.layout.sign_floor)
        _check_knows_all(floor, ledger)
        closed = closing_mark(ledger) or ClosedRecord(_highest_certificate(ledger))
        ledger.apply([PutJournal(closed)])
        floor.close(chain)
    held = closed.certificate
    claim = Claim(held.view, held.height, held.block_hash)
    return ClosingPaper(chain, home.card.name, sign_closing(chain, held.epoch, claim, home.keys.consensus), held)


def _check_knows_all(floor: SignFloor, ledger: LmdbLedgerStore) -> None:
    """Only who knows all that it has signed can say what its highest claim is."""
    if not floor.exists:
        raise ConfigError(f"sign floor {floor.path} is missing: nobody knows what this node has signed")
    standing = next((record for record in ledger.journal() if isinstance(record, ViewRecord)), None)
    floor.check(ledger.identity, ledger.tip(), standing)
    if floor.lost is not None:
        raise ConfigError(
            "this node has signed more than its journal knows, so it cannot say where the chain has ended. It counts "
            "as missing"
        )


def _highest_certificate(ledger: LmdbLedgerStore) -> Certificate:
    """Of all that it has held, by epoch, view and height (P12)."""
    held = [record.certificate for record in ledger.journal() if isinstance(record, LockRecord)]
    for height in range(ledger.tip(), 0, -1):
        record = ledger.block(Height(height))
        if record is None or record.certificate is not None:
            held += [record.certificate] if record is not None and record.certificate is not None else []
            break
    if not held:
        raise ConfigError("this chain has no block yet: there is nothing to go on from")
    return max(held, key=lambda one: (one.epoch, *one.rank, one.kind == "commit"))  # which proves more


def closing_to_json(paper: ClosingPaper) -> str:
    """As people mail it."""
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


def closing_from_json(text: str, source: str) -> ClosingPaper:
    """The paper with its signature checked; who had to sign the certificate is for others to know.

    Raises InvalidInput.
    """
    fields = fields_of(text, source, FORMAT, ("member", *_NUMBERS, *_BYTES))
    epoch, view, height = (_number(fields[name], f"{source}: {name}") for name in _NUMBERS)
    chain, validator, block, certified, signature = (bytes_of(fields[name], f"{source}: {name}") for name in _BYTES)
    claim = Claim(View(view), Height(height), BlockHash(block))
    closing = Closing(ValidatorId(validator), Epoch(epoch), claim, Signature(signature))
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
        raise InvalidInput(f"{source}: its certificate is not of the block that it claims")
    return ClosingPaper(ChainId(chain), fields["member"], closing, certificate)


def _number(text: str, what: str) -> int:
    if not text.isascii() or not text.isdigit() or len(text) > 18:
        raise InvalidInput(f"{what} is no number")
    return int(text)
