"""record: a custodian takes records in, lists them, and opens what was committed to."""

import json
from importlib.resources import files

import pytest

from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.service.database import custodian_of, open_tables
from p2pledger.home.home import Home
from p2pledger.records.chart_index import ChartIndex
from p2pledger.wallet.patient_cards import PATIENT_CARD
from tests.support.cda import cda
from tests.support.client.town import NAMES, Town, run, said
from tests.support.mhd import provide

pytestmark = pytest.mark.slow

INGEST = ("record", "ingest", "--without-release")
BUNDLES = files("p2pledger.samples") / "bundles"
BUNDLE = next(path for path in BUNDLES.iterdir() if path.name.startswith("Fidel_Bins"))
BULK = files("p2pledger.samples") / "bulk10"


@pytest.fixture(scope="module")
def batch(town: Town, patient):
    """Fidel's chart, committed to by the first hospital."""
    taken = run(*INGEST, BUNDLE, "--patient", patient, *town.as_organisation(), "--output", "json")
    (row,) = json.loads(taken.stdout)
    assert row["pid"] == patient
    return row


def listed(town, *arguments):
    return json.loads(run("record", "list", *arguments, *town.as_organisation(), "--output", "json").stdout)


def test_the_vault_lists_what_was_committed(town, batch):
    """Batches, records, and the compartments that a consent names."""
    assert batch["batch"] in [row["batch"] for row in listed(town)]
    records = listed(town, batch["batch"])
    assert len(records) == batch["records"]
    compartments = listed(town, batch["batch"], "--compartments")
    assert sum(row["records"] for row in compartments) == batch["records"]
    assert next(row for row in compartments if row["name"] == "allergy")["records"] == 7


def test_a_record_opens_to_the_bytes_that_were_committed(town, batch):
    """With the batch's root proven by the chain, and offline against the vault."""
    ref = next(row["record"] for row in listed(town, batch["batch"]) if row["type"] == "AllergyIntolerance")
    proven = run("record", "open", ref, *town.as_organisation())
    assert proven.stdout_bytes in BUNDLE.read_bytes()
    assert "on the chain, proven" in proven.stderr
    copy = town.file("allergy.json")
    run("record", "open", ref, "--offline", "--to", copy, "--home", town.home())
    assert copy.read_bytes() == proven.stdout_bytes


def test_the_index_and_its_reader_are_told_of_a_merged_identitys_records(town, batch, patient):
    twin, organisation = town.enrol("twin", "patient"), town.as_organisation()
    with open_tables(home := Home.load(town.home(), {}), custodian_of(home)).transaction() as rows:
        MergeRows(rows).decide(bytes.fromhex(twin), bytes.fromhex(patient), is_merged=True)
    assert f"record index {patient}" in run("record", "index", twin, *organisation, expect=2).stderr
    handover = run("record", "handover", twin, "--to", town.file("copies"), *organisation, expect=2)
    assert f"record handover {patient}" in handover.stderr
    assert "merged" not in run("record", "index", patient, *organisation).stderr, "the twin has no records"

    (index := town.file("merged.index")).write_text(ChartIndex(bytes(16), bytes(16), (), (b"t" * 16,)).dump())
    asked = run(
        "record", "get", "--index", index, "--class", "allergy", "--purpose", "TREAT", *town.as_person("twin"), expect=2
    )
    assert (b"t" * 16).hex() in asked.stderr


def test_a_record_that_is_not_there(town, batch):
    """Status 6; a name that is none, 2."""
    run("record", "open", f"{batch['batch']}/99999", *town.as_organisation(), expect=6)
    run("record", "open", f"{'00' * 16}/0", *town.as_organisation(), expect=6)
    run("record", "open", "the first one", *town.as_organisation(), expect=2)


def test_a_changed_object_is_noticed(town, batch):
    """F-36: status 4, E_COMMIT_MISMATCH."""
    ref = f"{batch['batch']}/0"
    run("record", "open", ref, *town.as_organisation())
    objects = [path for path in (town.home() / "vault" / "objects").rglob("*") if path.is_file()]
    kept = {path: path.read_bytes() for path in objects}
    for path, data in kept.items():
        path.write_bytes(data[:-1] + bytes([data[-1] ^ 1]))
    message = said(run("record", "open", ref, *town.as_organisation(), expect=4))
    for path, data in kept.items():
        path.write_bytes(data)
    assert "E_COMMIT_MISMATCH" in message


