"""The guide's test patient. Her portal is played by the wallet's commands, and the desk by its page's calls."""

import json
import ssl
from contextlib import closing
from pathlib import Path

import httpx2

from p2pledger.demo.reference import charts
from p2pledger.demo.reference.clients import Console, admission, send_adt
from p2pledger.demo.reference.launcher import until
from p2pledger.wallet.keyring import Wallet
from tests.processes.operator_guides.pages import SET_UP, follows

CHART = charts.plain("4711")
CHART[0]["identifier"][0]["system"] = "https://city.example/mrn"
STAFF = "https://staff.city.example"
_FILES = Path("/srv/first-patient")


@follows(SET_UP, "Try it with a test patient")
def admit_read_and_block(operator, issuer, *, consent):
    host = operator.host
    host.succeed(f"install -d -o p2pledger -m 700 {_FILES} && echo signed > /tmp/form.pdf")
    assert send_adt(("ledger.city.example", 2575), admission(CHART[0], "CITY")) == "AA"
    assert _read(host, issuer).status_code == 403
    operator.paste(consent)
    assert "4711-result-0-0" in until(lambda: (found := _read(host, issuer)).is_success and found.text, "he may read")

    patient = _person(host, "patient")
    patient(f"wallet claim '{_code_from_desk(host)}'")
    (doctor,) = until(
        lambda: {one["person"] for one in patient("audit log") if one["decision"] == "ALLOWED"},
        "she sees it",
        5,
    )
    patient(f"consent block --actor person:{doctor} --yes")
    host.succeed("sleep 1")  # What the first guarantee allows.
    assert _read(host, issuer).status_code == 403


def _read(host, issuer):
    def answered():
        headers = {"Authorization": f"Bearer {issuer.token('dr-weber')}"}
        with (
            host.machine.entered(),
            httpx2.Client(verify=ssl.create_default_context(), trust_env=False, timeout=60) as http,
        ):
            found = http.get(f"{issuer.audience}/Observation?patient=p4711", headers=headers)
        return found.status_code != 503 and found

    return until(answered, "the gateway answers", 1)


def _person(host, name):
    """Create a wallet, and return a function that runs a command with it."""
    host.succeed(f"p2pledger wallet init {_FILES / name} --no-passphrase")

    def run(command):
        host.succeed(f"p2pledger {command} --wallet {_FILES / name} --at 'City Hospital' --output json > {_FILES}/out")
        return json.loads(host.path(_FILES / "out").read_text() or "null")

    return run


def _code_from_desk(host):
    _person(host, "device")(f"identity register --kind practitioner --to {_FILES}/draft")
    host.succeed(f"chown root {_FILES}/device")
    wallet, draft = Wallet.load(host.path(_FILES / "device")), host.path(_FILES / "draft").read_text()
    with host.machine.entered():
        clerk, operator = Console(STAFF, "p.novak"), Console(STAFF, "s.meier")
        with closing(clerk.http), closing(operator.http):
            clerk.add_device(wallet.at(bytes.fromhex(clerk("me")["organisation"])).signing, draft, operator)
            assert clerk("desk/find", patient="4711")["state"] == "unclaimed"
            return clerk.issue_claim_code("4711")
