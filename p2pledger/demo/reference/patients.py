"""The reference hospital's standard patients. A test adds only those that it needs, at either hospital."""

import json
from datetime import UTC, datetime
from hashlib import sha256

from p2pledger.demo.r4_server import R4Server
from p2pledger.demo.recent_chart import clinic_bundle, ward_bundle
from p2pledger.demo.records import bundle_of, numbered
from p2pledger.demo.reference import charts
from p2pledger.demo.reference.hospital import Hospital, Person
from p2pledger.demo.reference.region import Region

SHARED_AT_CITY, SHARED_AT_LAKESIDE = "1001", "2001"
LONG, PRIVATE, CHILD, PARENT, SUMMARISED = "1002", "1003", "1004", "1005", "1006"
"""Record numbers. Those of the ward begin at 3001."""
HIDDEN_VISIT = f"Encounter/{PRIVATE}-visit-1"


def add_all(region: Region, beds: int = 40, long_records: int = 20_000) -> None:
    """Add every standard patient to City Hospital. `city.wallet(NUMBER)` then acts as one who has joined."""
    add_ward(region.city, beds)
    region.city.keep(charts.long(LONG, long_records), charts.summarised(SUMMARISED))
    add_shared_patient(region)
    add_hidden_visit(region.city)
    add_child(region.city, region.lakeside)


def add_ward(hospital: Hospital, beds: int = 40) -> list[str]:
    """Fill the ward, and return its patients' numbers."""
    numbers = [str(3001 + bed) for bed in range(beds)]
    hospital.keep(*map(charts.inpatient, numbers))
    return numbers


def add_shared_patient(region: Region) -> Person:
    """Add a patient of both hospitals, who has joined both with one wallet. His national number links his charts."""
    sample, *history = resources_of(bundle_of("Fidel_Bins"))
    stay = resources_of(ward_bundle(SHARED_AT_CITY))
    for hospital in region.hospitals.values():
        accept_unclassified_samples(hospital)
    region.city.keep(stay)
    region.lakeside.keep([numbered(sample, SHARED_AT_LAKESIDE), *history])
    region.lakeside.store(SHARED_AT_LAKESIDE, resources_of(clinic_bundle()))
    patient = region.city.join(SHARED_AT_CITY)
    region.lakeside.join(SHARED_AT_LAKESIDE, patient)
    return patient


def accept_unclassified_samples(hospital: Hospital) -> None:
    """Tell `doctor` to accept that the built-in tables lack a third of the codes in the sample charts."""
    (hospital.home / "labels").mkdir(0o700, exist_ok=True)
    (hospital.home / "labels" / "settings.toml").write_text("unclassified_percent_max = 50\n")


def add_hidden_visit(hospital: Hospital) -> Person:
    """Add a patient with two visits, who has hidden the earlier one from everybody."""
    hospital.keep([*charts.plain(PRIVATE, "Hanna"), *charts.visit(PRIVATE, 1)])
    patient, names = hospital.join(PRIVATE), hospital.desk / f"{PRIVATE}.names"
    upstream = ["--upstream", HIDDEN_VISIT] if hospital.mode == "overlay" else []
    hospital.run("consent", "names", "--pid", hospital.pid(PRIVATE), *upstream, "--to", names)
    patient.run("consent", "restrict", "--visit", HIDDEN_VISIT, "--names", names, "--yes")
    return patient


def add_child(hospital: Hospital, witness: Hospital) -> Person:
    """Add a child of six, and return the parent who acts for her."""
    born = datetime.now(UTC).year - 6
    hospital.keep(charts.plain(CHILD, "Mia", f"{born}-01-01"), charts.plain(PARENT, "Maria"))
    parent, draft, signed = hospital.join(PARENT), hospital.desk / "parent.draft", hospital.desk / "parent.signed"
    who = ["--pid", hospital.pid(CHILD), "--proxy", hospital.pid(PARENT), "--kind=parent", "--with", witness.name]
    terms = ["--power=read", "--power=consent", f"--until={born + 17}-12-31"]
    evidence = sha256(b"birth certificate").hexdigest()
    hospital.run("consent", "proxy", "grant", *who, *terms, "--evidence", evidence, "--to", draft)
    witness.run("tx", "sign", draft, "--to", signed)
    hospital.run("tx", "submit", signed)
    return parent


def resources_of(bundle: bytes) -> charts.Chart:
    """Return a Bundle's resources, with their references resolved as a server would."""
    return [json.loads(one.data) for one in R4Server([bundle]).records.values()]
