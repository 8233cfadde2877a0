"""Patients with wallets, who act and check with their own commands from outside the hospital."""

import json
import re
from dataclasses import dataclass
from pathlib import Path

from tests.generated.maintenance.processes import run, succeed

MEMBER = "City Hospital"
SUMMARY = "Allergic to penicillin"


def observation(patient, value):
    code = {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]}
    subject, when = {"reference": f"Patient/{patient}"}, "2024-03-01"
    fields = {"status": "final", "code": code, "subject": subject, "effectiveDateTime": when, "valueString": value}
    return {"resourceType": "Observation", **fields}


def first_records(patient):
    """Return the ids of the Observations with which a chart starts. Each has its id as its value too."""
    return [f"{patient}-{number}" for number in range(2)]


def chart_of(patient):
    records = [{**observation(patient, name), "id": name} for name in first_records(patient)]
    entries = [{"resource": one} for one in ({"resourceType": "Patient", "id": patient}, *records)]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()


def register(wallet, kind, machine):
    """Create a wallet, register its owner at the hospital's desk, and return the owner's id."""
    draft, signed = wallet.with_suffix(".draft"), wallet.with_suffix(".signed")
    succeed("wallet", "init", wallet, "--no-passphrase")
    machine.succeed("identity", "register", "--kind", kind, "--to", draft, "--wallet", wallet, "--at", MEMBER)
    machine.succeed("tx", "sign", draft, "--to", signed)
    return machine.succeed("tx", "submit", signed).json["events"][0]["did"]


@dataclass
class Patient:
    name: str
    folder: Path
    node: str
    pid: str
    consent: str = ""

    @staticmethod
    def register(name, machine, folder, has_peers):
        """Register at the hospital, and permit its staff to read. Without that the chain's policy denies everything."""
        node = "ledger.lakeside.example:7421=Lakeside Hospital" if has_peers else f"{machine.host}:7421={MEMBER}"
        patient = Patient(name, folder, node, register(folder / f"{name}.wallet", "patient", machine))
        terms = ("--actor", f"organisation:{MEMBER}", "--purpose", "TREAT", "--everything", "--for", "1d")
        done = patient.succeed("consent", "grant", *terms, "--to", patient.card)
        patient.consent = re.search(r"consent (\w{32}) is in force", done.stderr)[1]
        return patient

    @property
    def card(self):
        return self.folder / f"{self.name}.consent"

    def leave_summary(self, machine):
        (summary := self.folder / "summary").write_text(SUMMARY)
        self.succeed("access", "emergency", "seal", summary, "--for", MEMBER, "--to", self.folder / "capsule")
        machine.succeed("access", "emergency", "store", self.folder / "capsule")

    def ingest(self, machine):
        chart, card = self.folder / f"{self.name}.json", self.folder / f"{self.name}.card"
        chart.write_bytes(chart_of(self.name))
        card.write_text(self.succeed("wallet", "card").stdout)
        machine.succeed("record", "ingest", chart, "--patient", card)

    def audit_details(self):
        """Fetch the hospital's list of what it has shown, and check it against the proven log."""
        return run("audit", "details", "--vault", f"vault.city.example:7423={MEMBER}", *self._options())

    def succeed(self, *words):
        return succeed(*words, *self._options())

    def _options(self):
        chain = ("--home", self.folder / "nowhere", "--genesis", self.folder / "genesis", "--node", self.node)
        return *chain, "--wallet", self.folder / f"{self.name}.wallet", "--at", MEMBER
