"""Versions of records: an interrupted command is finished by the next, and an erasure reaches all of them."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NoReturn
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from p2pledger.cli.records import erase_request
from p2pledger.custodian.erasure.rows import table_of
from p2pledger.custodian.ingest import chain_steps, commit
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.service.database import custodian_of, open_tables, tables_beside
from p2pledger.health import protocol_versions as rules
from p2pledger.health.protocol_versions import two
from p2pledger.health.records.erasure import unfinished
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Unavailable
from p2pledger.records.lost_labels import dump
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import last_versions
from p2pledger.wallet.keyring import Custodian
from tests.support.client.chain import Chain
from tests.support.client.readers import Ward
from tests.support.client.town import NAMES, Town, run, said, town_in
from tests.unit.cli.records.test_record import BUNDLE, INGEST
from tests.unit.custodian.ingest.test_heirs import DELIRIUM, VISIT, WARFARIN
from tests.unit.gateway.labels import test_stays

pytestmark = pytest.mark.slow


@pytest.fixture
def town(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Town]:
    """By rules 2, though no program founds a chain that says so yet."""
    monkeypatch.setattr(rules, "have", lambda number, operation: True)
    with town_in(tmp_path, monkeypatch, two.RULES) as made:
        yield made


def fail() -> NoReturn:
    raise Unavailable("interrupted")


async def interrupted(*_: object) -> None:
    """What was kept in the vault does not reach the ledger."""
    raise Unavailable("interrupted")


def test_versions_that_an_interruption_has_left_are_committed(town: Town) -> None:
    """The vault has them as the last ones; to the ledger the old ones still are."""
    patient, home = town.enrol("patient.wallet", "patient"), town.as_organisation()
    run(*INGEST, BUNDLE, "--patient", patient, *home)
    labels = town.home() / "labels"
    labels.mkdir()
    (labels / "own.csv").write_text("http://snomed.info/sct,300916003,HIV\n")  # for the test, latex allergy
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(commit, "commit_kept", interrupted)
        run("record", "relabel", "--renew", *home, expect=75)
    done = run("record", "reseal", *home)
    assert "1 record is resealed, proven" in done.stderr
    town.chain.tick()
    assert "no record needs to be resealed" in run("record", "reseal", *home).stderr
    rows = json.loads(run("record", "list", *home, "--output", "json").stdout)
    assert len(rows) == 2


def test_an_interrupted_ingest_is_finished_before_its_records_get_new_versions(town: Town) -> None:
    patient, home = town.enrol("patient.wallet", "patient"), town.as_organisation()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(commit, "commit_kept", interrupted)
        run(*INGEST, BUNDLE, "--patient", patient, *home, expect=75)
    (town.home() / "labels").mkdir()
    (town.home() / "labels" / "own.csv").write_text("http://snomed.info/sct,300916003,HIV\n")
    done = run("record", "relabel", "--renew", *home)
    assert "whose ingest had been interrupted" in done.stderr and "1 record has a new version" in done.stderr


def test_two_versions_of_a_record_are_compared(town: Town, monkeypatch: pytest.MonkeyPatch) -> None:
    """F-28: status 5 where its custodian has said nothing of a label that it took away."""
    patient, home = town.enrol("patient.wallet", "patient"), town.as_organisation()
    honest = commit.supersede_operations
    monkeypatch.setattr(
        commit, "supersede_operations", lambda *found: (replace(one, lost=()) for one in honest(*found))
    )
    mark = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}
    for value, marks in (("70 kg", [mark]), ("71 kg", [])):
        weight = {"resourceType": "Observation", "id": "w", "subject": {"reference": "Patient/p"}, "valueString": value}
        weight["meta"] = {"security": marks} if marks else {"versionId": "2"}
        run(*INGEST, town.file(f"{value}.json", json.dumps(weight)), "--patient", patient, *home)
    house = Custodian.of_box_seed(town.homes[0].card.organisation, town.homes[0].office().box.seed)
    chart = list(Vault(town.home() / "vault", house.box).chart(bytes.fromhex(patient)))
    files = [town.file(f"{one.batch_id.hex()}.proof", dump([(one.ref(0), one.prove(0))])) for one in chart]
    town.chain.tick()
    checked = run("record", "check", *files, *town.as_person("patient.wallet", NAMES[0]), expect=5)
    assert "1 record has lost sensitive labels without an entry in the patient's log" in said(checked)
    assert "1 record is on the chain" in run("record", "check", files[0], *home).stderr


def decision(town: Town, monkeypatch: pytest.MonkeyPatch) -> tuple[str | Path, ...]:
    """The command that decides to erase a record with three versions, where each request has room for one batch."""
    patient, home = town.enrol("patient.wallet", "patient"), town.as_organisation()
    for value in ("70 kg", "71 kg", "72 kg"):
        weight = {"resourceType": "Observation", "id": "w", "subject": {"reference": "Patient/p"}, "valueString": value}
        run(*INGEST, town.file(f"{value}.json", json.dumps(weight)), "--patient", patient, *home)
    rows = json.loads(run("record", "list", *home, "--output", "json").stdout)
    monkeypatch.setattr(limits, "ERASED_BATCHES_MAX", 1)
    letter = town.folder / "letter"
    asked = ("erase", "request", "--record", f"{rows[0]['batch']}/0", "--letter", letter)
    done = json.loads(run(*asked, *town.as_person("patient.wallet"), "--output", "json").stdout)
    return ("erase", "decide", done["events"][0]["erase_id"], "--letter", letter, *home)


def assert_erased(town: Town) -> None:
    """All three versions, each by a decision."""
    assert not tables_beside(town.home() / "erasures").count(table_of("versions")), (
        "nothing says any more which records they were"
    )
    rows = json.loads(run("record", "list", *town.as_organisation(), "--output", "json").stdout)
    decisions = [one.decided for one in unfinished(town.chain.state) if one.decided]
    erased = {part.batch_id.hex() for one in decisions for part in one.terms.parts}
    assert (len(decisions), erased) == (3, {row["batch"] for row in rows})


@pytest.mark.parametrize("sent", [0, 1, 2])
def test_an_erased_record_leaves_in_all_its_versions(town: Town, monkeypatch: pytest.MonkeyPatch, sent: int) -> None:
    """By requests of the custodian's own, as many as it takes. After an interruption the same command finishes them."""
    decide = decision(town, monkeypatch)
    if sent < 2:
        with monkeypatch.context() as patched:
            left, submit = [None] * sent, erase_request.submit
            patched.setattr(erase_request, "submit", lambda *said: submit(*said) if left and not left.pop() else fail())
            run(*decide, expect=75)
    assert "2 other versions or files" in run(*decide).stderr
    assert_erased(town)


