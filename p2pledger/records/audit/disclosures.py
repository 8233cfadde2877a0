"""Add readable details to the lines of an access log: names, the records requested, reasons and recipients.

The chain holds only commitments and handles. Compartment and label names come from consent cards and manifests. The
record list and the reason come from the reader's access statement. A card or statement is used only if it matches its
commitment on the chain.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal

from p2pledger.client.access_marks import stem_of
from p2pledger.client.releases import NOTHING_RELEASED, Release, Releases
from p2pledger.health.access.log import LogLine
from p2pledger.health.consent.contracts import AccessRequest, Consent
from p2pledger.health.i18n import ENGLISH, Language
from p2pledger.health.records.commitments import SALT_BYTES, RecordRef, commit, scope_commit
from p2pledger.primitives.errors import Code, InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.records.audit import document_terms
from p2pledger.records.audit.access_details import is_write
from p2pledger.records.audit.readers import readers_in
from p2pledger.records.manifest import Manifest
from p2pledger.records.wire.details_wire import AccessDetail
from p2pledger.wallet.consents import ConsentCard

_SLIP = "p2pledger/access-slip/1"
SLIP_CHARACTERS_MAX = 1024 * 1024

PART2_LABELS = frozenset({"ETH", "ETHUD", "OPIOIDUD", "42CFRPart2"})
"""Labels of records about substance use, the scope of 42 CFR Part 2."""
PART2_NOTICE = "42 CFR part 2 prohibits unauthorized use or disclosure of these records."
PART2_NOTICE_REFERENCE = "42 CFR 2.32(a)(2)"

Exemption = Literal["individual", "treatment, payment or operations", "authorised", "use by the custodian itself"]
"""Why an access may be left out of an accounting of disclosures (45 CFR 164.528(a)(1)).

The last value is for an access that is not a disclosure at all.
"""

_TPO: frozenset[str] = frozenset(
    {"TREAT", "ETREAT", "ERTREAT", "BTG", "COC", "POPHLTH"}
    | {"HPAYMT", "CLMATTCH", "COVAUTH", "COVERAGE", "ELIGDTRM", "ELIGVER", "ENROLLM", "REMITADV"}
    | {"HOPERAT", "CAREMGT", "HACCRED", "HCOMPL", "HDIRECT", "HDM", "HOUTCOMS", "HPRGRP", "HQUALIMP", "HSYSADMIN"}
    | {"LABELING", "METAMGT", "MEMADMIN", "PATADMIN", "PATSFTY", "PERFMSR", "RECORDMGT", "SYSDEV", "HTEST", "TRAIN"}
)
"""The purposes that count as treatment, payment or operations. Donation, fraud, government, decedents, legal
proceedings, the military and trials do not, although v3-ActReason puts them under HOPERAT or TREAT.
"""
_INDIVIDUAL: frozenset[str] = frozenset({"PATRQT", "FAMRQT", "PWATRNY"})


@dataclass(frozen=True, slots=True)
class AccessStatement:
    """An access statement: the record list and reason of one access. The reader hands it over on request."""

    access_id: bytes
    salt: bytes = field(repr=False)
    records: tuple[RecordRef, ...]
    """The records requested. Empty if the statement gives only the reason."""
    reason: str | None

    def dump(self) -> str:
        """Serialise the statement as canonical JSON."""
        document = {
            "format": _SLIP,
            "access": self.access_id.hex(),
            "salt": self.salt.hex(),
            "records": [f"{ref.batch_id.hex()}/{ref.index}" for ref in self.records],
            "reason": self.reason,
        }
        return json.dumps(document, indent=1, ensure_ascii=False) + "\n"

    @staticmethod
    def load(text: str) -> "AccessStatement":
        """Parse an access statement. Raises InvalidInput."""
        if len(text) > SLIP_CHARACTERS_MAX:
            raise InvalidInput(f"access statement of {len(text)} characters, the limit is {SLIP_CHARACTERS_MAX}")
        try:
            parts: Mapping[str, Any] = read_json(text, "an access statement")
            if parts["format"] != _SLIP:
                raise InvalidInput(f"not an access statement: format {parts['format']!r}, this version reads {_SLIP!r}")
            access_id, salt = bytes.fromhex(parts["access"]), bytes.fromhex(parts["salt"])
            records = tuple(_ref(one) for one in parts["records"])
            reason = parts["reason"]
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
            raise InvalidInput(f"not an access statement: {error}") from error
        if (len(access_id), len(salt)) != (16, SALT_BYTES) or not isinstance(reason, str | None):
            raise InvalidInput(f"not an access statement: access {access_id.hex()!r} with a salt of {len(salt)} bytes")
        return AccessStatement(access_id, salt, records, reason)

    def check(self, line: LogLine | AccessRequest) -> None:
        """Raise InvalidInput unless this statement matches the commitments in a log line or an access request."""
        if self.records and scope_commit(self.salt, self.records) != line.scope_commit:
            raise InvalidInput(f"the statement for access {self.access_id.hex()} does not match the requested records")
        own = None if self.reason is None else commit(self.salt, "text/plain", self.reason.encode())
        if own != line.reason_commit:
            raise InvalidInput(
                f"the statement for access {self.access_id.hex()} does not match the reason on the chain"
            )


def _ref(text: str) -> RecordRef:
    batch, _, index = text.partition("/")
    found = bytes.fromhex(batch)
    if len(found) != 16 or not index.isdecimal():
        raise InvalidInput(f"not an access statement: {text!r} is not a record")
    return RecordRef(found, int(index))


@dataclass(frozen=True, slots=True)
class LogContext:
    """The off-chain information that is available for explaining an access log to people."""

    names: Mapping[bytes, str] = field(default_factory=dict)
    """The names of compartments and labels, by handle."""
    records: Mapping[tuple[bytes, int], str] = field(default_factory=dict)
    """Descriptions of records, by (batch id, index)."""
    slips: Mapping[bytes, AccessStatement] = field(default_factory=dict)
    """Access statements, by access id."""
    cards: Mapping[bytes, ConsentCard] = field(default_factory=dict)
    """Consent cards, by consent id."""
    people: Mapping[bytes, str] = field(default_factory=dict)
    """Readers' names or roles by id."""
    details: Mapping[bytes, Sequence[AccessDetail]] = field(default_factory=dict)
    """What gateways recorded about accesses, from `access_details.by_access`."""

    @staticmethod
    def of(
        cards: Iterable[ConsentCard] = (), manifests: Iterable[Manifest] = (), slips: Iterable[AccessStatement] = ()
    ) -> "LogContext":
        """Collect the information in these consent cards, manifests and access statements."""
        names, records, by_consent = dict[bytes, str](), dict[tuple[bytes, int], str](), dict[bytes, ConsentCard]()
        for card in cards:
            by_consent[card.consent_id] = card
            if card.document is None:  # otherwise only the document is committed to, and the names are unverified
                names.update((one.handle, one.name) for one in card.compartments if one.name is not None)
        for manifest in manifests:
            names.update((one.handle, one.name) for one in manifest.handles)
            for entry in manifest.entries:
                when = f" of {entry.clinical_date}" if entry.clinical_date else ""
                records[manifest.batch_id, entry.index] = f"{entry.resource_type}{when}"
        slip_of = {slip.access_id: slip for slip in slips}
        return LogContext(names, records, slip_of, by_consent, readers_in(by_consent.values()))


