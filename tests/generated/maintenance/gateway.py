"""The custodian's gateway, on a machine of its own, with stand-ins for its FHIR server and identity provider."""

import json
import re
import signal
import time
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from p2pledger.demo.issuer import Issuer
from p2pledger.home.settings_editor import store_setting
from tests.generated.maintenance.consortium import get, reserve_port
from tests.generated.maintenance.processes import Daemon, note, until

FOLDER = Path("gateway")


class Gateway:
    """A gateway in overlay mode, at which the custodian's doctor reads under the default policy."""

    def __init__(self, custodian):
        self.custodian = custodian
        self._port, self._ops_port, self._upstream_port = reserve_port(), reserve_port(), reserve_port()
        self._issuer = Issuer(f"http://127.0.0.1:{self._port}/r4")
        self._issuer.url = f"http://127.0.0.1:{self._upstream_port}"
        self.system = f"{self._issuer.url}/fhir"
        """The identifier system of the patients' ids on the FHIR server."""
        self._upstream = self._daemon = None
        self.shown = defaultdict(dict)
        """By patient, when each version of her allergy was shown."""
        self.newcomers = [f"locum{number}" for number in range(50)]
        """Listed doctors who have never signed in."""

    def create(self):
        rows = "".join(f"{name},physician,,yes\n" for name in ("doctor", *self.newcomers))
        (self.custodian.home / "staff.csv").write_text(f"subject,role,until,emergency\n{rows}")
        urls = ("--base", self._issuer.audience, "--upstream", self.system, "--issuer", self._issuer.url)
        settings = (f"listen=127.0.0.1:{self._port}", f"ops_listen=127.0.0.1:{self._ops_port}", "limits.decision_s=20")
        self.custodian.succeed("gateway", "init", FOLDER, "--authorise", *urls, *(f"--set={one}" for one in settings))

    def restart(self):
        """Start the gateway with the custodian's present addresses and node key."""
        if self._daemon is None:
            self._upstream = Daemon(self._serve_upstream, Path("upstream.log"))
        else:
            self._daemon.stop()
        custodian, node = self.custodian, self.custodian.card["node"]
        store_setting(FOLDER / "gateway.toml", ["ledger", "nodes"], [f"{custodian.address('client')}={node}"])
        store_setting(FOLDER / "gateway.toml", ["ledger", "office"], f"{custodian.address('vault')}={node}")
        self._daemon = Daemon.of(Path("gateway.log"), "gateway", "start", FOLDER)
        until(self._is_ready, "the gateway is ready")

    def _is_ready(self):
        self._daemon.require_running()
        return get(self._ops_port, "/readyz")[0] == 200

    def read(self, patient, headers=(), doctor="doctor"):
        """Search for a patient's allergy as the doctor. Return the HTTP status, and whether the allergy was shown."""
        self._daemon.require_running()
        token = self._issuer.token(doctor, amr=["mfa"], auth_time=int(time.time()))
        headers = {"Authorization": f"Bearer {token}", **dict(headers)}
        status, body = get(self._port, f"/r4/AllergyIntolerance?patient={patient}", headers)
        note(f"the gateway answers a search for {patient} with {status} {body if status != 200 else ''}")
        self.shown[patient].update(dict.fromkeys(re.findall(r'"versionId": ?"(\d+)"', body), time.time()))
        return status, f"allergy-of-{patient}" in body

    def break_glass(self, patient, doctor="doctor"):
        return self.read(patient, {"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "unconscious on arrival"}, doctor)

    def has_database(self):
        return "p2pledger_gateway_store_degraded 0" in get(self._ops_port, "/metrics")[1]

    def stop(self, how):
        self._daemon.stop(how)

    def kill(self):
        for daemon in (self._daemon, self._upstream):
            if daemon is not None:
                daemon.stop(signal.SIGKILL)

    def _serve_upstream(self):
        issuer = self._issuer

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                known = {"/.well-known/openid-configuration": issuer.description(), "/keys": issuer.keys()}
                data = json.dumps(known.get(self.path) or _fhir_answer(self.path)).encode()
                self.send_response(200)
                self.send_header("Content-Type", "application/fhir+json")
                self.send_header("Content-Length", str(len(data)))
                self.end_headers()
                self.wfile.write(data)

        ThreadingHTTPServer(("127.0.0.1", self._upstream_port), Handler).serve_forever(poll_interval=60)


def _fhir_answer(target):
    """Answer as a FHIR server on which every patient exists, and has one allergy."""
    url = urlsplit(target)
    kind, _, name = url.path.removeprefix("/fhir/").partition("/")
    if kind == "metadata":
        return {"resourceType": "CapabilityStatement", "rest": [{"mode": "server"}]}
    query = parse_qs(url.query)
    patient = name or [*query.get("patient", ()), *query.get("_id", ()), ""][0].rpartition("/")[2]
    allergy = {"id": f"allergy-of-{patient}", "patient": {"reference": f"Patient/{patient}"}}
    allergy["meta"] = {"versionId": str(time.time_ns())}  # So the details tell the answers apart.
    fields = {"Patient": {"id": patient}, "AllergyIntolerance": allergy}.get(kind) if patient else None
    found = [] if fields is None else [{"resourceType": kind, **fields}]
    if name and found:
        return found[0]
    entries = [{"resource": one} for one in found]
    return {"resourceType": "Bundle", "type": "searchset", "total": len(found), "entry": entries}
