"""Trenton Turner was treated at four organisations. His chart is one timeline (F-37), also while they fail (F-09)."""

import json
import re
import signal
import sys
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import trio

from bench.gateway.clients import Ask, Client, client
from bench.gateway.hospital import Hospital, made, small_server, standing
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.service.database import Tables
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.gateway import RULES
from p2pledger.demo.participants import A, B
from p2pledger.demo.r4_server import R4Server, sample
from p2pledger.demo.service import DemoVaultService, vault_service
from p2pledger.gateway.config import FILE
from p2pledger.gateway.wiring import open_custodian_client
from p2pledger.health.fhir.clinical_dates import months_of
from p2pledger.primitives.errors import Unavailable
from p2pledger.wallet.consents import Scope
from p2pledger.wallet.keyring import Wallet
from tests.processes.system.test_timeline import consent, make_gateway, setup_of

pytestmark = [pytest.mark.system, pytest.mark.extended("hospital")]
STAND_IN, ALONE = "Hill Clinic", "River Clinic"
NAMES = (A, B, STAND_IN, ALONE)
TYPES = ("Encounter", "Observation", "Immunization", "DiagnosticReport", "Condition", "Procedure")
Records = list[dict[str, Any]]


def trentons() -> tuple[str, dict[str, Records]]:
    """His id, and each hospital's records: his Patient, and what was recorded at its encounters."""
    server = R4Server()
    patient = server.load(sample("Trenton_Turner"))
    assert patient is not None
    records = [one["resource"] for one in json.loads(server.collection())["entry"]]
    places = {one["id"]: one["serviceProvider"]["reference"] for one in records if one["resourceType"] == "Encounter"}
    found = defaultdict[str, Records](list)
    for one in records:
        if one["resourceType"] in TYPES:
            found[places[re.split("[/:]", one.get("encounter", {}).get("reference", one["id"]))[-1]]].append(one)
    own = [one for one in records if one["resourceType"] == "Patient"]  # The gateway compares the birth dates.
    return patient, {name: own + part for name, part in zip(NAMES, found.values(), strict=True)}


async def four_vaults(hospital: Hospital, stack: ExitStack) -> dict[str, DemoVaultService]:
    """Each with its part of the chart and his consent. The hospital's gateway is set to read them all."""
    cluster, (patient, parts), services = hospital.cluster, trentons(), dict[str, DemoVaultService]()
    ours, settings = hospital.vault.environ["P2PLEDGER_VAULT__GATEWAYS"], hospital.folder / "gateway-1" / FILE
    people, text = PeopleTable(Tables(cluster.member(A).layout.office_tables, cluster.wallet(A).custodian)), ""
    for name in (A, STAND_IN, ALONE, B):
        folder, more = hospital.folder / name, ""
        own = f"own={make_gateway(cluster, name, folder)}"
        if name == B:
            where, config = f"127.0.0.1:{(await services[STAND_IN].address()).port}", cluster.member(B).layout.config
            tables = (f'\n[vault.{table}]\n"{STAND_IN}" = "{where}"\n' for table in ("replicas", "stand_ins"))
            config.write_text(config.read_text() + "".join(tables))
            more = f'stand_in = "{where}={STAND_IN}"\n'
        listed = (f"{own},{ours}", "") if name == A else (own, ours)
        services[name] = stack.enter_context(vault_service(cluster, name, *listed))
        setup = await setup_of(cluster, name, folder, services[name])
        he = Wallet(bytes(32)).at(setup.card.organisation)
        people.enter({(hospital.system if name == A else name, patient): Person(he.organisation, he.did)})
        async with open_custodian_client(setup) as custodian:
            await custodian.keep_card(await consent(cluster, name, he, Scope()))
            with trio.fail_after(120):
                while True:
                    try:
                        await custodian.take_in("\n".join(map(json.dumps, parts[name])).encode(), [(patient, he.did)])
                        break
                    except Unavailable:  # until the members have their joint key
                        await trio.sleep(0.5)
        port = setup.custodian_address.port
        if name == A:
            text = settings.read_text().replace(f":{hospital.vault.port}=", f":{port}=")
        else:
            text += f'\n[vault.custodians."{name}"]\noffice = "127.0.0.1:{port}={name}"\npeople = "{name}"\n{more}'
    settings.write_text(text)
    return services


