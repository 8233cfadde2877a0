"""What patients and the hospital's desk do: register, consent, object, block, revoke, claim and merge."""

import json
from collections.abc import Callable
from functools import cached_property

from p2pledger.client.drafts import Draft
from p2pledger.custodian.patients.desk import PaperForm, PatientDesk
from p2pledger.custodian.patients.index import identifiers_in
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import role_handle
from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.health.consent.proxy_limits import ProxyLimit
from p2pledger.health.consent.restrictions import NamedReader, Restrict
from p2pledger.health.enrolment.claims import IssuedCode
from p2pledger.health.fhir.pcf import FOREVER_MS
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Unavailable
from p2pledger.records.emergency import seal_summary
from p2pledger.records.wire.enrolment_wire import PatientEntry
from p2pledger.wallet.claims import claim_operation
from p2pledger.wallet.consents import RepresentedPatient, Scope, grant_consent, issue_credential, revoke_consent
from p2pledger.wallet.enrolment import objection, offer_claim
from p2pledger.wallet.keyring import Persona, Wallet
from tests.privacy.harness import addresses
from tests.privacy.harness.custodian import Custodian
from tests.privacy.harness.machine import START_S
from tests.privacy.harness.resources import Resource, consent_document
from tests.privacy.oracle.consents import EXPIRY_S, Consent
from tests.privacy.oracle.readers import CARER, CLINICAL_ROLES
from tests.privacy.oracle.records import Chart

LedgerId = Callable[[str], tuple[str, bytes]]
"""Returns `organisation` or `person`, and the id on the ledger, for a hospital or a member of our staff."""
_START_MS, _EXPIRY_MS = int(START_S * 1000) - 1000, int((START_S + EXPIRY_S) * 1000)


