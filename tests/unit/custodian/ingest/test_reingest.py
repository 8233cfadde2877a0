"""F-28: a chart that is taken in again costs nothing for what is unchanged, and changed records get new versions."""

import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from p2pledger.custodian.ingest import reingest
from p2pledger.custodian.ingest.documents import (
    DocumentMetadata,
    commit_document,
    document,
    prepare_document,
    was_erased,
)
from p2pledger.custodian.ingest.exclusions import consents_missing_copies
from p2pledger.custodian.ingest.existing import earlier_records, earlier_stays
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.pipeline import IngestRun
from p2pledger.custodian.ingest.reingest import ChartComparison
from p2pledger.custodian.ingest.seal import Capsules, IngestContext, PreparedBatch
from p2pledger.custodian.ingest.split_by_patient import Charts
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.records.commitments import RecordRef, record_handle
from p2pledger.health.records.versions import Version, version_of
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import BoxKey, sha256
from p2pledger.primitives.errors import Refused, Rejected, Unavailable
from p2pledger.primitives.ids import Height
from p2pledger.records.audit import words
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.manifest import ManifestEntry, open_manifest, seal_manifest
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import Lineage, last_versions
from p2pledger.wallet.keyring import Custodian, Patient
from tests.support.client.chain import Chain
from tests.support.client.nodes import HonestNode, client_of
from tests.support.health.world import BERG, PID
from tests.support.ledger.ledger import id16

pytestmark = pytest.mark.slow

PATIENT_BOX = BoxKey(sha256(b"patient's box"))
CUSTODIAN = Custodian.of_box_seed(id16("Berg"), sha256(b"custodian's box"))
WHO = Patient(PID, PATIENT_BOX.public)


def weight(value: str, name: str = "weight", **more: Any) -> dict[str, Any]:
    subject = {"reference": "Patient/anna"}
    return {"resourceType": "Observation", "id": name, "subject": subject, "valueString": value, **more}


def of_day(day: int) -> dict[str, Any]:
    return {"meta": {"lastUpdated": f"2026-11-{day:02}T08:00:00+01:00"}}


@dataclass
class House:
    """A custodian with its vault on a chain, which takes in one file after the other."""

    folder: Path
    rules: int = 2
    capsules: Capsules | None = None
    files: int = 0
    left_out: list[str] = field(default_factory=list)
    source: str = ""

    def __post_init__(self) -> None:
        self.chain = Chain(self.rules)
        self.chain.tick()
        self.vault = Vault(self.folder / "vault", CUSTODIAN.box)

    async def take(
        self,
        *resources: dict[str, Any],
        indent: int | None = None,
        bundle: Any = None,
        judges: LabellingPolicy | None = None,
        server: str = "",
    ) -> IngestRun:
        """One search result with these resources, whose addresses are on `server`."""
        self.files += 1
        path = self.folder / f"{self.files}.json"
        entries = [
            {"fullUrl": f"{server}/{one['resourceType']}/{one['id']}"} | {"resource": one}
            if server
            else {"resource": one}
            for one in resources
        ]
        whole = {"resourceType": "Bundle", "type": "collection", **(bundle or {}), "entry": entries}
        path.write_text(json.dumps(whole, indent=indent))
        return await self.take_again(path, judges)

    async def take_again(self, path: Path, judges: LabellingPolicy | None = None) -> IngestRun:
        charts = Charts(self.folder, lambda why, place: self.left_out.append(why))
        charts.read([path])
        origin = IngestContext(
            CUSTODIAN,
            capsules=self.capsules,
            judges=judges or LabellingPolicy(),
            earlier=earlier_records(self.vault),
            stays=earlier_stays(self.vault),
            tells_reasons=self.rules == 2,
            source=self.source,
        )
        taking = IngestRun(charts, origin, self.vault)
        self.chain.tick()  # so that its state can be proven
        async with client_of(self.chain, [HonestNode(self.chain)], BERG) as ledger:
            await taking.take(ledger, {"anna": WHO})
        return taking

    def prepared_file(self, text: bytes) -> tuple[PreparedBatch, ChartComparison]:
        """A letter, which has the same id whatever it says."""
        item = document(text, "application/pdf", DocumentMetadata("2022-03-05", ["N"], identifier="letter"))
        standing = ChartComparison(self.vault, PID, IngestContext(CUSTODIAN), knows_versions=True)
        return prepare_document(item, IngestContext(CUSTODIAN, tells_reasons=True), WHO, standing), standing

    async def file(self, text: bytes) -> bytes:
        """Take in a letter; its batch."""
        made, standing = self.prepared_file(text)
        self.chain.tick()
        async with client_of(self.chain, [HonestNode(self.chain)], BERG) as ledger:
            await commit_document(ledger, self.vault, made, standing)
        return made.operation.batch_id

    def versions(self, batch_id: bytes) -> dict[int, Version | None]:
        """What the chain says of a batch's records."""
        entries = self.vault.manifest(batch_id).entries
        return {one.index: version_of(RecordRef(batch_id, one.index), self.chain.state) for one in entries}


