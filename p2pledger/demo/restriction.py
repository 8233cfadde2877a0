"""The part of the demo in which a patient excludes one visit, and an older paper consent does not get around that."""

import secrets
from contextlib import AsyncExitStack

from msgspec.structs import replace

from p2pledger.client.ledger import open_ledger
from p2pledger.demo.participants import B, DemoStage, client_of, enter, now_ms
from p2pledger.health.consent.contracts import PolicyException
from p2pledger.health.enrolment.paper import PaperConsent
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code
from p2pledger.records.audit import words
from p2pledger.wallet.claim_codes import ClaimCode
from p2pledger.wallet.claims import claim_record
from p2pledger.wallet.consent_client import grant_operations
from p2pledger.wallet.consent_entries import ConsentDocument
from p2pledger.wallet.consents import (
    ConsentCard,
    RepresentedPatient,
    Scope,
    decision_of,
    grant_consent,
    issue_credential,
    request_access,
)
from p2pledger.wallet.enrolment import enrol_patients, offer_claim
from p2pledger.wallet.keyring import PersonKeys, Wallet, open_wallet

_PRIVATE, _OTHER = "Encounter/private", "Encounter/other"


async def exclude_a_visit(stage: DemoStage) -> None:
    """Record a paper consent, let the patient claim her record and exclude a visit, and try all cards."""
    narrator, custodian, pid = stage.narrator, stage.organisations[B].custodian, secrets.token_bytes(16)
    paper = await _record_paper_consent(stage, pid)
    narrator.say(f"  Another patient has no wallet. At {B}, a clerk records her consent to treatment from paper.")
    await _ask(stage, pid, paper, _PRIVATE, Code.OK, "the doctor asks for the records of one visit")

    offer, code = offer_claim(custodian, pid, now_ms() + DAY_MS)
    await stage.submit(stage.clients[B], offer)
    patient = await _claim(stage, code)
    terms, card = grant_consent(
        patient, custodian.organisation, (), ("TREAT",), now_ms() - 60_000, now_ms() + DAY_MS, kind="organisation"
    )
    terms = replace(terms, exceptions=(PolicyException(encounters=(custodian.handle(pid, "encounter", _PRIVATE),)),))
    async with AsyncExitStack() as stack:
        wallet = await client_of(stack, stage, patient.signing, B)
        document = ConsentDocument(terms, [*filter(None, [card.actor])])
        await stage.submit(wallet, *await grant_operations(wallet, document))
    narrator.say("  She claims her record with a wallet, and allows the hospital everything except that visit.")
    await _ask(stage, pid, card, _PRIVATE, Code.E_OBJECTION, "the doctor asks for that visit")
    await _ask(stage, pid, paper, _PRIVATE, Code.E_OBJECTION, "he tries the paper consent, which is still in force")
    await _ask(stage, pid, paper, _OTHER, Code.OK, "he asks for another visit")


async def _record_paper_consent(stage: DemoStage, pid: bytes) -> ConsentCard:
    hospital, client = stage.organisations[B], stage.clients[B]
    clerk, period = Wallet(secrets.token_bytes(32)).at(hospital.organisation), (now_ms() - 60_000, now_ms() + DAY_MS)
    await enter(stage, clerk, "practitioner", B)
    await stage.submit(client, issue_credential(clerk.did, "clerk", *period), enrol_patients(hospital.custodian, [pid]))
    patient = RepresentedPatient(pid, hospital.organisation)
    terms, card = grant_consent(patient, hospital.organisation, (), ("TREAT",), *period, kind="organisation")
    await stage.submit(client, PaperConsent(terms, clerk.did, sha256(b"the scanned form")), cosigners=[clerk.signing])
    return card


async def _claim(stage: DemoStage, code: ClaimCode) -> PersonKeys:
    path = stage.folder / "wallets" / "second patient.key"
    Wallet.create(path, None)
    cluster, file = stage.cluster, open_wallet(path)
    claimed = await claim_record(lambda key: open_ledger(cluster.founding, cluster.addresses(), key), file, code)
    return Wallet.load(path).at(claimed.custodian)


async def _ask(stage: DemoStage, pid: bytes, card: ConsentCard, visit: str, expected: Code, what: str) -> None:
    doctor, custodian = stage.doctor, stage.organisations[B].custodian
    assert doctor is not None
    request = request_access(
        doctor,
        stage.cluster.founding.chain,
        pid=pid,
        compartments=[secrets.token_bytes(16)],
        purpose="TREAT",
        not_after_ms=now_ms() + DAY_MS,
        card=card,
        named=Scope(encounters=(custodian.handle(pid, "encounter", visit),)),
    )
    async with AsyncExitStack() as stack:
        receipt = await stage.submit(await client_of(stack, stage, doctor.signing, B), request)
    code = decision_of(receipt.executed).decision
    stage.narrator.check(f"{what}: {words.decision(code)}", code == expected)
