"""FHIR files become charts: each patient's records, what they name, and a count of everything else."""

import gzip
import json
from pathlib import Path
from typing import Any

import pytest

from p2pledger.custodian.ingest.split_by_patient import Charts
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import ConfigError, InvalidInput, Rejected
from tests.support.health.samples import bundle, ndjson


def record(name: str, about: str | None = "mother", kind: str = "Observation", **more: Any) -> dict[str, Any]:
    subject = {} if about is None else {"subject": {"reference": f"Patient/{about}"}}
    return {"resourceType": kind, "id": name, **subject, **more}


def patient(name: str) -> dict[str, Any]:
    return {"resourceType": "Patient", "id": name}


def searched(*resources: dict[str, Any], **more: Any) -> str:
    entries = [{"resource": one, "search": {"mode": "match"}} for one in resources]
    return json.dumps({"resourceType": "Bundle", "type": "searchset", "entry": entries, **more})


def read(folder: Path, *texts: str) -> Charts:
    """Charts of files with these texts, in a folder."""
    for number, text in enumerate(texts):
        (folder / f"{number}.json").write_text(text)
    charts = Charts(folder)
    charts.read([folder])
    return charts


def names(charts: Charts, about: str) -> list[str]:
    return [item.resource["id"] for part in charts.parts(about) for item in part.items]


def left_out(charts: Charts) -> dict[str, str]:
    return {why: str(reason) for why, reason in charts.left_out.items()}


def test_a_mother_and_her_newborn_have_a_chart_each(tmp_path: Path) -> None:
    """With the medicine that its records name, and the maker that the medicine names."""
    drug = {"medicationReference": {"reference": "https://clinic.example/fhir/Medication/drug/_history/2"}}
    maker = {"manufacturer": {"reference": "Organization?identifier=urn:x|7"}}
    charts = read(
        tmp_path,
        searched(patient("mother"), patient("child"), record("weight", "child"), record("order", **drug)),
        "\n".join(
            json.dumps(one)
            for one in (
                record("drug", None, "Medication", **maker),
                record("maker", None, "Organization", identifier=[{"system": "urn:x", "value": "7"}]),
                record("nobody", None, "Location"),
            )
        ),
    )
    assert charts.described == ["child", "mother"]
    assert names(charts, "mother") == ["mother", "order", "drug", "maker"]
    assert names(charts, "child") == ["child", "weight"]
    charts.leave_unnamed()
    assert left_out(charts) == {"Location that no record of these patients names": "1 (1.json, line 3)"}


def test_what_is_left_out_is_counted_with_its_places(tmp_path: Path) -> None:
    outcome = {"resourceType": "OperationOutcome"}
    charts = read(tmp_path, searched(*[outcome] * 5, record("one")))
    (tmp_path / "notes.txt").write_text("call the lab")
    (tmp_path / "log.json").write_text('{"eventId": "kickoff"}')
    assert left_out(charts) == {
        "OperationOutcome, a remark of the server": (
            "5 (0.json, line 1, entry 0; 0.json, line 1, entry 1; 0.json, line 1, entry 2; and 2 more)"
        )
    }
    charts.leave("mother", "about somebody else")
    assert left_out(charts)["about somebody else"] == "1 (0.json, line 1, entry 5)"
    charts = Charts(tmp_path)
    charts.read([tmp_path])
    assert left_out(charts)["a file without FHIR resources"] == f"2 ({tmp_path / 'log.json'}; {tmp_path / 'notes.txt'})"


def test_what_belongs_to_a_record_or_a_patient_comes_along(tmp_path: Path) -> None:
    """A provenance with its target and whom it names, a scan with its patient; not those of others."""
    signer = {"agent": [{"who": {"reference": "Practitioner/signer"}}]}
    charts = read(
        tmp_path,
        "\n".join(
            json.dumps(one)
            for one in (
                record("weight", "child"),
                record("order"),
                record("signed", None, "Provenance", target=[{"reference": "Observation/weight"}], **signer),
                record("signer", None, "Practitioner"),
                record("scan", None, "Binary", securityContext={"reference": "Patient/child"}),
            )
        ),
    )
    assert names(charts, "child") == ["weight", "signed", "signer", "scan"]
    assert names(charts, "mother") == ["order"]


def test_a_scan_comes_along_by_an_address_with_a_signature(tmp_path: Path) -> None:
    content = [{"attachment": {"url": "https://clinic.example/fhir/Binary/scan?sig=1/2"}}]
    letter, scan = record("letter", kind="DocumentReference", content=content), record("scan", None, "Binary")
    assert names(read(tmp_path, f"{json.dumps(letter)}\n{json.dumps(scan)}"), "mother") == ["letter", "scan"]


def test_what_a_folder_merely_points_to_is_left_out_and_told(tmp_path: Path) -> None:
    """A link to a folder is not followed: it could lead in a circle. Nor is one that leads nowhere."""
    (tmp_path / "elsewhere").mkdir()
    (tmp_path / "elsewhere" / "more.json").write_text(json.dumps(record("more")))
    export = tmp_path / "export"
    export.mkdir()
    for name, target in (("2021", "elsewhere"), ("2022.json", "nowhere")):
        (export / name).symlink_to(tmp_path / target)
    charts = read(export, json.dumps(record("one")))
    assert left_out(charts) == {
        "a link or device, which is not followed": f"2 ({export / '2021'}; {export / '2022.json'})"
    }


