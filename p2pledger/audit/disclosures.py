"""Lines of an access log as people and other programs need them: names, what was opened, who counts as recipient.

The chain holds commitments and handles. What stands behind them comes from whoever has it: names of compartments and
labels from consent cards and manifests, record list and reason from the reader's slip. Nothing is taken from a card or
a slip that does not open what the chain holds.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal

from p2pledger.audit import document_terms
from p2pledger.audit.readers import readers_in
from p2pledger.client.releases import NOTHING_RELEASED, Release, Releases
from p2pledger.health.access.log import LogLine
from p2pledger.health.consent.contracts import AccessRequest, Consent
from p2pledger.health.records.commitments import SALT_BYTES, RecordRef, commit, scope_commit
from p2pledger.i18n import ENGLISH, Language
from p2pledger.primitives.errors import Code, InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.records.manifest import Manifest
from p2pledger.wallet.consents import ConsentCard

_SLIP = "p2pledger/access-slip/1"
SLIP_CHARACTERS_MAX = 1024 * 1024

PART2_LABELS = frozenset({"ETH", "ETHUD", "OPIOIDUD", "42CFRPart2"})
"""Labels of records about substance use, the scope of 42 CFR Part 2."""
PART2_NOTICE = "42 CFR part 2 prohibits unauthorized use or disclosure of these records."
PART2_NOTICE_REFERENCE = "42 CFR 2.32(a)(2)"

Exemption = Literal["individual", "treatment, payment or operations", "authorised", "use by the custodian itself"]
"""Why a disclosure need not be accounted for, 45 CFR 164.528(a)(1); the last one is none at all."""

_TPO: frozenset[str] = frozenset(
    {"TREAT", "ETREAT", "ERTREAT", "BTG", "COC", "POPHLTH"}
    | {"HPAYMT", "CLMATTCH", "COVAUTH", "COVERAGE", "ELIGDTRM", "ELIGVER", "ENROLLM", "REMITADV"}
    | {"HOPERAT", "CAREMGT", "HACCRED", "HCOMPL", "HDIRECT", "HDM", "HOUTCOMS", "HPRGRP", "HQUALIMP", "HSYSADMIN"}
    | {"LABELING", "METAMGT", "MEMADMIN", "PATADMIN", "PATSFTY", "PERFMSR", "RECORDMGT", "SYSDEV", "HTEST", "TRAIN"}
)
"""Not among them, though v3-ActReason has them under HOPERAT or TREAT: donation, fraud, government, decedents, legal
proceedings, the military, and trials."""
_INDIVIDUAL: frozenset[str] = frozenset({"PATRQT", "FAMRQT", "PWATRNY"})


@dataclass(frozen=True, slots=True)
class Slip:
    """What opens one access: the reader keeps it and hands it to the patient or the custodian who ask (F-08)."""

    access_id: bytes
    salt: bytes = field(repr=False)
    records: tuple[RecordRef, ...]
    """Empty: it gives the reason only."""
    reason: str | None

    def dump(self) -> str:
        """The slip as JSON, always spelled the same."""
        document = {
            "format": _SLIP,
            "access": self.access_id.hex(),
            "salt": self.salt.hex(),
            "records": [f"{ref.batch_id.hex()}/{ref.index}" for ref in self.records],
            "reason": self.reason,
        }
        return json.dumps(document, indent=1, ensure_ascii=False) + "\n"

    @staticmethod
    def load(text: str) -> "Slip":
        """The slip in a text; raises InvalidInput."""
        if len(text) > SLIP_CHARACTERS_MAX:
            raise InvalidInput(f"access slip of {len(text)} characters, the limit is {SLIP_CHARACTERS_MAX}")
        try:
            parts: Mapping[str, Any] = read_json(text, "an access slip")
            if parts["format"] != _SLIP:
                raise InvalidInput(f"not an access slip: format {parts['format']!r}, this version reads {_SLIP!r}")
            access_id, salt = bytes.fromhex(parts["access"]), bytes.fromhex(parts["salt"])
            records = tuple(_ref(one) for one in parts["records"])
            reason = parts["reason"]
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
            raise InvalidInput(f"not an access slip: {error}") from error
        if (len(access_id), len(salt)) != (16, SALT_BYTES) or not isinstance(reason, str | None):
            raise InvalidInput(f"not an access slip: access {access_id.hex()!r} with a salt of {len(salt)} bytes")
        return Slip(access_id, salt, records, reason)

    def check(self, line: LogLine | AccessRequest) -> None:
        """Raises InvalidInput unless it opens what the line, or the request before it, holds."""
        if self.records and scope_commit(self.salt, self.records) != line.scope_commit:
            raise InvalidInput(f"the slip of access {self.access_id.hex()} lists other records than were asked for")
        own = None if self.reason is None else commit(self.salt, "text/plain", self.reason.encode())
        if own != line.reason_commit:
            raise InvalidInput(f"the slip of access {self.access_id.hex()} gives another reason than the chain holds")


def _ref(text: str) -> RecordRef:
    batch, _, index = text.partition("/")
    found = bytes.fromhex(batch)
    if len(found) != 16 or not index.isdecimal():
        raise InvalidInput(f"not an access slip: {text!r} is not a record")
    return RecordRef(found, int(index))


@dataclass(frozen=True, slots=True)
class Openings:
    """What is at hand to open a log with."""

    names: Mapping[bytes, str] = field(default_factory=dict)
    """What handles of compartments and labels stand for."""
    records: Mapping[tuple[bytes, int], str] = field(default_factory=dict)
    """What single records are."""
    slips: Mapping[bytes, Slip] = field(default_factory=dict)
    """By access."""
    cards: Mapping[bytes, ConsentCard] = field(default_factory=dict)
    """By consent."""
    people: Mapping[bytes, str] = field(default_factory=dict)
    """Readers' names or roles by id."""

    @staticmethod
    def of(
        cards: Iterable[ConsentCard] = (), manifests: Iterable[Manifest] = (), slips: Iterable[Slip] = ()
    ) -> "Openings":
        """All that these papers open."""
        names, records, by_consent = dict[bytes, str](), dict[tuple[bytes, int], str](), dict[bytes, ConsentCard]()
        for card in cards:
            by_consent[card.consent_id] = card
            if card.document is None:  # else the commitment is to the document, and the names are anybody's
                names.update((one.handle, one.name) for one in card.compartments if one.name is not None)
        for manifest in manifests:
            names.update((one.handle, one.name) for one in manifest.handles)
            for entry in manifest.entries:
                when = f" of {entry.clinical_date}" if entry.clinical_date else ""
                records[manifest.batch_id, entry.index] = f"{entry.resource_type}{when}"
        slip_of = {slip.access_id: slip for slip in slips}
        return Openings(names, records, slip_of, by_consent, readers_in(by_consent.values()))


