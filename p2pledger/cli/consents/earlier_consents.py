"""Tell the user how a new consent affects earlier ones, and how new records affect existing consents."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import say
from p2pledger.client.plurals import for_people
from p2pledger.primitives.errors import Rejected

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.health.consent.contracts import Consent, ConsentGrant
    from p2pledger.health.policies.conditions import Condition
    from p2pledger.health.vocabulary import RevokeReason
    from p2pledger.records.vault import Vault


_BOTH_HOLD = (
    "contradicts the new one and stays in force. A request with a consent card is decided by that consent alone; for "
    "other requests, a denial wins"
)
_OPEN_ANYWAY = "denies part of the new one, but a reader who presents the new consent card is allowed anyway"
_OPENS_MORE = (
    "permits what the new one leaves out, and stays in force. If it is for the same reader, revoke it with 'consent "
    "revoke'"
)


async def grant_and_supersede(
    ledger: "LedgerClient",
    connection: Connection,
    new: "ConsentGrant",
    name: str | None,
    *,
    is_kept: bool,
    condition: "Condition | None" = None,
) -> "Receipt":
    """Grant a consent, and revoke the consents that it replaces or contradicts.

    `name` identifies the FHIR Consent that it was imported from, if any. With `is_kept`, contradicted consents stay in
    force.
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.health.policies.conditions import ConsentGrantIf
    from p2pledger.primitives.limits import OPERATIONS_MAX
    from p2pledger.wallet.consent_replacement import contradicted, overruled, versions_of, wider
    from p2pledger.wallet.consents import revoke_consent

    held = await _existing_consents(ledger, new.pid)
    older = [] if name is None else versions_of(name, _secrets(connection), held, now_ms())
    against = [one for one in contradicted(new, held, now_ms()) if one not in older]
    later = [one for one in older if one.terms.valid_from_ms > new.valid_from_ms]
    _report(connection, "is an earlier version and will be revoked", [one for one in older if one not in later])
    _report(
        connection,
        "will be revoked, although by its date it is the later version. Make sure that this file is the newest",
        later,
    )
    _report(connection, _BOTH_HOLD if is_kept else "contradicts the new one and will be revoked", against)
    _report(connection, _OPEN_ANYWAY, overruled(new, held, now_ms()))
    _report(connection, _OPENS_MORE, [one for one in wider(new, held, now_ms()) if one not in older])
    ended = [revoke_consent(one.terms.consent_id, "superseded") for one in older + ([] if is_kept else against)]
    while len(ended) >= OPERATIONS_MAX:
        await ledger.submit(*ended[:OPERATIONS_MAX])
        del ended[:OPERATIONS_MAX]
    return await ledger.submit(*ended, new if condition is None else ConsentGrantIf(new, condition))


async def end_versions(
    ledger: "LedgerClient", connection: Connection, pid: bytes, name: str, reason: "RevokeReason"
) -> "tuple[list[Consent], Receipt] | None":
    """Revoke all consents that were imported from the named FHIR Consent. Return None if there are none."""
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.wallet.consent_replacement import versions_of
    from p2pledger.wallet.consents import revoke_consent

    found = versions_of(name, _secrets(connection), await _existing_consents(ledger, pid), now_ms())
    if not found:
        return None
    return found, await ledger.submit(*(revoke_consent(one.terms.consent_id, reason) for one in found))


def warn_about_outdated_consents(connection: Connection, vault: "Vault", patients: "Iterable[bytes]") -> None:
    """Warn the custodian about consents that list individual records which now have newer copies."""
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.custodian.ingest.exclusions import consents_missing_copies, names_records

    async def work(ledger: "LedgerClient") -> "dict[bytes, list[Consent]]":
        return {pid: await ledger.consents(pid) for pid in patients}

    for pid, held in connection.ask(connection.organisation().account, work).items():
        if not any(names_records(one.terms) for one in held):
            continue
        for consent in consents_missing_copies(held, list(vault.chart(pid)), now_ms()):
            say(
                f"warning: consent {consent.hex()} names records that now have newer copies, and does not cover those "
                "copies. Run 'consent names' again, and ask the patient to import the consent again"
            )


async def _existing_consents(ledger: "LedgerClient", pid: bytes) -> "list[Consent]":
    try:
        return await ledger.consents(pid)
    except Rejected:
        say(
            "this node does not let you see the earlier consents. Ask the patient or the custodian whether one of "
            "them contradicts this one"
        )
        return []


def _secrets(connection: Connection) -> tuple[bytes, ...]:
    return connection.wallet().box_secrets(connection.persona().organisation)


def _report(connection: Connection, what: str, consents: "Sequence[Consent]") -> None:
    from p2pledger.audit import words
    from p2pledger.cli.common.clock import now_ms

    for one in consents:
        says = words.consent(one, None, connection.members(), now_ms())
        say(for_people(f"consent {one.terms.consent_id.hex()} ({says['who']}, {says['what']}, {says['why']}) {what}"))
