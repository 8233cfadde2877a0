"""Describe the health application's codes and events in short English phrases. Unknown codes are shown as they are.

Phrases that release 0.1.0 printed in JSON must stay the same, even "1 readers". `client.plurals.for_people` corrects
them for tables.
"""

import re
from collections.abc import Mapping, Sequence
from typing import cast

from msgspec.structs import replace

from p2pledger.chain.member_names import NamedMember
from p2pledger.client.export import code_name
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.access.emergency import EmergencyAnchored
from p2pledger.health.access.leases import CLOSE, is_close
from p2pledger.health.access.log import LogLine
from p2pledger.health.access.policy_notes import PolicyVerdict
from p2pledger.health.consent.contracts import ActorOpening, Consent, ConsentGrant, ConsentGranted, ConsentRevoked
from p2pledger.health.consent.proxy_limits import ProxyLimited
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.consent.restrictions import DefaultRestored
from p2pledger.health.enrolment.claims import ClaimOffered, PatientClaimed
from p2pledger.health.enrolment.desk_recovery import DeskRecoveryChanged, RecoveryOffered
from p2pledger.health.enrolment.merges import PatientsMerged, PatientsSeparated
from p2pledger.health.enrolment.paper import PaperRecorded
from p2pledger.health.fhir.pcf import FOREVER_MS
from p2pledger.health.i18n import ENGLISH
from p2pledger.health.identity.directory import KeyRotated
from p2pledger.health.identity.guardians import GuardiansChanged, PatientFrozen, PatientUnfrozen
from p2pledger.health.identity.recovery import RecoveryFinalized, RecoveryStarted, RecoveryVetoed
from p2pledger.health.identity.stolen_keys import IdentityRekeyed, KeyRevoked
from p2pledger.health.key_release.release_receipts import SharesReleased
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.erasure import Asker, Erasure, ErasureCertified, ErasureDecided, ErasureRequested
from p2pledger.health.records.integrity import Alert, IntegrityAlerted
from p2pledger.health.registry import AnyEvent
from p2pledger.health.vocabulary import BasisKind, ErasureBasis
from p2pledger.primitives.errors import Code
from p2pledger.records.audit import document_terms
from p2pledger.records.audit.consent_exceptions import exceptions, opens_sensitive, period
from p2pledger.records.audit.readers import readers_in
from p2pledger.wallet.consents import ConsentCard

NO_NAMES: Mapping[bytes, str] = {}
PURPOSES = cast("Mapping[Purpose, str]", ENGLISH.group("terms.purposes"))
DENIALS: Mapping[Code, str] = {Code[name]: text for name, text in ENGLISH.group("terms.denials").items()}
BASES_OF_REFUSAL = cast("Mapping[ErasureBasis, str]", ENGLISH.group("terms.kept"))
_ASKERS: Mapping[Asker, str] = {
    "patient": "the patient",
    "proxy": "somebody who acts for the patient",
    "custodian": "the custodian itself",
}


def purpose(code: Purpose) -> str:
    """Return a purpose as `treatment (TREAT)`."""
    return document_terms.purpose(ENGLISH, code)


def decision(code: int, policies: Sequence[PolicyVerdict] = ()) -> str:
    """Return a decision as `ALLOWED` or `DENIED(E_EXPIRED): the consent has expired`."""
    if policies:
        return f"{'ALLOWED' if code == Code.OK else f'DENIED({code_name(code)})'}: {'; '.join(map(str, policies))}"
    if code == Code.OK:
        return "ALLOWED"
    known = next((text for denial, text in DENIALS.items() if denial == code), None)
    return f"DENIED({code_name(code)})" + (f": {known}" if known else "")


def answer(line: LogLine) -> str:
    """Return a log line's decision, or `CLOSED` for the end of a lease."""
    return "CLOSED" if is_close(line) else decision(line.decision, line.policies)


