"""The rules of protocol version 4 that keep a threshold key alive through changes of validators.

- G6: validators leave only when those who stay have proven that they hold enough shares.
- G7: a node deals its share even after its consensus key has changed.

Both rest on the nodes' reports in `share_reports.py`.
"""

from collections.abc import Collection
from dataclasses import dataclass

from msgspec.structs import replace

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.validators import Validator, quorum
from p2pledger.execution import epoch_configs, proposals, validator_set
from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.execution.governance import Governance, Periods, Ready
from p2pledger.execution.proposals import Proposal, SeatsChange
from p2pledger.health import state_keys
from p2pledger.health.identity.electorate import Organisations
from p2pledger.health.key_release import lost_shares
from p2pledger.health.threshold.dkg import CeremonyId, Phase
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key import share_reports
from p2pledger.health.threshold_key.contracts import ActiveKey, CeremonyMoved, LtsDeal, LtsJustify
from p2pledger.health.threshold_key.share_reports import ShareReport
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import ValidatorId
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView

PROOF_VALID_MS = 10 * 60_000
"""How long a proof of a share counts. A change can wait a week for a new machine, and a disk may die meanwhile."""


# Changing validators (G6)


class ProvingOrganisations(Organisations):
    """The electorate of protocol version 4. It leaves threshold keys to `GuardedChanges`."""

    def require_records(self, after: tuple[ValidatorId, ...], state: StateView) -> None:
        """Raise Refused(E_DEAL) if records with one-time secrets must be re-encrypted first."""
        if lost_shares.lost_in(state, after).records:
            raise Refused(Code.E_DEAL)


@dataclass(frozen=True, slots=True)
class GuardedChanges:
    """The contract for `Ready` that waits for key shares."""

    governance: Governance

    def ready(self, operation: Ready, call: Call, state: StateView) -> Outcome:
        """Execute `Ready` as `Governance.ready` does, but refuse with E_NO_SHARE while too few shares would stay."""
        outcome = self.governance.ready(operation, call, state)
        proposal = proposals.proposal_of(operation.number, state)
        assert proposal is not None, "governance has accepted its number"
        if not needs_shares(proposal):
            return outcome
        present = epoch_configs.present(call.height, state)
        after = proposals.following(proposals.with_current_keys(proposal, state).change, present, call.height)
        since_ms = max(proposal.time_ms, call.time_ms - PROOF_VALID_MS)
        for active in threshold_key_contracts.active_keys(state):
            if _is_lost(active, present.validators, state):
                continue
            if len(_proven(active, after.validators, since_ms, state)) < active.key.threshold:
                raise Refused(Code.E_NO_SHARE)
            if is_resharing_unsafe(active, present.validators, after.validators, call.time_ms, state):
                raise Refused(Code.E_NO_SHARE)
        return outcome


def needs_shares(proposal: Proposal) -> bool:
    """Return whether a proposal takes validators away, and does not accept the loss of records."""
    change = proposal.change
    return isinstance(change, SeatsChange) and bool(change.leaving) and not change.gives_up_records


def _proven(active: ActiveKey, validators: Collection[Validator], since_ms: int, state: StateView) -> set[int]:
    reports = share_reports.reports_of(active, validators, state).values()
    return {one.index for one in reports if one.index is not None and one.time_ms >= since_ms}


def _is_lost(active: ActiveKey, validators: Collection[Validator], state: StateView) -> bool:
    """Return whether the key cannot be used whoever stays. A holder that is silent may still have its share."""
    tenures = (epoch_configs.sat(ValidatorId(holder), state) for holder in active.holders)
    organisations = {tenure.organisation for tenure in tenures if tenure is not None}
    lacking = {one.node for one in share_reports.reports_of(active, validators, state).values() if one.index is None}
    possible = [seat for seat in validators if seat.organisation in organisations and seat.node not in lacking]
    return len(possible) < active.key.threshold


def is_resharing_unsafe(
    active: ActiveKey, before: Collection[Validator], after: Collection[Validator], time_ms: int, state: StateView
) -> bool:
    """Return whether a resharing in progress could replace the shares with ones that too few of `after` receive."""
    identifier = CeremonyId(active.key.key_epoch, active.key.share_epoch + 1, 0)
    ceremony = threshold_key_contracts.ceremony_of(identifier, state)
    if ceremony is None or ceremony.at(time_ms).phase == Phase.FAILED:
        return False
    joined, staying = {ceremony.receivers[index - 1] for index in ceremony.joined}, {seat.node for seat in after}
    return sum(seat.id in joined and seat.node in staying for seat in before) < ceremony.threshold


