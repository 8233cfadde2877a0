"""A patient's no holds: what the portal writes under protocol version 4, and what it tells her before she signs."""

import json
import secrets
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import product
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace
from playwright.sync_api import Locator, expect

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.consents import cards as consent_cards
from p2pledger.custodian.consents.reader_notes import TABLE as NOTES
from p2pledger.custodian.staff.credentials import personal_group
from p2pledger.demo.participants import A, B, all_clients, enter, now_ms
from p2pledger.demo.portal import PARAMETERS
from p2pledger.demo.records import bundle_of
from p2pledger.demo.reference.region import Plan
from p2pledger.demo.staff import tables_of
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import ActorOpening, PolicyException, actor_commit
from p2pledger.health.i18n import Language
from p2pledger.health.identity.credentials import Group
from p2pledger.portal.names import sign_names
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.reader import ask_for
from p2pledger.records.wire.portal_wire import ReaderNote
from p2pledger.wallet.consents import ConsentCard, decision_of, grant_consent, issue_credential, request_access
from p2pledger.wallet.keyring import PersonKeys, Wallet
from tests.processes.browser import charts
from tests.processes.browser.conftest import Visit
from tests.processes.browser.demo_steps import add_bundle
from tests.processes.browser.visitor import PASSWORD, Visitor
from tests.processes.browser.world import World, run, world_in
from tests.processes.node.governed import start_governed
from tests.support.health.policy_world import EXAMPLES

pytestmark = [pytest.mark.pages, pytest.mark.timeout(600)]

WEBER, ROSSI, STAFF = f"Dr Weber, {A}", f"Nurse Rossi, {A}", f"Staff of {A}"
ONLY_PHYSICIANS = "Only physicians, for {hours} hours after their first look."


def cards_of(world: World, pid: bytes) -> list[ConsentCard]:
    kept = tables_of(world.stage, A).get(consent_cards.TABLE, pid)
    return [] if kept is None else [*map(ConsentCard.load, decode(tuple[str, ...], kept, 2**24))]


class Clinic:
    """The reference hospital with a vault, a physician and a nurse. Its default policy lets clinicians read."""

    def __init__(self, stack: ExitStack, folder: Path, rules: int) -> None:
        policy = {**PARAMETERS, "default_policy": "basic-normal"}
        self.world = stack.enter_context(world_in(folder, Plan(modes=["vault"], rules=rules, parameters=policy)))
        cluster = stack.enter_context(self.world.stage.cluster)
        self.keys, self.chain = self.world.stage.organisations[A], cluster.founding.chain
        self.hospital = PersonKeys(
            self.keys.organisation, self.keys.organisation, self.keys.account, self.keys.custodian.box
        )
        self.doctor, self.nurse = self._employ("weber", "physician"), self._employ("rossi", "nurse")
        names = [(self.doctor.did, "Dr Weber"), (self.nurse.did, "Nurse Rossi")]
        (folder / "names").write_bytes(sign_names(self.keys.account, self.keys.organisation, self.chain, names))
        self.world.publish_names()
        self.address = self.world.address

    def _employ(self, subject: str, role: str) -> PersonKeys:
        keys, person = self.keys, self.world.persona(Wallet(secrets.token_bytes(32)))
        run(enter, self.world.stage, person, "practitioner", A)
        own = Group(personal_group(keys.custodian, subject), is_break_glass=False)
        self.submit(self.hospital, issue_credential(person.did, role, 0, 2**50, groups=[own]))
        return person

    def submit(self, person: PersonKeys, *operations: object) -> None:
        self.world.acts(person, lambda ledger: ledger.submit(*operations))

    def lets(self, reader: PersonKeys, pid: bytes, purpose: str = "TREAT") -> bool:
        """Whether the chain allows a request, by default or with any card that the vault has."""

        async def tries(ledger: LedgerClient) -> bool:
            for card in (None, *cards):
                terms = {"pid": pid, "compartments": [bytes(16)], "purpose": purpose, "not_after_ms": 2**50}
                receipt = await ledger.submit(request_access(reader, self.chain, card=card, **terms))
                if decision_of(receipt.executed).decision == Code.OK:
                    return True
            return False

        cards = cards_of(self.world, pid)
        return self.world.acts(reader, tries)

    def patient(self, visit: Visit, wallet: Wallet) -> Visitor:
        """A patient whose log has both members of staff, at the list of her permissions."""
        pid = self.world.persona(wallet).did
        assert self.lets(self.doctor, pid) and self.lets(self.nurse, pid)
        visitor = visit(self.address)
        visitor.restores(wallet.phrase)
        visitor.renews_until(ROSSI)
        visitor.go("Who may look")
        return visitor


