"""A doctor reads through a real gateway, and the patient's browser checks the hospital's list against the ledger."""

import re
from pathlib import Path

import httpx2
import pytest
from msgspec.structs import replace

from bench.gateway.hospital import Hospital, made, small_server, standing
from p2pledger.custodian.restore_comparison import RESTORES, Restore
from p2pledger.custodian.service.access_details import AccessDetails
from p2pledger.custodian.service.patient_index import PeopleTable, Person
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.participants import MEMBERS, A, enter
from p2pledger.demo.portal import served_pages
from p2pledger.i18n import ENGLISH
from p2pledger.wallet.keyring import Wallet
from tests.browser.conftest import Visit
from tests.browser.world import run, stage_of
from tests.hospital.test_leases import chart
from tests.unit.execution.ledger import hash32, id16

pytestmark = pytest.mark.pages


async def hospital_of(cluster: Cluster, folder: Path) -> Hospital:
    await cluster.start()
    await cluster.wait_ready()
    upstream = await small_server(folder, [chart("ann")])
    return await made(cluster, folder, upstream, settings="limits.decision_s = 30\nlimits.request_s = 90\n")


def test_a_patient_proves_which_records_were_shown(visit: Visit, tmp_path: Path) -> None:
    policy, wallet = {"default_policy": "basic-normal"}, Wallet(hash32("ann"))
    with (
        Cluster.create(tmp_path / "consortium", MEMBERS[:1], params=policy, rules=3, has_records=False) as cluster,
        standing(run(hospital_of, cluster, tmp_path)) as hospital,
    ):
        stage, ann = stage_of(cluster, tmp_path), wallet.at(cluster.wallet(A).organisation)
        hospital.staff({"doctor": "physician"})
        run(hospital.start)
        run(enter, stage, ann, "patient", A)
        PeopleTable(hospital._tables).enter({(hospital.system, "ann"): Person(ann.organisation, ann.did)})
        (gateway,), token = hospital.gateways, {"Authorization": f"Bearer {hospital.token('doctor')}"}
        with served_pages(stage, f"--vault=127.0.0.1:{hospital.vault.port}={A}") as addresses:
            for path in ("Patient/ann", "Observation?patient=ann"):
                httpx2.get(f"{gateway.url}/r4/{path}", headers=token, timeout=90, trust_env=False).raise_for_status()
            patient = visit(addresses["patients"])
            patient.restores(wallet.phrase)
            patient.renews_until("all that was allowed may have been shown")
            gateway.process.terminate()  # A gateway that stops closes its leases.
            patient.renews_until("Was shown 2 records.")
            patient.sees("Kinds of records: findings and personal details")
            toggle = patient.page.get_by_text("Which records?")
            toggle.click()
            patient.can_use("nothing is missing or changed")
            patient.sees("Observation (1)")

            details = AccessDetails(hospital._tables)
            details.keep([replace(details.of(ann.did)[0], id=id16("added later"))])
            toggle.click()
            patient.page.get_by_text("Observation (1)").wait_for(state="hidden")
            toggle.click()
            patient.can_use("does not match what your hospital fixed")
            patient.sees("may lack records that were shown between")

            june_2020_ms = 1_592_222_400_000
            hospital._tables.put(RESTORES, Restore(1, june_2020_ms, 2, june_2020_ms + 86_400_000).row())
            patient.page.get_by_text(ENGLISH.say("looked.details.title")).click()
            patient.page.get_by_text(re.compile("were shown between .*15.* 2020.* and .*16.* 2020")).wait_for()