@dataclass(frozen=True, slots=True)
class DescribedLine:
    """An entry of the access log, with all readable details that are known about it."""

    line: LogLine
    recipient: str
    custodian: str
    custodian_id: bytes
    is_outside: bool
    """Whether the recipient is outside the custodian's organisation, which makes the access a disclosure."""
    description: str
    """What was disclosed, as far as it is known."""
    records: tuple[str, ...]
    """The records requested, if an access statement lists them, or else those that a gateway says it showed."""
    reason: str | None
    labels: tuple[str, ...]
    """The sensitive labels of the requested records, as far as they are known."""
    consent_commit: bytes | None
    """The commitment to the document of the consent that was used."""
    consent_copy: str | None
    """The document of the consent that was used, if its consent card is available."""
    released: str
    """Whether validators report that the keys were released, in words."""
    release: Release | None
    """The validators' key release reports as numbers, or None if the access was denied and nothing was shown."""
    reader: str | None = None
    """The person's name or role, where it is known."""
    parts: tuple[str, ...] = field(default=(), kw_only=True)
    """The parts of the chart that `description` names."""
    language: Language = field(default=ENGLISH, kw_only=True)
    """The language of the text fields."""
    has_details: bool = field(default=False, kw_only=True)
    """Whether a gateway's access details say what this access was used for."""

    def translated(self, language: Language) -> "DescribedLine":
        """Return a copy in another language. Names and user-written text are not translated."""
        if language == self.language:
            return self
        return replace(
            self,
            language=language,
            recipient=language.say("accounting.patient") if self.line.basis == "owner" else self.recipient,
            description=document_terms.disclosed(language, self.line, self.parts, self.release),
            released=document_terms.released(language, self.line, self.release),
        )

    @property
    def is_allowed(self) -> bool:
        return self.line.decision == Code.OK

    @property
    def is_disclosure(self) -> bool:
        """Whether the access was allowed, or was shown during an outage. An access that is logged twice counts once."""
        return self.release is not None and not self.release.is_repeated

    @property
    def is_by_gateway(self) -> bool:
        return self.release is not None and self.release.is_by_gateway

    @property
    def is_open(self) -> bool:
        """Whether the reader could read: with the validators' keys or their own, or through a gateway or a summary."""
        if self.is_by_gateway:
            return self.is_disclosure
        has_other_keys = self.line.basis == "owner" or (self.line.basis == "btg" and not self.line.compartments)
        return self.release is not None and (self.release.is_open or has_other_keys)

    @property
    def is_part2(self) -> bool:
        """Whether 42 CFR Part 2 applies, so that a copy of the consent and a notice must be included."""
        return not PART2_LABELS.isdisjoint(self.labels)

    @property
    def basis(self) -> str:
        """The basis of the access in words, such as a consent, the default policy or an emergency."""
        return document_terms.basis(self.language, self.line.basis, self.line.consent_id)

    @property
    def consent_reference(self) -> str | None:
        """A reference with which the consent document can be found and verified."""
        if self.line.consent_id is None:
            return None
        if self.consent_commit is None:
            return self.basis
        return f"{self.basis}, {self.language.say('accounting.document', hash=self.consent_commit.hex())}"

    @property
    def exemption(self) -> Exemption | None:
        """Why the access may be left out of an accounting of disclosures, or None if it must be listed."""
        if self.line.basis in ("owner", "proxy") or self.line.purpose in _INDIVIDUAL:
            return "individual"
        if not self.is_outside:
            return "use by the custodian itself"
        if self.line.purpose in _TPO:
            return "treatment, payment or operations"
        return "authorised" if self.line.basis == "consent" else None


