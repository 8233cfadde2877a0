"""Tell the user how a new consent affects earlier ones, and how new records affect existing consents."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import say
from p2pledger.client.plurals import for_people

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.consent.contracts import Consent, ConsentRevoke
    from p2pledger.records.vault import Vault
    from p2pledger.wallet.consent_effects import Situation
    from p2pledger.wallet.consent_entries import ConsentDocument


_BOTH_HOLD = (
    "contradicts the new one and stays in force. Gateways and the vault service uphold the denial, but this chain "
    "decides a request with a consent card by that consent alone"
)
_STILL_DENIES = (
    "denies part of the new one, and gateways and the vault service go on applying it. To lift it, revoke it with "
    "'consent revoke'"
)
_OPENS_MORE = (
    "permits what the new one leaves out, and stays in force. If it is for the same reader, revoke it with 'consent "
    "revoke'"
)


def superseded(
    connection: Connection, situation: "Situation", document: "ConsentDocument", name: str | None, *, is_kept: bool
) -> "list[ConsentRevoke]":
    """List the consents that a new one replaces, and return their revocations.

    `name` identifies the FHIR Consent that it was imported from, if any. With `is_kept`, only its earlier versions end.
    """
    from p2pledger.wallet.consent_replacement import contradicted, overruled, wider
    from p2pledger.wallet.consents import revoke_consent

    new, held, now_ms = document.terms, situation.held.consents, situation.setting.time_ms
    older = [] if name is None else imported_from(connection, situation, name)
    later = [one for one in older if one.terms.valid_from_ms > new.valid_from_ms]

    def report(what: str, consents: "Sequence[Consent]") -> None:
        for one in consents:
            say(for_people(f"consent {one.terms.consent_id.hex()} ({_described(connection, situation, one)}) {what}"))

    report("is an earlier version and will be revoked", [one for one in older if one not in later])
    report(
        "will be revoked, although by its date it is the later version. Make sure that this file is the newest", later
    )
    against: list[Consent] = []
    if not situation.held.enforces_restrictions:
        others = [one for one in held if one not in older]
        is_listing = new.base == "deny" and bool(new.exceptions) and not document.is_dissent
        against = [] if is_listing else contradicted(new, others, now_ms)
        report(_BOTH_HOLD if is_kept else "contradicts the new one and will be revoked", against)
        report(_STILL_DENIES, overruled(new, others, now_ms))
        report(_OPENS_MORE, wider(new, others, now_ms))
    return [revoke_consent(one.terms.consent_id, "superseded") for one in older + ([] if is_kept else against)]


def imported_from(connection: Connection, situation: "Situation", name: str) -> "list[Consent]":
    """Return the consents that this wallet made from the named FHIR Consent, unless they have ended."""
    from p2pledger.wallet.consent_replacement import versions_of

    secrets = connection.wallet().box_secrets(connection.persona().organisation)
    return versions_of(name, secrets, situation.held.consents, situation.setting.time_ms)


def warn_about_outdated_consents(connection: Connection, vault: "Vault", patients: "Iterable[bytes]") -> None:
    """Warn the custodian about consents that list individual records which now have newer copies."""
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.custodian.ingest.context import excluding_consents
    from p2pledger.custodian.ingest.exclusions import consents_missing_copies, names_records

    async def work(ledger: "LedgerClient") -> "dict[bytes, list[Consent]]":
        return {pid: await excluding_consents(ledger, pid) for pid in patients}

    for pid, held in connection.ask(connection.organisation().account, work).items():
        if not any(names_records(one.terms) for one in held):
            continue
        for consent in consents_missing_copies(held, list(vault.chart(pid)), now_ms()):
            say(
                f"warning: consent {consent.hex()} names records that now have newer copies, and does not cover those "
                "copies. Run 'consent names' again, and ask the patient to import the consent again"
            )


def _described(connection: Connection, situation: "Situation", consent: "Consent") -> str:
    from p2pledger.cli.consents.signing import writer_for
    from p2pledger.health.i18n import ENGLISH
    from p2pledger.records.audit import words

    restriction = situation.held.restriction(consent)
    if restriction is None:
        says = words.consent(consent, None, connection.members(), situation.setting.time_ms)
    else:
        says = writer_for(connection, ENGLISH).restriction(restriction)
    return f"{says['who']}, {says['what']}, {says['why']}"
