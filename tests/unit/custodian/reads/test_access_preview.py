"""What a reader is told of a chart: exactly the records that the chain then allows, and nothing of the others."""

from pathlib import Path

import pytest

from p2pledger.custodian.ingest.seal import IngestContext, prepare_bundle
from p2pledger.health.consent.contracts import ConsentRevoke, PolicyException
from p2pledger.health.fhir.spans import extract_bundle
from p2pledger.health.records.commitments import scope_commit
from p2pledger.health.records.erasure import EraseDecision, ErasedPart, EraseRequest
from p2pledger.primitives.crypto import BoxKey, sha256
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.reader import ask_for, read_records
from p2pledger.records.vault import Vault
from p2pledger.records.vault_service import VaultSource
from p2pledger.wallet.consents import Compartment, RepresentedPatient, decision_of, grant_consent
from p2pledger.wallet.keyring import Patient, PersonKeys
from tests.support.client.readers import CUSTODIAN, PATIENT_BOX, PHYSICIAN, Ward
from tests.support.custodian.stage import GATEWAY, PARTNER, STRANGER, StagedCustodian, classes
from tests.support.health.samples import bundle
from tests.support.health.world import BERG, DAY_MS, NURSE, PATIENT, PID
from tests.support.ledger.ledger import id16

pytestmark = pytest.mark.slow


@pytest.fixture
def hospital(tmp_path: Path) -> StagedCustodian:
    tmp_path.chmod(0o700)
    return StagedCustodian(Ward(tmp_path), tmp_path)


async def test_the_allowed_part_of_a_chart_in_one_request(hospital: StagedCustodian) -> None:
    """And the chain says yes to exactly that request; after a revocation there is nothing to see."""
    ward = hospital.ward
    ward.consent(ward.chart.of_classes("allergy", "immunization"))
    async with hospital.open() as service, ward.reader(ward.holders()) as ledger:
        parts = await service.allowed(PHYSICIAN, PID, "TREAT")
        assert classes(parts) == [{"allergy", "immunization"}]
        assert {record.resource_type for record in parts[0].records} == {"AllergyIntolerance", "Immunization"}
        operation, _ = ask_for(PHYSICIAN, ward.chain.chain, parts[0].index, "TREAT", ward.chain.now_ms + DAY_MS)
        assert decision_of((await ledger.submit(operation)).executed).is_allowed
        assert await service.allowed(PHYSICIAN, PID, "HRESCH") == []
        assert await service.allowed(PHYSICIAN, id16("nobody"), "TREAT") == []
        assert ward.chain.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn")) == Code.OK
        assert await service.allowed(PHYSICIAN, PID, "TREAT") == []


async def test_a_gateway_reads_for_a_physician_over_its_own_sessions(hospital: StagedCustodian) -> None:
    """From the index to the opened records; the vault sees one connection."""
    ward = hospital.ward
    ward.consent(ward.chart.of_classes("allergy"))
    async with hospital.open() as service, ward.reader(ward.holders(), account=GATEWAY) as gateway:
        (part,) = await service.allowed(PHYSICIAN, PID, "TREAT")
        ledger = gateway.as_account(PHYSICIAN.signing)
        operation, ticket = ask_for(PHYSICIAN, ward.chain.chain, part.index, "TREAT", ward.chain.now_ms + DAY_MS)
        assert decision_of((await ledger.submit(operation)).executed).is_allowed
        source = VaultSource(service.address, PHYSICIAN.signing, ward.chain.chain, service.links)
        opened = (await read_records(ledger, source, ticket)).records
        assert hospital.port.counters.sessions == 1
    items = extract_bundle(ward.source)
    assert [record.data for record in opened] == [items[ref.index].data for ref in part.index.refs]


async def test_somebody_else_at_the_same_gateway_sees_nothing(hospital: StagedCustodian) -> None:
    """The service evaluates whoever has signed, not the gateway."""
    hospital.ward.consent(hospital.ward.chart.of_classes("allergy"))
    nurse = PersonKeys(id16("Tal"), id16("nurse"), NURSE, BoxKey(sha256(b"nurse")))
    async with hospital.open() as service:
        assert await service.allowed(nurse, PID, "TREAT") == []
        assert len(await service.allowed(PHYSICIAN, PID, "TREAT")) == 1


async def test_an_exception_that_only_two_parts_touch_together_makes_two_requests(hospital: StagedCustodian) -> None:
    """A class in one encounter is shut: each half of the chart is asked for by itself, and nothing else is lost."""
    ward = hospital.ward
    kinds = {(entry.class_handle, entry.encounter) for entry in ward.chart.entries}
    shut = next(
        entry
        for entry in ward.chart.entries
        if entry.encounter
        and any(one == entry.class_handle and visit != entry.encounter for one, visit in kinds)
        and any(one != entry.class_handle and visit == entry.encounter for one, visit in kinds)
    )
    exception = PolicyException(classes=(shut.class_handle,), encounters=(shut.encounter,))
    assert ward.chain.grant(compartments=None, actor_commits=(), exceptions=(exception,)) == Code.OK
    ward.chain.tick()
    async with hospital.open() as service:
        parts = await service.allowed(PHYSICIAN, PID, "TREAT")
        told = [record.ref for part in parts for record in part.records]
        hidden = {
            str(entry.ref)
            for entry in ward.chart.entries
            if entry.class_handle == shut.class_handle and entry.encounter == shut.encounter
        }
        assert {str(ref) for ref in told} == {str(ref) for ref in ward.chart.refs} - hidden
        assert len(told) == len(ward.chart.entries) - len(hidden)
        assert 2 <= len(parts) <= 4
        async with ward.reader(ward.holders()) as ledger:
            for part in parts:
                until_ms, asked = ward.chain.now_ms + DAY_MS, (PHYSICIAN, ward.chain.chain, part.index, "TREAT")
                operation, _ = ask_for(*asked, until_ms, declared=part.declared)  # type: ignore[arg-type]
                assert decision_of((await ledger.submit(operation)).executed).is_allowed


