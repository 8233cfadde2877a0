"""Keep the ids of identities and organisations apart, because they share DIDs and key histories (protocol version 4).

An organisation cannot be proposed under an identity's id, and its id is reserved from the proposal on. So no member can
spoil a newcomer's key history, or block an admission that is being voted on, by registering somebody under that id.
"""

from collections.abc import Iterable, Iterator

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.execution import proposals
from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.execution.governance import Governance, Propose
from p2pledger.health import state_keys
from p2pledger.health.enrolment.contracts import PatientEnrol, enrol
from p2pledger.health.identity import directory, organisation_proposals
from p2pledger.health.identity.directory import IdentityRegister, OrganisationRegister
from p2pledger.health.identity.organisation_proposals import OrganisationPropose
from p2pledger.primitives.errors import Code, InvalidInput, Refused
from p2pledger.state.memory import remembered
from p2pledger.state.view import StateView


def register_identity(operation: IdentityRegister, call: Call, state: StateView) -> Outcome:
    """Execute `IdentityRegister`, unless an organisation has the id or is proposed under it (E_DUP)."""
    outcome = directory.register_identity(operation, call, state)
    if directory.organisation_of(operation.did, state) is not None or operation.did in _proposed_ids(None, state):
        raise Refused(Code.E_DUP)
    return outcome


def enrol_patients(operation: PatientEnrol, call: Call, state: StateView) -> Outcome:
    """Execute `PatientEnrol`, unless it would give a patient the id of a proposed organisation (E_DUP)."""
    outcome = enrol(operation, call, state)
    if any(state_keys.identity(one) in outcome.writes for one in _proposed_ids(None, state)):
        raise Refused(Code.E_DUP)
    return outcome


def register_organisation(operation: OrganisationRegister, call: Call, state: StateView) -> Outcome:
    """Execute `OrganisationRegister`, unless an identity has the id (E_DUP)."""
    outcome = organisation_proposals.act(operation, call, state)
    _require_free([operation.organisation], state)
    return outcome


def propose_organisation(operation: OrganisationPropose, call: Call, state: StateView) -> Outcome:
    """Execute `OrganisationPropose`, unless it would register an organisation under an identity's id (E_DUP)."""
    outcome = organisation_proposals.propose(operation, call, state)
    _require_free([operation.action.organisation], state)
    return outcome


def propose_change(governance: Governance, operation: Propose, call: Call, state: StateView) -> Outcome:
    """Execute `Propose`, unless it would admit an organisation under an identity's id (E_DUP)."""
    outcome = governance.propose(operation, call, state)
    _require_free(_newcomers(operation.change), state)
    return outcome


def check_new_members(founding: VerifiedGenesis, state: StateView) -> None:
    """Check that a chain recovery adds no organisation under an identity's id. Raises InvalidInput."""
    for card in founding.genesis.cards:
        if _is_taken(card.organisation, state):
            raise InvalidInput(f"an identity on the old chain has the id of {card.name!r}: make a new member card")


def _require_free(organisations: Iterable[bytes], state: StateView) -> None:
    if any(_is_taken(one, state) for one in organisations):
        raise Refused(Code.E_DUP)


def _is_taken(organisation: bytes, state: StateView) -> bool:
    """Return whether an identity has a new organisation's id. A member keeps an id that it shares from earlier."""
    is_new = directory.organisation_of(organisation, state) is None
    return is_new and directory.identity_of(organisation, state) is not None


def _newcomers(change: proposals.Change) -> Iterator[bytes]:
    return (one.organisation for one in (change.coming if isinstance(change, proposals.SeatsChange) else ()))


@remembered
def _proposed_ids(_: None, state: StateView) -> frozenset[bytes]:
    """Return the organisations that the stored proposals name."""
    with_validators = (one for proposal in proposals.open_proposals(state) for one in _newcomers(proposal.change))
    others = (proposal.action.organisation for proposal in organisation_proposals.open_proposals(state))
    return frozenset((*with_validators, *others))


CONTRACTS: Contracts = {
    IdentityRegister: register_identity,
    PatientEnrol: enrol_patients,
    OrganisationRegister: register_organisation,
    OrganisationPropose: propose_organisation,
}
