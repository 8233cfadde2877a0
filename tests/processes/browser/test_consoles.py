"""Practitioner, privacy officer and operator, signed in at oidc-provider. The doctor works at another hospital.

These consoles do not run on the reference hospital, whose identity provider is our own stand-in. They sign in at
somebody else's, across sites, and are started with the released command-line options.
"""

import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from urllib.parse import urlsplit

import httpx2
import pytest
from playwright.sync_api import Browser, expect

from p2pledger.demo.cluster import Cluster
from p2pledger.demo.gateway import free_port
from p2pledger.demo.participants import MEMBERS, A, B
from p2pledger.demo.portal import PARAMETERS, REASON
from p2pledger.demo.service import vault_service
from p2pledger.demo.staff import OFFICER, OPERATOR, PATIENT_NUMBER, PRACTITIONER
from p2pledger.portal.names import read_names
from p2pledger.portal.staff.sign_in import RETURN_PATH
from tests.processes.browser.browsers import FIREFOX_UNCONNECTED, PATIENCE_MS, visitor_at
from tests.processes.browser.demo_steps import allow_allergies, key_setting, live_story, served_consoles
from tests.processes.browser.visitor import Visitor
from tests.processes.browser.world import World, run, stage_of
from tests.unit.client.test_expiry import certificate_file

pytestmark = pytest.mark.pages

PEERS = Path(__file__).parents[3] / "build" / "peers"
WRITTEN = "Unconscious; <b>which</b> medicines? Größe unbekannt"
SignIn = Callable[..., Visitor]


@dataclass
class Houses:
    world: World
    issuer: str
    certificate: str

    def base(self, house: str) -> str:
        return self.world.addresses[house]