def test_the_marks_of_a_bundle_are_around_its_records(tmp_path: Path) -> None:
    """Those of a bundle within one, too; where there are none, nothing is around them."""
    mark = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}

    def around(**more: Any) -> list[Any]:
        text = searched(json.loads(searched(record("one"), **more)))
        (part,) = read(tmp_path, text).parts("mother")
        return [((item.around.get("meta") or {}).get("security") or []) for item in part.items]

    assert around(meta={"security": [mark]}) == [[mark]]
    assert around() == around(meta={"lastUpdated": "2022-03-05T10:00:00Z"}) == [[]]


def test_a_group_is_in_nobodys_chart(tmp_path: Path) -> None:
    members = [{"entity": {"reference": f"Patient/{name}"}} for name in ("mother", "child")]
    charts = read(tmp_path, json.dumps(record("ward", None, "Group", member=members)))
    assert charts.patients == []
    assert left_out(charts) == {"a list of people, which is in nobody's chart": "1 (0.json, line 1)"}


def test_a_page_of_a_search_says_that_there_are_more(tmp_path: Path) -> None:

    def pages(total: int) -> tuple[str, str]:
        return (
            searched(record("a"), total=total, link=[{"relation": "next", "url": "page2"}]),
            searched(record("b"), total=total, link=[{"relation": "self", "url": "page2"}]),
        )

    assert list(read(tmp_path, pages(3)[0]).missing_pages()) == [
        "0.json is one page of a search, and the next page is not among these files"
    ]
    assert "2 of its 3 results are here" in " ".join(read(tmp_path, *pages(3)).missing_pages())
    assert list(read(tmp_path, *pages(2)).missing_pages()) == []


@pytest.mark.slow
def test_a_file_gives_the_batch_that_release_0_1_0_made_of_it(tmp_path: Path) -> None:
    """So what it took in is not taken in again, be the file packed or saved in another encoding meanwhile."""
    data = bundle("Fidel_Bins")
    for name, saved in (("a.json", data), ("b.json.gz", gzip.compress(data)), ("c", data.decode().encode("utf-16"))):
        (tmp_path / name).write_bytes(saved)
        charts = Charts(tmp_path)
        charts.read([tmp_path / name])
        (about,) = charts.patients
        (part,) = charts.parts(about)
        assert (part.digest, part.is_bundle, len(part.items)) == (sha256(data), True, len(json.loads(data)["entry"]))


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("one.json", json.dumps(record("a"))),
        ("lines.jsonl", json.dumps(record("a")) + "\r\n\r\n"),
        ("marked.ndjson", "\ufeff" + json.dumps(record("a"))),
        (
            "page.json",
            json.dumps({"resourceType": "Bundle", "type": "searchset", "entry": [{"resource": record("a")}]}),
        ),
    ],
)
def test_a_record_is_the_same_in_every_kind_of_file(tmp_path: Path, name: str, text: str) -> None:
    """Alone, a line, behind a byte order mark, or on a page of a search that does not describe its patient."""
    (tmp_path / name).write_text(text, encoding="utf-8", newline="")
    charts = Charts(tmp_path)
    charts.read([tmp_path])
    assert charts.patients == ["mother"] and charts.described == []
    ((item,),) = (part.items for part in charts.parts("mother"))
    assert json.loads(item.data) == record("a") and not charts.left_out


def test_a_chart_beyond_the_limits_becomes_several_batches(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FHIR_ENTRIES_MAX", 2)
    charts = read(tmp_path, *(json.dumps(record(name)) for name in "abcde"))
    parts = list(charts.parts("mother"))
    assert [[item.resource["id"] for item in part.items] for part in parts] == [["a", "b"], ["c", "d"], ["e"]]
    assert len({part.digest for part in parts}) == 3


def test_a_record_that_contains_one_about_somebody_else_is_refused(tmp_path: Path) -> None:
    inner = record("inner", "child")
    with pytest.raises(Rejected, match=r"0.json, line 1: it contains a record about somebody else"):
        read(tmp_path, json.dumps(record("outer", contained=[inner])))


def test_two_people_of_two_servers_are_not_one_chart(tmp_path: Path) -> None:
    def of(server: str) -> str:
        entry = {"fullUrl": f"https://{server}.example/fhir/Patient/mother", "resource": patient("mother")}
        return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": [entry]})

    with pytest.raises(Rejected, match=r"1.json, line 1, entry 0: this Patient has the same id as an earlier one"):
        read(tmp_path, of("one"), of("two"))


def test_a_bad_file_is_named(tmp_path: Path) -> None:
    with pytest.raises(Rejected, match=r"0.json, line 2: its resource has no resourceType"):
        read(tmp_path, json.dumps(record("a")) + '\n{"export": 1}')
    with pytest.raises(InvalidInput, match="does not exist"):
        Charts().read([tmp_path / "absent"])
    with pytest.raises(ConfigError, match="cannot create a temporary file in"):
        Charts(tmp_path / "absent")


def test_nothing_on_disk_can_be_read(tmp_path: Path) -> None:
    """The spool has no name, and is encrypted with a key that is in no file."""
    charts = Charts(tmp_path)
    (tmp_path / "patients.ndjson").write_bytes(ndjson("Patient"))
    charts.read([tmp_path])
    assert [path.name for path in tmp_path.iterdir()] == ["patients.ndjson"]
    charts._spool._file.seek(0)
    spooled = charts._spool._file.read()
    assert len(spooled) > len(ndjson("Patient"))
    assert b"Patient" not in spooled
