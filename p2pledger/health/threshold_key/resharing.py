"""Reshare a threshold key after a change of validators, without waiting for holders that have left (G5)."""

from msgspec.structs import replace

from p2pledger.execution import validator_set
from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.threshold.dkg import Ceremony, Phase
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key.contracts import CeremonyMoved, LtsDeal
from p2pledger.primitives.codec import encode
from p2pledger.state.view import StateView


def deal(operation: LtsDeal, call: Call, state: StateView) -> Outcome:
    """Execute `LtsDeal` as in protocol version 1, and end the phase early once all remaining holders have dealt."""
    outcome = threshold_key_contracts.deal(operation, call, state)
    where = state_keys.ceremony(operation.ceremony)
    data = outcome.writes[where]
    assert data is not None, "a deal deletes no ceremony"
    ceremony = threshold_key_contracts.decode_ceremony(data)
    if ceremony.phase != Phase.DEAL or not _has_all(ceremony, state):
        return outcome
    identifier, after = ceremony.id, replace(ceremony, phase=Phase.REPORT, since_ms=call.time_ms)
    moved = CeremonyMoved(identifier.key_epoch, identifier.share_epoch, identifier.attempt, int(after.phase))
    return Outcome({**outcome.writes, where: encode(after)}, [*outcome.events, encode(moved)])


def _has_all(ceremony: Ceremony, state: StateView) -> bool:
    """Return whether all holders that are still validators have dealt, and there are enough deals."""
    members = validator_set.members(state)
    seated = {index for index, dealer in enumerate(ceremony.dealers, start=1) if dealer in members}
    return len(ceremony.dealt) >= ceremony.dealers_needed and seated.issubset(ceremony.dealt)


CONTRACTS: Contracts = {
    LtsDeal: deal,
}
