"""Governance: members propose and vote on the next epoch's configuration, and nodes report when they are ready.

The ledger counts the votes itself, weighted by the current validator set. The application only says which key acts for
an organisation (`Electorate`). docs/protocol.md gives the reasons for these rules (G1 to G5).

A change is always completed by a node's `Ready`, never by the passing of time alone. What a block adopts therefore
follows from its transactions, and nodes confirm their readiness when the change is due rather than a day earlier.
"""

from dataclasses import dataclass
from typing import Protocol, TypeAlias

from msgspec.structs import replace

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.genesis import ExtendedParameters
from p2pledger.chain.new_member import CandidateValidator
from p2pledger.chain.validators import ValidatorSet, quorum
from p2pledger.execution import epoch_configs, keys, proposals, validator_set
from p2pledger.execution.contract import Call, Contracts, Duty, Outcome
from p2pledger.execution.proposals import Change, ExtendedParametersChange, Proposal, ProposalBoard, SeatsChange
from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code, InvalidInput, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Epoch, Height, Millis, NodeId, ValidatorId
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView, Writes


class Propose(Record, frozen=True, tag=101):
    """The operation with which a member that runs a validator proposes a change.

    It counts as that member's vote in favour.
    """

    change: Change


class ProposeParameters(Record, frozen=True, tag=105):
    """Propose new chain parameters, including those of protocol version 3. Otherwise this is the same as `Propose`."""

    parameters: ExtendedParameters


class CastVote(Record, frozen=True, tag=102):
    """A member with a validator votes for or against a proposal. The proposer withdraws it by voting against it."""

    number: U64
    agrees: bool


class Ready(Duty, frozen=True, tag=103):
    """The operation by which a node of the next validator set reports that it is in sync and supports a proposed
    change.

    If the node's consensus key is new, that key must cosign the transaction.
    """

    number: U64


class ProposalMade(Record, frozen=True, tag=101):
    """A proposal has been opened for voting."""

    number: U64
    organisation: Bytes16


class Voted(Record, frozen=True, tag=102):
    """An organisation has voted on a proposal."""

    number: U64
    organisation: Bytes16
    agrees: bool


class CharterAdopted(Record, frozen=True, tag=103):
    """A proposal has met every condition, and the next epoch begins with block `first`."""

    number: U64
    epoch: Epoch
    first: Height


class ProposalWithdrawn(Record, frozen=True, tag=104):
    """The proposer has withdrawn a proposal."""

    number: U64


Operation: TypeAlias = Propose | ProposeParameters | CastVote | Ready
Event: TypeAlias = ProposalMade | Voted | CharterAdopted | ProposalWithdrawn


class Electorate(Protocol):
    """The questions that governance asks the application about the organisations that own validators."""

    def organisation_of(self, account: AccountKey, state: StateView) -> Bytes16 | None:
        """Return the organisation for which a key acts, or None if there is none or it is suspended."""

    def may_vote(self, organisation: Bytes16, state: StateView) -> bool:
        """Tell whether an organisation may vote. A suspended one may not, but its validators still count towards n."""

    def admitted(self, newcomer: CandidateValidator, call: Call, state: StateView) -> Writes:
        """Return the writes that register a new organisation and its account, or none if it is registered already.

        Raise Refused if its details conflict with an existing organisation or key.
        """

    def require_records(self, after: tuple[ValidatorId, ...], state: StateView) -> None:
        """Raise Refused unless these validators together could decrypt every record that can be decrypted now."""


@dataclass(frozen=True, slots=True)
class Periods:
    """The durations of a proposal's stages, in block time. Shorter ones are for testing."""

    vote_ms: int = limits.PROPOSAL_VOTE_MS
    notice_ms: int = limits.PROPOSAL_NOTICE_MS
    """Any value but the default overrides the chain parameter `notice_ms`."""
    ready_ms: int = limits.PROPOSAL_READY_MS
    own_ms: int = limits.OWN_SEAT_CHANGE_MS

    def due_ms(self, proposal: Proposal, present: NextEpochConfig) -> Millis | None:
        """Return the time from which nodes may report ready for a proposal, or None if it has too few votes."""
        if proposal.agreed_ms is None:
            return None
        notice_ms = self.notice_in(present) if proposals.needs_notice(proposal, present) else 0
        return Millis(proposal.agreed_ms + notice_ms)

    def notice_in(self, present: NextEpochConfig) -> int:
        """Return the notice period of an epoch, in milliseconds."""
        return present.parameters.extended.notice_ms if self.notice_ms == limits.PROPOSAL_NOTICE_MS else self.notice_ms

    def until_ms(self, proposal: Proposal, present: NextEpochConfig) -> Millis:
        """Return the last block time at which a proposal is open."""
        due_ms = self.due_ms(proposal, present)
        return Millis(proposal.time_ms + self.vote_ms if due_ms is None else due_ms + self.ready_ms)


