"""Find a patient's chart at a further hospital, so that a practitioner gets one summary from all of them.

A patient has an unrelated id at each hospital. The browser may know it, from her permission in the consulting room or
from her emergency card. Otherwise the hospital is asked by the identifiers that both share. The browser asks about each
hospital separately, so one that is down delays no other.
"""

from dataclasses import dataclass
from typing import Annotated

import msgspec
import trio
from msgspec import Meta

from p2pledger.client.patients import patient_status
from p2pledger.custodian.patients.shared_identities import SharedIdentities
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.identity.directory import Identity
from p2pledger.portal.staff.browser_signing import BrowserConnection, BrowserSigner
from p2pledger.portal.staff.chart_lookup import ChartCall, ChartLookup, ChartPlace, covers_any
from p2pledger.portal.staff.cosigners import Cosigners
from p2pledger.portal.staff.member_searches import MemberGateway
from p2pledger.portal.staff.record_requests import REASON_CHARACTERS_MAX
from p2pledger.portal.staff.search_log import SearchLog
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Code, InvalidInput, PeerFault, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16, Millis
from p2pledger.records.wire.discovery_wire import ChartFound, FindChart, SharedIdentity
from p2pledger.records.wire.summary_wire import CosignersReply, FindCosigners
from p2pledger.service.http.federation_wire import FindPatient

LOCATING_S = 30.0
"""How long a hospital has to answer before the chart says that it has not."""


class LocateForm(Record, frozen=True):
    """A practitioner's question about one hospital, as the browser sends it."""

    account: AccountKey
    hospital: Bytes16
    pid: Bytes16
    """The patient's id at that hospital if it is known, and otherwise the id by which she was found."""
    purpose: Purpose
    reason: Annotated[str, Meta(max_length=REASON_CHARACTERS_MAX)] | None
    confirmation: str | None
    is_duplicate: bool = False
    """Whether `pid` comes from `ChartPlace.duplicates`. If that chart is closed, it is left out without a denial."""


class StrangerForm(Record, frozen=True):
    """An emergency search at one hospital, for a patient whom ours need not know."""

    account: AccountKey
    hospital: Bytes16
    reason: Annotated[str, Meta(max_length=REASON_CHARACTERS_MAX)]
    number: Annotated[str, Meta(min_length=1, max_length=256)]
    """In a system of `vault.identifiers`."""
    birth_date: Annotated[str, Meta(pattern=r"^\d{4}-\d\d-\d\d\Z")]


@dataclass(frozen=True, slots=True)
class ChartLocator:
    """Finds the charts of one organisation's practitioners' patients."""

    charts: ChartLookup
    identities: SharedIdentities

    async def serve_stranger(self, person: SignedIn, browser: BrowserConnection) -> None:
        """Send the browser the patient's id at a hospital or None, and whether it was asked. Raises as `serve` does.

        A wrong date of birth, and her ban on breaking the glass, look like an unknown number.
        """
        form, requests = await browser.receive(StrangerForm), self.charts.requests
        await requests.require_entitled(person, form.account, "BTG", form.reason)
        log, text = SearchLog(requests.employer), f"{form.number} {form.birth_date}"
        await log.require_within_limit(person, text)
        await log.add(person, text, [], is_emergency=True)  # Also if the hospital then fails to answer.
        signer = BrowserSigner(requests.employer, requests.confirmations, browser, form.account)
        asked = LocateForm(form.account, form.hospital, Bytes16(bytes(16)), "BTG", form.reason, None)
        identity = self.identities.typed(form.number, form.birth_date)
        with trio.fail_after(LOCATING_S):
            found = await _Search(self.charts, self.identities, person, asked, signer).find(identity)
        if found.pid is not None:
            await log.add(person, text, [found.pid], is_emergency=True)
        await browser.send("located", found.pid, found.outcome != "unsupported")

    async def serve(self, person: SignedIn, browser: BrowserConnection) -> None:
        """Send the browser a `ChartPlace`. Raises InvalidInput, Unavailable, PeerFault, StoreError and TooSlowError."""
        form, requests = await browser.receive(LocateForm), self.charts.requests
        await requests.require_entitled(person, form.account, form.purpose, form.reason)
        signer = BrowserSigner(requests.employer, requests.confirmations, browser, form.account)
        with trio.fail_after(LOCATING_S):
            place = await _Search(self.charts, self.identities, person, form, signer).run()
        await browser.send("located", msgspec.json.encode(place).decode())


