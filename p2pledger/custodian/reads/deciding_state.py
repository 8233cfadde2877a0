"""Read the rows that decide accesses: from the service's copy, which outlasts its nodes, or else from a node.

All functions raise Unavailable or StoreError.
"""

from collections.abc import Sequence

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.patients import patient_consents
from p2pledger.custodian.trusted_ledger import TrustedLedger
from p2pledger.health import state_keys
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.restrictions import RESTRICTION_MARK
from p2pledger.health.identity.directory import Identity, decode_identity
from p2pledger.health.wire.dry_run_api import CheckPolicies, PoliciesReply
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.judge.chain_judge import CopiedChain
from p2pledger.records.judge.readers import Applicant
from p2pledger.records.judge.state_copy import StateCopy

NOBODY = Bytes16(bytes(16))
"""A pid that no patient has. It is looked up in place of an unknown patient, so that timing reveals nothing."""


def copy_of(ledger: LedgerClient) -> StateCopy | None:
    """Return the copy of the service that has this client."""
    return ledger.copy if isinstance(ledger, TrustedLedger) else None


async def copied_chain(ledger: LedgerClient, max_age_s: float = 0) -> CopiedChain | None:
    """Return the copy with the latest changes, or None if there is no usable one."""
    if (copy := copy_of(ledger)) is None:
        return None
    await copy.catch_up(max_age_s if copy.is_live else 0)
    return None if (state := copy.view()) is None else CopiedChain(copy, state)


async def own_row(ledger: LedgerClient, key: bytes, max_age_s: float = 0) -> bytes | None:
    """Return a deciding row. Those about other members' patients may be reported as absent."""
    chain = await copied_chain(ledger, max_age_s)
    return await ledger.current(key) if chain is None else chain.state.get(key)


async def own_patient(ledger: LedgerClient, organisation: bytes, pid: bytes) -> Identity | None:
    """Return the identity of one of this organisation's patients, or None for any other pid."""
    found = decode_identity(await own_row(ledger, state_keys.identity(pid)))
    return found if found is not None and (found.kind, found.organisation) == ("patient", organisation) else None


async def own_consents(ledger: LedgerClient, pid: bytes, unconfirmed: Sequence[bytes] = ()) -> PatientConsents:
    """Return the consents of one of this organisation's patients, with those of her other identities."""
    if (chain := await copied_chain(ledger)) is not None:
        return chain.consents(pid, unconfirmed, ledger.time.now_ms())
    return await asked_consents(ledger, pid, unconfirmed)


async def asked_consents(ledger: LedgerClient, pid: bytes, unconfirmed: Sequence[bytes]) -> PatientConsents:
    """Ask a node for any patient's consents, in the form of the protocol version that is in force at this moment."""
    held = await patient_consents(ledger, pid, unconfirmed)
    every = (one.terms for identity in held.identities for one in identity.consents)
    if not held.enforces_restrictions and any(one.actor_commits == (RESTRICTION_MARK,) for one in every):
        await ledger.update_epochs()
        return await patient_consents(ledger, pid, unconfirmed)
    return held


async def check_on_copy(ledger: LedgerClient, asked: CheckPolicies) -> PoliciesReply | None:
    """Answer as a node would, for a gateway that has no copy. Return None if this service has none either."""
    if len(asked.cosigners) > 1 or any(one.pid != asked.pid for one in asked.requests):
        return None
    if (chain := await copied_chain(ledger)) is None:
        return None
    who = Applicant(asked.reader, None, next(iter(asked.cosigners), None))
    return PoliciesReply(0, tuple(await chain.check(asked.requests, who, ledger.time.now_ms())))