def proofs_wanted_since(present: NextEpochConfig, time_ms: int, state: StateView) -> int | None:
    """Return how new a node's report must be for the proposals that wait for shares, or None if there are none.

    Proofs are renewed when half of their time is over. Votes of suspended members count here, to be on the safe side.
    """
    waiting = [
        proposal.time_ms
        for proposal in proposals.open_proposals(state)
        if needs_shares(proposal) and time_ms <= Periods().until_ms(proposal, present) and _has_votes(proposal, present)
    ]
    return max(*waiting, time_ms - PROOF_VALID_MS // 2) if waiting else None


def _has_votes(proposal: Proposal, present: NextEpochConfig) -> bool:
    has_quorum = proposals.count_validators_of(proposal.agree, present) >= quorum(len(present.validators))
    return has_quorum or proposals.is_own(proposal.change, proposal.organisation, present)


# Resharing (G7)


def deal(operation: LtsDeal, call: Call, state: StateView) -> Outcome:
    """Execute `LtsDeal` for the holder whose share the sender has, and end the phase once nobody else can deal."""
    outcome = threshold_key_contracts.deal_as(_dealer(operation.ceremony, call, state), operation, call, state)
    return _with_deals_closed(outcome, operation.ceremony, call, state)


def justify(operation: LtsJustify, call: Call, state: StateView) -> Outcome:
    """Execute `LtsJustify` for the holder whose share the sender has dealt."""
    return threshold_key_contracts.justify_as(_dealer(operation.ceremony, call, state), operation, call, state)


def report(operation: ShareReport, call: Call, state: StateView) -> Outcome:
    """Execute `ShareReport`, and end a deal phase that was only waiting for this node."""
    resharing = CeremonyId(operation.key_epoch, operation.share_epoch + 1, 0)
    return _with_deals_closed(share_reports.report(operation, call, state), resharing, call, state)


def _dealer(identifier: CeremonyId, call: Call, state: StateView) -> ValidatorId:
    sender = validator_set.validator_of(call.author, state)
    if sender is None:
        raise Refused(Code.E_ROLE)
    source = threshold_key_contracts.active_key(identifier.key_epoch, state) if identifier.share_epoch else None
    return sender if source is None else share_reports.dealers_of(source, state).get(sender, sender)


def _with_deals_closed(outcome: Outcome, identifier: CeremonyId, call: Call, before: StateView) -> Outcome:
    """Extend an outcome so that it ends a deal phase in which there are enough deals, and no other can come."""
    state = Overlay(before)
    state.apply(outcome.writes)
    ceremony = threshold_key_contracts.ceremony_of(identifier, state)
    if ceremony is None or ceremony.phase != Phase.DEAL or len(ceremony.dealt) < ceremony.dealers_needed:
        return outcome
    dealt = {ceremony.dealers[index - 1] for index in ceremony.dealt}
    if not dealt.issuperset(_awaited_dealers(identifier, call, state).intersection(ceremony.dealers)):
        return outcome
    of, after = ceremony.id, replace(ceremony, phase=Phase.REPORT, since_ms=call.time_ms)
    moved = CeremonyMoved(of.key_epoch, of.share_epoch, of.attempt, int(after.phase))
    return Outcome({**outcome.writes, state_keys.ceremony(of): encode(after)}, [*outcome.events, encode(moved)])


def _awaited_dealers(identifier: CeremonyId, call: Call, state: StateView) -> set[ValidatorId]:
    validators = epoch_configs.present(call.height, state).validators
    source = threshold_key_contracts.active_key(identifier.key_epoch, state) if identifier.share_epoch else None
    if source is None:
        return {seat.id for seat in validators}
    dealers, reports = share_reports.dealers_of(source, state), share_reports.reports_of(source, validators, state)
    lacking = {one.node for one in reports.values() if one.index is None}
    return {dealers[seat.id] for seat in validators if seat.id in dealers and seat.node not in lacking}


CONTRACTS: Contracts = {
    LtsDeal: deal,
    LtsJustify: justify,
    ShareReport: report,
}