@dataclass(frozen=True, slots=True)
class Named:
    """A line with everything about it that can be said."""

    line: LogLine
    recipient: str
    custodian: str
    custodian_id: bytes
    is_outside: bool
    """Whether the recipient is another organisation than the custodian: then it is a disclosure."""
    description: str
    """What was disclosed, as far as it could be opened."""
    records: tuple[str, ...]
    """The records of the list, where the slip opened it."""
    reason: str | None
    labels: tuple[str, ...]
    """Sensitive labels of what was asked for, as far as they are known."""
    consent_commit: bytes | None
    """Of the consent document on which it rests."""
    consent_copy: str | None
    """The document itself, where its card is at hand."""
    released: str
    """Whether validators report that the keys were released, in words."""
    release: Release | None
    """The same in numbers; None for a denial."""
    reader: str | None = None
    """The person's name or role, where it is known."""
    parts: tuple[str, ...] = field(default=(), kw_only=True)
    """The parts of the chart that `description` names."""
    language: Language = field(default=ENGLISH, kw_only=True)
    """Of all that is said in words."""

    def translated(self, language: Language) -> "Named":
        """The same in another language. Names, and what people wrote, stay as they are."""
        if language == self.language:
            return self
        return replace(
            self,
            language=language,
            recipient=language.say("accounting.patient") if self.line.basis == "owner" else self.recipient,
            description=document_terms.disclosed(language, self.line, self.parts),
            released=document_terms.released(language, self.line, self.release),
        )

    @property
    def is_allowed(self) -> bool:
        return self.line.decision == Code.OK

    @property
    def is_open(self) -> bool:
        """Whether the reader had the keys: given by the validators, its own, or those of an emergency summary."""
        has_other_keys = self.line.basis == "owner" or (self.line.basis == "btg" and not self.line.compartments)
        return self.release is not None and (self.release.is_open or has_other_keys)

    @property
    def is_part2(self) -> bool:
        """Whether 42 CFR Part 2 holds for it: then consent copy and notice go along."""
        return not PART2_LABELS.isdisjoint(self.labels)

    @property
    def basis(self) -> str:
        """What it rests on, in words."""
        return document_terms.basis(self.language, self.line.basis, self.line.consent_id)

    @property
    def consent_reference(self) -> str | None:
        """By which the consent copy is found and checked."""
        if self.line.consent_id is None:
            return None
        if self.consent_commit is None:
            return self.basis
        return f"{self.basis}, {self.language.say('accounting.document', hash=self.consent_commit.hex())}"

    @property
    def exemption(self) -> Exemption | None:
        """Why it need not be accounted for; None: it must be (F-14)."""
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
    openings: Openings,
    consents: Sequence[Consent] = (),
    releases: Releases = NOTHING_RELEASED,
) -> list[Named]:
    """The lines with names, and with what is reported of their keys.

    Raises InvalidInput for a slip or a card that does not open what the chain holds.
    """
    terms = {found.terms.consent_id: found.terms for found in consents}
    for card in openings.cards.values():
        if card.consent_id not in terms:
            raise InvalidInput(f"the card names no consent of this patient: {card.consent_id.hex()}")
        if terms[card.consent_id].doc_commit != card.commitment:
            raise InvalidInput(f"the card is not the document of consent {card.consent_id.hex()} on the chain")
    home = organisations.get(custodian, custodian.hex())
    return [_named(line, organisations, (custodian, home), openings, terms, releases) for line in lines]