@pytest.fixture
def house(tmp_path: Path) -> House:
    return House(tmp_path)


def batches(taking: IngestRun) -> Iterator[bytes]:
    return (operation.batch_id for operation, _ in taking.committed)


async def test_a_changed_record_supersedes_and_an_unchanged_one_costs_nothing(house: House) -> None:
    """In the chain's state and in the manifest, which the patient opens as well; the vault keeps both."""
    (first,) = batches(await house.take(weight("70 kg"), weight("180 cm", "height")))
    taking = await house.take(weight("71 kg"), weight("180 cm", "height"), weight("36.6", "fever"))
    (second,) = batches(taking)
    assert (taking.unchanged, taking.revised, taking.known) == (1, 1, [first])
    assert [entry.resource_id for entry in house.vault.manifest(second).entries] == ["weight", "fever"]
    assert house.versions(second) == {0: Version(RecordRef(first, 0), 2, RecordRef(first, 0)), 1: None}
    manifest = open_manifest(house.vault.sealed_manifest(second), second, PATIENT_BOX)
    assert manifest.revisions == {0: RecordRef(first, 0)}
    assert b"70 kg" in house.vault.open_record(RecordRef(first, 0))
    assert b"71 kg" in house.vault.open_record(RecordRef(second, 0))


async def test_a_version_follows_the_last_one(house: House) -> None:
    (first,) = batches(await house.take(weight("70 kg")))
    await house.take(weight("71 kg"))
    (third,) = batches(await house.take(weight("72 kg")))
    found = house.versions(third)[0]
    assert found is not None and (found.number, found.first) == (3, RecordRef(first, 0))


async def test_the_same_chart_in_another_spelling_is_unchanged(house: House) -> None:
    """Another file, with spaces and lines: nothing is sealed, and nothing committed."""
    (first,) = batches(await house.take(weight("70 kg")))
    taking = await house.take(weight("70 kg"), indent=2)
    assert (taking.committed, taking.unchanged, taking.known) == ([], 1, [first])


SOUTH, NORTH = "https://south.example/fhir", "https://north.example/fhir"


async def test_the_same_id_on_another_server_is_another_record(house: House) -> None:
    """F-28: each server's next version supersedes its own, whichever came last."""
    (south,) = batches(await house.take(weight("70 kg"), server=SOUTH))
    (north,) = batches(await house.take(weight("positive"), server=NORTH))
    assert house.versions(south) == house.versions(north) == {0: None}
    for first, server in ((south, SOUTH), (north, NORTH)):
        (next_one,) = batches(await house.take(weight(f"next of {server}"), server=server))
        assert house.versions(next_one) == {0: Version(RecordRef(first, 0), 2, RecordRef(first, 0))}


@pytest.mark.parametrize(
    "said",
    [
        {"bundle": {"link": [{"relation": "self", "url": f"{SOUTH}/Observation?patient=anna"}]}},
        {"bundle": {"link": [{"relation": "self", "url": "http://SOUTH.example/fhir/Patient/anna/$everything"}]}},
        {"server": "http://south.example/fhir"},
        {},
    ],
)
async def test_a_server_is_known_by_whatever_says_it(house: House, said: dict[str, Any]) -> None:
    """By an address or by the Bundle's own. A file that does not say it counts as the only server's."""
    (south,) = batches(await house.take(weight("70 kg"), server=SOUTH))
    (second,) = batches(await house.take(weight("71 kg"), **said))
    assert house.versions(second) == {0: Version(RecordRef(south, 0), 2, RecordRef(south, 0))}
    (north,) = batches(await house.take(weight("positive"), server=NORTH))
    assert house.versions(north) == {0: None}, "that the record is of the south is not forgotten"


