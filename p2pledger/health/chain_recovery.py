"""What the health layer has of the chain before, when a new one goes on from it (docs/protocol.md, L4).

People, consents, logs and records stay as they are. Joint keys and deposit tables end: no t of their holders are left,
and what was sealed to them names the old chain.
"""

from dataclasses import dataclass

from p2pledger.chain.genesis import Card, Founding
from p2pledger.execution import keys as ledger_keys
from p2pledger.health import parameters, state_keys
from p2pledger.health.identity import directory
from p2pledger.health.identity.directory import Organisation
from p2pledger.health.records.batches import batch_of
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.primitives.errors import InvalidInput, Refused
from p2pledger.primitives.ids import Height
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView, Writes

_ENDED = (
    state_keys.CEREMONY,
    state_keys.DEAL,
    state_keys.SHOWN_SHARE,
    state_keys.OUTCOME,
    state_keys.JOINT_KEY,
    state_keys.NEWEST_KEY,
    state_keys.DEPOSIT_KEY,
    state_keys.DEPOSIT_TABLE,
    state_keys.NEWEST_TABLE,
    state_keys.DEPOSITED,
    state_keys.TABLE_USE,
)


@dataclass(frozen=True, slots=True)
class Shut:
    """What nobody can open on the new chain until its custodians have sealed it anew."""

    records: int
    batches: int
    joint_keys: int


def shut_by_refounding(state: StateView) -> Shut:
    """By the old chain's state. Where there is a joint key all records count: nobody knows which are sealed to it."""
    joint_keys = len(threshold_key_contracts.active_keys(state))
    prefix = state_keys.BATCH if joint_keys else state_keys.DEPOSITED
    batches = [batch_of(identifier, state) for identifier in {key[1:17] for key, _ in state.scan(prefix)}]
    return Shut(sum(batch.terms.n for batch in batches if batch is not None), len(batches), joint_keys)


def continuing_writes(founding: Founding, state: StateView) -> Writes:
    """New members enter the directory, the chain's parameters are those of its genesis, shared keys are gone."""
    changed = Overlay(state)
    for card in founding.genesis.cards:
        changed.apply(_member(card, founding.header.height, changed))
    changed.apply({key: None for prefix in _ENDED for key, _ in state.scan(prefix)})
    changed.apply(parameters.genesis_writes(founding.parameters))
    return changed.freeze()


def _member(card: Card, height: Height, state: StateView) -> Writes:
    """Raises InvalidInput for a card of another than the organisation that the directory has, or with its old keys."""
    wanted = Organisation(card.organisation, card.name, card.kind, card.account, card.box, is_active=True)
    known = directory.organisation_of(card.organisation, state)
    if known is not None:
        theirs = (known.name, known.kind, known.account, known.box)
        if theirs != (wanted.name, wanted.kind, wanted.account, wanted.box):
            raise InvalidInput(f"the card of {card.name!r} is not as the old chain's directory has {known.name!r}")
        return {}
    try:
        directory.require_fresh_key(card.account, state)
    except Refused as error:
        raise InvalidInput(f"the account key of {card.name!r} is or was somebody else's on the old chain") from error
    if state.get(state_keys.organisation_name(card.name)) is not None:
        raise InvalidInput(f"the old chain has another organisation called {card.name!r}")
    opened = ledger_keys.open_account(card.account, state)
    return {**directory.organisation_writes(wanted, height), **opened}