@pytest.fixture(scope="module")
def clinic(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Clinic]:
    with ExitStack() as stack:
        yield Clinic(stack, tmp_path_factory.mktemp("clinic"), 4)


async def has_upgraded(ledger: LedgerClient) -> None:
    """Wait until a checkpoint proves the rule of protocol version 4."""
    with trio.fail_after(120):
        while (await ledger.state(state_keys.CONSENT_RULE))[1] is None:
            await trio.sleep(0.5)


def entry(patient: Visitor, text: str) -> Locator:
    return patient.page.locator(".cards > li:not(.over)", has_text=text)


def row(patient: Visitor, section: str, whom: str) -> Locator:
    rows = patient.page.locator("section", has_text=section).locator(".effects li")
    return rows.filter(has=patient.page.locator("strong", has_text=whom))


def allows(patient: Visitor, *choices: str) -> None:
    patient.go("Allow somebody")
    for choice in choices:
        patient.choose(choice)


def agrees(patient: Visitor) -> None:
    patient.unlocks("I allow this")
    patient.sees("has been told")
    patient.go("Who may look")


def test_the_hospital_except_one_doctor_until_she_sets_that_aside(clinic: Clinic, visit: Visit) -> None:
    wallet = clinic.world.new_patient()
    patient, pid = clinic.patient(visit, wallet), clinic.world.persona(wallet).did
    expect(row(patient, "Who can see what now", "Clinical staff")).to_contain_text("Because of the hospitals’ default")
    allows(patient, STAFF, "all my records, even sensitive ones", f"Except {WEBER}")
    expect(row(patient, "What this changes", WEBER).first).to_contain_text("Afterwards: nothing")
    patient.sees("Because of this permission")
    patient.can_use("They stay if you stop the permission")
    agrees(patient)
    assert (clinic.lets(clinic.doctor, pid), clinic.lets(clinic.nurse, pid)) == (False, True)
    expect(row(patient, "Who can see what now", WEBER).first).to_contain_text("Can see: nothing")
    patient.can_use("Lift the restriction")
    patient.go("Who looked")
    patient.renews_until("stood in the way")
    patient.can_use(f"Your restriction: {WEBER}: No access to my records, for any purpose.")

    patient.go("Who may look")
    allows(patient, WEBER)
    patient.sees("Nobody will see more or less than now.")
    patient.choose(f"{WEBER}: No access to my records, for any purpose.")
    expect(row(patient, "What this changes", WEBER)).to_contain_text("Afterwards: all records that are not sensitive")
    patient.can_use("Tick one to set it aside")
    agrees(patient)
    assert clinic.lets(clinic.doctor, pid)
    patient.ends("Stop access", entry(patient, "Sets aside"))
    patient.sees("You have stopped this.")
    assert not clinic.lets(clinic.doctor, pid)
    patient.ends("Lift the restriction", unlocks=True)
    patient.sees("This restriction has ended.")
    assert clinic.lets(clinic.doctor, pid)


def test_stopping_a_doctor_says_what_still_lets_him_in_and_closes_it(clinic: Clinic, visit: Visit) -> None:
    wallet = clinic.world.new_patient()
    patient, pid = clinic.patient(visit, wallet), clinic.world.persona(wallet).did
    for whom in (STAFF, WEBER):
        allows(patient, whom)
        agrees(patient)
    entry(patient, WEBER).filter(has_not_text=STAFF).get_by_role("button", name="Stop access").click()
    patient.can_use("What stays open")
    expect(patient.page.locator(".note", has_text="What stays open")).to_contain_text(f"your permission for {STAFF}")
    patient.choose(f"Also block {WEBER}")
    expect(row(patient, "What this changes", WEBER)).to_contain_text("Afterwards: nothing")
    patient.misses("What stays open")
    patient.unlocks("Yes, end it")
    expect(entry(patient, "Lift the block")).to_contain_text(WEBER)
    assert (clinic.lets(clinic.doctor, pid), clinic.lets(clinic.nurse, pid)) == (False, True)


