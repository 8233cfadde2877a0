"""What `consent grant` and `consent import` have in common: prepare a grant, explain it, and submit it."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex
from p2pledger.cli.consents.earlier_consents import superseded
from p2pledger.cli.consents.signing import Signing, confirm, fetch_situation, show_preview
from p2pledger.primitives.errors import InvalidInput, Refused, Rejected

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.health.consent.contracts import ConsentRevoke
    from p2pledger.health.consent.patient_consents import PatientConsents
    from p2pledger.health.consent.restrictions import Restrict
    from p2pledger.wallet.consent_changes import ConsentChange
    from p2pledger.wallet.consent_entries import ConsentDocument

SET_ASIDE = click.option(
    "--set-aside",
    "sets_aside",
    type=Hex(16),
    multiple=True,
    metavar="RESTRICTION",
    help="A restriction that is not to hold against this permission. Can be repeated.",
)


@dataclass(frozen=True, slots=True)
class Grant:
    """A consent that the patient has seen the effect of, with the revocations of what it replaces."""

    entries: "Sequence[ConsentChange]"
    ended: "Sequence[ConsentRevoke]"

    @property
    def restrictions(self) -> list[bytes]:
        """The ids of the restrictions and blocks among its entries."""
        from p2pledger.health.consent.blocks import ReaderBlock
        from p2pledger.health.consent.restrictions import Restrict

        return [one.consent_id for one in self.entries if isinstance(one, Restrict | ReaderBlock)]


def confirmed_grant(
    connection: Connection, signing: Signing, document: "ConsentDocument", name: str | None, *, is_kept: bool
) -> Grant:
    """Work out the operations for a consent, show what they will do, and ask. `signing` must have the new cards.

    `name` identifies the FHIR Consent that it was imported from, if any. With `is_kept`, contradicted consents stay.
    """
    from p2pledger.health.consent.proxy_contracts import permits_labels
    from p2pledger.wallet.consent_client import grant_operations

    key = connection.persona().signing
    entries = connection.ask(key, lambda ledger: grant_operations(ledger, document))
    situation = fetch_situation(connection, key, document.terms.pid, signing, entries)
    grant = Grant(entries, ())
    if situation is not None:
        if situation.is_limited and permits_labels(document.terms):
            raise InvalidInput(
                "your powers leave out sensitive records, so only the patient can permit them; leave out --label"
            )
        _require_restrictions(document.sets_aside, situation.held)
        grant = Grant(entries, superseded(connection, situation, document, name, is_kept=is_kept))
        show_preview(connection, signing, situation, (*grant.ended, *entries), _unenforced(connection, document))
    _explain_enforcement(connection, signing, document, entries)
    confirm(signing)
    return grant


def submit_grant(connection: Connection, grant: Grant, cards: Sequence[Path]) -> "Receipt":
    """Submit a grant whose cards have been written. They are deleted if it is refused, since they would never work."""
    from p2pledger.primitives.limits import OPERATIONS_MAX

    room = max(OPERATIONS_MAX - len(grant.entries), 0)

    async def revoke_others(ledger: "LedgerClient") -> None:
        for at in range(room, len(grant.ended), OPERATIONS_MAX):
            await ledger.submit(*grant.ended[at : at + OPERATIONS_MAX])

    key = connection.persona().signing
    try:
        receipt = connection.ask(key, lambda ledger: ledger.submit(*grant.ended[:room], *grant.entries))
    except Refused, Rejected:
        for path in cards:
            path.unlink()
        raise
    if len(grant.ended) > room:  # Only now, so that no restriction ends before its successor begins.
        connection.ask(key, revoke_others)
    return receipt


def _require_restrictions(ids: Sequence[bytes], held: "PatientConsents") -> None:
    from p2pledger.health.consent.denials import denials_of

    denying = {one.id for one in denials_of(held) if not one.is_default_only}
    for one in ids:
        if one not in denying:
            raise InvalidInput(
                f"--set-aside {one.hex()} is not a restriction that holds against permissions; see 'consent show'"
            )


def _explain_enforcement(
    connection: Connection, signing: Signing, document: "ConsentDocument", entries: "Sequence[ConsentChange]"
) -> None:
    """Say how far the condition reaches, and warn if the chain cannot enforce what the consent excludes."""
    from p2pledger.health.consent.restrictions import Restrict

    if document.condition is not None:
        is_everywhere = any(isinstance(one, Restrict) and one.condition is not None for one in entries)
        say(signing.language.say("wallet.effects.conditionEverywhere" if is_everywhere else "policies.others"))
    if _unenforced(connection, document):
        say(signing.language.say("wallet.effects.unenforced"))


def _unenforced(connection: Connection, document: "ConsentDocument") -> "Sequence[Restrict]":
    """Return what a consent restricts, but only gateways and custodian services enforce on this chain."""
    from p2pledger.health.consent.blocks import ReaderBlock
    from p2pledger.health.consent.restrictions import Restrict
    from p2pledger.wallet.consent_entries import older_entries_of

    can = connection.epochs().can
    return () if can(Restrict) else older_entries_of(document, has_blocks=can(ReaderBlock)).unenforced
