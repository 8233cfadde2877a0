"""Read a patient's enrolment status, history and consents, including those of merged identities."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from p2pledger.client.fresh import has_operation
from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import decode_consent
from p2pledger.health.consent.older_form import AFTER_EVERY_BLOCK
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.restrictions import Restrict, decode_detail
from p2pledger.health.enrolment.contracts import PatientEnrol
from p2pledger.health.enrolment.policy import decode_policy
from p2pledger.health.enrolment.status import NO_STATUS, HistoryEntry, PatientStatus, decode_entry, decode_status
from p2pledger.health.policies.conditions import decode_conditions
from p2pledger.health.wire.api import ConsentsReply, GetConsents
from p2pledger.health.wire.patient_api import (
    ConsentStateReply,
    GetConsentState,
    GetMergedConsents,
    IdentityState,
    MergedConsentsReply,
)
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Rejected
from p2pledger.primitives.ids import Bytes16


async def patient_status(ledger: LedgerClient, pid: bytes) -> PatientStatus:
    """Return a patient's latest status, without a proof. This is meant for a member asking its own node."""
    return decode_status(await ledger.current(state_keys.patient_status(pid)))


async def patient_consents(ledger: LedgerClient, pid: bytes, unconfirmed: Sequence[bytes] = ()) -> PatientConsents:
    """Return what decides about a patient, without a proof. Before protocol version 4, only members may ask.

    `unconfirmed` lists identities that the custodian has merged with this one, even if the chain has not yet.
    """
    if ledger.epochs.can(Restrict):
        asked = GetConsentState(0, Bytes16(pid), tuple(map(Bytes16, unconfirmed)))
        return decode_consent_state(await ledger.ask_unverified(asked, ConsentStateReply))
    try:
        return await _without_policies(ledger, pid, unconfirmed)
    except Rejected as error:
        if error.code is not Code.E_POLICY:
            raise
    request = GetMergedConsents(0, Bytes16(pid), tuple(map(Bytes16, unconfirmed)))
    return decode_consents(await ledger.ask_unverified(request, MergedConsentsReply))


async def _without_policies(ledger: LedgerClient, pid: bytes, unconfirmed: Sequence[bytes]) -> PatientConsents:
    """Use only requests that every release knows. Raises Rejected(E_POLICY) if policies apply to the patient."""
    own = await _identity_state(ledger, pid)
    others = dict.fromkeys([*unconfirmed, *(merge.pid for merge in decode_status(own.status).merged)])
    identities = (own, *[await _identity_state(ledger, other) for other in others])
    with_forms = next((one.pid for one in identities if decode_status(one.status).paper), None)
    if with_forms is None:
        return decode_consents(MergedConsentsReply(0, identities, None, None))
    policy, patient = await ledger.current(state_keys.PAPER_POLICY), await ledger.identity(with_forms)
    if patient is None:
        raise Rejected(Code.E_NOT_FOUND, f"there is no patient {with_forms.hex()}")
    return decode_consents(MergedConsentsReply(0, identities, policy, patient.organisation))


async def _identity_state(ledger: LedgerClient, pid: bytes) -> IdentityState:
    status = await ledger.current(state_keys.patient_status(pid))
    reply = await ledger.ask_unverified(GetConsents(0, Bytes16(pid)), ConsentsReply)
    return IdentityState(Bytes16(pid), status, reply.consents)


def decode_consent_state(reply: ConsentStateReply) -> PatientConsents:
    """Return what decides about the first identity of a reply."""
    held = with_details(decode_consents(reply.consents), reply.details)
    return replace(held, enforces_restrictions=reply.enforces_restrictions, is_deceased=reply.is_deceased)


def with_details(held: PatientConsents, encoded: Iterable[tuple[bytes, bytes]]) -> PatientConsents:
    """Add the details of its consents to each identity. Consent ids are unique, so all can share one table."""
    details = {consent_id: decode_detail(data) for consent_id, data in encoded}
    merged = [(height, replace(other, details=details)) for height, other in held.merged]
    return replace(held, details=details, merged=merged)


def decode_consents(reply: MergedConsentsReply) -> PatientConsents:
    """Return the input of `decisions.decide` for the first identity of a reply. The others count as merged with it."""
    statuses = {one.pid: decode_status(one.status) for one in reply.identities}
    has_forms = any(status.paper for status in statuses.values())
    only_for = reply.custodian if has_forms and not decode_policy(reply.paper_policy).opens else None
    own, *others = (
        PatientConsents(
            one.pid,
            [*map(decode_consent, one.consents)],
            frozenset(statuses[one.pid].paper),
            only_for,
            conditional=frozenset(decode_conditions(one.conditions)),
            outage_rule=reply.outage_rule,
        )
        for one in reply.identities
    )
    heights = {bytes(merge.pid): merge.height for merge in statuses[reply.identities[0].pid].merged}
    return replace(own, merged=[(heights.get(other.pid, AFTER_EVERY_BLOCK), other) for other in others])


@dataclass(frozen=True, slots=True)
class PatientHistory:
    """A patient's status and complete history, proven at a checkpoint."""

    pid: bytes
    status: PatientStatus
    entries: tuple[HistoryEntry, ...]


async def supports_enrolment(ledger: LedgerClient) -> bool:
    """Return whether the chain's protocol version has enrolment. Anybody may ask."""
    return await ledger.can(PatientEnrol)


async def require_enrolment(ledger: LedgerClient, action: str) -> None:
    """Raise InvalidInput, saying that `action` needs an upgrade, unless the chain has protocol version 3."""
    if not await has_operation(ledger, PatientEnrol):
        raise InvalidInput(
            f"{action} needs protocol version 3, and this chain has an earlier one. Its members can upgrade it with "
            "'p2pledger chain upgrade propose'"
        )


async def patient_history(ledger: LedgerClient, pid: bytes) -> PatientHistory:
    """Return a patient's status and every entry of their history, verified. Raises ProofError if one is withheld."""
    if not await supports_enrolment(ledger):
        return PatientHistory(pid, NO_STATUS, ())
    status = decode_status((await ledger.state(state_keys.patient_status(pid)))[1])
    entries = []
    for number in range(1, status.history + 1):
        height, data = await ledger.state(state_keys.patient_history(pid, number))
        if data is None:
            raise ProofError(f"entry {number} of the history of {pid.hex()} is missing at checkpoint {height}")
        entries.append(decode_entry(data))
    return PatientHistory(pid, status, tuple(entries))


async def visible_status(ledger: LedgerClient, pid: bytes) -> PatientStatus | None:
    """Return a patient's latest status without a proof, or None if this key may not see it.

    A patient may not see a merged identity that has its own wallet. Nodes of earlier releases, whose chains have no
    statuses, refuse the request from any patient.
    """
    try:
        return await patient_status(ledger, pid)
    except Rejected as error:
        if error.code is not Code.E_ROLE:
            raise
        return None


async def merged_statuses(ledger: LedgerClient, pid: bytes) -> list[tuple[bytes, PatientStatus]]:
    """Return the id and status of each identity that is merged with this patient, and that this key may see."""
    own = await visible_status(ledger, pid) or NO_STATUS
    found = [(merge.pid, await visible_status(ledger, merge.pid)) for merge in own.merged]
    return [(other, status) for other, status in found if status is not None]
