"""A second search by code opens fewer records, and still finds what the first would have."""

from pathlib import Path
from typing import Any

import pytest

from p2pledger.gateway.sources import vault_sketches
from tests.unit.gateway.place import ids
from tests.unit.gateway.vaults import finding, vault_place

pytestmark = pytest.mark.slow


def coded(name: str, code: str) -> dict[str, Any]:
    return finding(name, code={"coding": [{"system": "urn:s", "code": code}]})


async def test_sketches_only_spare_records_that_cannot_match(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bits: dict[object, int] = {}  # Without collisions, so that the counts are exact.
    monkeypatch.setattr(vault_sketches, "hash", lambda one: bits.setdefault(one, len(bits)), raising=False)
    async with vault_place(tmp_path, sample=False) as place:
        await place.take(coded("a", "1"), coded("b", "2"), coded("c", "3,4"))
        sessions, counts = place.writing.records.sessions, list[int]()
        really_open = sessions.open
        monkeypatch.setattr(sessions, "open", lambda who, some: counts.append(len(some)) or really_open(who, some))

        async def search(query: str) -> tuple[str, int]:
            return "".join(sorted(ids(await place.ask("GET", f"Observation?patient=ann&{query}")))), counts[-1]

        assert await search("code=1") == ("a", 3)
        assert await search("code=urn:s|2") == ("b", 1)
        assert await search("code=1,3\\,4") == ("ac", 2)
        assert await search("code=1,urn:s|") == ("abc", 3)
        assert await search("code:not=1") == ("bc", 3)
        assert await search("code=5") == ("", 1), "the validators judge even an empty answer"
        version = {"If-Match": (await place.ask("GET", "Observation/b")).headers["etag"]}
        assert (await place.ask("PUT", "Observation/b", coded("b", "5"), **version)).status_code == 200
        assert (await search("code=5"))[0] == "b"
