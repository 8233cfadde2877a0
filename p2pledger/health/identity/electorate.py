"""Tell the ledger's governance (`execution/governance.py`) which organisations may vote, and admit new ones."""

from p2pledger.chain.new_member import CandidateValidator
from p2pledger.execution import keys as ledger_keys
from p2pledger.execution.contract import Call
from p2pledger.execution.governance import Electorate
from p2pledger.health import state_keys
from p2pledger.health.identity import directory
from p2pledger.health.identity.directory import Organisation
from p2pledger.health.key_release import lost_shares
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import AccountKey, Bytes16, ValidatorId
from p2pledger.state.view import StateView, Writes


class Organisations(Electorate):
    """The `Electorate` that consists of the organisations in the directory."""

    def organisation_of(self, account: AccountKey, state: StateView) -> Bytes16 | None:
        """Return the id of the active organisation with this account key, or None."""
        organisation = directory.organisation_by_key(account, state)
        return organisation.id if organisation is not None and organisation.is_active else None

    def may_vote(self, organisation: Bytes16, state: StateView) -> bool:
        """Return whether the organisation exists and is not suspended."""
        found = directory.organisation_of(organisation, state)
        return found is not None and found.is_active

    def admitted(self, newcomer: CandidateValidator, call: Call, state: StateView) -> Writes:
        """Return the writes that add a new validator's organisation to the directory, unless it is there.

        Raises Refused with E_DUP if the name or a key belongs to somebody else, and with E_ROLE if the member card of a
        known organisation has another name or kind, or a key that the organisation never had. A former key is accepted,
        because the proposal itself is signed with a current one.
        """
        if any(directory.key_owner(AccountKey(key), state) for key in (newcomer.node, newcomer.validator)):
            raise Refused(Code.E_DUP)
        wanted = Organisation(
            newcomer.organisation, newcomer.name, newcomer.kind, newcomer.account, newcomer.box, is_active=True
        )
        known = directory.organisation_of(newcomer.organisation, state)
        if known is not None:
            owner = directory.key_owner(newcomer.account, state)
            if owner is None or owner.id != known.id or (known.name, known.kind) != (wanted.name, wanted.kind):
                raise Refused(Code.E_ROLE)
            return {}
        directory.require_fresh_key(newcomer.account, state)
        if state.get(state_keys.organisation_name(newcomer.name)) is not None:
            raise Refused(Code.E_DUP)
        opened = ledger_keys.open_account(newcomer.account, state)
        return {**directory.organisation_writes(wanted, call.height), **opened}

    def require_records(self, after: tuple[ValidatorId, ...], state: StateView) -> None:
        """Check that the validator set `after` would still have enough key share holders to decrypt every record.

        Raises Refused with E_NO_SHARE if a threshold key must be reshared first, and with E_DEAL if records must be
        re-encrypted first.
        """
        lost = lost_shares.lost_in(state, after)
        if lost.joint_keys:
            raise Refused(Code.E_NO_SHARE)
        if lost.records:
            raise Refused(Code.E_DEAL)
