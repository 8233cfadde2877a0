"""Describe accesses, consents and erasures to patients in any supported language, in the portal's own sentences.

`web/src/patient/sentences.ts` must choose the same sentences for the same facts. `words.py` has the terse English
descriptions with codes, for staff and programs.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from p2pledger.chain.member_names import NamedMember
from p2pledger.client.export import code_name
from p2pledger.client.guardian_status import GuardianStatus
from p2pledger.client.releases import Release
from p2pledger.client.time_display import moment
from p2pledger.health.access.log import LogLine
from p2pledger.health.consent.contracts import Consent, ConsentGrant
from p2pledger.health.fhir.compartments import ResourceClass
from p2pledger.health.fhir.pcf import FOREVER_MS
from p2pledger.health.i18n import Language
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.erasure import Erasure
from p2pledger.health.records.integrity import Alert
from p2pledger.primitives.errors import Code
from p2pledger.records.audit import document_terms
from p2pledger.records.audit.readers import readers_in
from p2pledger.records.audit.words import organisation
from p2pledger.wallet.consents import Compartment, ConsentCard

_REFUSALS: Mapping[int, str] = {
    Code.E_NO_CONSENT: "looked.noPermission",
    Code.E_REVOKED: "may.ended",
    Code.E_EXPIRED: "may.over",
    Code.E_SCOPE: "looked.tooMuch",
    Code.E_LABEL: "looked.tooMuch",
    Code.E_OBJECTION: "wallet.effects.refused",
}
_KINDS: Mapping[str, tuple[ResourceClass, ...]] = {
    "allergies": ("allergy",),
    "conditions": ("condition",),
    "medicines": ("medication",),
    "results": ("laboratory", "vital-signs", "social-history", "observation", "report"),
    "vaccinations": ("immunization",),
    "visits": ("encounter", "procedure"),
}
"""The kinds of records that the portal offers, with their classes."""
_ID_BYTES = 4
"""How much of a reader's id is shown: enough to distinguish two physicians at one hospital."""