def basis(kind: BasisKind, consent_id: bytes | None) -> str:
    """Describe the basis of an access, such as a consent, the default policy or an emergency."""
    return document_terms.basis(ENGLISH, kind, consent_id)


def cause(code: int, kind: BasisKind, consent_id: bytes | None) -> str:
    """Describe the basis of a decision for people. Unlike `basis`, which programs read, it names a restriction."""
    if code == Code.E_OBJECTION and kind == "consent" and consent_id is not None:
        return f"restriction {consent_id.hex()}"
    return basis(kind, consent_id)


def event(told: AnyEvent) -> str:
    """Describe an event from the feed in one line."""
    match told:
        case AccessDecided(basis="none") if told.is_allowed:
            return "records have new versions"
        case AccessDecided() if told.access_id.startswith(CLOSE) and told.is_allowed:
            # An event cannot prove that it is a close, so the decision is named all the same.
            return f"end of a lease that was ALLOWED; {purpose(told.purpose)}; by {basis(told.basis, told.consent_id)}"
        case AccessDecided():
            return f"{decision(told.decision)}; {purpose(told.purpose)}; by {basis(told.basis, told.consent_id)}"
        case ConsentGranted():
            return f"consent {told.consent_id.hex()} was given"
        case ConsentRevoked():
            return f"consent {told.consent_id.hex()} was taken back: {told.reason}"
        case DefaultRestored():
            return f"consent {told.consent_id.hex()} no longer replaces the default policy"
        case ProxyLimited():
            return f"sensitive records for proxy {told.proxy.hex()}: {told.sensitive}"
        case PaperRecorded():
            return f"the hospital recorded that from a paper form; clerk {told.clerk.hex()}, form {told.document.hex()}"
        case ClaimOffered():
            return f"the hospital issued a claim code, valid until {moment(told.expires_ms)}"
        case RecoveryOffered():
            return f"the desk issued a code that replaces the key from {moment(told.due_ms)} on, unless it is cancelled"
        case DeskRecoveryChanged():
            return f"the desk {'may' if told.is_allowed else 'may not'} replace a lost key; no code is pending"
        case PatientClaimed():
            return f"the record was claimed with key {told.key.hex()}"
        case PatientsMerged() | PatientsSeparated():
            how = "merged with" if isinstance(told, PatientsMerged) else "separated from"
            return f"the record was {how} {', '.join(other.hex() for other in told.others)}"
        case KeyRotated() | IdentityRekeyed():
            return "a new key took the place of the old one"
        case SharesReleased():
            return f"validator {told.validator[:4].hex()} released its shares of {told.records} records"
        case ErasureRequested():
            return f"{_ASKERS[told.asker]} asked to erase {told.n_records} records; an answer by {moment(told.due_ms)}"
        case ErasureDecided():
            return _erasure_decided(told)
        case ErasureCertified():
            last = "; it was the last one: they are erased" if told.is_last else ""
            return f"holder {told.holder.hex()} has deleted the records{last}"
        case GuardiansChanged():
            named = f"{told.threshold} of {told.guardians} guardians are enough"
            return f"{named} for a recovery, from {moment(told.from_ms)} on"
        case RecoveryStarted():
            how = "no veto ends it" if told.is_beyond_veto else "not you? p2pledger wallet recovery veto"
            return f"guardians have started a recovery: new keys from {moment(told.due_ms)} on; {how}"
        case RecoveryVetoed():
            return f"the present key has vetoed a recovery ({told.vetoes} so far)"
        case RecoveryFinalized():
            return "a recovery is final: the new key counts, the old one is dead"
        case PatientFrozen():
            return f"guardians have frozen the key until {moment(told.until_ms)}"
        case PatientUnfrozen():
            return "guardians have ended the freeze"
        case EmergencyAnchored():
            late = "; it should have been here within a day" if told.is_late else ""
            when = moment(told.opened_ms)
            return f"an emergency summary was opened without the ledger, {when} by the house's own clock{late}"
        case IntegrityAlerted():
            return f"INTEGRITY: other bytes than were committed to were given out of record {told.record.hex()}"
        case KeyRevoked():
            return "the key was revoked"
        case _:
            return re.sub(r"(?<!^)(?=[A-Z])", " ", type(told).__name__).lower()