async def test_what_may_come_from_either_server_supersedes_neither(house: House) -> None:
    """Unless its custodian says it; what is there already is not taken in again."""
    (south,) = batches(await house.take(weight("70 kg"), server=SOUTH))
    await house.take(weight("positive"), server=NORTH)
    assert (await house.take(weight("70 kg"), weight("180 cm", "height"))).unchanged == 1
    taking = await house.take(weight("71 kg"))
    assert (taking.unclear, taking.revised) == (1, 0)
    house.source = SOUTH
    (second,) = batches(await house.take(weight("72 kg")))
    assert house.versions(second) == {0: Version(RecordRef(south, 0), 2, RecordRef(south, 0))}


async def test_copies_from_before_servers_were_told_apart_get_the_new_version_too(tmp_path: Path) -> None:
    """None of them stays behind as if it were another record."""
    house = House(tmp_path, rules=1)
    old = [next(batches(await house.take(weight(value), server=server))) for value, server in (("1", ""), ("2", SOUTH))]
    standing = reingest.ChartComparison(house.vault, PID, IngestContext(CUSTODIAN, source=SOUTH), knows_versions=True)
    charts = Charts(tmp_path)
    (tmp_path / "next.json").write_text(json.dumps(weight("3")))
    charts.read([tmp_path / "next.json"])
    (part,) = charts.parts("anna")
    (portion,) = standing.portions(reingest.replace(part, judged=IngestContext(CUSTODIAN).judges.label(part.items)))
    assert sorted(ref.batch_id for _, ref in portion.taken or () if ref is not None) == sorted(old)


async def test_where_a_record_was_made_tells_it_from_others(house: House) -> None:
    """`meta.source` is all that a bulk export may say."""
    await house.take(weight("70 kg", meta={"source": "urn:laboratory:south#1"}))
    assert (await house.take(weight("positive", meta={"source": "urn:laboratory:north#2"}))).revised == 0
    assert (await house.take(weight("71 kg", meta={"source": "urn:laboratory:south#3"}))).revised == 1


def without_id(value: str, code: str = "weight", **more: Any) -> dict[str, Any]:
    """A result as laboratories send them."""
    found = weight(value, code={"text": code}, **more)
    del found["id"]
    return found


ORDER = {"identifier": [{"system": "urn:orders", "value": "7"}]}


async def test_a_record_without_an_id_is_known_by_its_identifier(house: House) -> None:
    (first,) = batches(await house.take(without_id("70 kg", **ORDER)))
    assert (await house.take(without_id("70 kg", **ORDER), indent=1)).unchanged == 1
    (second,) = batches(await house.take(without_id("71 kg", **ORDER)))
    assert house.versions(second) == {0: Version(RecordRef(first, 0), 2, RecordRef(first, 0))}


async def test_an_identifier_that_several_records_have_tells_none(house: House) -> None:
    """R4 lets all results of an order have it: none of them takes the place of another."""
    taking = await house.take(without_id("70 kg", **ORDER), without_id("71 kg", **ORDER))
    assert (len(taking.committed), taking.revised) == (1, 0)
    taking = await house.take(without_id("70 kg", **ORDER), without_id("72 kg", **ORDER))
    assert (taking.unchanged, taking.revised) == (1, 0)


async def test_another_result_with_the_identifier_of_one_is_no_version(house: House) -> None:
    await house.take(without_id("70 kg", **ORDER))
    assert (await house.take(without_id("180 cm", "height", **ORDER))).revised == 0


async def test_a_record_without_any_name_is_known_by_its_bytes(house: House) -> None:
    """A changed one is new; two alike in one file are two."""
    taking = await house.take(without_id("70 kg"), without_id("70 kg"))
    assert [operation.n for operation, _ in taking.committed] == [2]
    (first,) = batches(taking)
    assert {entry.fhir_id for entry in house.vault.manifest(first).entries} == {None}
    taking = await house.take(without_id("70 kg"), without_id("71 kg"))
    assert (taking.unchanged, taking.revised, [one.n for one, _ in taking.committed]) == (1, 0, [1])


async def test_an_older_version_does_not_take_the_place_of_a_newer_one(house: House) -> None:
    """Files come in any order; what is left out is said."""
    (first,) = batches(await house.take(weight("71 kg", **of_day(20))))
    taking = await house.take(weight("70 kg", **of_day(3)))
    assert (taking.committed, house.versions(first)) == ([], {0: None})
    assert "an older version of a record that the chart has" in house.left_out