@dataclass(frozen=True, slots=True)
class Governance:
    """The contracts that open proposals, count votes and adopt changes, using an application's `Electorate`."""

    electorate: Electorate
    periods: Periods = Periods()

    @property
    def contracts(self) -> Contracts:
        return {Propose: self.propose, CastVote: self.vote, Ready: self.ready}

    def propose(self, operation: Propose, call: Call, state: StateView) -> Outcome:
        """Open a proposal.

        Refuse with E_ROLE if the sender has no validator. Refuse with E_QUOTA if it already has an open proposal, or
        has already changed its own validators that day. Refuse an impossible change with E_NOT_FOUND, E_FORMAT, E_SIG
        or E_DUP.
        """
        present = epoch_configs.present(call.height, state)
        organisation = self.voter(call, present, state)
        changed = Overlay(state)
        changed.apply(self._lapsed(present, call, state))
        others = list(proposals.open_proposals(changed))
        if organisation in (other.organisation for other in others):
            raise Refused(Code.E_QUOTA)
        self._check(operation.change, present, others, call, changed)
        if proposals.is_own(operation.change, organisation, present):
            changed.apply(self._own_change(organisation, call, state))
        board = proposals.board_of(changed)
        number = board.newest + 1
        made = Proposal(number, organisation, operation.change, call.time_ms, (organisation,), (), present.epoch)
        changed.apply({keys.BOARD: encode(ProposalBoard(number, (*board.open, number)))})
        changed.apply(self._kept(self._counted(made, present, call, state), changed))
        return Outcome(changed.freeze(), [encode(ProposalMade(number, organisation))])

    def propose_parameters(self, operation: ProposeParameters, call: Call, state: StateView) -> Outcome:
        """Open a proposal for new parameters, like `propose`. Protocol version 2 does not have this contract."""
        return self.propose(Propose(ExtendedParametersChange(operation.parameters)), call, state)

    def vote(self, operation: CastVote, call: Call, state: StateView) -> Outcome:
        """Count a vote. A member can change its vote until the proposal is adopted.

        Refuse with:
        - E_ROLE if the sender has no validator, or the proposal removes one of its validators;
        - E_NOT_FOUND or E_EXPIRED if the proposal does not exist or has lapsed;
        - E_STATE if the proposal is adopted or withdrawn, or changes only the proposer's own validators;
        - E_DUP if the sender has already voted this way.
        """
        present = epoch_configs.present(call.height, state)
        organisation = self.voter(call, present, state)
        proposal = self._open(operation.number, present, call, state)
        if organisation == proposal.organisation and not operation.agrees:
            return Outcome(self._ended(proposal, state), [encode(ProposalWithdrawn(proposal.number))])
        if proposals.is_own(proposal.change, proposal.organisation, present):
            raise Refused(Code.E_STATE)
        if organisation in proposals.subjects(proposal.change, present):
            raise Refused(Code.E_ROLE)
        if organisation in (proposal.agree if operation.agrees else proposal.against):
            raise Refused(Code.E_DUP)
        voted = _with_vote(proposal, organisation, operation.agrees, present)
        counted = self._counted(voted, present, call, state)
        return Outcome(self._kept(counted, state), [encode(Voted(proposal.number, organisation, operation.agrees))])

    def ready(self, operation: Ready, call: Call, state: StateView) -> Outcome:
        """Record that a node is ready, and adopt the proposal if this was the last node needed.

        Refuse with:
        - E_NOT_FOUND or E_EXPIRED if the proposal does not exist or has lapsed;
        - E_STATE if it lacks votes, is adopted or withdrawn, or the last adopted change has not taken effect yet;
        - E_NOT_YET during the notice period;
        - E_ROLE if the node is not in the next validator set;
        - E_COSIGNERS if a new consensus key has not cosigned;
        - E_DUP if the node has already reported ready;
        - any code from `Electorate.require_records`.
        """
        present = epoch_configs.present(call.height, state)
        proposal = self._counted(self._open(operation.number, present, call, state), present, call, state)
        due_ms = self.periods.due_ms(proposal, present)
        if due_ms is None or epoch_configs.adopted(state) not in (None, present):
            raise Refused(Code.E_STATE)
        if call.time_ms < due_ms:
            raise Refused(Code.E_NOT_YET)
        charter = self._following(proposal.change, present, call)
        validator = _speaks_for(NodeId(call.author), charter)
        if epoch_configs.validator_in_epoch(validator, present) is None and AccountKey(validator) not in call.cosigners:
            raise Refused(Code.E_COSIGNERS)
        if validator in proposal.ready:
            raise Refused(Code.E_DUP)
        if isinstance(proposal.change, SeatsChange) and not proposal.change.gives_up_records:
            self.electorate.require_records(tuple(seat.id for seat in charter.validators), state)
        noted = replace(proposal, ready=tuple(sorted((*proposal.ready, validator))))
        if not _is_ready(noted, charter):
            return Outcome(self._kept(noted, state))
        return self._adopted(noted, charter, present, call, state)

    def _adopted(
        self, proposal: Proposal, charter: NextEpochConfig, present: NextEpochConfig, call: Call, state: StateView
    ) -> Outcome:
        changed = Overlay(state)
        changed.apply(self._admissions(proposal.change, call, state))
        changed.apply(epoch_configs.adoption_writes(charter, present, state))
        changed.apply(_off_the_board(proposal, state))
        return Outcome(changed.freeze(), [encode(CharterAdopted(proposal.number, charter.epoch, charter.first))])

    # Checks on senders and changes

    def voter(self, call: Call, present: NextEpochConfig, state: StateView) -> Bytes16:
        """Return the sender's organisation. Refuse with E_ROLE unless it is active and has a validator."""
        organisation = self.electorate.organisation_of(call.author, state)
        if organisation is None or not proposals.count_validators_of([organisation], present):
            raise Refused(Code.E_ROLE)
        return organisation

    def _open(self, number: int, present: NextEpochConfig, call: Call, state: StateView) -> Proposal:
        proposal = proposals.proposal_of(number, state)
        if proposal is None:
            was_made = 0 < number <= proposals.board_of(state).newest
            raise Refused(Code.E_STATE if was_made else Code.E_NOT_FOUND)
        if call.time_ms > self.periods.until_ms(proposal, present):
            raise Refused(Code.E_EXPIRED)
        return proposals.with_current_keys(proposal, state)

    def _check(
        self, change: Change, present: NextEpochConfig, others: list[Proposal], call: Call, state: StateView
    ) -> None:
        """Refuse a change that is impossible before anybody votes. Some checks are repeated when it is due."""
        if isinstance(change, SeatsChange):
            known = {seat.id for seat in present.validators}
            if not known.issuperset(change.leaving):
                raise Refused(Code.E_NOT_FOUND)
            if tuple(sorted(set(change.leaving))) != change.leaving or not (change.leaving or change.coming):
                raise Refused(Code.E_FORMAT)
            wanted = {key for other in others for key in _new_keys(other.change)}
            for newcomer in change.coming:
                _check_newcomer(newcomer, change, wanted, state)
            self._admissions(change, call, state)
        elif proposals.is_present(change, present):
            raise Refused(Code.E_DUP)
        try:
            proposals.following(change, present, call.height)
        except InvalidInput as error:
            raise Refused(Code.E_FORMAT) from error

    def _following(self, change: Change, present: NextEpochConfig, call: Call) -> NextEpochConfig:
        first = Height(call.height + 2 * present.parameters.window + 1)
        try:
            return proposals.following(change, present, first)
        except InvalidInput as error:  # Another change has made this one impossible since it was proposed.
            raise Refused(Code.E_STATE) from error

    def _admissions(self, change: Change, call: Call, state: StateView) -> Writes:
        """Return the writes that register the organisations of new validators."""
        changed = Overlay(state)
        if isinstance(change, SeatsChange):
            for newcomer in change.coming:
                changed.apply(self.electorate.admitted(newcomer, call, changed))
        return changed.freeze()

    def _own_change(self, organisation: Bytes16, call: Call, state: StateView) -> Writes:
        last = state.get(keys.own_change(organisation))
        pause_ms = min(self.periods.own_ms, epoch_configs.present(call.height, state).parameters.extended.notice_ms)
        if last is not None and call.time_ms < int.from_bytes(last, "big") + pause_ms:
            raise Refused(Code.E_QUOTA)
        return {keys.own_change(organisation): call.time_ms.to_bytes(8, "big")}

    # Counting

    def _counted(self, proposal: Proposal, present: NextEpochConfig, call: Call, state: StateView) -> Proposal:
        """Recount the votes against the current validator set.

        The validators of a suspended member, or of one that the proposal removes, count towards n but not as votes.
        """
        change = proposal.change
        subjects = proposals.subjects(change, present)
        agree = [one for one in proposal.agree if one not in subjects and self.electorate.may_vote(one, state)]
        if not proposals.is_own(change, proposal.organisation, present) and proposals.count_validators_of(
            agree, present
        ) < quorum(len(present.validators)):
            return replace(proposal, agreed_ms=None, ready=(), epoch=present.epoch)
        agreed_ms = call.time_ms if proposal.agreed_ms is None else proposal.agreed_ms
        ready = proposal.ready if proposal.epoch == present.epoch else ()
        return replace(proposal, agreed_ms=agreed_ms, ready=ready, epoch=present.epoch)

    def _kept(self, proposal: Proposal, state: StateView) -> Writes:
        """Return the writes that store a proposal and, once it has enough votes, let its new nodes report ready."""
        changed = Overlay(state)
        changed.apply({keys.proposal(proposal.number): encode(proposal)})
        if proposal.agreed_ms is not None and isinstance(proposal.change, SeatsChange):
            for newcomer in proposal.change.coming:
                if validator_set.validator_of(AccountKey(newcomer.node), changed) is None:
                    changed.apply(validator_set.node_account_writes(newcomer.seat, changed))
                    changed.apply({keys.node_pass(newcomer.node): encode(newcomer.pass_)})
        return changed.freeze()

    def _lapsed(self, present: NextEpochConfig, call: Call, state: StateView) -> Writes:
        """Return the writes that remove expired proposals."""
        changed = Overlay(state)
        for proposal in proposals.open_proposals(state):
            if call.time_ms > self.periods.until_ms(proposal, present):
                changed.apply(self._ended(proposal, changed))
        return changed.freeze()

    def _ended(self, proposal: Proposal, state: StateView) -> Writes:
        """Return the writes that close a proposal without adopting it. Its candidate nodes can no longer
        send duties.
        """
        writes = dict(_off_the_board(proposal, state))
        for newcomer in proposal.change.coming if isinstance(proposal.change, SeatsChange) else ():
            if validator_set.validator_of(AccountKey(newcomer.node), state) == newcomer.validator:
                writes[keys.speaker(newcomer.node)] = None
        return writes


