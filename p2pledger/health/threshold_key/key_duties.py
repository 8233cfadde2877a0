"""Work out which messages a validator still has to send in a DKG ceremony, and build them.

The caller keeps the seed, decides which ceremonies to start or join, and does the sending and storing:

1. `owed` returns the phase in which this validator still has to act. Its seed must be durable before its first message.
2. `answer` builds the operations from the seed and the state. In the CONFIRM phase, the share that it returns must be
   durable before they are sent.
3. A validator that was offline, or came after t others had confirmed, gets its share from `late_share`.
4. When `contracts.active_key` shows a newer sharing, the caller deletes older shares and the seeds of finished
   ceremonies.

After a crash at any point, the same steps produce the same messages, except for those that are already on the chain.
"""

from dataclasses import dataclass

from p2pledger.execution import validator_set
from p2pledger.execution.contract import Duty
from p2pledger.health.threshold.dkg import Ceremony, CeremonyId, Phase
from p2pledger.health.threshold.long_term import LongTermHolder
from p2pledger.health.threshold.participant import Participant
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key import share_reports
from p2pledger.health.threshold_key.contracts import LtsActivate, LtsComplaint, LtsDeal, LtsInit, LtsJustify
from p2pledger.primitives.ids import ValidatorId
from p2pledger.state.view import StateView


@dataclass(frozen=True, slots=True)
class CeremonyMessages:
    """The operations that a validator's node should send, as one transaction."""

    operations: tuple[Duty, ...]
    share: bytes | None = None
    """Our secret share of the new key. It must be durable before the operations are sent."""

    def __repr__(self) -> str:
        return f"Words({len(self.operations)} operations)"


def owed(ceremony: Ceremony | None, validator: bytes, time_ms: int, deals_as: bytes | None = None) -> Phase | None:
    """Return the phase in which this validator still has to act at this time, or None if there is nothing to send.

    If the ceremony has not started, the result is JOIN. After a failure, `contracts.next_key` gives the next attempt.

    `time_ms` is a lower bound on the next block's time: the local clock minus the drift, or the last block's time if
    that is later. A message that comes too early is refused with E_STATE and sent again. `deals_as` is the result of
    `dealer_for`.
    """
    if ceremony is None:
        return Phase.JOIN
    now = ceremony.at(time_ms)
    return now.phase if _is_owed(now, validator, deals_as or validator) else None


def _is_owed(ceremony: Ceremony, validator: bytes, deals_as: bytes) -> bool:
    receiver = ceremony.receivers.index(validator) + 1 if validator in ceremony.receivers else None
    dealer = ceremony.dealers.index(deals_as) + 1 if deals_as in ceremony.dealers else None
    has_joined = receiver in ceremony.joined
    match ceremony.phase:
        case Phase.JOIN:
            return receiver is not None and not has_joined
        case Phase.DEAL:
            is_expected = has_joined if ceremony.source is None else dealer is not None
            return is_expected and dealer not in ceremony.dealt
        case Phase.REPORT:
            return has_joined and receiver not in ceremony.reported
        case Phase.JUSTIFY:
            return any(pair[0] == dealer and pair not in ceremony.justified for pair in ceremony.complaints)
        case Phase.CONFIRM:
            return has_joined and receiver not in ceremony.confirmed
        case Phase.ACTIVE | Phase.FAILED:
            return False


def dealer_for(identifier: CeremonyId, validator: bytes, state: StateView) -> bytes:
    """Return the dealer for which a validator acts: itself, or its former key once it has proven that key's share."""
    source = threshold_key_contracts.active_key(identifier.key_epoch, state) if identifier.share_epoch else None
    if source is None or validator in source.holders:
        return validator
    return share_reports.dealers_of(source, state).get(ValidatorId(validator), validator)


def answer(
    identifier: CeremonyId, participant: Participant, validator: bytes, state: StateView, time_ms: int
) -> CeremonyMessages:
    """Build the operations that this validator has to send now, which may be none.

    A former validator does not start ceremonies, but still deals its old share in a resharing. A validator that has no
    old share to deal sends no deal, but still receives a new share.

    Raises ProofError if the validator cannot do its part because its seed is not the one that it joined with.
    """
    ceremony = threshold_key_contracts.ceremony_of(identifier, state)
    if ceremony is None or ceremony.id != identifier:
        is_seated = validator_set.seat_of(ValidatorId(validator), state) is not None
        return CeremonyMessages((LtsInit(identifier, participant.box.public),) if is_seated else ())
    now = ceremony.at(time_ms)
    dealer = dealer_for(identifier, validator, state)
    if not _is_owed(now, validator, dealer):
        return CeremonyMessages(())
    match now.phase:
        case Phase.JOIN:
            return CeremonyMessages((LtsInit(identifier, participant.box.public),))
        case Phase.DEAL:
            if not participant.can_deal(now):
                return CeremonyMessages(())
            return CeremonyMessages((LtsDeal(identifier, participant.deal(now, dealer)),))
        case Phase.REPORT:
            cheats = participant.cheats(now, validator, threshold_key_contracts.deals_of(now, state))
            return CeremonyMessages((LtsComplaint(identifier, cheats),))
        case Phase.JUSTIFY:
            return CeremonyMessages(_justifications(now, participant, dealer))
        case Phase.CONFIRM:
            holder, share = _holder(now, participant, validator, state)
            return CeremonyMessages((LtsActivate(identifier, holder.key.digest),), share)
        case Phase.ACTIVE | Phase.FAILED:
            return CeremonyMessages(())


def late_share(identifier: CeremonyId, participant: Participant, validator: bytes, state: StateView) -> bytes | None:
    """Compute the share of a validator that joined a ceremony, but had not confirmed when the key became active.

    Return None if it did not join, or if a newer sharing has replaced this one. Raises ProofError if its sub-shares do
    not add up to a valid share.
    """
    ceremony = threshold_key_contracts.ceremony_of(identifier, state)
    active = threshold_key_contracts.active_key(identifier.key_epoch, state)
    if ceremony is None or ceremony.id != identifier or ceremony.phase != Phase.ACTIVE:
        return None
    if active is None or active.key.share_epoch != identifier.share_epoch:
        return None
    if validator not in ceremony.receivers or ceremony.receiver(validator) not in ceremony.joined:
        return None
    return _holder(ceremony, participant, validator, state)[1]


def joined_as(ceremony: Ceremony, participant: Participant) -> bytes | None:
    """Return the validator as which a participant has joined, or None. Its consensus key may have changed since."""
    box = participant.box.public
    return ceremony.receivers[ceremony.boxes.index(box)] if box in ceremony.boxes else None


def _holder(
    ceremony: Ceremony, participant: Participant, validator: bytes, state: StateView
) -> tuple[LongTermHolder, bytes]:
    deals, shown = threshold_key_contracts.deals_of(ceremony, state), threshold_key_contracts.shown_in(ceremony, state)
    return participant.holder(ceremony, validator, deals, shown)


def _justifications(ceremony: Ceremony, participant: Participant, validator: bytes) -> tuple[Duty, ...]:
    dealer = ceremony.dealer(validator)
    return tuple(
        LtsJustify(ceremony.id, receiver, participant.justification(ceremony, receiver))
        for accused, receiver in ceremony.complaints
        if accused == dealer and (accused, receiver) not in ceremony.justified
    )