async def timeline(one: Client, patient: str, token: str) -> tuple[list[tuple[str, str]], set[str]]:
    """Through all pages: each record's id with its custodian, and the remarks."""
    found, months, remarks = list[tuple[str, str]](), list[int](), set[str]()
    path = f"Patient/{patient}/$everything"
    while path:
        answer = await one.ask(Ask(path, token))
        assert answer.status == 200, answer.body
        page, modes = json.loads(answer.body), defaultdict[str, Records](list)
        for entry in page["entry"]:
            modes[entry["search"]["mode"]].append(entry["resource"])
        whose = {each["target"][0]["reference"]: each["agent"][0]["who"]["display"] for each in modes["include"]}
        for each in modes["match"]:
            version = f"{each['resourceType']}/{each['id']}/_history/{each['meta']['versionId']}"
            found.append((each["id"], whose[version]))
            months += (months_of(each) or ())[:1]
        remarks |= {issue["details"]["text"] for each in modes["outcome"] for issue in each["issue"]}
        path = next((link["url"].partition("/r4/")[2] for link in page["link"] if link["relation"] == "next"), "")
    assert months == sorted(months, reverse=True)
    return found, remarks


async def test_a_chart_at_four_hospitals_outlives_one_of_them(tmp_path: Path) -> None:
    """A hospital that is down is read at its failover replica; one that hangs and has none is named as missing."""
    patient, parts = trentons()
    members = [(name, "hospital") for name in NAMES]
    with Cluster.create(tmp_path / "consortium", members, params=RULES) as cluster, ExitStack() as stack:
        await cluster.start()
        await cluster.wait_ready()
        limits = "limits = { request_s = 30, decision_s = 15 }"
        hospital = await made(cluster, tmp_path, await small_server(tmp_path, ()), modes=("vault",), settings=limits)
        services = await four_vaults(stack.enter_context(standing(hospital)), stack)
        hospital.staff(dict.fromkeys(("first", "second", "third"), "physician"))
        (gateway,) = hospital.gateways
        await hospital.provider.start()
        await gateway.start()
        async with client(f"{gateway.url}/r4") as one:
            whole, remarks = await timeline(one, patient, hospital.token("first"))
            assert sorted(whole) == sorted((each["id"], name) for name, part in parts.items() for each in part)
            assert not remarks
            with trio.fail_after(120):
                while "stand_in_briefed" not in (cluster.member(B).layout.root / "vault.log").read_text():
                    await trio.sleep(0.2)
            check = [sys.executable, "-m", "p2pledger", "gateway", "check", gateway.command[-1]]
            assert b"failover replica" in (await trio.run_process(check, capture_stdout=True)).stdout
            services[B].process.kill()
            cluster.kill(B)
            gateway.kill()  # so that it has no sealed records in memory
            await gateway.start()
            copied = (
                f"Records of {B} may come from a copy, which can lack the newest, "
                "and withholds any that a restriction might cover."
            )
            assert await timeline(one, patient, hospital.token("second")) == (whole, {copied})
            services[ALONE].process.send_signal(signal.SIGSTOP)
            rest, silent = [each for each in whole if each[1] != ALONE], f"{ALONE} does not answer just now."
            assert await timeline(one, patient, hospital.token("third")) == (rest, {copied, silent})
            services[ALONE].process.send_signal(signal.SIGCONT)
            gateway.kill()
            await gateway.start()
            token = hospital.token("first")
            assert (await one.ask(Ask(f"AllergyIntolerance?patient={patient}", token))).status == 200
            services[ALONE].process.kill()  # while the chart is open
            assert await timeline(one, patient, token) == (rest, {copied, silent})
