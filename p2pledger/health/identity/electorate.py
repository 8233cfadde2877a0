"""The organisations behind the seats, for the ledger's own decisions (`execution/governance.py`)."""

from p2pledger.chain.new_member import Newcomer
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
    """Those of the directory."""

    def organisation_of(self, account: AccountKey, state: StateView) -> Bytes16 | None:
        """The active organisation whose account this is."""
        organisation = directory.organisation_by_key(account, state)
        return organisation.id if organisation is not None and organisation.is_active else None

    def may_vote(self, organisation: Bytes16, state: StateView) -> bool:
        """Whether it is not suspended."""
        found = directory.organisation_of(organisation, state)
        return found is not None and found.is_active

    def admitted(self, newcomer: Newcomer, call: Call, state: StateView) -> Writes:
        """Enter an organisation that the directory does not have.

        Refused: E_DUP for an id, a name or a key that is somebody else's; E_ROLE for a card that is not by a key which
        the organisation has or had. Whoever proposes has signed with its present one.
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
        """Demand that no records lose their last t holders.

        Refused: E_NO_SHARE where a joint key must be shared anew first, E_DEAL where records must be sealed anew.
        """
        lost = lost_shares.lost_in(state, after)
        if lost.joint_keys:
            raise Refused(Code.E_NO_SHARE)
        if lost.records:
            raise Refused(Code.E_DEAL)
