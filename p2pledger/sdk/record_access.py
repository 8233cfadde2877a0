"""Request access to records as a wallet's owner, and ask once more if the request may have declared too little."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

import trio

from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.client.policies import refusal_of
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.wire.dry_run_api import Foresee, ForeseeReply
from p2pledger.home.files import write_new
from p2pledger.primitives.errors import Code, InvalidInput, P2PLedgerError
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.audit import words
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.reader import RecordMismatch, ask_for, tell
from p2pledger.records.tickets import Ticket, Tickets
from p2pledger.sdk.connector import Connector
from p2pledger.wallet.consents import ConsentCard, decision_of
from p2pledger.wallet.keyring import PersonKeys

_FIELDS_SET_BY = {"--declare": ("classes", "months", "authors", "encounters"), "--name-records": ("records",)}
"""For each option, the fields of the access request that it fills."""
_PREDICTION_S_MAX = 10.0
"""How long to wait for a node to predict a decision, before sending the request instead."""


@dataclass(frozen=True, slots=True)
class WantedAccess:
    """What a reader asks for, and how much the request declares about it."""

    records: ChartIndex
    purpose: Purpose
    span_ms: int
    card: ConsentCard | None
    reason: str | None
    slip_file: Path | None
    """Where to write the access statement."""
    is_declared: bool
    names_records: bool


class AccessOutcome(NamedTuple):
    """The chain's decision on the last request that was sent."""

    code: int
    ticket: Ticket
    unsaid: list[str]
    """The options with which a further request would declare more."""


def request_access(connection: Connector, reader: PersonKeys, wanted: WantedAccess) -> AccessOutcome:
    """Request access, and keep its ticket if it is allowed.

    Without a consent card, we cannot know which attributes the consent depends on. So if the request is denied as out
    of scope, ask once more and declare them all. No card shows the patient's restrictions, so do the same after those.
    Every request is a line in the patient's log, so leave the second one out if we can tell that it would fail too.
    """
    operation, ticket = make_request(connection, reader, wanted)
    code = _submit_request(connection, reader, operation, ticket)
    more = _fuller_request(connection, reader, wanted) if _may_say_too_little(code, wanted.card) else None
    unsaid = [] if more is None else _options_between(operation, more[0])
    may_repeat = wanted.slip_file is None and (code == Code.E_OBJECTION or wanted.card is None)
    if more is not None and unsaid and may_repeat:
        if _predicted_code(connection, reader, more[0]) == code:
            connection.session.say(f"not asking again: the node predicts the same denial with {' and '.join(unsaid)}")
        else:
            connection.session.say(
                "a consent may depend on details that this request did not declare; asking once more, with those "
                f"details. To send only that request, use {' and '.join(unsaid)}"
            )
            code, ticket = _submit_request(connection, reader, *more), more[1]
        unsaid = []
    return AccessOutcome(code, ticket, unsaid)


def make_request(connection: Connector, reader: PersonKeys, wanted: WantedAccess) -> tuple[AccessRequest, Ticket]:
    """Build a request and its ticket. Raise InvalidInput if it would declare too much."""
    operation, ticket = ask_for(
        reader,
        connection.founding().chain,
        wanted.records,
        wanted.purpose,
        connection.time_ms(reader.signing) + wanted.span_ms,
        card=wanted.card,
        reason=None if wanted.reason is None else wanted.reason.encode(),
        declared=wanted.is_declared,
        by_name=wanted.names_records,
    )
    # Write the statement first. Without it, nobody could ever disclose what the logged access covered.
    if wanted.slip_file is not None:
        slip = AccessStatement(ticket.access_id, ticket.salt, ticket.scope, wanted.reason)
        write_new(wanted.slip_file, slip.dump().encode(), 0o600)
    return operation, ticket


def tickets_of(connection: Connector) -> Tickets:
    """Open the folder of tickets beside the wallet. Raise InvalidInput if there is no wallet."""
    wallet = connection.wallet_file
    if wallet is None:
        raise InvalidInput("only a person can read records: use --wallet FILE and --at ORGANISATION")
    return Tickets(wallet.with_name(f"{wallet.name}.accesses"))


def _may_say_too_little(code: int, card: ConsentCard | None) -> bool:
    """Return whether a denial may be due to undeclared attributes. A card's document says which its consent needs."""
    if code == Code.E_SCOPE:
        return card is None or card.document is None
    return code == Code.E_OBJECTION


def _fuller_request(
    connection: Connector, reader: PersonKeys, wanted: WantedAccess
) -> tuple[AccessRequest, Ticket] | None:
    """Return the request with as much declared as fits, or None. A long chart can have too many records or authors."""
    declared = replace(wanted, is_declared=True, slip_file=None)  # The statement is about the request that was sent.
    for names_records in (True, False):
        with suppress(InvalidInput):
            return make_request(connection, reader, replace(declared, names_records=names_records))
    return None


def _options_between(sent: AccessRequest, fuller: AccessRequest) -> list[str]:
    """Return the options that would add what only the fuller request declares."""
    return [
        option
        for option, fields in _FIELDS_SET_BY.items()
        if any(getattr(sent, field) != getattr(fuller, field) for field in fields)
    ]


def _predicted_code(connection: Connector, reader: PersonKeys, operation: AccessRequest) -> int | None:
    """Return the code that the chain would give this request, or None if we cannot find out without sending it.

    Nodes predict decisions only for members, so this needs a home with the organisation's key. It must only ever take
    the place of a request that follows a logged denial, or else a reader could probe restrictions without a trace.
    """

    async def work(ledger: LedgerClient) -> int | None:
        with trio.move_on_after(_PREDICTION_S_MAX):
            asked = Foresee(0, AccountKey(reader.signing.public), (operation,))
            return (await ledger.ask_unverified(asked, ForeseeReply)).decisions[0].code
        return None

    with suppress(P2PLedgerError, OSError):  # The home may be another user's. Then the chain decides.
        if connection.home().founding.chain == connection.founding().chain:
            return connection.ask(connection.organisation().account, work)
    return None


def _submit_request(connection: Connector, reader: PersonKeys, operation: AccessRequest, ticket: Ticket) -> int:
    """Submit the request, report the decision and return its code. Delete the ticket if access is denied."""

    async def work(ledger: LedgerClient) -> Receipt:
        return await ledger.submit(operation)

    tickets_of(connection).keep(ticket)
    receipt = connection.ask(reader.signing, work)
    decided = decision_of(receipt.executed)
    connection.session.say(
        f"{explain_decision(connection, decided)}; height {receipt.executed.receipt.height}, "
        f"line {decided.sequence} of the patient's log, access {decided.access_id.hex()}"
    )
    if not decided.is_allowed:
        tickets_of(connection).forget(ticket.access_id)
    return decided.decision


def explain_decision(connection: Connector, decided: AccessDecided) -> str:
    """Describe the decision on the wallet owner's request, with the policy that refused it if a node can tell."""
    if decided.decision == Code.E_POLICY:
        with suppress(P2PLedgerError):  # The proven decision is shown in any case.
            refusal = connection.ask(connection.persona().signing, lambda ledger: refusal_of(ledger, decided.access_id))
            return words.decision(decided.decision, refusal)
    return words.decision(decided.decision)


@asynccontextmanager
async def alerting(ledger: LedgerClient, ticket: Ticket, say: Callable[[str], None]) -> AsyncIterator[None]:
    """Put an integrity alert on the chain if a read under this ticket finds an altered record, and raise the error."""
    try:
        yield
    except RecordMismatch as error:
        await tell(ledger, ticket, error)
        say(f"an integrity alert about record {error.ref} is on the chain")
        raise