async def test_all_versions_in_one_file_are_taken_in_their_order(house: House) -> None:
    """A history lists the newest first."""
    taking = await house.take(*(weight(f"{60 + day} kg", **of_day(day)) for day in (9, 3, 6)))
    newest = list(batches(taking))[-1]
    assert (len(taking.committed), taking.revised) == (3, 2)
    assert b"69 kg" in house.vault.open_record(RecordRef(newest, 0))


async def test_what_has_become_more_sensitive_is_not_the_same(house: House) -> None:
    """Here the whole bundle is marked."""
    (first,) = batches(await house.take(weight("70 kg")))
    mark = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}
    (second,) = batches(await house.take(weight("70 kg"), bundle={"meta": {"security": [mark]}}))
    found = house.versions(second)[0]
    assert found is not None and found.earlier == RecordRef(first, 0)
    assert house.chain.log()[-1].labels == (), "no label was lost"


async def test_a_lost_label_stands_in_the_patients_log(house: House) -> None:
    mark = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}
    (first,) = batches(await house.take(weight("70 kg", meta={"security": [mark]})))
    await house.take(weight("71 kg"))
    (leaf,) = house.vault.manifest(first).leaves()
    assert house.chain.log()[-1].labels == leaf.labels != ()


async def test_under_rules_1_a_changed_record_stands_beside_the_earlier_one(tmp_path: Path) -> None:
    """As before; an unchanged one costs nothing there either. Under rules 2 both copies get the next version."""
    house = House(tmp_path, rules=1)
    (first,) = batches(await house.take(weight("70 kg"), weight("180 cm", "height")))
    taking = await house.take(weight("71 kg"), weight("180 cm", "height"))
    (second,) = batches(taking)
    assert (taking.unchanged, taking.revised, taking.beside) == (1, 0, 1)
    assert house.vault.manifest(second).revisions == {}
    standing = reingest.ChartComparison(house.vault, PID, IngestContext(CUSTODIAN), knows_versions=True)
    charts = Charts(tmp_path)
    (tmp_path / "next.json").write_text(json.dumps(weight("72 kg")))
    charts.read([tmp_path / "next.json"])
    (part,) = charts.parts("anna")
    (portion,) = standing.portions(reingest.replace(part, judged=IngestContext(CUSTODIAN).judges.label(part.items)))
    assert portion.taken == [(0, RecordRef(first, 0)), (0, RecordRef(second, 0))]


@pytest.mark.parametrize(("then", "versions"), [("71 kg", [2]), ("72 kg", [2, 3])])
async def test_after_an_interruption_what_was_kept_is_committed(
    house: House, monkeypatch: pytest.MonkeyPatch, then: str, versions: list[int]
) -> None:
    """Between vault and ledger; also where another file comes next."""
    await house.take(weight("70 kg"))
    with monkeypatch.context() as patched:
        patched.setattr(house.chain, "run", lambda *_: (_ for _ in ()).throw(ValueError("the power is cut")))
        with pytest.RaisesGroup(Rejected, flatten_subgroups=True):
            await house.take(weight("71 kg"))
    taking = await house.take(weight(then), weight("36.6", "fever"))
    kept = [version for batch_id in batches(taking) for version in house.versions(batch_id).values()]
    assert sorted(version.number for version in kept if version is not None) == versions


async def test_the_same_file_again_is_refused_as_before(house: House) -> None:
    await house.take(weight("70 kg"))
    with pytest.RaisesGroup(pytest.RaisesExc(Refused, match="E_DUP"), flatten_subgroups=True):
        await house.take_again(house.folder / "1.json")


async def test_a_record_can_go_back_to_what_it_was(house: House) -> None:
    runs = [await house.take(weight(value)) for value in ("6.9", "4.1", "6.9", "6.9", "4.1")]
    assert [(one.revised, one.unchanged) for one in runs] == [(0, 0), (1, 0), (1, 0), (0, 1), (1, 0)]
    (latest,) = last_versions(house.vault.chart(PID))
    assert json.loads(house.vault.open_entry(*latest))["valueString"] == "4.1"


async def test_an_older_export_that_is_repeated_is_reported_as_older(house: House) -> None:
    runs = [await house.take(weight(f"{day}", **of_day(day))) for day in (1, 2, 1)]
    assert (runs[2].committed, house.left_out) == ([], [reingest.OLDER_VERSION])