def named(
    lines: Sequence[LogLine],
    organisations: Mapping[bytes, str],
    custodian: bytes,
    openings: LogContext,
    consents: Sequence[Consent] = (),
    releases: Releases = NOTHING_RELEASED,
) -> list[DescribedLine]:
    """Add names and key release reports to the lines of an access log.

    Raises InvalidInput if an access statement or a consent card does not match the chain.
    """
    terms = {found.terms.consent_id: found.terms for found in consents}
    for card in openings.cards.values():
        if card.consent_id not in terms:
            raise InvalidInput(f"the consent card names no consent of this patient: {card.consent_id.hex()}")
        if terms[card.consent_id].doc_commit != card.commitment:
            raise InvalidInput(f"the consent card is not the document of consent {card.consent_id.hex()} on the chain")
    home = organisations.get(custodian, custodian.hex())
    return [_named(line, organisations, (custodian, home), openings, terms, releases) for line in lines]


def _named(
    line: LogLine,
    organisations: Mapping[bytes, str],
    custodian: tuple[bytes, str],
    openings: LogContext,
    terms: Mapping[bytes, Any],
    releases: Releases,
) -> DescribedLine:
    slip = openings.slips.get(line.access_id)
    if slip is not None:
        slip.check(line)
    records = () if slip is None else tuple(_record(ref, openings) for ref in slip.records)
    details = openings.details.get(stem_of(line.access_id), ())
    records = records or tuple(dict.fromkeys(name for one in details if not is_write(one) for name in one.records))
    basis = None if line.consent_id is None else terms.get(line.consent_id)
    card = None if line.consent_id is None else openings.cards.get(line.consent_id)
    is_owner = line.basis == "owner"
    house = organisations.get(line.organisation, line.organisation.hex())
    parts = tuple(openings.names[handle] for handle in line.compartments if handle in openings.names)
    return DescribedLine(
        line=line,
        recipient=ENGLISH.say("accounting.patient") if is_owner else house,
        reader=None if line.actor is None else openings.people.get(line.actor),
        custodian=custodian[1],
        custodian_id=custodian[0],
        is_outside=not is_owner and line.organisation != custodian[0],
        description=document_terms.disclosed(ENGLISH, line, parts, releases.of_line(line)),
        parts=parts,
        has_details=bool(details),
        records=records,
        reason=None if slip is None else slip.reason,
        labels=_labels(line, openings),
        consent_commit=None if basis is None else basis.doc_commit,
        consent_copy=None if card is None else card.document or card.dump(),
        released=releases.told(line),
        release=releases.of_line(line),
    )


def _record(ref: RecordRef, openings: LogContext) -> str:
    known = openings.records.get((ref.batch_id, ref.index))
    return f"{known} ({ref})" if known else str(ref)


def _labels(line: LogLine, openings: LogContext) -> tuple[str, ...]:
    found = {openings.names[handle] for handle in line.labels if handle in openings.names}
    for handle in line.compartments:
        _, _, labels = openings.names.get(handle, "").partition("/")
        found.update(label for label in labels.split("+") if label)
    return tuple(sorted(found - {"N"}))