def _erasure_decided(told: ErasureDecided) -> str:
    late = " (too late)" if told.is_late else ""
    because = "" if told.basis is None else f": {BASES_OF_REFUSAL[told.basis]}"
    match told.verdict:
        case "refuse":
            return f"erasing was refused{late}{because}"
        case "partial":
            return f"{told.n_records} records are being erased by {told.holders} holders, others not{late}{because}"
        case "accept":
            return f"{told.n_records} records are being erased by {told.holders} holders{late}"


def alert(told: Alert, cards: Sequence[NamedMember]) -> str:
    """Describe an integrity alert in one line."""
    terms = told.terms
    record = RecordRef(terms.batch_id, terms.index)
    return (
        f"INTEGRITY ALERT at height {told.height}: key {told.author.hex()} was given other bytes of record {record} "
        f"than {organisation(told.custodian, cards)} had committed to: {terms.found.hex()}, not {terms.expected.hex()}"
    )


def organisation(identifier: bytes, cards: Sequence[NamedMember]) -> str:
    """Return an organisation's public name, or its id if it is not in `cards`."""
    return next((card.name for card in cards if card.organisation == identifier), identifier.hex())


def person(identifier: bytes, names: Mapping[bytes, str]) -> str:
    """Return a reader's id, with their name if it is known."""
    name = names.get(identifier)
    return f"person {identifier.hex()}" if name is None else f"{name} ({identifier.hex()})"


def actor(opening: ActorOpening | None, cards: Sequence[NamedMember], names: Mapping[bytes, str] = NO_NAMES) -> str:
    """Describe whom a consent names. None means any reader."""
    if opening is None:
        return "any reader"
    match opening.kind:
        case "organisation":
            return f"anybody of {organisation(opening.handle, cards)}"
        case "role":
            return f"any {opening.handle.rstrip(bytes(1)).decode('ascii', 'replace')}"
        case "group":
            return f"any member of group {opening.handle.hex()}"
        case "person":
            return person(opening.handle, names)


def limits(terms: ConsentGrant) -> str:
    """Describe a consent's limits other than its compartments, as the end of a sentence. Empty if it has none."""
    kinds = [
        (terms.classes, "kinds of records"),
        (terms.records, "single records"),
        (terms.authors, "authors"),
        (terms.encounters, "encounters"),
    ]
    found = [f"of {len(handles)} {name} only" for handles, name in kinds if handles]
    if terms.months is not None:
        found.append(period(terms.months))
    if terms.labels is not None:
        found.append("with some kinds of sensitive records" if terms.labels else "nothing sensitive")
    return "".join(f", {one}" for one in found)


# Sentences of a patient's wallet


def consent(found: Consent, card: ConsentCard | None, cards: Sequence[NamedMember], now_ms: int) -> dict[str, str]:
    """Describe a consent in phrases for `who`, `what`, `why`, `until` and its status `now`.

    Names are available only with the consent card.
    """
    terms = found.terms
    if card is not None:
        who = actor(card.actor if terms.actor_commits else None, cards, readers_in([card]))
        what = ", ".join(map(str, card.compartments)) or "everything"
    else:
        who = f"{len(terms.actor_commits)} readers named on the consent card" if terms.actor_commits else "any reader"
        what = "everything" if terms.compartments is None else f"{len(terms.compartments)} parts of the chart"
    what = extent(terms, card, what)
    why = ", ".join(purpose(code) for code in terms.purposes) or "any purpose"
    end = "you take it back" if terms.valid_to_ms >= FOREVER_MS else moment(terms.valid_to_ms)
    return {"who": who, "what": what, "why": why, "until": end, "now": consent_status(found, now_ms, _JSON_STATUSES)}


