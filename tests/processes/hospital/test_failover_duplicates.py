"""A failover replica withholds what a former duplicate hides, with real nodes, vault services and a gateway."""

import json
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import trio

from bench.gateway.clients import Ask, client
from bench.gateway.hospital import made, small_server, standing
from p2pledger.client.ledger import open_ledger
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.service.database import Tables
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.gateway import RULES
from p2pledger.demo.participants import A, B, now_ms
from p2pledger.demo.service import vault_service
from p2pledger.gateway.config import FILE
from p2pledger.gateway.folder import STAFF
from p2pledger.gateway.people.staff_keys import GATEWAY, StaffKeys
from p2pledger.gateway.upstream.notices import IN_DOUBT
from p2pledger.gateway.wiring import open_custodian_client
from p2pledger.health.consent.restrictions import ChartPart, Restrict
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.records.reader import ask_for
from p2pledger.records.wire.custodian_wire import AllowedReply, ListAllowed
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.records.wire.wire import AskStandIn, FetchRecords, RecordsReply
from p2pledger.wallet.consents import Scope
from p2pledger.wallet.keyring import Wallet
from tests.processes.system.test_timeline import consent, make_gateway, setup_of
from tests.unit.gateway.disclosure.test_upstream_consents import to
from tests.unit.gateway.labels.test_belonging import number
from tests.unit.gateway.labels.test_merged_labels import under

pytestmark = [pytest.mark.system, pytest.mark.extended("hospital")]
STAND_IN = "Hill Clinic"
CHARTS = {
    "ann": [under("ann", "Encounter/visit", identifier=[number("V")]), under("ann", "AllergyIntolerance/latex")],
    "twin": [
        under("twin", "Observation/tied", encounter=to("Encounter/visit")),
        under("twin", "AllergyIntolerance/nuts"),
        under("twin", "Encounter/own", identifier=[number("W")]),
        under("twin", "Observation/pulse", encounter=to("Encounter/own")),
    ],
    "ben": [
        under("ben", "Encounter/stay", identifier=[number("B")]),
        under("ben", "Observation/weight", encounter=to("Encounter/stay")),
        under("ben", "Observation/height"),
    ],
}
COPIED = (
    f"Records of {B} may come from a copy, which can lack the newest, and withholds any that a restriction might cover."
)
READERS = ("first", "second", "third")
EMERGENCY = (("Purpose-Of-Use", "BTG"), ("Break-Glass-Reason", "unconscious on arrival"))