class Patients:
    """The patients of one hospital, by the ids of their charts."""

    def __init__(self, custodian: Custodian, ledger_id: LedgerId, *, in_vault: bool) -> None:
        self._custodian, self._chain, self._ledger_id, self._in_vault = custodian, custodian.chain, ledger_id, in_vault
        self._clerk: Persona | None = None
        self.keys: dict[str, Persona] = {}
        """Of those who have a wallet, or have claimed their chart."""
        self.consent_ids: dict[int, bytes] = {}

    @property
    def _desk(self) -> PatientDesk:
        return PatientDesk(self._custodian.tables, self._custodian.ledger, self._custodian.wallet.custodian)

    @cached_property
    def carer(self) -> Persona:
        """The proxy. As a patient of another member, the carer is in none of our copies of the state."""
        carer = self._wallet(CARER).at(self._chain.homes[1].card.organisation)
        self._chain.sign_and_commit(carer.signing, carer.registration("patient", bytes(32)), self._chain.members[1])
        return carer

    def appoint(self, chart: str, *, is_new: bool, is_limited: bool) -> None:
        key, both = self._key(chart).signing, (self._custodian.pid(chart), self.carer.did)
        if is_new:
            deed = sha256(b"the deed")
            self._chain.sign_and_commit(key, ProxyGrant(*both, "attorney", ("consent", "read"), 0, FOREVER_MS, deed))
        if is_limited:
            self._chain.sign_and_commit(key, ProxyLimit(*both, "withheld"))

    def register(self, patient: Resource) -> None:
        """Register a patient who has a wallet, and import her into the identifier table."""
        chart = patient["id"]
        custodian, persona = self._custodian, self._wallet(chart).at(self._custodian.organisation)
        self._chain.sign_and_commit(
            persona.signing, persona.registration("patient", bytes(32)), custodian.wallet.account
        )
        for system, value in ((addresses.patients(custodian.site), chart), *identifiers_in([patient])):
            custodian.list_patient(system, value, custodian, persona.did)
        self.keys[chart] = persona

    async def deposit_summary(self, chart: Chart) -> None:
        custodian, chain = self._custodian, self._chain
        hospital = custodian.organisation, chain.chain, custodian.wallet.custodian.box.public
        made_ms = chain.now_ms - 1000 * chart.summary_age_s
        capsule = seal_summary(self.keys[chart.id], *hospital, chart.marker.encode(), made_ms)
        await custodian.service.summaries.store.keep(custodian.ledger, capsule)

    async def enrol(self, patient: Resource) -> None:
        """Enrol a patient as `gateway enrol` does. Her links are left for the gateway to find."""
        entry = PatientEntry(patient["id"], tuple(identifiers_in([patient])))
        await self._custodian.client.enrol_patients(addresses.patients(self._custodian.site), [entry], 5)

    async def grant(self, consent: Consent) -> None:
        if consent.on_paper:
            made = await self._record_form(consent)
        elif consent.by_carer:
            made = await self._sign_as_carer(consent)
        elif consent.kind == "block":
            made = self._block(consent)
        else:
            made = await self._sign_document(consent)
        self.consent_ids[consent.number] = made

    async def revoke(self, consent: Consent) -> None:
        consent_id = self.consent_ids[consent.number]
        if consent.chart in self.keys:
            self._chain.sign_and_commit(self.keys[consent.chart].signing, revoke_consent(consent_id))
        else:
            await self._desk.withdraw(self._custodian.pid(consent.chart), consent_id, "withdrawn", self._form())

    async def merge(self, *charts: str) -> None:
        try:
            await self._desk.merge(*map(self._custodian.pid, charts))
        except Unavailable as error:  # In an outage, the merge waits for the chain.
            if "later by itself" not in str(error):
                raise

    async def merge_in_database(self, *charts: str) -> None:
        pids = map(self._custodian.pid, charts)
        await self._custodian.service.patients.change(lambda patients: patients.decide(*pids, is_merged=True))

    async def separate(self, *charts: str) -> None:
        await self._desk.separate(*map(self._custodian.pid, charts))

    async def _sign_document(self, consent: Consent) -> bytes:
        def reference_to(reader: str) -> str:
            kind, name = self._ledger_id(reader)
            return f"{'Organization' if kind == 'organisation' else 'Practitioner'}/{name.hex()}"

        client, key, pid = self._custodian.client, self._key(consent.chart), self._custodian.pid(consent.chart)
        propose = client.propose if self._in_vault else client.propose_upstream
        made = await propose(pid, f"Patient/{consent.chart}", json.dumps(consent_document(consent, reference_to)))
        (waiting,) = (one for one in await client.proposed(pid) if one.consent_id == made)
        self._chain.commit(Draft.load(waiting.draft).signed(key.signing).transaction().data)
        if consent.is_signed_elsewhere:
            return made
        await client.proposed(pid)  # The service now stores the consent cards.
        return made

    async def _sign_as_carer(self, consent: Consent) -> bytes:
        ours = self._custodian.organisation
        said = (
            RepresentedPatient(self._custodian.pid(consent.chart), ours),
            ours,
            (),
            consent.purposes,
            _START_MS,
            FOREVER_MS,
        )
        terms, card = grant_consent(*said, kind="organisation", scope=Scope(labels=consent.labels), capacity="proxy")
        self._chain.sign_and_commit(self.carer.signing, terms)
        await self._custodian.client.keep_card(card)
        return terms.consent_id

    def _block(self, consent: Consent) -> bytes:
        key, pid = self._key(consent.chart), self._custodian.pid(consent.chart)
        made, end_ms = sha256(consent.marker.encode())[:16], _EXPIRY_MS if consent.expires else FOREVER_MS
        if consent.reader in CLINICAL_ROLES:
            readers = (NamedReader("role", role_handle(consent.reader)),)
            block = Restrict(made, pid, "patient", _START_MS, end_ms, readers)
        else:
            block = ReaderBlock(made, pid, "patient", *self._ledger_id(consent.reader), end_ms)
        self._chain.sign_and_commit(key.signing, block)
        return made

    async def _record_form(self, consent: Consent) -> bytes:
        form, pid = self._form(), self._custodian.pid(consent.chart)
        span = _START_MS, _EXPIRY_MS if consent.expires else FOREVER_MS
        if consent.kind == "objection":
            terms, card = objection(pid, form.document, *span, consent.purposes), None
        else:
            (kind, reader), scope = self._ledger_id(consent.reader), Scope(labels=consent.labels)
            patient = RepresentedPatient(pid, self._custodian.organisation)
            terms, card = grant_consent(patient, reader, (), consent.purposes, *span, kind=kind, scope=scope)
        await self._desk.record(terms, form, card)
        return terms.consent_id

    def _form(self) -> PaperForm:
        if self._clerk is None:
            hospital = self._custodian.wallet.account
            self._clerk = clerk = self._wallet("the clerk").at(self._custodian.organisation)
            self._chain.sign_and_commit(clerk.signing, clerk.registration("practitioner", bytes(32)), hospital)
            self._chain.sign_and_commit(hospital, issue_credential(clerk.did, "clerk", _START_MS, _START_MS + 10**9))
        return PaperForm(sha256(b"the scan"), self._clerk)

    def _key(self, chart: str) -> Persona:
        """Return a patient's keys. If the hospital has enrolled her, she claims her chart first."""
        if chart not in self.keys:
            custodian, wallet, pid = self._custodian, self._wallet(chart), self._custodian.pid(chart)
            offer, code = offer_claim(custodian.wallet.custodian, pid, self._chain.now_ms + 60_000)
            self._chain.sign_and_commit(custodian.wallet.account, offer)
            issued = IssuedCode(pid, custodian.organisation, offer.expires_ms, offer.wrapped_box)
            self.keys[chart] = wallet.at(custodian.organisation)
            self._chain.sign_and_commit(self.keys[chart].signing, claim_operation(wallet, code, issued), code.signing)
        return self.keys[chart]

    @staticmethod
    def _wallet(name: str) -> Wallet:
        return Wallet(sha256(name.encode()))
