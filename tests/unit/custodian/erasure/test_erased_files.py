"""A document's files are erased with it, unless another record has them too (docs/reference/erasure.md)."""

from pathlib import Path

import pytest

from p2pledger.records.attached_files import files_only_of
from tests.support.health.world import PID
from tests.unit.gateway.labels.test_stay_copies import erase
from tests.unit.gateway.vaults import vault_place
from tests.unit.records.test_attached_files import BERG, TAL, file, letter
from tests.unit.records.test_consent_reach import Chart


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


def test_only_a_letters_own_file_is_erased_with_it() -> None:
    letters = letter("a", "Binary/1"), letter("b", "Binary/1"), letter("c", f"{TAL}/Binary/2")
    chart = Chart([*letters, file("1"), file("2")], source=BERG)
    a, b, c = ([one.ref for one in chart.found(f"DocumentReference/{name}")] for name in "abc")
    assert files_only_of(chart.vault, chart.manifests, a, b) == [[one.ref for one in chart.found("Binary/1")]]
    assert not files_only_of(chart.vault, chart.manifests, c, [*a, *b])
