"""Create a patient with some history for the portal's demo (`front_door.py`)."""

from contextlib import AsyncExitStack

from p2pledger.custodian.emergency.reasons import EmergencyReasons
from p2pledger.custodian.erasure.letters import ErasureLetters
from p2pledger.custodian.erasure.steps import EraseLetter
from p2pledger.demo.participants import DemoStage, client_of, enter, now_ms
from p2pledger.demo.staff import tables_of
from p2pledger.health.identity.credentials import Group
from p2pledger.portal.names import sign_names
from p2pledger.portal.reasons import reason_file
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.manifest import Manifest, compartments_of
from p2pledger.records.reader import OwnVault, ask_for, read_records
from p2pledger.records.tickets import Tickets
from p2pledger.wallet.consents import decision_of, grant_consent, issue_credential
from p2pledger.wallet.keyring import Wallet

DOCTOR = "Dr Anna Keller"
REASON = "unconscious after a fall"
PARAMETERS = {"heartbeat_ms": 2_000, "recovery_delay_min_ms": 1_000}


async def add_doctor(stage: DemoStage, member: str) -> None:
    """Register a doctor who has her own wallet and may break the glass, and sign her name into the file `names`."""
    employer = stage.organisations[member]
    stage.doctor = doctor = Wallet.create(stage.folder / "wallets" / "doctor", None).at(employer.organisation)
    await enter(stage, doctor, "practitioner", member)
    valid, ward = (now_ms() - DAY_MS, now_ms() + 365 * DAY_MS), Group(b"emergency ward 1", is_break_glass=True)
    await stage.submit(stage.clients[member], issue_credential(doctor.did, "physician", *valid, groups=[ward]))
    names = sign_names(employer.account, employer.organisation, stage.cluster.founding.chain, [(doctor.did, DOCTOR)])
    (stage.folder / "names").write_bytes(names)


async def add_history(stage: DemoStage, manifest: Manifest, hospital: str, employer: str) -> None:
    """Add that doctor's three requests, and an erasure request, for a chart in a hospital's vault."""
    narrator, patient, doctor, chain = (
        stage.narrator,
        stage.patient[hospital],
        stage.doctor,
        stage.cluster.founding.chain,
    )
    assert doctor is not None
    narrator.step(5, "The doctor reads records, is refused others, and then reads those in an emergency")
    allergies, medicines = (ChartIndex.of([manifest]).of_classes(name) for name in ("allergy", "medication"))
    vault, until_ms = OwnVault(stage.vault(hospital)), now_ms() + 30 * DAY_MS
    async with AsyncExitStack() as stack:
        own = await client_of(stack, stage, patient.signing, hospital)
        ledger = await client_of(stack, stage, doctor.signing, employer)
        parts = compartments_of(manifest, "allergy")
        grant, card = grant_consent(patient, doctor.did, parts, ("TREAT",), now_ms(), until_ms)
        await stage.submit(own, grant)
        request, ticket = ask_for(doctor, chain, allergies, "TREAT", until_ms, card=card)
        await stage.submit(ledger, request)
        narrator.check(
            "the doctor reads the 7 allergies that the consent covers",
            len((await read_records(ledger, vault, ticket)).records) == 7,
        )
        request, _ = ask_for(doctor, chain, medicines, "TREAT", until_ms, card=card)
        decided = decision_of((await stage.submit(ledger, request)).executed)
        narrator.check(
            "the medications are refused, because the consent does not cover them", decided.decision == Code.E_SCOPE
        )
        request, ticket = ask_for(doctor, chain, medicines, "BTG", until_ms, reason=REASON.encode())
        Tickets(stage.folder / "tickets").keep(ticket)
        (stage.folder / "reason.json").write_bytes(reason_file(ticket, REASON))
        slip = AccessStatement(ticket.access_id, ticket.salt, ticket.scope, REASON)
        await EmergencyReasons(tables_of(stage, hospital)).keep(slip.dump(), request)
        await stage.submit(ledger, request, cosigners=(stage.organisations[employer].account,))
        narrator.check(
            "in an emergency the doctor can read them (break the glass), and it is logged",
            bool((await read_records(ledger, vault, ticket)).records),
        )
        letter, custodian = EraseLetter.of(patient.did, allergies.refs[:1]), stage.organisations[hospital].custodian
        await stage.submit(own, letter.request("patient"))
        (erasure,) = await own.erasures(patient.did)
        ErasureLetters(tables_of(stage, hospital), custodian).keep(erasure, letter.sealed(custodian.box.public))
