"""What the member is there for: Ann's records, read from the vault and through the gateway."""

import json
import re
import shutil
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from tests.hospital.two_machines.patients import chart_of, first_records, observation
from tests.orders.processes import note, until

UPSTREAM = "http://fhir.internal:8080/fhir"
CHART = chart_of("ann")
"""Her chart on the upstream server."""
_DESK = Path("/srv/desk")
_AT = '--at "City Hospital"'


class Records:
    """Bob reads from a laptop that knows one other member's node. Dr Weber signs in at City Hospital's gateway."""

    def __init__(self, desk, laptop, issuer):
        self._desk, self._laptop, self._issuer = desk, laptop, issuer
        desk.succeed(f"install -d -o p2pledger -m 700 {_DESK} && cp genesis.signed {_DESK} && cd {_DESK}")
        self._pid, bob = self._register("ann", "patient"), self._register("bob", "practitioner")
        desk.path(_DESK / "identifiers.csv").write_text(f"system,value,pid\n{UPSTREAM},ann,{self._pid}\n")
        terms = "--actor 'organisation:City Hospital' --purpose TREAT --everything --for 1d"
        desk.succeed(f"p2pledger identity credential --subject {bob} --role physician")
        desk.succeed(f"p2pledger wallet card --wallet ann.wallet {_AT} > ann.patient")
        desk.succeed(f"p2pledger consent grant --wallet ann.wallet {_AT} {terms} --to ann.consent --yes")
        desk.succeed("p2pledger identity import-identifiers identifiers.csv")
        desk.succeed("p2pledger gateway store-cards /var/lib/p2pledger-gateway ann.consent")
        self._give_bob("genesis.signed", "bob.wallet", "ann.consent")
        laptop.succeed("export P2PLEDGER_GENESIS=genesis.signed P2PLEDGER_NODES=ledger.hill.example:7421")

    def _register(self, name, kind):
        desk = self._desk
        desk.succeed(f"p2pledger wallet init {name}.wallet --no-passphrase")
        desk.succeed(f"p2pledger identity register --wallet {name}.wallet {_AT} --kind {kind} --to {name}.draft")
        desk.succeed(f"p2pledger tx sign {name}.draft --to {name}.signed")
        return re.search(r"did=(\w+)", desk.succeed(f"p2pledger tx submit {name}.signed"))[1]

    def _give_bob(self, *files):
        for file in files:
            shutil.copy(self._desk.path(_DESK / file), self._laptop.path("/srv/admin"))

    def store(self, name):
        """Ingest an Observation with this name as its value, and give Bob an index of all that are stored by now."""
        entry = {"resource": {**observation("ann", name), "id": name}}
        bundle = {"resourceType": "Bundle", "type": "collection", "entry": [entry]}
        self._desk.path(_DESK / f"{name}.json").write_text(json.dumps(bundle))
        self._desk.succeed(f"p2pledger record ingest {name}.json --patient ann.patient")
        self._desk.succeed(f"p2pledger record index {self._pid} --to {name}.index")
        self._give_bob(f"{name}.index")

    def from_vault(self, name):
        """Read all records in that record's index, and return their values."""
        options = f"--wallet bob.wallet {_AT} --index {name}.index --card ann.consent --purpose TREAT --all"
        return _values_in(self._laptop.succeed(f"p2pledger record get {options}"))

    def read_through_gateway(self, host):
        """Require that the gateway shows her chart. That needs the staff list, her identifier and her consent card."""

        def is_answered():
            with host.machine.entered(), closing(HTTPConnection("127.0.0.1", 8443)) as gateway:
                headers = {"Authorization": f"Bearer {self._issuer.token('dr-weber')}"}
                gateway.request("GET", "/r4/Observation?patient=ann", headers=headers)
                response = gateway.getresponse()
                body = response.read().decode()
            note(f"the gateway on {host.name} answers {response.status} {body}")
            if response.status == 503:  # The chain was too slow for this request.
                return False
            assert (response.status, _values_in(body)) == (200, first_records("ann")), body
            return True

        until(is_answered, "the gateway answers", 1)


def _values_in(text):
    return sorted(re.findall(r'"valueString": ?"([^"]+)"', text))
