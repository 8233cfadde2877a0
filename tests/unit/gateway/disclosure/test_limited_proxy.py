"""Neither a limited proxy nor a reader whom they permit learns of sensitive records, at a gateway or a vault."""

from pathlib import Path

import pytest

from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.health.consent.proxy_limits import ProxyLimit
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.reader import ask_for, read_records
from p2pledger.records.vault_service import VaultSource
from p2pledger.records.wire.custodian_wire import DescribeChart, ListCards, ListSlips
from p2pledger.records.wire.details_wire import ListDetails
from p2pledger.records.wire.effects_wire import DescribeEffects
from p2pledger.records.wire.wire import Done
from p2pledger.wallet.consents import RepresentedPatient, Scope, decision_of, grant_consent
from tests.support.client.chain import Chain
from tests.support.client.readers import PHYSICIAN, Ward
from tests.support.custodian.stage import StagedCustodian
from tests.support.health.world import DAY_MS, DOCTOR, FOREVER_MS, PATIENT, PID
from tests.support.ledger.ledger import hash32, id16
from tests.unit.gateway.place import HOUR_MS, ids, observation, place_in
from tests.unit.gateway.sources.test_overlay import HIV, shown
from tests.unit.gateway.vaults import finding, vault_place

pytestmark = pytest.mark.slow
SEARCH, SENSITIVE = "Observation?patient=ann", "Observation/virus"
DEED = hash32("deed")
ATTORNEY = ProxyGrant(PID, PHYSICIAN.did, "attorney", ("consent", "read"), 0, FOREVER_MS, DEED)


async def test_a_limit_closes_what_the_proxy_had_opened_on_the_upstream_server(tmp_path: Path) -> None:
    async with place_in(tmp_path, rules=4, node_rules=4) as place:
        ann = place.patient("ann", observation("pulse"), observation("virus", **HIV))
        father, now_ms = place.enrol("father"), place.chain.now_ms
        place.submit(ann, ProxyGrant(ann.did, father.did, "attorney", ("consent", "read"), 0, FOREVER_MS, DEED))
        terms, card = grant_consent(
            RepresentedPatient(ann.did, ann.organisation),
            ann.organisation,
            (),
            ["TREAT"],
            now_ms - 1000,
            now_ms + HOUR_MS,
            kind="organisation",
            scope=Scope(),
            capacity="proxy",
        )
        place.submit(father, terms)
        await place.running.directory.custodian.keep_card(card)
        assert sorted(ids(await place.get(SEARCH))) == ["pulse", "virus"]

        place.submit(ann, ProxyLimit(ann.did, father.did, "withheld"))
        with_it = [await place.get(path) for path in (SEARCH, SENSITIVE)]
        del place.behind.records["Observation", "virus"]
        without = [await place.get(path) for path in (SEARCH, SENSITIVE)]
        assert (ids(with_it[0]), with_it[1].status_code) == (["pulse"], 404)
        assert [*map(shown, with_it)] == [*map(shown, without)]


async def test_a_limit_ends_an_open_access_at_a_vault_gateway(tmp_path: Path) -> None:
    """The proxy is on the staff list here, which is the only way for a proxy to sign in at a gateway."""
    async with vault_place(tmp_path, rules=4, sample=False) as place:
        chain, as_proxy = place.hospital.ward.chain, {"Purpose-Of-Use": "PWATRNY"}
        await place.take(finding("pulse"), finding("virus", **HIV))
        assert (await place.ask("GET", SEARCH, **as_proxy)).status_code == 403
        did = (await place.custodian.enrolled("dr-weber")).did
        assert chain.submit(PATIENT, ProxyGrant(PID, did, "attorney", ("read",), 0, FOREVER_MS, DEED)) == Code.OK
        chain.tick()
        assert sorted(ids(await place.ask("GET", SEARCH, **as_proxy))) == ["pulse", "virus"]

        assert chain.submit(PATIENT, ProxyLimit(PID, did, "withheld")) == Code.OK
        chain.tick()
        found = await place.ask("GET", SEARCH, **as_proxy)
        assert (ids(found), found.json()["total"]) == (["pulse"], 1)
        hidden, missing = [await place.ask("GET", path, **as_proxy) for path in (SENSITIVE, "Observation/none")]
        assert (hidden.status_code, hidden.text) == (404, missing.text)


async def test_a_vault_gives_a_limited_proxy_normal_records_and_nothing_about_the_others(tmp_path: Path) -> None:
    ward = Ward(tmp_path, Chain(4), person="Eboni_Brekke")
    chain, entries = ward.chain, ward.chart.entries
    normal, sensitive = (
        ward.chart.at([next(at for at, one in enumerate(entries) if bool(one.labels) == has_labels)])
        for has_labels in (False, True)
    )
    assert chain.submit(PATIENT, ATTORNEY) == Code.OK
    chain.tick()
    async with StagedCustodian(ward, tmp_path).open() as service, ward.reader(ward.holders()) as ledger:
        source = VaultSource(service.address, DOCTOR, chain.chain, service.links)

        async def ask(index):
            operation, ticket = ask_for(PHYSICIAN, chain.chain, index, "PWATRNY", chain.now_ms + DAY_MS)
            return decision_of((await ledger.submit(operation)).executed).decision, ticket

        code, earlier = await ask(sensitive)
        assert code == Code.OK
        assert chain.submit(PATIENT, ProxyLimit(PID, PHYSICIAN.did, "withheld")) == Code.OK
        chain.tick()
        with pytest.raises(Rejected, match="E_LABEL"):
            await read_records(ledger, source, earlier)
        assert (await ask(sensitive))[0] == Code.E_LABEL
        _, ticket = await ask(normal)
        assert [one.ref for one in (await read_records(ledger, source, ticket)).records] == [*normal.refs]

    async with StagedCustodian(ward, tmp_path).open(DOCTOR) as service:
        for pid in (PID, id16("nobody")):  # Consents and log details are refused, as they are for a stranger's id.
            for request in (
                DescribeChart(pid),
                ListCards(pid),
                ListSlips(pid),
                ListDetails(pid, 0),
                DescribeEffects(pid, ()),
            ):
                with pytest.raises(Rejected, match="and its patients about themselves"):
                    await service.links.ask(service.address, request, Done)