def lapsed_candidates(height: Height, time_ms: int, state: StateView, periods: Periods) -> frozenset[NodeId]:
    """Return the candidate nodes of lapsed proposals, which stay in the state until the next proposal is made."""
    found = set[NodeId]()
    for proposal in proposals.open_proposals(state):
        lapsed = time_ms > periods.until_ms(proposal, epoch_configs.present(height, state))
        if lapsed and isinstance(proposal.change, SeatsChange):
            found |= {newcomer.node for newcomer in proposal.change.coming if _is_candidate(newcomer, state)}
    return frozenset(found)


def _is_candidate(newcomer: CandidateValidator, state: StateView) -> bool:
    is_seated = validator_set.seat_of(newcomer.validator, state) is not None
    return not is_seated and validator_set.validator_of(AccountKey(newcomer.node), state) == newcomer.validator


def _with_vote(proposal: Proposal, organisation: Bytes16, agrees: bool, present: NextEpochConfig) -> Proposal:
    """Return the proposal with an organisation's latest vote, dropping the votes of former members."""
    others = {seat.organisation for seat in present.validators} - {organisation}
    own = {organisation}
    agree = others.intersection(proposal.agree) | (own if agrees else set())
    against = others.intersection(proposal.against) | (set() if agrees else own)
    return replace(proposal, agree=tuple(sorted(agree)), against=tuple(sorted(against)))


