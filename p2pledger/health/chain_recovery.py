"""Carry the health state over to a new chain during chain recovery (docs/protocol.md, L4).

Identities, consents, logs and records are kept unchanged. Threshold keys and deposit tables are dropped: fewer than t
of their holders are left, and the capsules encrypted to them are bound to the old chain's id.
"""

from dataclasses import dataclass

from p2pledger.chain.genesis import Card, VerifiedGenesis
from p2pledger.execution import keys as ledger_keys
from p2pledger.health import parameters, state_keys
from p2pledger.health.deployed import keys as deployed_keys
from p2pledger.health.identity import directory
from p2pledger.health.identity.directory import Organisation
from p2pledger.health.records.batches import batch_of
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.primitives.errors import InvalidInput, Refused
from p2pledger.primitives.ids import Height
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView, Writes

_ENDED = (
    deployed_keys.PROPOSALS,
    deployed_keys.PROPOSAL,
    state_keys.ORGANISATION_PROPOSALS,
    state_keys.ORGANISATION_PROPOSAL,
    state_keys.CEREMONY,
    state_keys.DEAL,
    state_keys.SHOWN_SHARE,
    state_keys.OUTCOME,
    state_keys.JOINT_KEY,
    state_keys.NEWEST_KEY,
    state_keys.SHARE_REPORTS,
    state_keys.DEPOSIT_KEY,
    state_keys.DEPOSIT_TABLE,
    state_keys.NEWEST_TABLE,
    state_keys.DEPOSITED,
    state_keys.TABLE_USE,
)


@dataclass(frozen=True, slots=True)
class UnreadableRecords:
    """Counts of what readers cannot decrypt after a chain recovery, until the custodians have re-encrypted it."""

    records: int
    batches: int
    joint_keys: int


def unreadable_after_recovery(state: StateView) -> UnreadableRecords:
    """Count, from the old chain's state, the records that chain recovery makes unreadable.

    If there is a threshold key, all records count, because the chain does not know which ones are encrypted to it.
    """
    joint_keys = len(threshold_key_contracts.active_keys(state))
    prefix = state_keys.BATCH if joint_keys else state_keys.DEPOSITED
    batches = [batch_of(identifier, state) for identifier in {key[1:17] for key, _ in state.scan(prefix)}]
    return UnreadableRecords(sum(batch.terms.n for batch in batches if batch is not None), len(batches), joint_keys)


def continuing_writes(founding: VerifiedGenesis, state: StateView) -> Writes:
    """Return the writes that prepare the old state for the new chain in a chain recovery.

    They add new members, set the new genesis parameters, and delete all threshold keys and deposit tables.
    """
    changed = Overlay(state)
    for card in founding.genesis.cards:
        changed.apply(_member(card, founding.header.height, changed))
    changed.apply({key: None for prefix in _ENDED for key, _ in state.scan(prefix)})
    changed.apply(parameters.genesis_writes(founding.parameters))
    return changed.freeze()


def _member(card: Card, height: Height, state: StateView) -> Writes:
    """Return the writes that add the organisation on a member card to the directory, unless it is already there.

    Raises InvalidInput if the card conflicts with the directory, for example because it carries outdated keys.
    """
    wanted = Organisation(card.organisation, card.name, card.kind, card.account, card.box, is_active=True)
    known = directory.organisation_of(card.organisation, state)
    if known is not None:
        theirs = (known.name, known.kind, known.account, known.box)
        if theirs != (wanted.name, wanted.kind, wanted.account, wanted.box):
            raise InvalidInput(
                f"the member card of {card.name!r} does not match the old chain's entry for {known.name!r}: "
                "its name, kind, account key and encryption key must all be the same"
            )
        return {}
    try:
        directory.require_fresh_key(card.account, state)
    except Refused as error:
        raise InvalidInput(
            f"the account key of {card.name!r} was already used on the old chain: make a member card with a new key"
        ) from error
    if state.get(state_keys.organisation_name(card.name)) is not None:
        raise InvalidInput(f"the old chain has another organisation called {card.name!r}")
    opened = ledger_keys.open_account(card.account, state)
    return {**directory.organisation_writes(wanted, height), **opened}
