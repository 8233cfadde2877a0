"""A house's office, as its gateways ask it at the port of its vault: see `vault/custodian_wire.py`."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from p2pledger.client.drafts import Draft
from p2pledger.health.consent.contracts import Consent, decode_consent
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.records.commitments import RecordRef
from p2pledger.network.api import Question, Reply
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Shape, decode, encode
from p2pledger.primitives.ids import AccountKey, Bytes16, ChainId, Millis, Nonce, Signature
from p2pledger.records.chart_index import ChartIndex, IndexEntry
from p2pledger.vault.connection import VaultAddress
from p2pledger.vault.custodian_wire import (
    HANDLES_MAX,
    AccessReply,
    AllowedPart,
    AllowedRecord,
    AllowedReply,
    AskNode,
    CardsReply,
    ChartReply,
    CheckStaffList,
    CosignedReply,
    CosignEmergency,
    DescribeChart,
    DescribeChartOf,
    DescribeReader,
    EndReply,
    Enrol,
    EnrolledReply,
    FindIdentifier,
    FindPerson,
    HandleKind,
    HandlesReply,
    IdentifierReply,
    IdentifiersReply,
    KeepCard,
    KeepSlip,
    ListAllowed,
    ListCards,
    ListIdentifiers,
    ListProposed,
    ListSlips,
    ListVersions,
    NameHandles,
    NodeReply,
    OpenSummary,
    PersonReply,
    PreparedReply,
    PrepareOpening,
    ProposalsReply,
    ProposeConsent,
    ProposedConsent,
    ProposedReply,
    ProposeEnd,
    ReaderReply,
    ReviseRecord,
    ShowAccess,
    ShowSummary,
    SlipsReply,
    SummaryReply,
    TakeIn,
    TakenRecord,
    TakenReply,
    VersionsReply,
)
from p2pledger.vault.links import VaultLinks
from p2pledger.vault.wire import Done
from p2pledger.wallet.consents import ConsentCard
from p2pledger.wallet.keyring import Persona

_REPLY: Shape[Reply] = Shape(Reply)
_FIRST = Nonce(1)
StaffKind = Literal["practitioner", "service"]
"""People, and programs that sign in by themselves."""


@dataclass(frozen=True, slots=True)
class Askable:
    """Records that a reader may ask for in one request, with what `reading.ask_for` needs for it."""

    index: ChartIndex
    card: ConsentCard | None
    declared: bool
    by_name: bool
    records: tuple[AllowedRecord, ...]
    """As FHIR calls them, in the order of the index."""

    @staticmethod
    def of(pid: bytes, custodian: bytes, part: AllowedPart) -> "Askable":
        """As the custodian's vault has told it."""
        index = ChartIndex(pid, custodian, tuple(map(_entry, part.records)))
        card = None if part.card is None else ConsentCard.load(part.card)
        return Askable(index, card, part.declared, part.by_name, part.records)

    def only(self, is_wanted: Callable[[str, int], bool]) -> "Askable | None":
        """Those of wanted types and months; None where there are none."""
        kept = [place for place, one in enumerate(self.records) if is_wanted(one.resource_type, one.month)]
        index = replace(self.index, entries=tuple(self.index.entries[place] for place in kept))
        return replace(self, index=index, records=tuple(self.records[place] for place in kept)) if kept else None


@dataclass(frozen=True, slots=True)
class DescribedChart:
    """What decides about a patient's records."""

    pid: bytes | None
    """None: no patient of the house."""
    consents: Sequence[Consent]
    cards: Sequence[ConsentCard]

    @staticmethod
    def of(reply: ChartReply) -> "DescribedChart":
        """As it came."""
        cards = [ConsentCard.load(text) for text in reply.cards]
        return DescribedChart(reply.pid, [decode_consent(data) for data in reply.consents], cards)