def test_the_usual_permission_has_all_allergies_and_medicines_or_names_those_left_out(
    clinic: Clinic, visit: Visit, tmp_path: Path
) -> None:
    wallet, file = clinic.world.new_patient(), tmp_path / "chart.json"
    own, stay = clinic.world.persona(wallet), {"reference": "Encounter/stay"}
    secret = {"security": [{"system": f"{charts.TERMS}v3-ActCode", "code": "HIV"}]}

    def order(name: str, status: str = "active", **fields: object) -> dict:
        return charts.prescription(name, status, 5, 1, medicationCodeableConcept={"text": name}, **fields)

    records = [
        *(charts.person("erika", "1"), charts.allergy("Nickel"), charts.allergy("Abacavir", meta=secret)),
        *(order("Dolutegravir", meta=secret), order("Efavirenz", "stopped", meta=secret)),
        charts.record("Encounter", "stay", status="finished", period={"start": "2021-03-29"}),
        *(order("Warfarin", encounter=stay), charts.record("Condition", "c", meta=secret)),
    ]
    file.write_bytes(charts.bundle(records))
    clinic.world.types(
        "record", "ingest", file, "--without-release", f"--patient={own.did.hex()}:{own.box.public.hex()}"
    )

    def opened() -> list[str]:
        """Return the classes whose sensitive records the chain opens to the doctor."""
        found = []
        for name, card in product(("allergy", "condition", "medication"), cards_of(clinic.world, own.did)):
            terms = {"compartments": [bytes(16)], "labels": [bytes(16)], "purpose": "TREAT", "not_after_ms": 2**50}
            request = request_access(clinic.doctor, clinic.chain, pid=own.did, card=card, **terms)
            request = replace(request, classes=(clinic.keys.custodian.handle(own.did, "class", name),))
            receipt = clinic.world.acts(clinic.doctor, lambda ledger, request=request: ledger.submit(request))
            found += [name] * (decision_of(receipt.executed).decision == Code.OK)
        return found

    patient, include = clinic.patient(visit, wallet), "Include them all, even sensitive ones (recommended)"
    withheld = patient.page.locator(".note", has_text="a medicine that harms you").locator("li")
    allows(patient, WEBER, "Except a visit")
    patient.unlocks("Open my records")
    patient.page.get_by_label("29 Mar 2021").check()
    expect(withheld).to_have_text(["Medicine: Warfarin"])
    patient.page.get_by_label("Except a visit").uncheck()
    patient.page.get_by_label(include).uncheck()
    patient.sees("may read my records that are not sensitive, for my treatment")
    patient.press("Show which")
    patient.page.locator(".note").get_by_label("Your password").fill(PASSWORD)
    patient.press("Show which")
    expect(withheld).to_have_text(["Allergy: Abacavir", "Medicine: Dolutegravir"])
    patient.can_use("This leaves out your sensitive allergies and medicines.")

    patient.choose(include)
    patient.can_use("and all my allergies and medicines, even sensitive ones, for my treatment")
    patient.misses("a medicine that harms you")
    agrees(patient)
    assert opened() == ["allergy", "medication"]
    expect(entry(patient, "Stop access")).to_contain_text(["and all my allergies and medicines"])
    expect(entry(patient, "Stop access")).to_have_count(1)
    patient.ends("Stop access")
    patient.can_use("You have stopped this.")
    patient.misses("Stop access")
    assert opened() == []


def test_only_physicians_also_holds_against_the_default(clinic: Clinic, visit: Visit) -> None:
    template = (EXAMPLES / "emergency_window.py", "--as=template", f"--sentence=en={ONLY_PHYSICIANS}")
    clinic.world.types("contract", "propose", "window", *template)
    wallet = clinic.world.new_patient()
    patient, pid = clinic.patient(visit, wallet), clinic.world.persona(wallet).did
    allows(patient, STAFF, ONLY_PHYSICIANS.format(hours="X"))
    patient.type("Number in place of", "24")
    patient.can_use("if the condition is met, otherwise nothing")
    agrees(patient)
    assert (clinic.lets(clinic.doctor, pid), clinic.lets(clinic.nurse, pid)) == (True, False)
    expect(entry(patient, "Lift the restriction")).to_contain_text("only on this condition: Only physicians, for 24")


def test_she_objects_to_research_and_turns_the_default_off(clinic: Clinic, visit: Visit) -> None:
    wallet = clinic.world.new_patient()
    patient, pid = clinic.patient(visit, wallet), clinic.world.persona(wallet).did
    allows(patient, STAFF, "research")
    agrees(patient)
    assert clinic.lets(clinic.doctor, pid, "HRESCH")
    patient.go("Restrict access")
    patient.choose("Object to a purpose")
    patient.choose("research")
    patient.can_use("Afterwards: nothing")
    patient.unlocks("Restrict this")
    patient.sees("Lift the restriction")
    assert (clinic.lets(clinic.doctor, pid, "HRESCH"), clinic.lets(clinic.doctor, pid)) == (False, True)

    german = Language("de").say
    patient.page.add_init_script("Object.defineProperty(navigator, 'languages', {value: ['de-DE']})")
    patient.follows(f"{clinic.address}#restrict")
    patient.choose(german("consents.restrict.kinds.default"))
    patient.can_use("Danach: nichts")
    patient.page.locator("input[type=password]").fill(PASSWORD)
    patient.press(german("consents.restrict.action"))
    patient.sees(german("may.policies.closed"))
    patient.can_use("Sichtbar: nichts")
    assert not clinic.lets(clinic.doctor, pid)