def test_any_file_can_be_a_record(town, patient, tmp_path):
    """With what the custodian states of it."""
    scan = tmp_path / "scan.pdf"
    scan.write_bytes(b"%PDF-1.7 scanned")
    stated = ("--patient", patient, "--date", "2022-03-05", "--label", "PSY", "--author", "Practitioner/7")
    made = run("record", "document", scan, *stated, "--without-release", *town.as_organisation(), "--output", "json")
    (row,) = json.loads(made.stdout)
    assert (row["media type"], row["labels"]) == ("application/pdf", ["PSY", "R"])
    opened = run("record", "open", row["record"], *town.as_organisation())
    assert opened.stdout_bytes == scan.read_bytes()
    missing = ("record", "document", tmp_path / "none", *stated, "--without-release", *town.as_organisation())
    assert "does not exist" in said(run(*missing, expect=2))


def test_records_that_are_more_sensitive_today_are_listed_and_withheld(town, batch):
    """After the house has made a table of its own."""
    labels = town.home() / "labels"
    labels.mkdir()
    (labels / "own.csv").write_text("http://snomed.info/sct,300916003,HIV\n")  # for the test, latex allergy
    batches = ("record", "list", *town.as_organisation())
    count = len(json.loads(run(*batches, "--output", "json").stdout))  # Earlier tests may have added batches.
    counted = "1 batch was" if count == 1 else f"{count} batches were"
    assert f"{counted} labelled with other sensitivity tables than the current ones" in run(*batches).stderr
    command = ("record", "relabel", batch["pid"], *town.as_organisation(), "--output", "json")
    listing = run(*command)
    rows = json.loads(listing.stdout)
    assert rows and all("HIV" in row["today"] and not row["withheld"] for row in rows)
    assert "Use --withhold to stop that" in listing.stderr
    assert "--renew needs protocol version 2" in said(run(*command, "--renew", expect=2))
    run(*command, "--withhold")
    assert all(row["withheld"] for row in json.loads(run(*command).stdout))
    (labels / "own.csv").unlink()
    assert "other sensitivity tables" not in run(*batches).stderr
    assert sum(row["withheld"] for row in listed(town, batch["batch"])) == len(rows)


def test_a_chart_that_was_about_somebody_else_is_told(town, batch):
    """Programs need --yes; people are asked."""
    other = next(path for path in BUNDLES.iterdir() if path.name.startswith("Luigi_Wiegand"))
    ingest = (*INGEST, other, "--patient", batch["pid"], *town.as_organisation())
    assert "add --yes" in said(run(*ingest, expect=2))
    made = run(*ingest, "--yes")
    assert "is about Patient/" in made.stderr and "so far" in made.stderr
    assert "has another name and date of birth" in made.stderr


def test_a_cda_document_is_checked_against_the_patient_of_the_chart(town, monkeypatch):
    given = ("--patient", town.enrol("letters.wallet", "patient"), "--without-release", *town.as_organisation())

    def ingest(text, *flags, expect=0):
        return run("record", "ingest", town.file("letter.xml", text), *flags, *given, expect=expect, input="n\n")

    hers, his = cda().decode(), cda().decode().replace("12345", "777").replace("A7", "B8")
    assert "cannot check that letter.xml is about" in ingest(hers).stderr
    assert "letter.xml has another identifier in the system urn:oid:2.999.7 than" in ingest(his, "--yes").stderr
    patient = {"resourceType": "Patient", "id": "ann", "identifier": [{"system": "urn:oid:2.999.9", "value": "A7"}]}
    ingest(json.dumps(patient))
    assert "warning" not in ingest(hers + "\n").stderr
    stated = ("record", "document", town.file("other.xml", his + "\n"), "--date", "2022", "--label", "N", *given)
    assert "other.xml has another identifier in the system urn:oid:2.999.9 than" in run(*stated, "--yes").stderr
    for text in (his + " ", json.dumps(provide(his.encode()))):
        assert "add --yes" in said(ingest(text, expect=2))
    monkeypatch.setattr("click.testing._NamedTextIOWrapper.isatty", lambda _: True)
    assert "nothing was ingested" in said(ingest(his + "\n\n", expect=2))


def test_taking_the_same_file_in_twice_is_refused(town, batch, patient):
    """E_DUP, status 4: the chain has it."""
    ingest = (*INGEST, BUNDLE, "--patient", patient, *town.as_organisation())
    assert "E_DUP" in said(run(*ingest, expect=4))


