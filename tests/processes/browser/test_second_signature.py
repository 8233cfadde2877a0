"""A policy demands two physicians for sensitive records, and a colleague confirms in the staff console."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, expect

from p2pledger.demo.participants import A, B, enter
from p2pledger.demo.staff import CLERK, PRACTITIONER
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.wallet.keyring import PersonKeys, Wallet
from tests.processes.browser import charts
from tests.processes.browser.hospitals import SECOND_NUMBER, Hospitals, two_hospitals
from tests.processes.browser.world import run
from tests.support.health.policy_world import TWO_PHYSICIANS

pytestmark = [pytest.mark.pages, pytest.mark.timeout(900)]
RESTRICTED = {"security": [{"system": f"{charts.TERMS}v3-Confidentiality", "code": "R"}]}


@pytest.fixture(scope="module")
def hospitals(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hospitals]:
    with two_hospitals(browser, tmp_path_factory.mktemp("second"), results=3) as made:
        stage, secret = made.world.stage, charts.allergy("Abacavir", meta=RESTRICTED)
        made.ingest(stage.patient[A], charts.bundle([secret]))
        made.upstream.put(secret)
        for name in (A, B):
            made.make_clerk_a_physician(name)
            made.permit(name, reader=name, is_sensitive=True)
        made.adopt(TWO_PHYSICIANS)
        yield made
        assert made.problems == []


@pytest.mark.parametrize(("hospital", "ordinary"), [(A, "Penicillin"), (B, "Latex")], ids=["vault", "gateway"])
def test_sensitive_records_open_once_a_colleague_confirms(hospitals: Hospitals, hospital: str, ordinary: str) -> None:
    doctor = hospitals.doctor(hospital)

    def opens_chart() -> None:
        doctor.type("Patient's number", hospitals.world.stage.patient[hospital].did.hex())
        doctor.press("Find the patient")
        doctor.sees(ordinary)

    def asks() -> None:
        doctor.page.get_by_label("Colleague").select_option(CLERK)
        doctor.press("Ask to confirm")
        doctor.sees("Waiting for Petra Novak")

    opens_chart()
    doctor.can_use("No colleague with an approved device")
    doctor.press("Close the chart")
    colleague = hospitals.visit(hospitals.consoles[hospital].replace(PRACTITIONER, CLERK))
    colleague.sees("Patient's number or name")
    colleague.go("Second signature")
    colleague.sees("Nobody is waiting")

    opens_chart()
    doctor.can_use("Sensitive records need a second signature.")
    asks()
    colleague.press("Decline")
    doctor.sees("Petra Novak has declined.")
    doctor.misses("Abacavir")
    asks()
    colleague.can_use("Dr Jonas Weber asks for your signature")
    colleague.press("Confirm")
    doctor.sees("Abacavir")
    doctor.can_use("Petra Novak has confirmed.")
    colleague.can_use("Keep this page open")

    doctor.press("Close the chart")
    colleague.sees("Nobody is waiting")
    opens_chart()
    doctor.sees("Sensitive records need a second signature.")
    doctor.misses("Abacavir")

    asks()
    colleague.sees("asks for your signature")
    for one in (doctor, colleague):  # To the browsers, this is what a restart of the server looks like.
        one.page.context.clear_cookies()
    doctor.sees("The request to Petra Novak has ended.")
    colleague.can_use("You are not signed in. Sign in")
    colleague.misses("asks for your signature")
    for one in (doctor, colleague):
        one.page.context.close()


def test_a_confirmation_for_one_identity_keeps_the_duplicates_records_in_the_chart(hospitals: Hospitals) -> None:
    stage, keys = hospitals.world.stage, hospitals.world.stage.organisations[B]
    twin, link = Wallet(b"t" * 32).at(keys.organisation), {"type": "replaces", "other": {"reference": "Patient/twin"}}
    run(enter, stage, twin, "patient", B)
    hospitals.import_identifier(B, hospitals.region.lakeside.upstream, "twin", twin)
    hospitals.upstream.put(charts.person("twin", "9001", "Unknown"))
    hospitals.upstream.put(charts.allergy("Morphine") | {"patient": {"reference": "Patient/twin"}})
    hospitals.upstream.put(charts.person("erika", SECOND_NUMBER) | {"link": [link]})
    hospitals.permit(B, reader=B, is_sensitive=False, patient=twin)
    desk = PersonKeys(keys.organisation, keys.organisation, keys.account, keys.custodian.box)
    hospitals.world.acts(desk, lambda ledger: ledger.submit(PatientMerge(stage.patient[B].did, twin.did)))
    colleague = hospitals.visit(hospitals.consoles[B].replace(PRACTITIONER, CLERK))
    colleague.sees("Patient's number or name")

    doctor = hospitals.doctor(B)
    doctor.type("Patient's number", stage.patient[B].did.hex())
    doctor.press("Find the patient")
    doctor.sees("Morphine")
    doctor.page.get_by_label("Colleague").select_option(CLERK)
    doctor.press("Ask to confirm")
    doctor.sees("Waiting for Petra Novak")  # Until then, her inbox has the request that the test above left behind.
    colleague.go("Second signature")
    colleague.press("Confirm")
    for allergen in ("Abacavir", "Morphine", "Latex"):
        expect(doctor.page.get_by_role("row").filter(has_text=allergen)).to_have_count(1)
