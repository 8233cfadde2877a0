"""A document's files are erased with it, unless another record has them too (docs/reference/erasure.md)."""

from collections.abc import Collection
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from p2pledger.custodian.erasure.decision import ErasureDecider, Remainder
from p2pledger.custodian.erasure.steps import EraseLetter, parts_of
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.records.attached_files import records_of_files
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.vault import Vault
from p2pledger.records.wholes import Whole
from tests.support.health.world import PID
from tests.unit.gateway.disclosure.test_care import admit
from tests.unit.gateway.labels.test_belonging import record
from tests.unit.gateway.labels.test_merged_labels import PIDS, under
from tests.unit.gateway.labels.test_stay_copies import erase
from tests.unit.gateway.vaults import vault_place
from tests.unit.records.test_attached_files import BERG, TAL, file, letter
from tests.unit.records.test_consent_reach import Chart

A, B = "DocumentReference/a", "DocumentReference/b"


@pytest.mark.slow
async def test_a_file_goes_with_its_last_letter(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(letter("first", "Binary/draft"), file("draft"))
        await place.take(letter("first", "Binary/own", "Binary/shared"), file("own"), file("shared"))
        await place.take(letter("second", "Binary/shared"), letter("third", "Binary/other"), file("other"))

        def files() -> set[str | None]:
            entries = (x for one in place.hospital.ward.vault.chart(PID) for x in one.entries)
            return {one.resource_id for one in entries if one.resource_type == "Binary"}

        await erase(place, tmp_path, "first", remaining=1)
        assert files() == {"shared", "other"}
        await erase(place, tmp_path, "second")
        assert files() == {"other"}


@pytest.mark.slow
async def test_a_file_stays_for_a_letter_in_a_merged_chart(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(letter("first", "Binary/scan"), file("scan"))
        copy = letter("copy", "Binary/scan") | {"subject": {"reference": "Patient/twin"}}
        await admit(place, tmp_path, "twin", [copy, *(under("twin", f"Flag/{name}") for name in "abc")])
        await place.hospital.dispatcher.patients.decide(*PIDS.values(), is_merged=True)
        await erase(place, tmp_path, "first", remaining=1)


@pytest.mark.slow
async def test_a_file_in_a_merged_chart_is_reported_and_not_erased(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(letter("first", "Binary/scan"))
        copy = letter("copy", "Binary/scan") | {"subject": {"reference": "Patient/twin"}}
        await admit(place, tmp_path, "twin", [copy, file("scan"), *(under("twin", f"Flag/{name}") for name in "abc")])
        await place.hospital.dispatcher.patients.decide(*PIDS.values(), is_merged=True)
        vault, twin = place.hospital.ward.vault, PIDS["twin"]
        scan = [*records_of_files(vault.chart(twin))["scan"]]
        first = [one.ref(x.index) for one in vault.chart(PID) for x in one.entries if x.resource_id == "first"]
        decider = ErasureDecider(
            vault,
            Mock(),
            Mock(),
            lambda _: (),
            lambda _: Whole(),
            lambda _: [twin],
            lambda _: False,
            lambda _: (),
            Mock(),
        )
        assert decider.remainders(EraseLetter.of(PID, first), ()) == [Remainder(twin, True, scan)]
        await erase(place, tmp_path, "first", remaining=1)
        assert records_of_files(vault.chart(twin))["scan"] == scan
        await place.hospital.ledger.submit(EraseLetter.of(twin, scan).request("custodian"))


def refs(chart: Chart, *names: str) -> list[RecordRef]:
    return [one.ref for name in names for one in chart.found(name)]


def decide(chart: Chart, requested: list[RecordRef], kept: Collection[RecordRef] = ()) -> set[RecordRef]:
    """Accept a request, and return what is erased beyond it."""
    plans = Mock(of=lambda _: plans.keep.call_args.args[1] if plans.keep.called else ())
    decider = ErasureDecider(
        chart.vault, plans, Mock(), lambda _: (), lambda _: Whole(), lambda _: (), lambda _: False, lambda _: (), Mock()
    )
    decider.accept(EraseLetter.of(chart.manifests[0].pid, requested), kept, "legal-hold" if kept else None)
    return {ref for one in plans.of(b"") for ref in one.refs}


def test_only_a_letters_own_file_is_erased_with_it() -> None:
    chart = Chart([letter("a", "Binary/1"), letter("b", f"{TAL}/Binary/2"), file("1"), file("2")], source=BERG)
    assert decide(chart, refs(chart, A, B)) == {*refs(chart, "Binary/1")}


def remaining(chart: Chart, requested: list[RecordRef]) -> list[RecordRef]:
    decider = ErasureDecider(
        chart.vault,
        Mock(),
        Mock(),
        lambda _: (),
        lambda _: Whole(),
        lambda _: (),
        lambda _: False,
        lambda _: (),
        Mock(),
    )
    return decider.remaining_copies(EraseLetter.of(chart.manifests[0].pid, requested))


def test_files_that_are_kept_or_needed_are_reported_apart_from_the_others() -> None:
    note = record("Composition/note", text={"div": "<div>Binary/1 Binary/2 Binary/3</div>"})
    chart = Chart([note, letter("b", "Binary/1"), *map(file, "123")])
    decider = ErasureDecider(
        chart.vault,
        Mock(),
        Mock(),
        lambda _: (),
        lambda _: Whole(),
        lambda _: (),
        lambda _: False,
        lambda _: (),
        Mock(),
    )
    asked = EraseLetter.of(chart.manifests[0].pid, refs(chart, "Composition/note", "Binary/2"))
    assert decider.remainders(asked, kept=refs(chart, "Binary/2")) == [
        Remainder(asked.pid, True, refs(chart, "Binary/1", "Binary/2")),
        Remainder(asked.pid, False, refs(chart, "Binary/3")),
    ]


def test_a_file_whose_erasure_is_already_decided_is_not_said_to_remain() -> None:
    chart = Chart([letter("a", "Binary/1"), file("1")])
    earlier = Mock()
    earlier.decided.terms.parts = parts_of(refs(chart, "Binary/1"), lambda _: 0)
    decider = ErasureDecider(
        chart.vault,
        Mock(),
        Mock(),
        lambda _: [earlier],
        lambda _: Whole(),
        lambda _: (),
        lambda _: False,
        lambda _: (),
        Mock(),
    )
    asked = EraseLetter.of(chart.manifests[0].pid, refs(chart, A))
    assert not decider.remaining_copies(asked) and not decider.remainders(asked, ())


def test_copies_in_more_batches_than_a_decision_takes_get_several_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    chart = Chart(*([record("Flag/daily"), record(f"Flag/{day}")] for day in range(4)))
    monkeypatch.setattr(limits, "ERASED_BATCHES_MAX", 2)
    decider = ErasureDecider(
        chart.vault,
        Mock(),
        Mock(),
        lambda _: (),
        lambda _: Whole(),
        lambda _: (),
        lambda _: False,
        lambda _: (),
        Mock(),
    )
    asked = EraseLetter.of(chart.manifests[0].pid, refs(chart, "Flag/daily")[:1])
    assert [len(one.refs) for one in decider.remainders(asked, ())] == [2, 1]


def test_a_file_that_is_named_at_the_end_of_a_sentence_stays_and_is_reported() -> None:
    note = record("Composition/note", text={"div": "<div>See Binary/1.</div>"})
    chart = Chart([note, letter("a", "Binary/1"), file("1")])
    assert not decide(chart, refs(chart, A))
    assert remaining(chart, refs(chart, "Composition/note")) == refs(chart, "Binary/1")


def test_a_consents_file_is_erased_with_it_unless_a_letter_has_it_too() -> None:
    form = record("Consent/form", sourceAttachment={"url": "Binary/1"})
    chart = Chart([form, file("1")])
    assert decide(chart, refs(chart, "Consent/form")) == {*refs(chart, "Binary/1")}
    assert not remaining(chart, refs(chart, "Consent/form"))
    chart = Chart([form, file("1"), letter("a", "Binary/1")])
    assert not decide(chart, refs(chart, "Consent/form"))
    assert remaining(chart, refs(chart, "Consent/form")) == refs(chart, "Binary/1")


@pytest.mark.parametrize(
    ("name", "link"),
    [
        ("Communication/message", {"payload": [{"contentReference": {"reference": "Binary/1"}}]}),
        ("Composition/note", {"text": {"div": '<div><img src="Binary/1"/></div>'}}),
        ("Observation/wound", {"extension": [{"url": "urn:photo", "valueAttachment": {"url": "Binary/1"}}]}),
    ],
)
def test_a_file_that_an_erased_record_only_mentions_is_reported(name: str, link: dict[str, Any]) -> None:
    chart = Chart([record(name, **link), file("1"), file("2")])
    assert not decide(chart, refs(chart, name))
    assert remaining(chart, refs(chart, name)) == refs(chart, "Binary/1")


@pytest.mark.parametrize(
    ("other", "stays"),
    [
        (record("Consent/form", sourceAttachment={"url": "Binary/1"}), True),
        (record("Communication/message", payload=[{"contentReference": {"reference": "Binary/1"}}]), True),
        (record("Composition/note", text={"div": '<div><img src="Binary/1"/></div>'}), True),
        (record("Provenance/filing", target=[{"reference": "Binary/1"}, {"reference": A}]), False),
    ],
)
def test_a_file_stays_for_any_record_that_needs_it(other: dict[str, Any], stays: bool) -> None:
    chart = Chart([letter("a", "Binary/1"), file("1"), other])
    assert decide(chart, refs(chart, A)) == (set() if stays else {*refs(chart, "Binary/1")})


@pytest.mark.parametrize("name", ["scan_1", "scan:1", "überweisung"])
def test_a_file_stays_although_its_id_is_not_valid_fhir(name: str) -> None:
    address = f"Binary/{name}"
    message = record("Communication/message", payload=[{"contentReference": {"reference": address}}])
    for other in (message, letter("b", address)):
        chart = Chart([letter("a", address), file(name), other])
        assert not decide(chart, refs(chart, A))
    assert not decide(chart, refs(chart, A, B), kept=refs(chart, B))
    assert decide(chart, refs(chart, A, B)) == {*refs(chart, address)}


@pytest.mark.parametrize("damaged", ["a", "b"])
def test_no_file_is_erased_by_a_guess_about_a_damaged_letter(damaged: str, monkeypatch: pytest.MonkeyPatch) -> None:
    chart = Chart([letter("a", "Binary/1"), file("1"), file("2")], [letter("b", "Binary/1")])
    damage(damaged, monkeypatch)
    assert not decide(chart, refs(chart, A))


def test_a_file_stays_for_a_damaged_consent(monkeypatch: pytest.MonkeyPatch) -> None:
    chart = Chart([letter("a", "Binary/1"), file("1"), record("Consent/form", sourceAttachment={"url": "Binary/1"})])
    damage("form", monkeypatch)
    assert not decide(chart, refs(chart, A))


def test_the_possible_files_of_a_damaged_letter_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    chart = Chart([letter("a", "Binary/1", "Binary/2"), file("1")], [letter("b", "Binary/3"), file("2"), file("3")])
    damage("a", monkeypatch)
    assert {*remaining(chart, refs(chart, A))} == {*refs(chart, "Binary/1", "Binary/2")}


def damage(damaged: str, monkeypatch: pytest.MonkeyPatch) -> None:
    read = Vault.open_entry

    def open_entry(vault: Vault, manifest: Manifest, entry: ManifestEntry) -> bytes:
        if entry.resource_id == damaged:
            raise Rejected(Code.E_COMMIT_MISMATCH, "damaged")
        return read(vault, manifest, entry)

    monkeypatch.setattr(Vault, "open_entry", open_entry)


def test_a_decision_must_keep_the_file_of_a_remaining_letter() -> None:
    chart = Chart([letter("a", "Binary/1"), letter("b", "Binary/1"), file("1")])
    a, b, scan = refs(chart, A, B, "Binary/1")
    for requested, kept in (([a, scan], []), ([a, b, scan], [b])):
        with pytest.raises(InvalidInput, match=f"Binary 1 .{scan}"):
            decide(chart, requested, kept)
        assert not decide(chart, requested, [*kept, scan])
    assert not decide(chart, [scan]) and not decide(chart, [a, b, scan])


def test_a_second_copy_of_a_letter_and_its_file_can_be_erased() -> None:
    chart = Chart(*([letter("a", "Binary/1"), file("1"), record(f"Flag/{name}")] for name in "xy"))
    assert not decide(chart, refs(chart, A, "Binary/1")[::2])
