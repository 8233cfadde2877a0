"""Demo steps 6 and 8: a doctor can decrypt only what the consent covers, and only until it expires."""

from contextlib import AsyncExitStack
from dataclasses import dataclass

from msgspec.structs import replace

from p2pledger.client.export import code_name
from p2pledger.client.plurals import counted
from p2pledger.demo.participants import A, B, DemoStage, block_time_passes, client_of, now_ms, refusal
from p2pledger.demo.records import bundle_of
from p2pledger.demo.service import DemoVaultService
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Millis
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.manifest import Manifest, compartments_of
from p2pledger.records.reader import OwnVault, ask_for, read_records
from p2pledger.records.tickets import Ticket
from p2pledger.records.vault_service import VaultSource
from p2pledger.wallet.consents import ConsentCard, decision_of, grant_consent

CONSENT_MS = 8_000
"""The consent's lifetime: long enough to read on a busy machine, and short enough to wait for it to expire."""
HOUR_MS = 3_600_000


@dataclass(frozen=True, slots=True)
class Read:
    """The result of the doctor's read of the patient's records, under a consent that expires soon."""

    ticket: Ticket
    index: ChartIndex
    card: ConsentCard
    ends_ms: Millis


async def read_allergies(stage: DemoStage, manifest: Manifest, served: DemoVaultService) -> Read:
    """Have the doctor read the seven allergy records, and check that a record outside the consent is refused."""
    narrator, doctor, patient = stage.narrator, stage.doctor, stage.patient[A]
    narrator.step(6, "The doctor reads records: the ledger logs the request, then three nodes release their key shares")
    assert doctor is not None
    allergies = ChartIndex.of([manifest]).of_classes("allergy")
    compartments = compartments_of(manifest, "allergy")
    async with AsyncExitStack() as stack:
        wallet = await client_of(stack, stage, patient.signing, A)
        ledger = await client_of(stack, stage, doctor.signing, B)
        service = VaultSource(await served.address(), doctor.signing, ledger.founding.chain)
        ends_ms = Millis(now_ms() + CONSENT_MS)
        grant, card = grant_consent(patient, doctor.did, compartments, ("ETREAT",), now_ms(), ends_ms)
        await stage.submit(wallet, grant)
        request, ticket = ask_for(doctor, ledger.founding.chain, allergies, "ETREAT", now_ms() + HOUR_MS, card=card)
        decided = decision_of((await stage.submit(ledger, request)).executed)
        narrator.check(
            f"the doctor asks for {counted(len(allergies.refs), 'allergy', 'allergies')}: ALLOWED",
            decided.decision == Code.OK,
            f"under a new consent that lasts {CONSENT_MS // 1000} seconds",
        )
        reading = await read_records(ledger, service, ticket)
        whole = bundle_of("Fidel_Bins")
        narrator.check(
            "7 records are decrypted; they match the hash on the ledger and the hospital's originals",
            len(reading.records) == 7 and not reading.blamed and all(one.data in whole for one in reading.records),
        )
        eighth = next(ref for ref in map(manifest.ref, range(len(manifest.entries))) if ref not in allergies.refs)
        greedy = replace(ticket, scope=(*ticket.scope, eighth))
        found = await refusal(read_records(ledger, service, greedy, [eighth]))
        narrator.check(
            f"the doctor tries an eighth record: the hospital's vault refuses ({code_name(found)})",
            found == Code.E_SCOPE,
        )
        found = await refusal(read_records(ledger, OwnVault(stage.vault(A)), greedy, [eighth]))
        narrator.check(
            f"even with a stolen copy of it, the nodes refuse their key shares ({code_name(found)})",
            found == Code.E_SCOPE,
        )
    return Read(ticket, allergies, card, ends_ms)


async def read_after_the_end(stage: DemoStage, read: Read, served: DemoVaultService) -> None:
    """Repeat the read once block time has passed the end of the consent, and check that it is refused."""
    narrator, doctor = stage.narrator, stage.doctor
    narrator.step(8, "The doctor's consent expires")
    assert doctor is not None
    async with AsyncExitStack() as stack:
        ledger = await client_of(stack, stage, doctor.signing, B)
        height, block_ms = await block_time_passes(ledger, read.ends_ms)
        narrator.check(
            "the ledger's clock has passed the end of the consent; nobody had to revoke it",
            block_ms >= read.ends_ms,
            f"block {height}, {block_ms - read.ends_ms} ms after the end",
        )
        service = VaultSource(await served.address(), doctor.signing, ledger.founding.chain)
        found = await refusal(read_records(ledger, service, read.ticket))
        narrator.check(
            f"the doctor repeats the read of step 6: the vault refuses ({code_name(found)})", found == Code.E_EXPIRED
        )
        found = await refusal(read_records(ledger, OwnVault(stage.vault(A)), read.ticket))
        narrator.check(f"the nodes refuse their key shares too ({code_name(found)})", found == Code.E_EXPIRED)
        request, _ = ask_for(doctor, ledger.founding.chain, read.index, "ETREAT", now_ms() + HOUR_MS, card=read.card)
        decided = decision_of((await stage.submit(ledger, request)).executed)
        narrator.check(
            f"the doctor makes a new request: DENIED({code_name(decided.decision)})", decided.decision == Code.E_EXPIRED
        )