def test_a_batch_that_was_kept_but_not_committed_is_committed_now(town):
    """F-35: a crash between the two is repaired by doing it again."""
    pid = town.enrol("crash.wallet", "patient")
    mark = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}
    marked = json.loads(BUNDLE.read_text()) | {"meta": {"security": [mark]}}
    ingest = (*INGEST, town.file("marked.json", json.dumps(marked)), "--patient", pid)
    home = ("--home", str(town.home()))
    submit, failing = town.chain.run, {"on": True}

    def run_or_fail(*transactions):
        if failing.pop("on", False):
            raise ValueError("the power is cut")
        return submit(*transactions)

    town.chain.run = run_or_fail
    before = {path.name for path in (town.home() / "vault" / "manifests").iterdir()}
    run(*ingest, *home, *town.network, expect=4)
    (kept,) = {path.name for path in (town.home() / "vault" / "manifests").iterdir()} - before
    again = run(*ingest, *home, *town.network, "--output", "json")
    (row,) = json.loads(again.stdout)
    assert row["batch"] == kept
    assert f"{row['records']} of {row['records']} records are restricted" in again.stderr


def test_a_changed_record_stands_beside_the_earlier_one(town):
    """As far as the chain's rules know nothing else, which is said; what has not changed is not taken in again."""
    pid = town.enrol("changed.wallet", "patient")
    chart = json.loads(BUNDLE.read_text())
    ingest = (*INGEST, "--patient", pid, *town.as_organisation(), "--output", "json")
    run(*ingest, town.file("before.json", json.dumps(chart)))
    changed = next(one["resource"] for one in chart["entry"] if one["resource"]["resourceType"] == "Observation")
    changed["status"] = "amended"
    again = run(*ingest, town.file("after.json", json.dumps(chart)))
    (row,) = json.loads(again.stdout)
    assert row["records"] == 1
    assert f"{len(chart['entry']) - 1} records are unchanged" in again.stderr
    assert "1 record has changed and is stored alongside" in again.stderr
    (record,) = listed(town, row["batch"])
    assert (record["version"], record["superseded by"]) == (1, None)


def test_without_keys_of_validators_it_says_what_else_there_is(town, patient):
    """Neither a joint key nor enough deposit keys; nothing is kept meanwhile."""
    before = len(list((town.home() / "vault" / "manifests").iterdir()))
    sealing = ("record", "ingest", BUNDLE, "--patient", patient, *town.as_organisation())
    assert "or use --one-time" in said(run(*sealing, expect=75))
    assert "0 validators have announced a deposit key" in said(run(*sealing, "--one-time", expect=75))
    assert "either --one-time or" in said(run(*sealing, "--one-time", "--without-release", expect=2))
    assert len(list((town.home() / "vault" / "manifests").iterdir())) == before


def test_only_one_time_secrets_are_deposited(town, batch):
    """A batch that is sealed in another way, and one that is not there."""
    assert "nothing to deposit" in said(run("record", "deposit", batch["batch"], *town.as_organisation(), expect=2))
    assert "has no batch" in said(run("record", "deposit", "00" * 16, *town.as_organisation(), expect=2))


def test_the_patient_is_who_the_chain_says(town, patient):
    """Another box key than the registered one, or no patient at all, is refused before anything is kept."""
    organisation = town.as_organisation()
    wrong = said(run(*INGEST, BUNDLE, "--patient", f"{patient}:{'00' * 32}", *organisation, expect=2))
    assert "box key" in wrong
    run(*INGEST, BUNDLE, "--patient", "00" * 16, *organisation, expect=6)


def test_the_patients_card_is_enough(town):
    """As `wallet card` prints it; a broken one is named."""
    town.enrol("carded.wallet", "patient")
    card = town.file("carded.json", run("wallet", "card", *town.as_person("carded.wallet")).stdout)
    assert json.loads(card.read_text())["format"] == PATIENT_CARD
    run(*INGEST, BUNDLE, "--patient", card, *town.as_organisation())
    broken = town.file("broken.json", card.read_text().replace(PATIENT_CARD, "x"))
    run(*INGEST, BUNDLE, "--patient", broken, *town.as_organisation(), expect=78)


def test_bulk_files_of_several_patients_need_to_know_who_is_who(town):
    """FHIR-ID=PID, each once; a batch for each."""
    lines = [json.loads(line) for line in (BULK / "Patient.000.ndjson").read_text().splitlines()][:2]
    wallets = [town.enrol(f"bulk{number}.wallet", "patient") for number in range(2)]
    given = [f"{line['id']}={pid}" for line, pid in zip(lines, wallets, strict=True)]
    named = ("--patient", given[0], "--patient", given[1])
    sources = (BULK / "Patient.000.ndjson", BULK / "Condition.000.ndjson")
    taken = run(*INGEST, *sources, *named, *town.as_organisation(), "--output", "json")
    assert {row["pid"] for row in json.loads(taken.stdout)} == set(wallets)
    assert "FHIR-ID=PID" in said(run(*INGEST, *sources, "--patient", wallets[0], *town.as_organisation(), expect=2))
    twice = ("--patient", wallets[0], "--patient", wallets[1])
    run(*INGEST, *sources, *twice, *town.as_organisation(), expect=2)
    run(*INGEST, BUNDLE, *sources, "--patient", wallets[0], *town.as_organisation(), expect=2)


