"""`p2pledger gateway check` before a gateway is started."""

import json
import sys

import pytest
import trio

from tests.unit.gateway.place import Place


@pytest.mark.slow
async def test_check_names_what_is_wrong(place: Place) -> None:
    """With the setting that leads there; status 1 unless all is well."""
    settings = place.folder / "gateway.toml"
    house = f'[houses.next]\nmember = "{place.homes[1].card.name}"\nbase = "{place.url}"\npeople = "urn:next"\n'
    settings.write_text(settings.read_text() + house)
    command = [sys.executable, "-m", "p2pledger", "--output", "json", "gateway", "check", str(place.folder)]
    good = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    assert (good.returncode, {row["says"] for row in json.loads(good.stdout)}) == (0, {"ok"}), good.stderr
    settings.write_text(settings.read_text().replace("/fhir", "/nothing").replace(house, house.replace("/r4", "/r5")))
    bad = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    wrong = [row["checked"] for row in json.loads(bad.stdout) if row["says"] != "ok"]
    assert (bad.returncode, wrong) == (1, ["server behind (overlay.upstream)", "another house (houses.next)"])
