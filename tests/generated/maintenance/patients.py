"""What patients do between two procedures. Each change updates the model."""

import json
import re
from pathlib import Path

from tests.generated.maintenance.consortium import CUSTODIAN, HOLDER
from tests.generated.maintenance.processes import succeed
from tests.generated.maintenance.world import Patient, Record

PATIENTS_MAX = 2
RECORDS_MAX = 4
"""Every record of every patient is read after each step, so these limits decide what a step costs."""


def hire_doctors(world):
    """Register a doctor of another hospital, whom patients permit, and one of the custodian, whom they may block."""
    for wallet, member in (("reader", world.consortium.holder), ("staff", world.consortium.custodian)):
        person = _register(world, wallet, member, "practitioner")
        member.succeed("identity", "credential", "--subject", person, "--role", "physician")
        world.reader = world.reader or person


def _register(world, wallet, member, kind):
    succeed("wallet", "init", f"{wallet}.wallet", "--no-passphrase")
    succeed("identity", "register", *world.person(wallet, member.name), "--kind", kind, "--to", f"{wallet}.draft")
    member.succeed("tx", "sign", f"{wallet}.draft", "--to", f"{wallet}.signed")
    return member.succeed("tx", "submit", f"{wallet}.signed").json["events"][0]["did"]


def arrive(world, name):
    """Register with a wallet, become known to the gateway, and permit the reader."""
    custodian, own = world.consortium.custodian, world.person(name, CUSTODIAN)
    patient = world.patients[name] = Patient(name, _register(world, name, custodian, "patient"))
    Path(f"{name}.card").write_text(succeed("wallet", "card", *own).stdout)
    import_identifiers(world)
    terms = ("--actor", f"person:{world.reader}", "--purpose", "TREAT", "--everything", "--for", "30d")
    succeed("consent", "grant", *terms, "--to", f"{name}.consent", *own)
    add_records(world, patient.name)


def import_identifiers(world):
    """Give the custodian service the hospital's whole table of identifiers."""
    rows = [f"{world.gateway.system},{one.name},{one.pid}\n" for one in world.patients.values()]
    Path("identifiers.csv").write_text("".join(["system,value,pid\n", *rows]))
    world.consortium.custodian.succeed("identity", "import-identifiers", "identifiers.csv")


def add_records(world, name):
    """Have a batch of two records stored. Without the replica, the ingest is refused and repeated later."""
    custodian, patient, file = world.consortium.custodian, world.patients[name], Path(world.new_name("bundle"))
    about = {"resourceType": "AllergyIntolerance", "patient": {"reference": f"Patient/{name}"}}
    resources = [{**about, "id": world.new_name("allergy"), "recordedDate": "2024-03-01"} for _ in range(2)]
    entries = [{"resource": one} for one in resources]
    file.write_text(json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}))
    command = ("record", "ingest", file, "--patient", f"{name}.card")

    def ingest():
        batch = re.search(r'"batch": ?"(\w{32})"', custodian.succeed(*command).stdout)[1]
        patient.index, patient.access = Path(world.new_name("index")), None
        custodian.succeed("record", "index", patient.pid, "--to", patient.index)
        patient.records += [Record(f"{batch}/{n}", one, patient.index) for n, one in enumerate(resources)]

    if world.consortium.members[HOLDER].is_lost:
        custodian.run(*command)
        world.postponed.append(ingest)
    else:
        ingest()


def block(world, name):
    actor = f"organisation:{world.consortium.custodian.card['organisation']}"
    done = succeed("consent", "block", "--actor", actor, "--yes", *world.person(name, CUSTODIAN))
    world.patients[name].block = re.search(r'"consent(?:_id)?": ?"(\w{32})"', done.stdout)[1]


def unblock(world, name):
    succeed("consent", "revoke", world.patients[name].block, "--yes", *world.person(name, CUSTODIAN))
    world.patients[name].block = None


CHANGES = {"arrive": arrive, "add-records": add_records, "block": block, "unblock": unblock}


def possible_changes(world):
    """Return the changes that could happen now, as (change, patient). The likelier ones are repeated."""
    found = [("arrive", f"p{len(world.patients) + 1}")] * 2 if len(world.patients) < PATIENTS_MAX else []
    for one in world.patients.values():
        found += [("unblock", one.name)] if one.block else [("block", one.name)] * 2
        if len(one.records) + 2 <= RECORDS_MAX and not world.postponed:
            found.append(("add-records", one.name))
    return found