@contextmanager
def provider(bases: list[str]) -> Iterator[str]:
    assert (PEERS / "node_modules").is_dir(), "run: make build/peers/.npm"
    port = run(free_port)
    command = ["node", "provider.mjs", str(port), "https://fhir.example", '{"keys": []}']
    command += [base + RETURN_PATH for base in bases]
    with subprocess.Popen(command, cwd=PEERS, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert "ready\n" in process.stdout
            yield f"http://127.0.0.1:{port}"
        finally:
            process.kill()


@pytest.fixture(scope="module")
def houses(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Houses]:
    folder = tmp_path_factory.mktemp("consoles")
    with Cluster.create(folder / "consortium", MEMBERS, params=PARAMETERS) as cluster, ExitStack() as stack:
        stage = stage_of(cluster, folder)
        run(cluster.start)
        run(live_story, stage)
        run(allow_allergies, stage, B)
        service = stack.enter_context(vault_service(cluster, A, key_setting(stage, A), key_setting(stage, B)))
        # Another host than the provider's, so that the way back crosses sites.
        bases = {house: f"http://localhost:{run(free_port)}" for house in (A, B)}
        issuer, vault = stack.enter_context(provider([*bases.values()])), run(service.address)
        secret, certificate = folder / "secret", certificate_file(folder / "tls.pem", 3.5)
        secret.touch(0o600)
        secret.write_text("a secret/+\n")
        options = [f"--issuer={issuer}", f"--client-secret={secret}", f"--vault={vault.host}:{vault.port}={A}"]
        for house, base in bases.items():
            own = [f"--base={base}", f"--certificate={certificate}", *options]
            stack.enter_context(served_consoles(stage, house, f"127.0.0.1:{urlsplit(base).port}", own))
        yield Houses(World(stage, bases), issuer, certificate)


@pytest.fixture
def sign_in(houses: Houses, browser: Browser, downloads: Path, tmp_path: Path) -> Iterator[SignIn]:
    """A new browser of 320 px. No script may fail or break the content policy; only navigations reach the provider."""
    wrong: list[str] = []

    def signed_in(house: str, subject: str | None) -> Visitor:
        context = browser.new_context(viewport={"width": 320, "height": 700}, locale="en-GB")
        context.set_default_timeout(PATIENCE_MS)
        page, own = context.new_page(), (houses.base(house), "blob:")
        page.on("request", lambda one: one.url.startswith(own) or one.is_navigation_request() or wrong.append(one.url))
        page.on("pageerror", lambda error: wrong.append(str(error)))
        page.on("console", lambda said: "Content Security Policy" in said.text and wrong.append(said.text))
        page.on("console", lambda said: said.type == "error" and print(said.text))
        page.goto(f"{houses.base(house)}/?staff")
        visitor = visitor_at(page, tmp_path, downloads)
        if subject is not None:
            visitor.press("Sign in")
            at_provider(visitor, subject)
        return visitor

    yield signed_in
    for context in browser.contexts:
        print(*(page.inner_text("body")[:1000] for page in context.pages))  # shown where the test has failed
        context.close()
    assert [one for one in wrong if not FIREFOX_UNCONNECTED.match(one)] == []


def at_provider(visitor: Visitor, subject: str, *, second_factor: bool = False) -> None:
    visitor.type("Account", subject)
    visitor.page.get_by_label("Second factor").set_checked(second_factor)
    visitor.press("Go on")


def approves(operator: Visitor, person: Visitor) -> None:
    person.can_use("This device is new")
    person.press("Ask for approval")
    person.can_use("This device is waiting for approval")
    operator.go("Devices")
    operator.press("Check again")
    operator.can_use(person.page.locator(".sentence").inner_text())
    operator.press("Approve")
    operator.sees("is approved.")
    person.misses("is waiting for approval")


def asks(doctor: Visitor, patient: str = PATIENT_NUMBER, button: str = "Find the patient") -> None:
    doctor.type("Patient's number", patient)
    doctor.press(button)


def test_a_doctor_reads_breaks_the_glass_is_reviewed_and_loses_the_device(houses: Houses, sign_in: SignIn) -> None:
    operator, doctor = sign_in(B, OPERATOR), sign_in(B, PRACTITIONER)
    approves(operator, doctor)
    doctor.can_use("Open a chart")
    asks(doctor, "1002")
    doctor.sees("No patient was found.")
    asks(doctor)
    expect(doctor.page.locator("tbody tr")).to_have_count(7)
    doctor.sees("The patient's name is not available to you.")
    doctor.can_use("Not shown: the permission does not cover this.")
    doctor.page.locator("tbody button").first.click()
    assert json.loads(doctor.saves("Save the file").read_text())["resourceType"] == "AllergyIntolerance"
    doctor.page.keyboard.press("Escape")

    doctor.go("In an emergency")
    doctor.can_use("within five minutes of your second factor")
    doctor.misses("Written reason")
    doctor.go("Sign in again")
    at_provider(doctor, PRACTITIONER, second_factor=True)
    doctor.type("Written reason", WRITTEN)
    asks(doctor, houses.world.stage.patient[A].did.hex(), "Break the glass")
    doctor.sees("Albuterol")
    doctor.misses("Loading…")
    doctor.can_use("Emergency access")

    officer = sign_in(A, OFFICER)
    approves(sign_in(A, OPERATOR), officer)
    officer.renews_until("Reason given")
    officer.sees(REASON)
    officer.can_use(WRITTEN)
    review = officer.page.get_by_role("listitem").filter(has_text=WRITTEN)
    review.get_by_label("Justified", exact=True).check()
    review.get_by_label("Findings").fill("The ward confirms it.")
    review.get_by_role("button", name="sign").click()
    officer.misses(WRITTEN)
    officer.sees(REASON)
    officer.go("Deletions")
    officer.can_use("Delete all")
    accounts(houses, officer)
    names = officer.folder / "names"
    houses.world.types("staff", "names", "--to", names, at=B)
    assert [one.name for one in read_names(names.read_bytes())] == [f"{PRACTITIONER} (name)"]
    assert key_setting(houses.world.stage, B).endswith(houses.world.types("staff", "key", at=B)["key"])

    operator.page.get_by_text("Lost or replaced?").click()
    operator.press("Revoke this device")
    operator.can_use("is revoked.")
    doctor.press("More records")
    doctor.press("Load")
    doctor.sees("You are not signed in.")
    doctor.page.get_by_role("link", name="Sign in", exact=True).first.click()
    doctor.can_use("This device was revoked")


def accounts(houses: Houses, officer: Visitor) -> None:
    officer.go("Disclosures")
    officer.type("Patient's number", PATIENT_NUMBER)
    officer.can_use("Accounting to print")
    assert officer.saves("Save the file").read_bytes().startswith(b"%PDF")
    officer.choose("Accounting as a web page")
    assert "Größe unbekannt" in officer.saves("Save the file").read_text()
    officer.choose("Every line, for spreadsheets")
    assert officer.saves("Save the file").read_text().count(B) == 5, "three requests in the story, and two charts"
    officer.choose("With proofs, for 'p2pledger verify'")
    chain = houses.world.stage.cluster.founding.chain
    houses.world.types("verify", officer.saves("Save the file"), "--genesis", chain.hex())


def test_the_operator_reads_what_the_doctor_command_says(houses: Houses, sign_in: SignIn) -> None:
    said = houses.world.types("doctor", "--certificate", houses.certificate, expect=1)
    (fault,) = (one for one in said["findings"] if "certificate" in one["reason"])
    operator = sign_in(A, OPERATOR)
    operator.sees(fault["reason"])
    operator.sees(fault["remedy"])
    operator.can_use("days left: 3")
    expect(operator.page.get_by_role("rowheader")).to_have_text([one["member"] for one in said["members"]])
    operator.press("Sign out")
    operator.can_use("with your organisation's account")


def test_the_operator_gets_in_while_the_own_node_is_down(houses: Houses, sign_in: SignIn) -> None:
    cluster = houses.world.stage.cluster
    run(cluster.stop, A)
    try:
        sign_in(A, OPERATOR).sees("p2pledger start")
    finally:
        run(cluster.start, A)
        run(cluster.wait_ready)


def test_a_new_browser_does_not_wait_for_an_operator_in_an_emergency(sign_in: SignIn) -> None:
    doctor = sign_in(A, PRACTITIONER)
    doctor.go("In an emergency")
    doctor.can_use("Your second factor admits it for 12 hours")
    doctor.misses("Use this browser now")
    doctor.go("Sign in again")
    at_provider(doctor, PRACTITIONER, second_factor=True)
    doctor.press("Use this browser now")
    doctor.type("Written reason", "Collapsed in the corridor")
    asks(doctor, button="Break the glass")
    doctor.sees("Latex allergy")
    operator = sign_in(A, OPERATOR)
    operator.go("Devices")
    operator.can_use("Admitted in an emergency")
    operator.press("Approve")
    operator.misses("Admitted in an emergency")


def test_who_has_no_role_stays_outside(sign_in: SignIn) -> None:
    sign_in(A, "cook").can_use("The staff list gives you no role here")


def test_a_code_serves_neither_another_state_nor_another_browser(houses: Houses, sign_in: SignIn) -> None:
    with httpx2.Client(trust_env=False) as other:
        answer = other.get(f"{houses.base(A)}/staff/sign-in", follow_redirects=True)
        answer = other.get(answer.url, params={"account": OPERATOR})
        while RETURN_PATH not in answer.headers["location"]:
            answer = other.send(answer.next_request)
        back, visitor = answer.headers["location"], sign_in(A, None)
        visitor.page.goto(back)
        visitor.sees("The sign-in was not confirmed")
        assert "refused" in other.get(back.replace("state=", "state=0")).headers["location"]
        assert other.get(back).headers["location"] == "/?staff"


def test_a_page_of_another_origin_cannot_act_with_the_cookie(houses: Houses, sign_in: SignIn) -> None:
    """Another port is the same site, so the browser does send the cookie."""
    operator = sign_in(A, OPERATOR)
    operator.sees("The ledger is running")
    other = operator.page.context.new_page()
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=operator.folder)) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        other.goto(f"http://localhost:{server.server_port}/")
        server.shutdown()
    with other.expect_response("**/staff/sign-out") as refused:
        options = "{method: 'POST', mode: 'no-cors', credentials: 'include'}"
        other.evaluate(f"fetch('{houses.base(A)}/staff/sign-out', {options}).then(() => null)")
    assert refused.value.status == 403
    socket = f"new WebSocket('{houses.base(A).replace('http', 'ws')}/staff/ask')"
    assert "only pages of" in other.evaluate(f"new Promise(done => {socket}.onmessage = one => done(one.data.text()))")
    operator.page.reload()
    operator.sees("The ledger is running")