def test_a_decision_that_arrives_late_is_finished_as_well(town: Town, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody proved it in time, and it reached the chain only after the same command had begun again."""
    decide, submit = decision(town, monkeypatch), erase_request.submit
    late: list[tuple[Any, ...]] = []

    def unheard(*said: Any) -> NoReturn:
        late.append(said)
        fail()

    def overtaken(*said: Any) -> None:
        submit(*late.pop())
        submit(*said)

    for sending, status in ((unheard, 75), (overtaken, 4)):
        with monkeypatch.context() as patched:
            patched.setattr(erase_request, "submit", sending)
            run(*decide, expect=status)
    run(*decide)
    assert_erased(town)


def _observation(name: str, **more: Any) -> dict[str, Any]:
    return {"resourceType": "Observation", "id": name, "subject": {"reference": "Patient/p"}, **more}


def _ingest(town: Town, patient: str, content: dict[str, Any], *more: str) -> str:
    file = town.file("some.json", json.dumps(content))
    return run(*INGEST, file, "--patient", patient, *more, *town.as_organisation()).stderr


def _present(town: Town, patient: str) -> list[tuple[bytes, tuple[str, ...]]]:
    """Bytes and labels of the last versions."""
    house = Custodian.of_box_seed(town.homes[0].card.organisation, town.homes[0].office().box.seed)
    vault = Vault(town.home() / "vault", house.box)
    return [(vault.open_entry(*one), one[1].labels) for one in last_versions(vault.chart(bytes.fromhex(patient)))]


@pytest.mark.parametrize("kind", ["history", "collection"])
def test_the_newest_version_counts_without_a_time(town: Town, kind: str) -> None:
    """F-28: a history lists it first, and servers count versions."""
    patient = town.enrol("patient.wallet", "patient")
    new, old = _observation("w", status="amended"), _observation("w", status="final")
    if kind == "collection":
        new["meta"], old["meta"] = {"versionId": "10"}, {"versionId": "9"}
    _ingest(town, patient, {"resourceType": "Bundle", "type": kind, "entry": [{"resource": new}, {"resource": old}]})
    if kind == "collection":
        assert "left out: an older version" in _ingest(town, patient, old)
    assert [json.loads(data) for data, _ in _present(town, patient)] == [new]


def test_records_that_a_later_file_makes_sensitive_are_relabelled(town: Town) -> None:
    patient = town.enrol("patient.wallet", "patient")
    meta = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}]}
    _ingest(town, patient, _observation("summary", derivedFrom=[{"reference": "Observation/test"}]))
    assert "earlier record" not in _ingest(town, patient, _observation("other", meta=meta))
    assert "1 earlier record has a new version" in _ingest(town, patient, _observation("test", meta=meta))
    assert json.loads(run("record", "relabel", *town.as_organisation(), "--output", "json").stdout) == []


def test_relabelling_follows_the_merges_of_a_chart(town: Town) -> None:
    first, second = (town.enrol(f"{name}.wallet", "patient") for name in ("first", "second"))
    meta = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}]}
    _ingest(town, first, _observation("test", meta=meta))
    summary = _observation("summary", derivedFrom=[{"reference": "Observation/test"}])
    _ingest(town, second, summary | {"subject": {"reference": "Patient/q"}})
    with open_tables(town.homes[0], custodian_of(town.homes[0])).transaction() as rows:
        MergeRows(rows).decide(bytes.fromhex(first), bytes.fromhex(second), is_merged=True)
    assert "1 record has a new version" in run("record", "relabel", "--renew", *town.as_organisation()).stderr
    assert [labels for _, labels in _present(town, second)] == [("HIV", "r")]


def test_a_vault_is_relabelled_from_the_wide_rule_and_back_after_a_preview(town: Town) -> None:
    patient, settings = town.enrol("patient.wallet", "patient"), town.home() / "labels" / "settings.toml"
    relabel, wide = ("record", "relabel", *town.as_organisation(), "--output", "json"), 'inheritance = "wide"'
    settings.parent.mkdir()
    settings.write_text(wide)
    entries = [{"resource": one} for one in (VISIT, DELIRIUM, WARFARIN)]
    _ingest(town, patient, {"resourceType": "Bundle", "type": "collection", "entry": entries})
    settings.unlink()
    told = run(*relabel, "--renew")
    assert json.loads(told.stdout) == [] and "1 other record has a label that would no longer be" in told.stderr
    for effect, options in (("visible", ["--less-inherited"]), ("hidden", [])):
        preview = run(*relabel, *options)
        assert [(row["id"], row["becomes"]) for row in json.loads(preview.stdout)] == [("warfarin", effect)]
        assert f"1 record becomes {effect} under a permission for normal records: 1 MedicationRequest" in preview.stderr
        assert "1 record has a new version" in run(*relabel, *options, "--renew").stderr
        assert json.loads(run(*relabel, *options).stdout) == []
        settings.write_text(wide)


def test_the_same_id_of_another_server_may_be_another_person(town: Town) -> None:
    """Whether references or --source name the server."""
    patient = town.enrol("patient.wallet", "patient")
    _ingest(town, patient, {"resourceType": "Patient", "id": "p"}, "--source", "https://a.example")
    for name, server, is_other in (
        ("1", "", False),
        ("2", "http://A.example/", False),
        ("3", "https://b.example/", True),
    ):
        told = _ingest(town, patient, _observation(name, subject={"reference": f"{server}Patient/p"}))
        assert ("Patient/p of a.example so far" in told) == is_other
    assert "so far" in _ingest(town, patient, _observation("4"), "--source", "https://b.example")


def test_a_document_that_was_called_normal_by_mistake_can_be_restricted(town: Town) -> None:
    """Also one without an id: it is known by its bytes."""
    patient, file = town.enrol("patient.wallet", "patient"), town.file("letter.pdf", b"%PDF-1.4")
    given = ("--patient", patient, "--date", "2022", "--without-release", *town.as_organisation())
    for label, status in (("N", 0), ("N", 4), ("psy", 0), ("N", 4)):
        run("record", "document", file, "--label", label, *given, expect=status)
    assert _present(town, patient) == [(b"%PDF-1.4", ("PSY", "r"))]


def test_the_commands_keep_the_reduced_copy_of_a_stay_up_to_date(
    town: Town, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    capsules = Ward(tmp_path, Chain(2), False).capsules  # The town has no threshold key.
    monkeypatch.setattr(chain_steps, "capsules_of", AsyncMock(return_value=capsules))
    patient, home, file = town.enrol("patient.wallet", "patient"), town.as_organisation(), tmp_path / "stay.ndjson"
    file.write_text("\n".join(map(json.dumps, (test_stays.TELLING, test_stays.DELIRIUM))))
    (town.home() / "labels").mkdir()
    settings = town.home() / "labels" / "settings.toml"
    settings.write_text('inheritance = "narrow"')
    run("record", "ingest", file, "--patient", patient, *home)
    assert "reduced copy" not in run("record", "relabel", *home).stderr
    for rule in ("standard", "narrow"):
        settings.write_text(f'inheritance = "{rule}"')
        assert "1 stay needs a new reduced copy" in run("record", "relabel", *home).stderr
        assert "1 stay has a new reduced copy" in run("record", "relabel", "--renew", *home).stderr
    assert "1 stay has a new reduced copy" in run("record", "reseal", "--all", *home).stderr
