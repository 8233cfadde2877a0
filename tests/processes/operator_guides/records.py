"""What the member is there for: Ann's records, read from the vault and through the gateway."""

import json
import re
import shutil
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from tests.generated.maintenance.processes import note, until
from tests.processes.hospital.two_machines.patients import chart_of, first_records, observation
from tests.processes.operator_guides.members import EXCHANGE

UPSTREAM = "http://fhir.internal:8080/fhir"
CHART = chart_of("ann")
"""Her chart on the upstream server."""
_DESK = Path("/srv/desk")
_AT = '--at "City Hospital"'


class _Desk:
    """A folder for the test's own commands. The operator's shell stays where the guides have left it."""

    def __init__(self, host):
        self._host, self.path = host, host.path
        host.succeed(f"install -d -o p2pledger -m 700 {_DESK}")

    def succeed(self, command):
        return self._host.succeed(f"(cd {_DESK} && {command})")


class Records:
    """Bob reads from a laptop that knows one other member's node. Dr Weber signs in at City Hospital's gateway."""

    def __init__(self, host, laptop, issuer):
        self._laptop, self._issuer, self._batches = laptop, issuer, {}
        self._desk = desk = _Desk(host)
        host.succeed(f"cp {EXCHANGE}/genesis.signed {_DESK}")
        self._pid, bob = self._register("ann", "patient"), self._register("bob", "practitioner")
        desk.path(_DESK / "identifiers.csv").write_text(f"system,value,pid\n{UPSTREAM},ann,{self._pid}\n")
        terms = "--actor 'organisation:City Hospital' --purpose TREAT --everything --for 1d"
        desk.succeed(f"p2pledger identity credential --subject {bob} --role physician")
        desk.succeed(f"p2pledger wallet card --wallet ann.wallet {_AT} > ann.patient")
        desk.succeed(f"p2pledger consent grant --wallet ann.wallet {_AT} {terms} --to ann.consent --yes")
        desk.succeed("p2pledger identity import-identifiers identifiers.csv")
        desk.succeed("p2pledger gateway store-cards /var/lib/p2pledger-gateway ann.consent")
        self._to_laptop("genesis.signed", "bob.wallet", "ann.consent")
        laptop.succeed("export P2PLEDGER_GENESIS=genesis.signed P2PLEDGER_NODES=ledger.hill.example:7421")

    def _register(self, name, kind):
        desk = self._desk
        desk.succeed(f"p2pledger wallet init {name}.wallet --no-passphrase")
        desk.succeed(f"p2pledger identity register --wallet {name}.wallet {_AT} --kind {kind} --to {name}.draft")
        desk.succeed(f"p2pledger tx sign {name}.draft --to {name}.signed")
        return re.search(r"did=(\w+)", desk.succeed(f"p2pledger tx submit {name}.signed"))[1]

    def _to_laptop(self, *files):
        for file in files:
            shutil.copy(self._desk.path(_DESK / file), self._laptop.path("/srv/admin"))

    def store(self, name):
        """Ingest an Observation with this name as its value, and give Bob an index of all that are stored by now."""
        entry = {"resource": {**observation("ann", name), "id": name}}
        bundle = {"resourceType": "Bundle", "type": "collection", "entry": [entry]}
        self._desk.path(_DESK / f"{name}.json").write_text(json.dumps(bundle))
        ingested = self._desk.succeed(f"p2pledger record ingest {name}.json --patient ann.patient --output json")
        self._batches[name] = re.search(r'"batch": ?"(\w{32})"', ingested)[1]
        self._desk.succeed(f"p2pledger record index {self._pid} --to {name}.index")
        self._to_laptop(f"{name}.index")

    def decide_erasure(self, name, host):
        """Request and accept a record's erasure, and leave the rest to the vault services."""
        desk, record = _Desk(host), f"{self._batches[name]}/0"
        self._to_laptop("ann.wallet")
        asked = self._laptop.succeed(
            f"p2pledger erase request --wallet ann.wallet {_AT} --record {record} --letter letter"
        )
        erasure = re.search(r"erasure (\w{32})", asked)[1]
        shutil.copyfile(self._laptop.path("/srv/admin/letter"), desk.path(_DESK / "letter"))
        desk.succeed(f"p2pledger erase decide {erasure} --letter letter")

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