def test_version_3_refuses_restrictions_and_the_upgrade_asks_her_to_sign_again(visit: Visit, tmp_path: Path) -> None:
    with ExitStack() as stack:
        clinic = Clinic(stack, tmp_path, 3)
        clinic.world.region.city.stop("node")
        start_governed(clinic.world.stage.cluster, A)  # An upgrade then needs no day's notice.
        run(clinic.world.stage.cluster.wait_ready)
        wallet = clinic.world.new_patient()
        patient, own = clinic.patient(visit, wallet), clinic.world.persona(wallet)
        patient.go("Restrict access")
        patient.can_use("cannot enforce such restrictions yet")
        patient.go("Who may look")
        allows(patient, STAFF)
        patient.sees("What this changes")
        patient.misses("Any exceptions?")

        grant, card = grant_consent(own, own.organisation, (), ("TREAT",), 0, 2**50, kind="organisation")
        excluded = ActorOpening(bytes(32), "person", clinic.doctor.did)
        for_all, _ = grant_consent(own, own.organisation, (), ("HRESCH",), 0, 2**50)
        except_him = replace(grant, exceptions=(PolicyException((actor_commit(excluded),)),))
        clinic.submit(own, except_him, replace(for_all, actor_commits=()))
        tables = tables_of(clinic.world.stage, A)
        tables.put(consent_cards.TABLE, {own.did: encode((card.dump(),))})
        tables.put(
            NOTES, {own.did: encode(tuple(ReaderNote(card.consent_id, one, None) for one in (card.actor, excluded)))}
        )
        clinic.world.types("chain", "upgrade", "propose")
        clinic.world.acts(clinic.hospital, has_upgraded)
        assert clinic.lets(clinic.doctor, own.did)
        patient.go("Who looked")
        patient.renews()
        patient.go("Please sign this again")
        patient.can_use(f"{WEBER}: No access to my records, for my treatment.")
        patient.press("Sign it again")
        patient.unlocks("Sign it again")
        patient.misses("Please sign this again")
        assert (clinic.lets(clinic.doctor, own.did), clinic.lets(clinic.nurse, own.did)) == (False, True)

        patient.press("Let the default apply again")
        patient.can_use("Because of the hospitals’ default")
        patient.unlocks("Let the default apply again")
        patient.misses("has turned the default off")


def test_everything_except_one_visit(world: World, visit: Visit) -> None:
    """The visit stays hidden from an older permission too, and its other records stay open."""
    stage, wallet, story = world.stage, world.new_patient(), world.stage.patient[A]
    own = stage.patient[A] = world.persona(wallet)

    async def ingest() -> None:
        async with all_clients(stage):
            await add_bundle(stage, A, bundle_of("Fidel_Bins"))

    try:
        run(ingest)
    finally:
        stage.patient[A] = story
    older, card = grant_consent(own, stage.doctor.did, (), ("TREAT",), 0, 2**50)
    world.acts(own, lambda ledger: ledger.submit(older))
    resources = [one["resource"] for one in json.loads(bundle_of("Fidel_Bins"))["entry"]]
    newest = max(
        (one for one in resources if one["resourceType"] == "Encounter"), key=lambda one: one["period"]["start"]
    )
    (manifest,) = stage.vault(A).chart(own.did)

    def decided(*, of_visit: bool) -> Code:
        results = (one for one in manifest.entries if one.resource_type == "Observation")
        refs = [manifest.ref(one.index) for one in results if (one.encounter == newest["id"]) == of_visit]
        index, chain = ChartIndex.of([manifest]).of_records(refs), stage.cluster.founding.chain
        request, _ = ask_for(stage.doctor, chain, index, "TREAT", now_ms() + DAY_MS, card=card, declared=True)
        return Code(decision_of(world.acts(stage.doctor, lambda ledger: ledger.submit(request)).executed).decision)

    assert decided(of_visit=True) == Code.OK
    patient = visit(world.address)
    patient.restores(wallet.phrase)
    patient.go("Who may look")
    allows(patient, f"Staff of {B}", "Except a visit")
    patient.misses("I allow this")
    patient.unlocks("Open my records")
    patient.page.get_by_label("29 Mar 2021").check()
    patient.sees("whatever else this permission covers. Limited by the new restriction.")
    patient.misses("some records, even sensitive ones")
    patient.can_use("No access to the visit of 29 Mar 2021")
    agrees(patient)
    assert (decided(of_visit=True), decided(of_visit=False)) == (Code.E_OBJECTION, Code.OK)
    patient.page.reload()
    expect(entry(patient, "Lift the restriction")).to_contain_text("the visit of 29 Mar 2021")
    patient.ends("Lift the restriction", unlocks=True)
    patient.sees("This restriction has ended.")
    assert decided(of_visit=True) == Code.OK
