"""What a new consent does to earlier ones, told before it is signed; and new records to the consents there are."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import say
from p2pledger.client.plurals import for_people
from p2pledger.primitives.errors import Rejected

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.health.consent.contracts import Consent, ConsentGrant
    from p2pledger.health.vocabulary import RevokeReason
    from p2pledger.records.vault import Vault


_BOTH_HOLD = (
    "contradicts the new one and goes on: whoever shows a card is judged by its consent alone; for others, what denies "
    "counts"
)
_OPEN_ANYWAY = "denies part of this; whoever shows the new card is let in all the same"
_OPENS_MORE = (
    "permits what this one leaves out, and goes on. If it is for the same reader, end it with 'consent revoke'"
)


async def submit_after(
    ledger: "LedgerClient", connection: Connection, new: "ConsentGrant", name: str | None, *, is_kept: bool
) -> "Receipt":
    """Grant a consent, and end with it what it replaces and contradicts; of a FHIR Consent `name` is what it is called.

    With `is_kept`, what it contradicts goes on.
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.primitives.limits import OPERATIONS_MAX
    from p2pledger.wallet.consent_replacement import contradicted, overruled, versions_of, wider
    from p2pledger.wallet.consents import revoke_consent

    held = await _held(ledger, new.pid)
    older = [] if name is None else versions_of(name, _secrets(connection), held, now_ms())
    against = [one for one in contradicted(new, held, now_ms()) if one not in older]
    later = [one for one in older if one.terms.valid_from_ms > new.valid_from_ms]
    _tell(connection, "an earlier version, ends", [one for one in older if one not in later])
    _tell(connection, "ends, though it is the later version by its date: make sure that this file is the newest", later)
    _tell(connection, _BOTH_HOLD if is_kept else "ends: the new one counts", against)
    _tell(connection, _OPEN_ANYWAY, overruled(new, held, now_ms()))
    _tell(connection, _OPENS_MORE, [one for one in wider(new, held, now_ms()) if one not in older])
    ended = [revoke_consent(one.terms.consent_id, "superseded") for one in older + ([] if is_kept else against)]
    while len(ended) >= OPERATIONS_MAX:
        await ledger.submit(*ended[:OPERATIONS_MAX])
        del ended[:OPERATIONS_MAX]
    return await ledger.submit(*ended, new)


async def end_versions(
    ledger: "LedgerClient", connection: Connection, pid: bytes, name: str, reason: "RevokeReason"
) -> "tuple[list[Consent], Receipt] | None":
    """End all consents that were made from the FHIR Consent of this name; None where there is none."""
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.wallet.consent_replacement import versions_of
    from p2pledger.wallet.consents import revoke_consent

    found = versions_of(name, _secrets(connection), await _held(ledger, pid), now_ms())
    if not found:
        return None
    return found, await ledger.submit(*(revoke_consent(one.terms.consent_id, reason) for one in found))


def tell_outgrown(connection: Connection, vault: "Vault", patients: "Iterable[bytes]") -> None:
    """As the custodian, say which consents name records of which there are newer copies than they know."""
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.custodian.ingest.exclusions import names_records, outgrown

    async def work(ledger: "LedgerClient") -> "dict[bytes, list[Consent]]":
        return {pid: await ledger.consents(pid) for pid in patients}

    for pid, held in connection.ask(connection.organisation().account, work).items():
        if not any(names_records(one.terms) for one in held):
            continue
        for consent in outgrown(held, list(vault.chart(pid)), now_ms()):
            say(
                f"warning: consent {consent.hex()} names records that have newer copies now, and does not reach those: "
                "write the names anew with 'consent names', and have the patient import the consent again"
            )


async def _held(ledger: "LedgerClient", pid: bytes) -> "list[Consent]":
    try:
        return await ledger.consents(pid)
    except Rejected:
        say("this node shows you no earlier consents: ask the patient or the custodian whether one contradicts this")
        return []


def _secrets(connection: Connection) -> tuple[bytes, ...]:
    return connection.wallet().box_secrets(connection.persona().organisation)


def _tell(connection: Connection, what: str, consents: "Sequence[Consent]") -> None:
    from p2pledger.audit import words
    from p2pledger.cli.common.clock import now_ms

    for one in consents:
        says = words.consent(one, None, connection.members(), now_ms())
        say(for_people(f"consent {one.terms.consent_id.hex()} ({says['who']}, {says['what']}, {says['why']}) {what}"))