def _off_the_board(proposal: Proposal, state: StateView) -> Writes:
    board = proposals.board_of(state)
    left = tuple(number for number in board.open if number != proposal.number)
    return {keys.proposal(proposal.number): None, keys.BOARD: encode(replace(board, open=left))}


def _new_keys(change: Change) -> set[bytes]:
    coming = change.coming if isinstance(change, SeatsChange) else ()
    return {key for newcomer in coming for key in (newcomer.validator, newcomer.node)}


def _check_newcomer(newcomer: CandidateValidator, change: SeatsChange, wanted: set[bytes], state: StateView) -> None:
    """Refuse a candidate unless its keys are its own and unused. A node whose validator is replaced may
    keep its key.
    """
    try:
        newcomer.check()
    except InvalidInput as error:
        raise Refused(Code.E_SIG) from error
    speaks_for = validator_set.validator_of(AccountKey(newcomer.node), state)
    if (
        epoch_configs.sat(newcomer.validator, state) is not None
        or not wanted.isdisjoint((newcomer.validator, newcomer.node))
        or (speaks_for is not None and speaks_for not in change.leaving)
    ):
        raise Refused(Code.E_DUP)


def _speaks_for(node: NodeId, charter: NextEpochConfig) -> ValidatorId:
    found = ValidatorSet(charter.validators).of_node(node)
    if found is None:
        raise Refused(Code.E_ROLE)
    return found


def _is_ready(proposal: Proposal, charter: NextEpochConfig) -> bool:
    """Tell whether a quorum of the next validator set is ready, including every new validator."""
    change = proposal.change
    coming = {newcomer.validator for newcomer in change.coming} if isinstance(change, SeatsChange) else set()
    return len(proposal.ready) >= quorum(len(charter.validators)) and coming.issubset(proposal.ready)


__getattr__ = names_of(__name__)