@dataclass(frozen=True, slots=True)
class HouseOffice:
    """Each call raises Rejected for what the house refuses, Unavailable, and PeerFault."""

    links: VaultLinks
    """In the name of a key in `vault.gateways`."""
    address: VaultAddress
    organisation: bytes
    """Whose office it is."""

    async def allowed(self, reader: Persona, pid: bytes, purpose: Purpose) -> list[Askable]:
        """What of a chart the reader would be allowed now; as the house's node foresees, and no permission yet."""
        question = ListAllowed(Bytes16(reader.organisation), Bytes16(pid), purpose)
        reply = await self.links.ask(self.address, question, AllowedReply, reader.signing)
        return [Askable.of(pid, self.organisation, part) for part in reply.parts]

    async def versions(
        self, reader: Persona, pid: bytes, purpose: Purpose, record: RecordRef
    ) -> tuple[list[Askable], tuple[RecordRef, ...]]:
        """As `allowed`, about all versions of one record; and their order, the newest first."""
        question = ListVersions(Bytes16(reader.organisation), Bytes16(pid), purpose, record)
        reply = await self.links.ask(self.address, question, VersionsReply, reader.signing)
        return [Askable.of(pid, self.organisation, part) for part in reply.parts], reply.newest_first

    async def keep_card(self, card: ConsentCard) -> None:
        """A consent card that a patient has handed over."""
        await self.links.ask(self.address, KeepCard(card.dump()), Done)

    async def cards(self, pid: bytes) -> list[ConsentCard]:
        """Those of a patient that the house has."""
        reply = await self.links.ask(self.address, ListCards(Bytes16(pid)), CardsReply)
        return [ConsentCard.load(text) for text in reply.cards]

    async def chart(self, pid: bytes) -> DescribedChart:
        """What decides about the records of one of the house's patients; nothing of others."""
        return DescribedChart.of(await self.links.ask(self.address, DescribeChart(Bytes16(pid)), ChartReply))

    async def chart_of(self, system: str, value: str) -> DescribedChart:
        """The same, of who has this identifier."""
        return DescribedChart.of(await self.links.ask(self.address, DescribeChartOf(system, value), ChartReply))

    async def propose(self, pid: bytes, patient: str, document: str, replaces: bytes | None = None) -> bytes:
        """The id of a FHIR Consent that now waits for the patient's signature; `patient` as it calls the patient."""
        ended = None if replaces is None else Bytes16(replaces)
        question = ProposeConsent(Bytes16(pid), patient, document, ended)
        return (await self.links.ask(self.address, question, ProposedReply)).consent_id

    async def propose_end(self, pid: bytes, consent_id: bytes) -> bool:
        """Whether the end of a consent waits for the patient's signature; otherwise it was a proposal, and is gone."""
        return (await self.links.ask(self.address, ProposeEnd(Bytes16(pid), Bytes16(consent_id)), EndReply)).waits

    async def proposed(self, pid: bytes) -> tuple[ProposedConsent, ...]:
        """What waits for a patient's signature, with drafts."""
        return (await self.links.ask(self.address, ListProposed(Bytes16(pid)), ProposalsReply)).proposals

    async def person(self, system: str, value: str) -> tuple[bytes, bytes] | None:
        """(custodian, pid) of who has this identifier."""
        reply = await self.links.ask(self.address, FindPerson(system, value), PersonReply)
        return None if reply.custodian is None or reply.pid is None else (reply.custodian, reply.pid)

    async def identifier(self, system: str, pid: bytes) -> str | None:
        """What a system calls one of the house's patients."""
        return (await self.links.ask(self.address, FindIdentifier(system, Bytes16(pid)), IdentifierReply)).value

    async def reader(self, account: AccountKey) -> ReaderReply:
        """Whom the chain knows by this key, at whichever house. Raises Rejected(E_UNKNOWN_ACTOR)."""
        return await self.links.ask(self.address, DescribeReader(account), ReaderReply)

    async def access(self, access_id: bytes, reader: AccountKey) -> AccessReply:
        """What a reader has asked the chain for, and whether that stands. Raises Rejected(E_ROLE)."""
        return await self.links.ask(self.address, ShowAccess(Bytes16(access_id), reader), AccessReply)

    async def identifiers(self, system: str, value: str) -> tuple[tuple[str, str], ...]:
        """(system, value) of each by which the house knows whoever has this one."""
        return (await self.links.ask(self.address, ListIdentifiers(system, value), IdentifiersReply)).identifiers

    async def take_in(
        self, data: bytes, patients: Sequence[tuple[str, bytes]], source: str = ""
    ) -> tuple[TakenRecord, ...]:
        """Label, seal and commit: all of these records or none. Again after Unavailable: it gives the same answer."""
        named = tuple((name, Bytes16(pid)) for name, pid in patients)
        return (await self.links.ask(self.address, TakeIn(data, named, source), TakenReply)).records

    async def revise(self, data: bytes, patient: tuple[str, bytes], earlier: RecordRef) -> TakenRecord:
        """Take a record in as the next version of another. Raises Rejected, with E_STATE where it has one."""
        question = ReviseRecord(data, (patient[0], Bytes16(patient[1])), earlier)
        (taken,) = (await self.links.ask(self.address, question, TakenReply)).records
        return taken

    async def enrolled(self, subject: str) -> EnrolledReply:
        """Of the staff, who was entered before. Raises Rejected: E_NOT_FOUND, or E_ROLE for whom the list lacks."""
        return await self.links.ask(self.address, Enrol(subject, None), EnrolledReply)

    async def enrol(
        self,
        subject: str,
        persona: Persona,
        attestation: bytes,
        house: AccountKey,
        chain: ChainId,
        expires_ms: int,
        kind: StaffKind = "practitioner",
    ) -> EnrolledReply:
        """Enter one of the staff; `house`: the organisation's account key, which is to sign as well."""
        operation = persona.registration(kind, attestation)
        draft = Draft.new(chain, persona.account, _FIRST, Millis(expires_ms), [operation], [house])
        signed = draft.signed(persona.signing).dump()
        return await self.links.ask(self.address, Enrol(subject, signed), EnrolledReply)

    async def check_staff_list(self) -> None:
        """Raise Rejected(E_FORMAT) with the reason if the staff list, or any row of it, is unusable."""
        await self.links.ask(self.address, CheckStaffList(), Done)

    async def cosign_emergency(self, subject: str, draft: Draft, slip: str | None = None) -> Draft:
        """A request to break the glass with the house's signature under it; `slip` opens its reason."""
        reply = await self.links.ask(self.address, CosignEmergency(subject, draft.dump(), slip), CosignedReply)
        return Draft.load(reply.draft)

    async def keep_slip(self, access_id: bytes, slip: str) -> None:
        """Why another house's reader has broken the glass. Raises Rejected for the slip of another reason."""
        await self.links.ask(self.address, KeepSlip(Bytes16(access_id), slip), Done)

    async def slips(self, pid: bytes) -> tuple[str, ...]:
        """What opens the reasons that the house's people gave in emergencies of a patient."""
        return (await self.links.ask(self.address, ListSlips(Bytes16(pid)), SlipsReply)).slips

    async def prepare_opening(self, subject: str, pid: bytes, reason: str) -> PreparedReply:
        """What one of the staff signs to open a patient's emergency summary. Raises Rejected as the question says."""
        return await self.links.ask(self.address, PrepareOpening(subject, Bytes16(pid), reason), PreparedReply)

    async def open_summary(self, subject: str, prepared: PreparedReply, signature: Signature, reason: str) -> bytes:
        """The summary, while the chain cannot decide; the house brings the opening onto it later."""
        question = OpenSummary(subject, prepared.opening, signature, prepared.salt, reason)
        return (await self.links.ask(self.address, question, SummaryReply)).content

    async def summary(self, access_id: bytes, reader: AccountKey) -> bytes:
        """The summary of the patient about whom the chain has let this reader break the glass."""
        return (await self.links.ask(self.address, ShowSummary(Bytes16(access_id), reader), SummaryReply)).content

    async def ask_node(self, question: Question) -> Reply:
        """What the house's node says about one of its patients: GetLog, GetLine, GetConsents and the like."""
        reply = await self.links.ask(self.address, AskNode(encode(question)), NodeReply)
        return decode(_REPLY, reply.reply, limits.CLIENT_REPLY_BYTES_MAX)

    async def handles(self, pid: bytes, names: Sequence[tuple[HandleKind, str]]) -> tuple[bytes, ...]:
        """By which consents know what these names mean in a patient's records, in their order."""
        found: list[bytes] = []
        for start in range(0, len(names), HANDLES_MAX):
            question = NameHandles(Bytes16(pid), tuple(names[start : start + HANDLES_MAX]))
            found += (await self.links.ask(self.address, question, HandlesReply)).handles
        return tuple(found)


def _entry(record: AllowedRecord) -> IndexEntry:
    return IndexEntry(
        record.ref,
        record.resource_class,
        record.class_handle,
        record.compartments,
        record.labels,
        record.authors,
        record.encounter,
        record.month,
    )
