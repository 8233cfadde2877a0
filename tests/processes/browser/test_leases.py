"""A doctor reads through a real gateway, and the patient's browser checks the hospital's list against the ledger."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.custodian.access_log.details import AccessDetails
from p2pledger.custodian.backup.restore_comparison import RESTORES, Restore
from p2pledger.demo.participants import A
from p2pledger.demo.reference import charts
from p2pledger.demo.reference.region import Plan
from p2pledger.demo.staff import tables_of
from p2pledger.health.i18n import ENGLISH
from p2pledger.wallet.keyring import Wallet
from tests.processes.browser.conftest import Visit
from tests.processes.browser.world import world_in
from tests.support.ledger.ledger import id16

pytestmark = pytest.mark.pages


def test_a_patient_proves_which_records_were_shown(visit: Visit, tmp_path: Path) -> None:
    limits = {"gateway.limits": {"request_s": 90, "decision_s": 30}}
    with world_in(tmp_path, Plan(modes=["overlay"], rules=3, settings=limits)) as world:
        city, tables = world.region.city, tables_of(world.stage, A)
        city.keep(charts.plain("1001"))
        wallet = Wallet.load(city.join("1001").file)
        for path in ("Patient/p1001", "Observation?patient=p1001"):
            city.read(path).raise_for_status()
        patient = visit(world.address)
        patient.restores(wallet.phrase)
        patient.renews_until("all that was allowed may have been shown")
        city.stop("gateway")  # A gateway that stops closes its leases.
        patient.renews_until("Was shown 2 records.")
        # A lease reports types, and no categories.
        patient.sees("Kinds of records: findings (such as test results) and personal details")
        toggle = patient.page.get_by_text("Which records?")
        toggle.click()
        patient.can_use("nothing is missing or changed")
        patient.sees("Observation (1)")

        details = AccessDetails(tables)
        details.keep([replace(details.of(bytes.fromhex(city.pid("1001")))[0], id=id16("added later"))])
        toggle.click()
        patient.page.get_by_text("Observation (1)").wait_for(state="hidden")
        toggle.click()
        patient.can_use("does not match what your hospital fixed")
        patient.sees("may lack records that were shown between")

        june_2020_ms = 1_592_222_400_000
        tables.put(RESTORES, Restore(1, june_2020_ms, 2, june_2020_ms + 86_400_000).row())
        patient.page.get_by_text(ENGLISH.say("looked.details.title")).click()
        patient.page.get_by_text(re.compile("were shown between .*15.* 2020.* and .*16.* 2020")).wait_for()