async def test_a_consent_that_means_the_reader_needs_its_card(hospital: StagedCustodian) -> None:
    """The house keeps the card that the patient gave it, opens the consent with it, and takes no other card."""
    ward = hospital.ward
    allergies = ward.chart.of_classes("allergy")
    handles = sorted({handle for entry in allergies.entries for handle in entry.compartments})
    now = ward.chain.now_ms
    grant, card = grant_consent(
        RepresentedPatient(PID, id16("Berg")),
        PHYSICIAN.did,
        [Compartment(one) for one in handles],
        ["TREAT"],
        now,
        now + DAY_MS,
    )
    _, false = grant_consent(RepresentedPatient(PID, id16("Berg")), PHYSICIAN.did, [], ["TREAT"], now, now + DAY_MS)
    assert ward.chain.submit(PATIENT, grant) == Code.OK
    ward.chain.tick()
    async with hospital.open() as service:
        assert await service.allowed(PHYSICIAN, PID, "TREAT") == []
        with pytest.raises(Rejected, match="no consent"):
            await service.keep_card(false)
        await service.keep_card(card)
        assert await service.cards(PID) == [card]
        (part,) = await service.allowed(PHYSICIAN, PID, "TREAT")
        assert part.card == card and classes([part]) == [{"allergy"}]
    assert b"consent-card" not in (hospital.folder / "office.db").read_bytes()


async def test_a_patient_hands_in_its_own_cards_and_nobody_else_does(hospital: StagedCustodian) -> None:
    """Not even the reader whom the card is for."""
    chain = hospital.ward.chain
    patient, until_ms = RepresentedPatient(PID, id16("Berg")), chain.now_ms + DAY_MS
    grant, card = grant_consent(patient, PHYSICIAN.did, [], ["TREAT"], chain.now_ms, until_ms)
    assert chain.submit(PATIENT, grant) == Code.OK
    chain.tick()
    async with hospital.open(PHYSICIAN.signing) as service:
        with pytest.raises(Rejected, match="only for this organisation's gateways"):
            await service.keep_card(card)
    async with hospital.open(PATIENT) as service:
        await service.keep_card(card)
        assert await service.cards(PID) == [card]


async def test_records_that_the_chain_does_not_have_yet_are_not_there(hospital: StagedCustodian) -> None:
    """They lie in the vault before they are committed to, and perhaps never are."""
    ward = hospital.ward
    ward.consent(ward.chart, compartments=None)
    patient = Patient(PID, PATIENT_BOX.public)
    more = prepare_bundle(bundle("Luigi_Wiegand"), IngestContext(CUSTODIAN, capsules=ward.capsules), patient)
    ward.vault.put_batch(more.operation.batch_id, more.sealed_manifest, more.objects)
    async with hospital.open() as service:
        (before,) = await service.allowed(PHYSICIAN, PID, "TREAT")
        assert ward.chain.submit(BERG, more.operation) == Code.OK
        ward.chain.tick()
        (after,) = await service.allowed(PHYSICIAN, PID, "TREAT")
    assert len(before.records) == len(ward.chart.entries)
    assert len(after.records) == len(before.records) + more.operation.n


async def test_one_record_that_nobody_can_be_given_does_not_shut_the_others(hospital: StagedCustodian) -> None:
    """While it is being erased, or because its custodian withholds it: a request for all would be refused."""
    ward = hospital.ward
    ward.consent(ward.chart, compartments=None)
    erased, withheld = ward.chart.refs[3], ward.chart.refs[7]
    erase = EraseRequest(id16("erasure"), PID, "custodian", scope_commit(bytes(32), (erased,)), 1)
    parts = (ErasedPart(erased.batch_id, (erased.index,)),)
    for operation in (erase, EraseDecision(erase.erase_id, "accept", None, parts, bytes(32))):
        assert ward.chain.submit(BERG, operation) == Code.OK
    ward.chain.tick()
    (hospital.folder / "withheld").write_text(f"{withheld}\n")
    ward.vault = Vault(hospital.folder / "vault", CUSTODIAN.box, withheld=hospital.folder / "withheld")
    async with hospital.open() as service:
        (part,) = await service.allowed(PHYSICIAN, PID, "TREAT")
    assert {str(ref) for ref in ward.chart.refs} - {str(ref) for ref in part.index.refs} == {str(erased), str(withheld)}


async def test_a_whole_chart_costs_few_questions(hospital: StagedCustodian) -> None:
    hospital.ward.consent(hospital.ward.chart, compartments=None)
    async with hospital.open() as service:
        (part,) = await service.allowed(PHYSICIAN, PID, "TREAT")
        assert len(part.records) == len(hospital.ward.chart.entries)
        kinds = {(one.compartments, one.labels) for one in part.records}
        assert hospital.node.foreseen == len(kinds) + 1 < len(part.records)


async def test_only_listed_gateways_ask_and_partners_for_their_readers_alone(hospital: StagedCustodian) -> None:
    hospital.ward.consent(hospital.ward.chart.of_classes("allergy"))
    async with hospital.open(PARTNER) as service:
        assert len(await service.allowed(PHYSICIAN, PID, "TREAT")) == 1
        with pytest.raises(Rejected) as refused:
            await service.cards(PID)
        assert refused.value.code is Code.E_ROLE
    async with hospital.open(STRANGER) as service:
        with pytest.raises(Rejected) as refused:
            await service.allowed(PHYSICIAN, PID, "TREAT")
        assert refused.value.code is Code.E_ROLE
