"""The staff of a demo hospital, and the permission that the demo's patient gives them."""

from contextlib import AsyncExitStack

from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.service.database import Tables, open_tables
from p2pledger.demo.participants import DemoStage, client_of, now_ms
from p2pledger.primitives.durations import DAY_MS
from p2pledger.records.essentials import essential_handles, essentials_with
from p2pledger.wallet.consents import Scope, grant_consent

PRACTITIONER, CLERK, OFFICER, OPERATOR = "dr-weber", "clerk-novak", "officer-rossi", "operator-meier"
NURSE = "nurse-okafor"
"""The only person whose devices the demo does not approve, so that there is something for the operator to try."""
PEOPLE = {
    PRACTITIONER: "Dr Jonas Weber",
    CLERK: "Petra Novak",
    OFFICER: "Carla Rossi",
    OPERATOR: "Sam Meier",
    NURSE: "Grace Okafor",
}
STAFF_LIST = (
    "subject,role,until,emergency\n"
    f"{PRACTITIONER},physician,,emergency ward\n{OFFICER},auditor,,\n{CLERK},clerk,,\n{NURSE},nurse,,\n"
)
NAMED_STAFF_LIST = "".join(
    f"{row},{PEOPLE.get(row.partition(',')[0], 'display name')}\n" for row in STAFF_LIST.splitlines()
)
"""The same with the people's names, so that a patient finds even those who have never signed in."""
CLIENT, PATIENT_NUMBER = "consoles", "1001"
ROLES = {"doctor": PRACTITIONER, "desk": CLERK, "officer": OFFICER, "operator": OPERATOR}


async def allow_treatment(stage: DemoStage, hospital: str) -> None:
    """Have the demo's patient give a hospital's staff the portal's usual permission."""
    patient, period = stage.patient[hospital], (now_ms() - 60_000, now_ms() + 365 * DAY_MS)
    grant, card = grant_consent(
        patient, patient.organisation, (), ("TREAT",), *period, kind="organisation", scope=Scope(labels=())
    )
    handles = essential_handles(stage.organisations[hospital].custodian, patient.did)
    essentials, second_card = essentials_with(grant, card, handles)
    async with AsyncExitStack() as stack:
        own = await client_of(stack, stage, patient.signing, hospital)
        await own.submit(grant, essentials)
        for one in (card, second_card):
            await Cards(tables_of(stage, hospital), lambda: own).keep(one.dump())


def tables_of(stage: DemoStage, member: str) -> Tables:
    """Open the database of an organisation's custodian service."""
    return open_tables(stage.cluster.member(member).load_home(), stage.organisations[member].custodian)
