"""Fetch blocks, and reduce them to what anybody may see."""

from collections import Counter
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import cache

from p2pledger.chain.receipt import Executed
from p2pledger.client.ledger import LedgerClient
from p2pledger.consensus.anchor import Anchor, check_anchor
from p2pledger.health.registry import decode_event
from p2pledger.health.wire.api import BlockReply, GetBlock
from p2pledger.portal.network.model import Block, BlockDetail, Transaction, TransactionKind
from p2pledger.primitives.errors import Code, InvalidInput, ProofError
from p2pledger.primitives.ids import Height

_KINDS: Mapping[str, TransactionKind] = {
    "health.access": "access",
    "health.consent": "consent",
    "health.enrolment.policy": "governance",
    "health.enrolment.paper": "consent",
    "health.enrolment": "identity",
    "health.identity.membership": "governance",
    "health.identity": "identity",
    "health.records.erasure": "erasure",
    "health.records": "records",
    "health.key_release": "keys",
    "health.threshold_key": "keys",
    "health.medicines": "medicines",
    "health.vitals": "vitals",
    "health.trials": "trials",
    "execution": "governance",
}
"""The transaction kinds, by the module that defines an event. The first match counts.

The kinds are coarse on purpose: the time of an emergency access or of a death could identify the patient.
"""


async def fetch_block(ledger: LedgerClient, height: int) -> BlockDetail:
    """Fetch the block at `height`, or the newest for 0, and verify its certificate. Raises like `LedgerClient.ask`."""

    def checked(reply: BlockReply) -> BlockReply:
        if height and reply.header.height != height:
            raise ProofError(f"asked for block {height}, but got block {reply.header.height}")
        if reply.certificate is not None:
            check_anchor(Anchor((reply.header,), reply.certificate), ledger.epochs.charters)
        return reply

    reply = await ledger.ask(GetBlock(0, Height(height)), BlockReply, checked)
    await ledger.load_member_names()
    header, transactions = reply.header, _transactions(reply, ledger.founding.application)
    block = Block(
        height=header.height,
        hash=header.hash.hex(),
        parent=header.parent.hex(),
        time=datetime.fromtimestamp(header.time_ms / 1000, UTC),
        signers=_signers(ledger, reply),
        transaction_count=reply.transactions,
        kinds=None if transactions is None else dict(Counter[str](one.kind for one in transactions)),
    )
    return BlockDetail(block, transactions)


def _signers(ledger: LedgerClient, reply: BlockReply) -> list[str]:
    if reply.certificate is None:
        return []
    validators, names = ledger.epochs.charters.upto(reply.header.epoch).validators.members, ledger.epochs.names
    signers = (validators[vote.seat] for vote in reply.certificate.votes)
    return sorted(names.get(one.id, one.organisation.hex()) for one in signers)


def _transactions(reply: BlockReply, other_application: object) -> list[Transaction] | None:
    if len(reply.receipts) != reply.transactions:  # Only members get the receipts.
        return None
    return [
        Transaction(
            one.receipt.transaction.hex(),
            one.receipt.height,
            one.receipt.index,
            kind_of(one.pruned() if other_application else one),
        )
        for one in reply.receipts
    ]


def kind_of(executed: Executed) -> TransactionKind:
    """Classify a transaction by its first event."""
    if executed.receipt.code != Code.OK:
        return "failed"
    try:
        return _kind_in(type(decode_event(executed.known[0])).__module__) if executed.known else "other"
    except InvalidInput:  # The nodes run a newer release.
        return "other"


@cache
def _kind_in(module: str) -> TransactionKind:
    return next((kind for name, kind in _KINDS.items() if module.startswith(f"p2pledger.{name}")), "other")