def _named(
    line: LogLine,
    organisations: Mapping[bytes, str],
    custodian: tuple[bytes, str],
    openings: Openings,
    terms: Mapping[bytes, Any],
    releases: Releases,
) -> Named:
    slip = openings.slips.get(line.access_id)
    if slip is not None:
        slip.check(line)
    records = () if slip is None else tuple(_record(ref, openings) for ref in slip.records)
    basis = None if line.consent_id is None else terms.get(line.consent_id)
    card = None if line.consent_id is None else openings.cards.get(line.consent_id)
    is_owner = line.basis == "owner"
    house = organisations.get(line.organisation, line.organisation.hex())
    parts = tuple(openings.names[handle] for handle in line.compartments if handle in openings.names)
    return Named(
        line=line,
        recipient=ENGLISH.say("accounting.patient") if is_owner else house,
        reader=None if line.actor is None else openings.people.get(line.actor),
        custodian=custodian[1],
        custodian_id=custodian[0],
        is_outside=not is_owner and line.organisation != custodian[0],
        description=document_terms.disclosed(ENGLISH, line, parts),
        parts=parts,
        records=records,
        reason=None if slip is None else slip.reason,
        labels=_labels(line, openings),
        consent_commit=None if basis is None else basis.doc_commit,
        consent_copy=None if card is None else card.document or card.dump(),
        released=releases.told(line),
        release=releases.of_line(line),
    )


def _record(ref: RecordRef, openings: Openings) -> str:
    known = openings.records.get((ref.batch_id, ref.index))
    return f"{known} ({ref})" if known else str(ref)


def _labels(line: LogLine, openings: Openings) -> tuple[str, ...]:
    found = {openings.names[handle] for handle in line.labels if handle in openings.names}
    for handle in line.compartments:
        _, _, labels = openings.names.get(handle, "").partition("/")
        found.update(label for label in labels.split("+") if label)
    return tuple(sorted(found - {"N"}))