async def test_repeating_an_undated_file_does_not_undo_a_dated_correction(house: House) -> None:
    """A vault dates every update that comes through a gateway."""
    runs = [await house.take(one) for one in (weight("6.9"), weight("4.1", **of_day(2)), weight("6.9"))]
    assert (runs[2].committed, house.left_out) == ([], [reingest.OLDER_VERSION])
    assert (await house.take(weight("5.0"))).revised == 1


async def test_repeating_an_ingest_does_not_bring_an_erased_record_back(house: House) -> None:
    """The second file has the erased record too, although its batch does not."""
    (first,) = batches(await house.take(weight("70 kg")))
    await house.take(weight("70 kg"), weight("36.6", "fever"))
    erase(house, first)
    again = await house.take_again(house.folder / "2.json")
    assert (again.committed, house.left_out) == ([], [reingest.ERASED_BEFORE])


async def test_an_erased_document_is_recognised(house: House) -> None:
    first, _ = await house.file(b"first"), await house.file(b"second")
    erase(house, first)
    files = [ExtractedResource(0, text, {}) for text in (b"first", b"second", b"third")]
    assert [was_erased(house.vault, one, IngestContext(CUSTODIAN), WHO) for one in files] == [True, False, False]


def erase(house: House, batch_id: bytes) -> None:
    manifest = house.vault.manifest(batch_id)
    house.vault.erase_entries(manifest, [0], seal_manifest(manifest.without([0]), CUSTODIAN, WHO))


async def test_many_new_versions_go_in_several_transactions(house: House, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reingest, "REVISIONS_IN_BATCH", 2)
    await house.take(*(weight("old", f"{number}") for number in range(5)))
    taking = await house.take(*(weight("new", f"{number}") for number in range(5)))
    assert ([operation.n for operation, _ in taking.committed], taking.revised) == ([2, 2, 1], 5)


async def test_a_reference_to_a_type_that_fhir_lacks_is_no_version(house: House) -> None:
    """Names of authors stand beside those by which a manifest tells versions apart."""
    (batch,) = batches(await house.take(weight("70 kg", performer=[{"reference": "Revises/7"}])))
    assert house.vault.manifest(batch).revisions == {}


async def test_an_index_lists_the_last_versions(house: House) -> None:
    """Earlier ones open for hardly anybody; who may read them asks for all."""
    (first,) = batches(await house.take(weight("70 kg"), weight("180 cm", "height")))
    (second,) = batches(await house.take(weight("71 kg")))
    chart = [replace(manifest, entries=tuple(map(released, manifest.entries))) for manifest in house.vault.chart(PID)]
    listed = sorted(map(str, ChartIndex.of(chart).refs))
    assert listed == sorted([f"{first.hex()}/1", f"{second.hex()}/0"])
    assert len(ChartIndex.of(chart, with_earlier=True).refs) == 3
    lineage = Lineage(chart)
    old, new = RecordRef(first, 0), RecordRef(second, 0)
    assert lineage.all_of(old) == lineage.all_of(new) == [old, new]
    assert (lineage.number(new), lineage.first(new), lineage.later(new)) == (2, old, None)


def released(entry: ManifestEntry) -> ManifestEntry:
    """As if validators had shares of its key."""
    return replace(entry, capsule=sha256(b"capsule"))


async def test_a_consent_to_a_record_reaches_its_new_version(house: House) -> None:
    """So its custodian has nobody warned."""
    (first,) = batches(await house.take(weight("70 kg")))
    terms = house.chain.consent(records=(record_handle(first, 0),))
    await house.take(weight("71 kg"))
    assert consents_missing_copies([Consent(terms, Height(1))], list(house.vault.chart(PID)), 0) == []


HIV = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}
RESTRICTED = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}
EMPLOYEE = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "EMP"}


@pytest.mark.parametrize(
    ("marks", "labels"),
    [
        ([HIV], ("HIV", "r")),
        ([RESTRICTED, HIV], ("HIV", "r")),
        ([EMPLOYEE, HIV], ("HIV", "R")),
        ([RESTRICTED], ("R",)),
    ],
)
async def test_labels_say_whether_they_are_all_the_reasons(house: House, marks: Any, labels: tuple[str, ...]) -> None:
    """A source that restricts a record and names why has said one thing."""
    (batch_id,) = batches(await house.take(weight("70 kg", meta={"security": marks})))
    (entry,) = house.vault.manifest(batch_id).entries
    assert entry.labels == labels