def test_a_table_says_who_many_patients_are(town):
    """As a spreadsheet saves it: heading, semicolons, a byte order mark; cards lie beside it. Others are counted."""
    lines = [json.loads(line) for line in (BULK / "Patient.000.ndjson").read_text().splitlines()][:2]
    pid = town.enrol("tabled.wallet", "patient")
    town.enrol("tabled2.wallet", "patient")
    town.file("tabled.card", run("wallet", "card", *town.as_person("tabled2.wallet")).stdout)
    rows = f"ID;Card\r\n{lines[0]['id']};{pid}\r\n;\r\n{lines[1]['id']};tabled.card\r\n"
    table = town.file("patients.csv", rows.encode("utf-8-sig"))
    ingest = (*INGEST, BULK / "Patient.000.ndjson", "--patients", table, *town.as_organisation(), "--output", "json")
    listed = town.file("left-out.csv")
    taken = run(*ingest, "--left-out", listed)
    assert len(json.loads(taken.stdout)) == 2
    assert "left out: records about somebody who is not among the given patients: 11 (" in taken.stderr
    assert len(listed.read_text().splitlines()) == 1 + 11
    assert "File exists" in said(run(*ingest, "--left-out", table, expect=2))
    assert "E_DUP" in said(run(*ingest, "--left-out", listed, expect=4))
    bad = town.file("bad.csv", f"{lines[0]['id']},{pid}\n{lines[1]['id']}\n")
    assert "bad.csv, line 2: " in said(run(*INGEST, BUNDLE, "--patients", bad, *town.as_organisation(), expect=2))
    assert "--patients TABLE" in said(run(*INGEST, BUNDLE, *town.as_organisation(), expect=2))


def test_after_an_interruption_the_same_command_goes_on(town):
    """What the ledger has is passed over, the rest is taken in."""
    lines = [json.loads(line) for line in (BULK / "Patient.000.ndjson").read_text().splitlines()][2:4]
    given = [f"--patient={line['id']}={town.enrol(f'again{n}.wallet', 'patient')}" for n, line in enumerate(lines)]
    ingest = (*INGEST, BULK / "Patient.000.ndjson", *town.as_organisation(), "--output", "json")
    (first,) = json.loads(run(*ingest, given[0]).stdout)
    rest = run(*ingest, *given)
    assert [row["batch"] for row in json.loads(rest.stdout)] != [first["batch"]]
    assert "1 batch was ingested before" in rest.stderr


def test_one_page_of_a_search_in_utf_16_is_taken_in(town):
    """Without a Patient: --patient says who it is. That there are more pages is said."""
    pid = town.enrol("paged.wallet", "patient")
    weight = {"resourceType": "Observation", "id": "w", "subject": {"reference": "Patient/7"}}
    page = {"resourceType": "Bundle", "type": "searchset", "total": 250, "entry": [{"resource": weight}]}
    file = town.file("page.json", json.dumps(page).encode("utf-16"))
    taken = run(*INGEST, file, "--patient", pid, *town.as_organisation())
    assert "page.json is one page of a search: 1 of its 250 results are here" in taken.stderr


def test_records_that_name_nobody_are_the_patients_only_if_somebody_says_so(town):
    """Two letters about an Anna and a Berta without ids could land in one chart."""
    letters = [{"resourceType": "Observation", "subject": {"display": name}} for name in ("Anna", "Berta")]
    pages, pid = town.file("letters.ndjson", "\n".join(map(json.dumps, letters))), town.enrol("anna.wallet", "patient")
    assert "--patient '?=CARD'" in said(run(*INGEST, pages, "--patient", pid, *town.as_organisation(), expect=2))
    run(*INGEST, pages, "--patient", f"?={pid}", *town.as_organisation())


def test_a_file_with_anything_wrong_leaves_nothing_behind(town, patient):
    """E_FHIR_INVALID, status 4; an absent file, 2."""
    before = sorted((town.home() / "vault").rglob("*"))
    bad = town.file("bad.json", b'{"resourceType": "Bundle", "entry": [{}]}')
    assert "E_FHIR_INVALID" in said(run(*INGEST, bad, "--patient", patient, *town.as_organisation(), expect=4))
    run(*INGEST, town.file("no.json"), "--patient", patient, *town.as_organisation(), expect=2)
    assert sorted((town.home() / "vault").rglob("*")) == before


def test_only_the_custodian_commits(town, patient):
    """Another hospital is refused by the chain."""
    other = town.as_organisation(NAMES[1])
    assert "E_ROLE" in said(run(*INGEST, BUNDLE, "--patient", patient, *other, expect=4))