@dataclass(frozen=True, slots=True)
class Explainer:
    """Describes a patient's accesses, consents and erasures in their language, as of `now_ms`."""

    language: Language
    members: Sequence[NamedMember]
    now_ms: int

    # Visits

    def visit(self, line: LogLine, release: Release | None, name: str | None) -> dict[str, str]:
        """Describe an access log entry in phrases for `who`, `what` and `why`. `name` is the reader's name,
        if known.
        """
        what = self._deed(line, release)
        if line.basis == "paper":
            what += f" {self.language.say('history.basis')}"
        what = " ".join([what, *document_terms.policies(self.language, line)])
        return {"who": self._reader(line, name), "what": what, "why": self._purpose(line.purpose)}

    def roles(self, listed: str) -> str:
        """Translate a list of roles from `roles_of`."""
        known = self.language.group("terms.roles")
        return ", ".join(known.get(role, role) for role in listed.split(", "))

    def _reader(self, line: LogLine, name: str | None) -> str:
        say, house = self.language.say, organisation(line.organisation, self.members)
        if line.actor == line.organisation:
            return house
        if line.actor == line.pid:
            return say("looked.you")
        if line.basis == "proxy":
            return say("may.proxy")
        if line.actor is None or line.decision == Code.E_UNKNOWN_ACTOR:  # anybody can name any organisation
            return say("looked.stranger")
        who = say("looked.somebody", house=house) if name is None else f"{name}, {house}"
        return f"{who} ({line.actor[:_ID_BYTES].hex()})"

    def _deed(self, line: LogLine, release: Release | None) -> str:
        say, records = self.language.say, self._count(line.n_records)
        if release is not None and release.is_lease:
            return document_terms.lease(self.language, line, release.shown)
        if release is not None and release.outage_ms is not None:
            shown = say("looked.outage", records=records, when=moment(release.outage_ms))
            return shown if line.decision == Code.OK else f"{shown} {say('looked.refusedLater')}"
        if line.decision != Code.OK and line.policies:
            return say("looked.refused")
        if line.decision != Code.OK:
            return f"{say('looked.refused')} {self._refusal(line.decision)}"
        if line.actor == line.organisation:
            changed = say("looked.changed", records=records)
            return f"{changed} {say('wallet.unlabelled')}" if line.labels else changed
        if line.basis == "btg":
            return say("looked.emergency", records=records) if line.compartments else say("wallet.summary")
        is_released = release is not None and (release.validators > 0 or release.is_by_gateway)
        return say("looked.opened" if is_released else "looked.allowed", records=records)

    def _refusal(self, code: int) -> str:
        if code in _REFUSALS:
            return self.language.say(_REFUSALS[code])
        name = code_name(code)
        return self.language.say("wallet.reason", reason=self.language.group("terms.denials").get(name, name))

    def _purpose(self, code: str) -> str:
        """Name a purpose. Unlike the portal, which says "another purpose", this names uncommon ones too."""
        known = {**self.language.group("terms.purposes"), **self.language.group("purposes")}
        return known.get("ETREAT" if code == "BTG" else code, f"{known['other']} ({code})")

    def _count(self, records: int) -> str:
        return self.language.say("common.count", count=records)

    # Permissions

    def permission(self, found: Consent, card: ConsentCard | None) -> dict[str, str]:
        """Describe a consent in phrases for `who`, `what`, `why` and its status `now`.

        Names are available only with the consent card.
        """
        given = found.terms
        purposes = dict.fromkeys(self._purpose(code) for code in given.purposes)
        return {
            "who": self._permitted(given, card),
            "what": self._extent(given, card),
            "why": ", ".join(purposes) or self.language.say("wallet.anyPurpose"),
            "now": " ".join(self._standing(found)),
        }

    def _permitted(self, given: ConsentGrant, card: ConsentCard | None) -> str:
        say = self.language.say
        if not given.actor_commits:
            return say("may.anybody")
        if card is None or card.actor is None:
            return say("may.unknown")
        handle = card.actor.handle
        match card.actor.kind:
            case "organisation":
                return say("allow.house", name=organisation(handle, self.members))
            case "role":
                return self.roles(handle.rstrip(bytes(1)).decode("ascii", "replace"))
            case "group":
                return say("wallet.group", id=handle.hex())
            case "person":
                return readers_in([card]).get(handle) or say("wallet.person", id=handle.hex())

    def _extent(self, given: ConsentGrant, card: ConsentCard | None) -> str:
        say = self.language.say
        if given.base == "deny":
            return say("may.denial")
        if not is_partial(given):
            return say("extents.all" if given.labels is None else "extents.plain")
        parts = ", ".join(map(self._part, card.compartments)) if card is not None else ""
        return f"{say('extents.part')} ({parts})" if parts else say("extents.part")

    def _part(self, part: Compartment) -> str:
        """Name a compartment as `Results: laboratory`.

        Its own name is kept, because it may be narrower than its kind.
        """
        resource_class = str(part).partition("/")[0]
        kind = next((kind for kind, classes in _KINDS.items() if resource_class in classes), None)
        return str(part) if kind is None else f"{self.language.say(f'records.groups.{kind}')}: {part}"

    def _standing(self, found: Consent) -> Iterator[str]:
        say, given = self.language.say, found.terms
        if found.revoked is not None:
            yield say("may.ended")
            return
        if self.now_ms >= given.valid_to_ms or 0 < given.max_uses <= found.uses:
            yield say("may.over")
            return
        if self.now_ms < given.valid_from_ms:
            yield say("wallet.from", when=moment(given.valid_from_ms))
        is_endless = given.valid_to_ms >= FOREVER_MS
        yield (say("may.endless") if is_endless else say("may.until", when=moment(given.valid_to_ms))) + "."
        if given.max_uses:
            yield say("wallet.uses", count=found.uses, most=given.max_uses)
        if given.btg != "policy":
            yield say(f"emergency.rules.{given.btg}")

    # Deletions

    def deletion(self, found: Erasure) -> dict[str, str]:
        """Describe an erasure request as `who` asked, `what` for, and its status `now`."""
        say = self.language.say
        askers = {"patient": "looked.you", "proxy": "may.proxy", "custodian": "wallet.custodian"}
        return {
            "who": say(askers[found.request.asker]),
            "what": say("wallet.erasure", records=self._count(found.request.n_records)),
            "now": " ".join(self._deleting(found)),
        }

    def _deleting(self, found: Erasure) -> Iterator[str]:
        say = self.language.say
        if found.decided is None:
            yield say("wallet.overdue" if self.now_ms >= found.due_ms else "records.due", when=moment(found.due_ms))
            return
        decided = found.decided.terms
        yield say(f"records.statuses.{found.status}")
        if found.status == "erasing":
            yield say("wallet.missing", houses=", ".join(organisation(one, self.members) for one in found.missing))
        if decided.verdict == "partial":
            yield say("records.partial")
        if decided.basis is not None:
            yield say("wallet.reason", reason=say(f"terms.kept.{decided.basis}"))

    # Warnings

    def warnings(self, found: GuardianStatus) -> Iterator[str]:
        """Yield urgent warnings about a recovery, a guardian change or a freeze, any of which could be an attack."""
        say, held, recovery = self.language.say, found.guardianship, found.recovery
        if recovery is not None and recovery.progress == "pending":
            advice = say("wallet.noVeto" if recovery.is_beyond_veto else "wallet.veto")
            yield f"{say('device.moving', when=moment(recovery.due_ms))} {advice}"
        if held.proposed is not None and self.now_ms < held.proposed.from_ms:
            yield f"{say('trust.changes', when=moment(held.proposed.from_ms))} {say('wallet.freeze')}"
        if held.frozen_at(self.now_ms):
            yield f"{say('errors.frozen')} {say('may.until', when=moment(held.frozen_ms))}."

    def earlier_keys(self, recovery: bytes, release: Release) -> str:
        """Describe the validators' release of a lost wallet's keys."""
        return self.language.say(
            "wallet.earlierKeys", id=recovery.hex(), answer=document_terms.reported(self.language, release)
        )

    def alert(self, found: Alert) -> str:
        """Describe an integrity alert: a reader received a record that did not match its commitment."""
        record = RecordRef(found.terms.batch_id, found.terms.index)
        return self.language.say("wallet.alert", record=record, house=organisation(found.custodian, self.members))


def is_partial(given: ConsentGrant) -> bool:
    """Return whether a consent has limits or exceptions other than "nothing sensitive"."""
    is_limited = any(limit is not None for limit in (given.compartments, given.months, given.classes))
    return is_limited or any((given.exceptions, given.labels, given.records, given.authors, given.encounters))