async def test_the_patient_reads_who_has_changed_what(house: House) -> None:
    await house.take(weight("70 kg", meta={"security": [HIV]}))
    await house.take(weight("71 kg"))
    said = words.log_line(house.chain.log()[-1], house.chain.founding.genesis.cards)
    assert (said["who"], said["answer"], said["records"]) == ("Berg", "CHANGED", 1)
    assert said["because"] == "records have new versions; they lose 2 kinds of sensitive labels"


async def test_an_erased_record_does_not_come_back_with_the_same_file(house: House) -> None:
    """Also where only a part of that file was taken in."""
    await house.take(weight("70 kg"), weight("180 cm", "height"))
    (second,) = batches(await house.take(weight("71 kg"), weight("180 cm", "height")))
    manifest = house.vault.manifest(second)
    house.vault.store.replace(second, seal_manifest(manifest.without([0]), CUSTODIAN, WHO))
    with pytest.RaisesGroup(pytest.RaisesExc(Rejected, match="1 of its records was erased"), flatten_subgroups=True):
        await house.take_again(house.folder / "2.json")


async def test_labels_do_not_depend_on_how_a_chart_is_cut(house: House, monkeypatch: pytest.MonkeyPatch) -> None:
    """Of a chart that is too large for one batch, a drug comes before the condition that it is for."""
    monkeypatch.setattr(limits, "FHIR_ENTRIES_MAX", 1)
    subject = {"subject": {"reference": "Patient/anna"}}
    reason = {"reasonReference": [{"reference": "Condition/c"}]}
    code = {"coding": [{"system": "http://hl7.org/fhir/sid/icd-10-cm", "code": "F32.1"}]}
    drug = {"resourceType": "MedicationRequest", "id": "d", **subject, **reason}
    condition = {"resourceType": "Condition", "id": "c", **subject, "code": code}
    taking = await house.take(weight("70 kg"), drug, condition)
    labels = [house.vault.manifest(one).entries[0].labels for one in batches(taking)]
    assert labels[0] == ("N",) and labels[1] == labels[2] != ("N",)
    assert (taking.restricted, taking.unjudged) == (2, 0)


async def test_a_document_with_the_id_of_another_is_its_new_version(house: House) -> None:
    """Whatever they are made of; a scan does not say when it was changed."""
    first, second = [await house.file(text) for text in (b"%PDF-1.7 first", b"%PDF-1.7 second")]
    assert house.versions(second) == {0: Version(RecordRef(first, 0), 2, RecordRef(first, 0))}


async def test_a_document_can_go_back_to_what_it_was(house: House) -> None:
    """The first text again is a third version; the batch of the first one stays as it is."""
    first, _, third = [await house.file(text) for text in (b"first", b"second", b"first")]
    found = house.versions(third)[0]
    assert found is not None and (found.number, found.first) == (3, RecordRef(first, 0))


@pytest.mark.parametrize("comes_again", [True, False])
async def test_after_an_interruption_a_document_that_was_kept_is_committed_first(
    house: House, comes_again: bool
) -> None:
    """Both where the same one comes again, and where the next one is its new version."""
    await house.file(b"first")
    await house.file(b"second")
    kept = house.prepared_file(b"first")[0]
    batch_id = kept.operation.batch_id
    house.vault.put_batch(batch_id, kept.sealed_manifest, kept.objects)
    if comes_again:
        with pytest.RaisesGroup(pytest.RaisesExc(Refused, match="E_DUP"), flatten_subgroups=True):
            await house.file(b"first")
    else:
        await house.file(b"third")
    found = house.versions(batch_id)[0]
    assert found is not None and found.number == 3


async def test_of_two_who_take_in_a_new_version_at_once_one_is_told(house: House) -> None:
    """What can never be committed to does not stay in the vault, or no later command would get past it."""
    await house.take(weight("70 kg"))
    (second,) = batches(await house.take(weight("71 kg")))
    kept = house.vault.sealed_manifest(second)
    house.vault.store.delete(second)  # as the other command saw it
    with pytest.RaisesGroup(pytest.RaisesExc(Unavailable, match="run this command again"), flatten_subgroups=True):
        await house.take(weight("72 kg"))
    house.vault.store.put(second, kept)
    (third,) = batches(await house.take_again(house.folder / "3.json"))
    found = house.versions(third)[0]
    assert found is not None and (found.number, found.earlier) == (3, RecordRef(second, 0))
