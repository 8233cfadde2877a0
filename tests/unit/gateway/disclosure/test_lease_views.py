"""What a lease and its close look like in the commands and exports, and that `audit details` checks the list."""

import csv
import json
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from p2pledger.cli.common import clock
from p2pledger.cli.main import exit_status
from p2pledger.client.releases import Releases
from p2pledger.custodian.access_log.details import AccessDetails
from p2pledger.health.i18n import ENGLISH
from p2pledger.primitives.errors import ProofError
from p2pledger.records.audit.sentences import Explainer
from tests.support.client.town import run, said
from tests.unit.gateway.disclosure.test_leases import SEARCH, admit_ann, closed
from tests.unit.gateway.place import place_in

pytestmark = pytest.mark.slow


async def test_a_lease_is_one_access_everywhere_and_an_edited_list_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with place_in(tmp_path, rules=3) as place:
        monkeypatch.setattr(clock, "machine_ms", lambda: place.chain.now_ms)
        admit_ann(place)
        place.consent("ann")
        for path in (SEARCH, "Goal/walk"):
            await place.get(path)
        await closed(place)
        await place.get(SEARCH)
        await place.running.details.send()
        node = f"127.0.0.1:{place.setup.nodes[0].port}={place.home.card.name}"
        options = ["--home", place.home.layout.root, "--node", node, "--pid", place.people["ann"].did.hex()]

        async def audit(*arguments: object, expect: int = 0) -> Any:
            command = partial(run, "audit", *arguments, *options, "--output", "json", expect=expect)
            return await trio.to_thread.run_sync(command)

        rows = json.loads((await audit("log")).stdout)
        assert [row["decision"] for row in rows] == ["ALLOWED", "CLOSED", "ALLOWED"]
        assert "2 records shown" in rows[0]["released"] and "may have been shown" in rows[2]["released"]

        await audit("export", tmp_path / "log.csv", "--format", "csv")
        _, opening, close, _ = csv.reader((tmp_path / "log.csv").read_text().splitlines())
        assert {"2 records: all permitted kinds that are not sensitive", "Observation/pulse; Goal/walk"} <= set(opening)
        assert "use by the custodian itself" in set(opening) - set(close)

        events = (await place.get("AuditEvent?patient=ann", "audit")).json()["entry"]
        assert sum(one["resource"]["id"].endswith("-authz") for one in events) == 2

        lines, explainer = place.log("ann"), Explainer(ENGLISH, place.home.founding.genesis.cards, 0)
        releases = Releases.of_lines((), place.home.founding.validators, lines)
        sentences = [explainer.visit(line, releases.of_line(line), None)["what"] for line in lines[:2]]
        assert sentences == ["Was shown 2 records.", "End of an earlier access: 2 records shown in all."]

        result = await audit("details")
        assert [row["proven"] for row in json.loads(result.stdout)] == [True, True, False]
        assert "1 closed lease" in result.stderr and "1 lease is not closed" in result.stderr
        honest = AccessDetails.of
        monkeypatch.setattr(AccessDetails, "of", lambda *arguments: honest(*arguments)[1:])
        assert "for line 1 of" in said(await audit("details", expect=exit_status(ProofError(""))))