@dataclass(frozen=True, slots=True)
class _Search:
    """The search for one patient at one hospital."""

    charts: ChartLookup
    identities: SharedIdentities
    person: SignedIn
    form: LocateForm
    signer: BrowserSigner

    @property
    def _ours(self) -> Bytes16:
        return Bytes16(self.signer.employer.wallet().organisation)

    async def run(self) -> ChartPlace:
        hospital, known = self.form.hospital, await self.signer.employer.patient(self.form.pid.hex())
        is_connected = hospital in self.charts.requests.vaults or hospital in self.charts.member_gateways
        if known.organisation == hospital and (is_connected or hospital == self._ours):
            return await self._place_of(known, None)
        if not is_connected:
            return ChartPlace(hospital.hex(), absence="unconnected")
        identity = await self._identity_of(known)
        found = await self.find(identity)
        if found.pid is None:
            absence = (
                "unlinked" if found.outcome == "unsupported" else "none" if found.outcome == "found" else found.outcome
            )
            return ChartPlace(hospital.hex(), absence=absence)
        patient = await self.signer.employer.patient(found.pid.hex())
        if patient.organisation != hospital:
            raise InvalidInput("the hospital has named a patient of another organisation")
        return await self._place_of(patient, found if found.coverage else None)

    async def _identity_of(self, patient: Identity) -> SharedIdentity:
        """Return a patient's shared identifiers. For another hospital's patient, that hospital has to tell them."""
        if patient.organisation == self._ours:
            return await self.identities.of(patient.did)
        try:
            theirs = (await self._ask_vault(patient.organisation, patient.did)).identity
        except Unavailable, PeerFault:  # The chart names that hospital already.
            return SharedIdentity()
        return SharedIdentity(tuple(self.identities.shared(theirs.identifiers)), theirs.birth_date)

    async def find(self, identity: SharedIdentity) -> ChartFound:
        """Ask the hospital's vault service, and then its gateway, which also knows patients who are not enrolled."""
        form = self.form
        if not identity.identifiers:
            return ChartFound("unsupported")
        found = await self._ask_vault(form.hospital, None, identity)
        if found.outcome in ("found", "doubtful") or form.hospital not in self.charts.member_gateways:
            return found
        asked_ms = Millis(self.signer.employer.ledger().time.now_ms())
        request = FindPatient(
            form.hospital, form.account, form.purpose, asked_ms, identity.identifiers, identity.birth_date
        )
        there = await MemberGateway(self.charts.member_gateways[form.hospital], self.signer).find(request)
        return ChartFound("doubtful" if there.is_doubtful else "none" if there.pid is None else "found", there.pid)

    async def _place_of(self, patient: Identity, found: ChartFound | None) -> ChartPlace:
        """Return how to read a patient's chart. `found` is what her hospital's vault service has said, if anything."""
        form, hospital = self.form, patient.organisation
        call = ChartCall(
            account=form.account.hex(), purpose=form.purpose, reason=form.reason, confirmation=form.confirmation
        )
        place = await self.charts.locate(self.person, call, patient)
        if hospital == self._ours and (covers_any(place.coverage) or not form.is_duplicate):
            return place
        found = found or await self._ask_vault(hospital, patient.did)
        if form.is_duplicate and found.outcome == "none":
            return ChartPlace(hospital.hex(), absence="closed")
        if hospital == self._ours:
            return place
        place.duplicates = await self._duplicates_of(patient, found)
        has_vault, has_gateway = hospital in self.charts.requests.vaults, hospital in self.charts.member_gateways
        if found.outcome == "none":  # The request that the vault then gets puts the refusal into the patient's log.
            return place
        # An unconnected vault counts as having records, so that the chart says that they are missing.
        place.is_in_vault = found.is_in_vault or found.pid is None or not has_gateway or place.has_offline_note
        place.gateway = "member" if has_gateway else "unconnected" if found.is_on_server else None
        if form.confirmation is None:
            place.coverage = dict(found.coverage)
            place.need = await self._need(patient) if has_vault and has_gateway and form.purpose != "BTG" else None
        return place

    async def _duplicates_of(self, patient: Identity, found: ChartFound) -> list[str]:
        """Return the duplicates of another hospital's patient. If her own chart is closed, return only open ones."""
        merges = (await patient_status(self.signer.employer.ledger(), patient.did)).merged
        return [
            one.pid.hex()
            for one in merges
            if found.outcome != "none" or (await self._ask_vault(patient.organisation, one.pid)).outcome == "found"
        ]

    async def _need(self, patient: Identity) -> object:
        requests = self.charts.requests

        async def find(candidates: tuple[AccountKey, ...]) -> CosignersReply:
            async with requests.connect_to_vault(patient.organisation) as vault:
                request = FindCosigners(self._ours, patient.did, self.form.purpose, candidates)
                return await vault.ask(request, CosignersReply, await self.signer.hello(vault))

        return msgspec.to_builtins(
            await Cosigners(requests.employer, requests.devices).need(self.person, patient.did, find)
        )

    async def _ask_vault(
        self, hospital: bytes, pid: Bytes16 | None, identity: SharedIdentity | None = None
    ) -> ChartFound:
        """Ask a hospital's vault service in the reader's name. The outcome is `unsupported` if that is not possible."""
        if hospital not in self.charts.requests.vaults:
            return ChartFound("unsupported")
        request = FindChart(self._ours, self.form.purpose, pid, identity or SharedIdentity())
        async with self.charts.requests.connect_to_vault(hospital) as vault:
            try:
                return await vault.ask(request, ChartFound, await self.signer.hello(vault))
            except Rejected as error:
                if error.code is not Code.E_FORMAT:
                    raise
                return ChartFound("unsupported")
