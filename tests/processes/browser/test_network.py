"""`portal serve --network` outside the demo, and what each page says when a vault has died."""

from pathlib import Path

import pytest

from p2pledger.demo.participants import A, B
from p2pledger.demo.portal import DOCTOR
from p2pledger.demo.service import vault_service
from p2pledger.wallet.keyring import Wallet
from tests.processes.browser.conftest import Visit
from tests.processes.browser.demo import can_use_anywhere
from tests.processes.browser.demo_steps import served_pages
from tests.processes.browser.processes import served
from tests.processes.browser.world import World, run
from tests.unit.client.test_expiry import certificate_file

pytestmark = pytest.mark.pages


def test_a_server_without_keys_counts_transactions_and_cannot_stop_a_node(
    world: World, visit: Visit, tmp_path: Path
) -> None:
    visit(f"{world.address}?network").sees("This server has no network page")
    genesis, certificate = world.stage.cluster.member(A).layout.genesis, certificate_file(tmp_path / "tls.pem", 3.5)
    with served(world, "--network", f"--genesis={genesis}", f"--certificate={certificate}") as address:
        visitor = visit(f"{address}?network")
        visitor.sees("in blocks 1 to")
        visitor.sees("can show transactions and proposals")
        can_use_anywhere(visitor, "Expires soon")
        visitor.misses("Stop this node")
        assert visitor.page.request.get(f"{address}api/v1/proposals").json() == {"proposals": None}
        assert visitor.page.request.get(f"{address}api/v1/blocks/999999999").status == 404
        assert visitor.page.request.post(f"{address}demo/nodes/{A}/stop").status == 405
    visitor.sees("This cannot be loaded now")
    visitor.misses("The ledger is running")


def test_a_dead_vault_is_named_to_operator_newcomer_and_patient(world: World, visit: Visit) -> None:
    cluster = world.stage.cluster
    with vault_service(cluster, A, instance="second") as own, vault_service(cluster, B) as other:
        vaults = [f"--vault={one.host}:{one.port}={one.name}" for one in (run(own.address), run(other.address))]
        with served_pages(world.stage, "--network", *vaults) as addresses:
            operator, newcomer = visit(addresses["operator"]), visit(f"{addresses['patients']}?network")
            operator.sees("Nothing is wrong.")
            newcomer.sees("Latest transactions")
            other.process.kill()
            can_use_anywhere(operator, "its vault service does not answer this server")
            operator.misses("Nothing is wrong.")
            newcomer.sees(f"The vault of {B} does not answer")
            own.process.kill()
            patient = visit(addresses["patients"])
            patient.restores(Wallet.load(world.stage.folder / "wallets" / "patient").phrase)
            patient.can_use(f"{A} cannot add details now")
            patient.sees(DOCTOR)
