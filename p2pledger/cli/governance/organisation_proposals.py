"""Make the proposals that register, suspend, resume or rekey an organisation."""

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import say
from p2pledger.client.fresh import has_operation
from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.execution.governance import Voted
from p2pledger.health.identity.membership import OrganisationRekey, OrganisationResume, OrganisationSuspend
from p2pledger.health.identity.organisation_proposals import (
    OPEN_PER_MEMBER_MAX,
    Action,
    OrganisationProposalAdopted,
    OrganisationPropose,
)
from p2pledger.moved import names_of
from p2pledger.primitives.errors import Code, InvalidInput, Refused
from p2pledger.wallet.consents import events_of

_ADVICE = {
    Code.E_ROLE: "a member cannot vote about itself, and at least two other active members must be able to agree",
    Code.E_DUP: "you have already voted for this ('proposal list'), or the new name or account key is in use",
    Code.E_FORMAT: "--account is not a valid key; copy it again from the output of 'keys next'",
    Code.E_NOT_FOUND: "no organisation has this id",
    Code.E_QUOTA: f"you have {OPEN_PER_MEMBER_MAX} open proposals of this kind; see 'proposal list'",
}
_WRONG_STATE: dict[type, str] = {
    OrganisationSuspend: "the organisation is already suspended",
    OrganisationResume: "the organisation is not suspended",
    OrganisationRekey: "suspend the organisation first, with 'member suspend'",
}


def propose_action(connection: Connection, action: Action) -> None:
    """Propose an action, or vote for it if another member has proposed it, and say what happens next."""

    async def work(ledger: LedgerClient) -> Receipt:
        if not await has_operation(ledger, OrganisationPropose):
            raise InvalidInput(
                "proposing this needs protocol version 3. On this chain, write a draft instead: add --to FILE, and "
                "--with NAME for each member that will sign it"
            )
        try:
            return await ledger.submit(OrganisationPropose(action))
        except Refused as refusal:
            if advice := _WRONG_STATE.get(type(action)) if refusal.code is Code.E_STATE else _ADVICE.get(refusal.code):
                refusal.add_note(advice)
            raise

    events = list(events_of(connection.ask(connection.organisation().account, work).executed))
    number = next(event.number for event in events if isinstance(event, Voted))
    is_adopted = OrganisationProposalAdopted(number) in events
    connection.session.show({"proposal": number, "adopted": is_adopted})
    if not is_adopted:
        say(f"next: the other members vote with 'proposal agree {number}'. It takes effect as soon as a majority has")


__getattr__ = names_of(__name__)