def extent(terms: ConsentGrant, card: ConsentCard | None, what: str) -> str:
    """Describe the records that a consent covers, by adding its limits and exceptions to `what`."""
    but = exceptions(terms, card)
    if terms.base == "permit":
        opened = terms if opens_sensitive(terms, card) else replace(terms, labels=())
        return what + limits(opened) + (f", but not {but}" if but else "")
    return f"nothing but {but}" if but else "nothing"


def log_line(line: LogLine, cards: Sequence[NamedMember], names: Mapping[bytes, str] = NO_NAMES) -> dict[str, object]:
    """Describe an access log entry in phrases for `who`, `why`, `answer`, `because` and `records`."""
    name = organisation(line.organisation, cards)
    if line.actor == line.organisation:
        return _new_versions(line, name)
    who = f"somebody who named {name}" if line.actor is None else f"{person(line.actor, names)} of {name}"
    return {
        "who": who,
        "why": purpose(line.purpose),
        "answer": answer(line),
        "because": basis(line.basis, line.consent_id),
        "records": line.n_records,
    }


def _new_versions(line: LogLine, custodian: str) -> dict[str, object]:
    """Describe a line that records the custodian's revision of records, rather than an access."""
    lost = (
        f"; they lose {counted(len(line.labels), 'kind of sensitive label', 'kinds of sensitive labels')}"
        if line.labels
        else ""
    )
    return {
        "who": custodian,
        "why": purpose(line.purpose),
        "answer": "CHANGED",
        "because": f"records have new versions{lost}",
        "records": line.n_records,
    }


def erasure(found: Erasure, cards: Sequence[NamedMember], now_ms: int) -> dict[str, object]:
    """Describe an erasure request as `asked by`, `records` and `now`."""
    about = {"asked by": _ASKERS[found.request.asker], "records": found.request.n_records}
    return {**about, "now": _erasing(found, cards, now_ms)}


def _erasing(found: Erasure, cards: Sequence[NamedMember], now_ms: int) -> str:
    if found.decided is None:
        late = "OVERDUE: the answer was" if now_ms >= found.due_ms else "waits for an answer,"
        return f"{late} due by {moment(found.due_ms)}"
    terms = found.decided.terms
    stays = "" if terms.basis is None else f"; the others stay: {BASES_OF_REFUSAL[terms.basis]}"
    match found.status:
        case "requested" | "refused":
            return "refused" + stays.replace("; the others stay", "")
        case "erasing":
            missing = ", ".join(organisation(holder, cards) for holder in found.missing)
            done = f"{len(found.certified)} of {len(found.holders)} holders"
            return f"released to nobody any more; {done} have deleted it, missing: {missing}{stays}"
        case "erased":
            return f"erased, as all {len(found.holders)} holders certify{stays}"


_PLAIN_STATUSES = ("revoked", "expired", "active")
_JSON_STATUSES = ("taken back", "over", "holds")
"""The words that release 0.1.0 printed in JSON for the same statuses."""


def consent_status(found: Consent, now_ms: int, names: tuple[str, str, str] = _PLAIN_STATUSES) -> str:
    """Say whether a consent is revoked, expired or active, with `names` as the words for these three."""
    revoked, expired, active = names
    uses = f", used {found.uses} of {found.terms.max_uses} times" if found.terms.max_uses else ""
    if found.revoked is not None:
        return f"{revoked} at height {found.revoked} ({found.revoke_reason})"
    if now_ms >= found.terms.valid_to_ms:
        return f"{expired}{uses}"
    if now_ms < found.terms.valid_from_ms:
        return f"{active} from {moment(found.terms.valid_from_ms)} on"
    return f"{active}{uses}"