async def test_a_failover_replica_withholds_what_a_former_duplicate_hides(tmp_path: Path) -> None:
    members = [(name, "hospital") for name in (A, B, STAND_IN, "River Clinic")]
    with Cluster.create(tmp_path / "consortium", members, params=RULES) as cluster, ExitStack() as stack:
        await cluster.start()
        await cluster.wait_ready()
        limits = "limits = { request_s = 30, decision_s = 15 }"
        hospital = await made(cluster, tmp_path, await small_server(tmp_path, ()), modes=("vault",), settings=limits)
        stack.enter_context(standing(hospital))
        (gateway,), ours = hospital.gateways, hospital.vault.environ["P2PLEDGER_VAULT__GATEWAYS"]
        own = {name: f"own={make_gateway(cluster, name, tmp_path / name)}" for name in (STAND_IN, B)}
        replica = await stack.enter_context(vault_service(cluster, STAND_IN, own[STAND_IN], ours)).address()
        where, layout, keys = f"127.0.0.1:{replica.port}", cluster.member(B).layout, cluster.wallet(B)
        tables = (f'\n[vault.{table}]\n"{STAND_IN}" = "{where}"\n' for table in ("replicas", "stand_ins"))
        layout.config.write_text(layout.config.read_text() + "".join(tables))
        service = stack.enter_context(vault_service(cluster, B, own[B], ours))
        setup = await setup_of(cluster, B, tmp_path / B, service)
        people = {name: Wallet(name.encode().ljust(32)).at(keys.organisation) for name in CHARTS}
        known = {(B, name): Person(one.organisation, one.did) for name, one in people.items()}
        for member in (A, B):
            PeopleTable(Tables(cluster.member(member).layout.office_tables, cluster.wallet(member).custodian)).enter(
                known
            )

        async def desk(command: str) -> None:
            home = ["--home", str(layout.root), "--organisation-keys", str(layout.office)]
            pair = [people[name].did.hex() for name in ("ann", "twin")]
            await trio.run_process([sys.executable, "-m", "p2pledger", *home, "patient", command, *pair])

        async with open_custodian_client(setup) as custodian:
            for one in people.values():
                await custodian.keep_card(await consent(cluster, B, one, Scope()))
            await desk("merge")
            for name, records in CHARTS.items():
                with trio.fail_after(120):
                    while True:
                        try:
                            data = "\n".join(map(json.dumps, records)).encode()
                            await custodian.take_in(data, [(name, people[name].did)])
                            break
                        except Unavailable:  # until the members have their joint key
                            await trio.sleep(0.5)
        await desk("separate")
        with (tmp_path / "gateway-1" / FILE).open("a") as settings:
            office = f"127.0.0.1:{setup.custodian_address.port}={B}"
            settings.write(f'\n[vault.custodians."{B}"]\noffice = "{office}"\npeople = "{B}"\n')
            settings.write(f'stand_in = "{where}={STAND_IN}"\n')
        rows = ["subject,role,until,emergency", "gateway,clerk,,", *(f"{one},physician,,ER" for one in READERS)]
        (cluster.member(A).layout.root / "staff.csv").write_text("\n".join([*rows, ""]))
        for program in (hospital.provider, hospital.vault, gateway):
            await program.start()

        async def chart(who: str, patient: str, headers=()) -> tuple[set[str], set[str]]:
            """Return the ids and the warnings that a reader gets."""
            token = hospital.token(who, amr=["mfa"], auth_time=now_ms() // 1000)
            async with client(f"{gateway.url}/r4") as one:
                answer = await one.ask(Ask(f"Patient/{patient}/$everything", token, headers=headers))
            assert answer.status == 200, answer.body
            entries = json.loads(answer.body)["entry"]
            found = {one["resource"]["id"] for one in entries if one["search"]["mode"] == "match"}
            outcomes = (one["resource"] for one in entries if one["search"]["mode"] == "outcome")
            return found, {issue["details"]["text"] for one in outcomes for issue in one["issue"]}

        whole = {name: {one["id"] for one in records} for name, records in CHARTS.items()}
        assert await chart("first", "twin") == (whole["twin"], set())
        staff = StaffKeys.load(tmp_path / "gateway-1" / STAFF, cluster.wallet(A).organisation)
        reader, twin, ann = staff.of(hospital.issuer.url, "first"), people["twin"].did, people["ann"]
        async with trio.open_nursery() as nursery:
            links = VaultConnectionPool(nursery, cluster.founding.chain, staff.of("", GATEWAY).signing)
            (listed,) = await CustodianClient(links, setup.custodian_address, keys.organisation).allowed(
                reader, twin, "TREAT"
            )
            hidden = [keys.custodian.handle(ann.did, "encounter", f"Encounter/{one}") for one in ("visit", "?")]

            async def wait_for_replica(patient: str, wanted: set[str]) -> None:
                question = AskStandIn(keys.organisation, ListAllowed(reader.organisation, people[patient].did, "TREAT"))
                with trio.fail_after(120):
                    while True:
                        with suppress(Rejected, Unavailable):  # It has had no briefing yet.
                            reply = await links.ask(replica, question, AllowedReply, reader.signing)
                            if {one.resource_id for part in reply.parts for one in part.records} == wanted:
                                return
                        await trio.sleep(0.2)

            for name, ids in whole.items():
                await wait_for_replica(name, ids)
            async with open_ledger(cluster.founding, cluster.addresses([B]), ann.signing) as ledger:
                period, part = (now_ms() - 60_000, now_ms() + DAY_MS), ChartPart(encounters=tuple(hidden))
                await ledger.submit(Restrict(b"r" * 16, ann.did, "patient", *period, parts=(part,)))
            await wait_for_replica("ann", {"latex"})
            assert await chart("second", "twin") == (whole["twin"] - {"tied"}, {IN_DOUBT})
            service.process.kill()
            cluster.kill(B)
            gateway.kill()  # so that it has no sealed records in memory
            await gateway.start()
            # A replica cannot read the number of her own visit, so it withholds that too.
            assert await chart("third", "twin") == ({"nuts"}, {COPIED})
            assert await chart("third", "ben") == (whole["ben"], {COPIED})
            assert (await chart("third", "ann"))[0] == {"latex"}
            assert await chart("third", "twin", EMERGENCY) == (whole["twin"], {COPIED})
            gateway.kill()

            # A reader who kept the earlier list gets the chain's permission, but not the record.
            request, ticket = ask_for(
                reader,
                cluster.founding.chain,
                listed.index,
                "TREAT",
                now_ms() + 300_000,
                card=listed.card,
                declared=listed.declared,
                by_name=listed.by_name,
            )
            async with open_ledger(cluster.founding, cluster.addresses([STAND_IN]), reader.signing) as ledger:
                await ledger.submit(request)
            refs = {one.resource_id: one.ref for one in listed.records}

            async def fetch(name: str) -> RecordsReply:
                question = FetchRecords(ticket.access_id, ticket.salt, ticket.scope, (refs[name],))
                return await links.ask(replica, AskStandIn(keys.organisation, question), RecordsReply, reader.signing)

            assert len((await fetch("nuts")).records) == 1
            with pytest.raises(Rejected) as refusal:
                await fetch("tied")
            assert refusal.value.code is Code.E_OBJECTION
            nursery.cancel_scope.cancel()
