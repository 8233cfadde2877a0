"""Put restrictions, and the answers of `wallet.consent_effects`, into sentences of any supported language."""

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from p2pledger.chain.member_names import NamedMember
from p2pledger.client.time_display import moment
from p2pledger.health.consent.blocks import public_commit
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.consent.restrictions import ChartPart, NamedReader, Restrict
from p2pledger.health.i18n import Language
from p2pledger.records.audit import document_terms
from p2pledger.records.audit.words import organisation
from p2pledger.wallet.consent_effects import Audience, Change, Effect, Overview, Preview, Visibility


@dataclass(frozen=True, slots=True)
class Remedies:
    """What decides which commands can close an access."""

    has_restrictions: bool = True
    has_blocks: bool = True
    options: tuple[str, ...] = ()
    """What a proxy must add to a command. Without it, they would restrict their own chart."""


@dataclass(frozen=True, slots=True)
class EffectWriter:
    """Describes the effects of one patient's consents."""

    language: Language
    members: Sequence[NamedMember]
    people: Mapping[bytes, str] = field(default_factory=dict)
    """Readers' names, by id."""
    labels: Mapping[bytes, str] = field(default_factory=dict)
    """What to call a consent in place of its id, such as its number in a list."""
    remedies: Remedies = Remedies()

    def overview(self, found: Overview) -> Iterator[str]:
        """Yield the lines that say who can see what now, and what the patient should do."""
        yield from (f"  {self.effect(one)}" for one in found.effects)
        yield f"  {self._say('others' if found.effects else 'nobody')}"
        yield f"  {self.language.say(f'wallet.effects.glass.{found.break_glass}')}"
        if any(one.limited_by for one in found.effects) or not found.effects:
            yield f"  {self._say('proxies')}"
        if found.missing_cards:
            yield f"  {self._say('missingCards', consents=self.consents(found.missing_cards))}"

    def preview(self, found: Preview, now_ms: int) -> Iterator[str]:
        """Yield the lines that say what will change, what stays open, and how to close that."""
        if found.changes:
            yield self._say("willChange") if found.time_ms <= now_ms else self._say("from", when=moment(found.time_ms))
            yield from (f"  {self._change(one)}" for one in found.changes)
        else:
            yield self._say("noChange")
        if found.break_glass[0] != found.break_glass[1]:
            yield self._say(f"glass.{found.break_glass[1]}")
        if found.still_open:
            yield self._say("staysOpen")
        for effect in found.still_open:
            yield f"  {self.effect(effect, is_partial=True)}"
            yield from (f"    {one}" for one in self._ways_to_close(effect))
        if found.missing_cards:
            yield self._say("missingCards", consents=self.consents(found.missing_cards))

    def other_purposes(self, effects: Sequence[Effect]) -> Iterator[str]:
        """Yield the lines that say what an exclusion leaves open for other purposes, and how to close that."""
        if effects:
            yield self._say("otherPurposes")
            yield from (f"  {self.effect(one, is_partial=True)}" for one in effects)
        if effects and self.remedies.has_restrictions:
            yield f"    {self._say('closePurposes', command=self._restrict())}"

    def effect(self, effect: Effect, *, is_partial: bool = False) -> str:
        """Describe what some readers see, and why. A partial effect does not say that they see nothing else."""
        sight = self._sight(effect, is_partial=is_partial)
        row = self._say("row", who=self.audience(effect.audience), why=self.purposes(effect.purposes), sight=sight)
        return " ".join([row, *self._reasons(effect)])

    def row(self, effect: Effect) -> dict[str, str]:
        """Describe an effect in phrases for `who`, `why`, `what` and `because`."""
        who, why = self.audience(effect.audience), self.purposes(effect.purposes)
        return {"who": who, "why": why, "what": self._sight(effect), "because": " ".join(self._reasons(effect)) or "-"}

    def restriction(self, terms: Restrict) -> dict[str, str]:
        """Describe a restriction in phrases for `who`, `what` and `why`."""
        who = ", ".join(map(self._reader, terms.readers)) or self.language.say("may.anybody")
        parts = "; ".join(dict.fromkeys(map(self._part, terms.parts))) or self._say("parts.chart")
        kind = "unlessMet" if terms.condition is not None else "closed"
        what = self._say("noDefault" if terms.against == "default" else kind, parts=parts)
        return {"who": who, "what": what, "why": self.purposes(terms.purposes)}

    def block(self, consent: Consent) -> dict[str, str]:
        """Describe a block in phrases for `who` and `what`. It stores a hash, so only a known name is recognised."""
        known = [NamedReader("organisation", one.organisation) for one in self.members]
        known += (NamedReader("person", one) for one in self.people)
        named = (one for one in known if public_commit(one.kind, one.handle) in consent.terms.actor_commits)
        who = next(map(self._reader, named), self.language.say("block.blocked"))
        return {"who": who, "what": self._say("closed", parts=self._say("parts.chart"))}

    def audience(self, audience: Audience) -> str:
        """Name some readers, such as `All staff at City Hospital (Physician, Nurse)`."""
        if audience.named_in is not None:
            who = self._say("namedIn", consent=self.consents([audience.named_in]))
        else:
            who = self.language.say("may.anybody") if audience.reader is None else self._reader(audience.reader)
        if audience.organisation is not None:
            who = self._say("at", who=who, house=organisation(audience.organisation, self.members))
        roles = self.language.group("terms.roles")
        return f"{who} ({', '.join(roles[one] for one in audience.roles)})" if audience.roles else who

    def purposes(self, codes: Sequence[Purpose]) -> str:
        """Name some purposes. None means every purpose."""
        named = ", ".join(document_terms.purpose(self.language, one) for one in codes)
        return named or self.language.say("wallet.anyPurpose")

    def consents(self, ids: Iterable[bytes | None]) -> str:
        """Name some consents. None stands for the default policy."""
        return ", ".join(
            self._say("default") if one is None else self._say("consent", name=self.labels.get(one) or one.hex())
            for one in ids
        )

    def _say(self, key: str, **values: object) -> str:
        return self.language.say(f"wallet.effects.{key}", **values)

    def _change(self, change: Change) -> str:
        after = change.after
        row = self._say(
            "row", who=self.audience(after.audience), why=self.purposes(after.purposes), sight=self._sight(after)
        )
        if change.is_unchanged:
            return f"{row} {self._say('unchanged')}"
        before = self._sight(change.before)
        note = self._say("otherRecords") if before == self._sight(after) else self._say("before", sight=before)
        return " ".join([row, note, *self._reasons(after)])

    def _sight(self, effect: Effect, *, is_partial: bool = False) -> str:
        kinds = [("normal", effect.normal), ("sensitive", effect.sensitive)]
        if not effect.through:
            return self._say("nothing")
        return ", ".join(self._seen(kind, one) for kind, one in kinds if one.through or not is_partial)

    def _seen(self, kind: str, seen: Visibility) -> str:
        sight = self._say(f"{kind}.{seen.extent}")
        if not seen.conditions:
            return sight
        return self._say("conditional", sight=sight, otherwise=self._say(f"{kind}.{seen.otherwise}"))

    def _reasons(self, effect: Effect) -> Iterator[str]:
        if effect.through:
            yield self._say("through", consents=self.consents(effect.through))
        if effect.limited_by:
            yield self._say("limitedBy", consents=self.consents(effect.limited_by))
        if conditions := dict.fromkeys((*effect.normal.conditions, *effect.sensitive.conditions)):
            yield self._say("conditions", consents=self.consents(conditions))

    def _reader(self, reader: NamedReader) -> str:
        say = self.language.say
        match reader.kind:
            case "organisation":
                return self._say("at", who=say("may.anybody"), house=organisation(reader.handle, self.members))
            case "role":
                return self.language.group("terms.roles").get(_role(reader), _role(reader))
            case "group":
                return say("wallet.group", id=reader.handle.hex())
            case "person":
                return self.people.get(reader.handle) or say("wallet.person", id=reader.handle.hex())

    def _part(self, part: ChartPart) -> str:
        limits = ("labels", "classes", "compartments", "records", "authors", "encounters")
        found = [self._say(f"parts.{name}") for name in limits if getattr(part, name)]
        if part.months is not None:
            first, last = (f"{month // 100}-{month % 100:02}" for month in part.months)
            found.append(self._say("parts.months", first=first, last=last))
        return ", ".join(found) or self._say("parts.chart")

    def _ways_to_close(self, effect: Effect) -> Iterator[str]:
        """Yield the commands that close an effect, out of those that this chain accepts."""
        names, remedies = effect.audience.names, self.remedies
        actors = [f"--actor {one}" for one in (["KIND:NAME"] if names is None else map(self._actor_option, names))]
        for one in filter(None, effect.through):
            yield self._say("close", command=f"p2pledger consent revoke {one.hex()}")
        if None in effect.through and remedies.has_restrictions:
            purposes = (f"--purpose {one}" for one in effect.purposes)
            yield self._say("close", command=self._restrict("--everything --default-only", *actors, *purposes))
        # Revoking a permission for his whole hospital would be too much if she wants to stop one doctor.
        is_wanted = effect.audience.reader is not None or (None in effect.through and not remedies.has_restrictions)
        if is_wanted and remedies.has_blocks and names and names[0].kind != "role":
            yield self._say("shutOut", command=self._restrict("--everything", *actors))
        elif None in effect.through and not remedies.has_restrictions:
            yield self._say("closeByDocument", command="p2pledger consent import")

    def _restrict(self, *options: str) -> str:
        return " ".join(["p2pledger consent restrict", *options, *self.remedies.options])

    def _actor_option(self, reader: NamedReader) -> str:
        if reader.kind == "organisation":
            return shlex.quote(f"organisation:{organisation(reader.handle, self.members)}")
        return f"{reader.kind}:{_role(reader) if reader.kind == 'role' else reader.handle.hex()}"


def _role(reader: NamedReader) -> str:
    return reader.handle.rstrip(bytes(1)).decode("ascii", "replace")
