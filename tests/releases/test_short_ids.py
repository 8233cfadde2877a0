"""A reader gets a record by its short id whether the gateway or the vault service is still of release 0.3.0."""

import shutil
import time
from contextlib import ExitStack
from dataclasses import replace

import httpx2
import pytest
import trio

from p2pledger.client.ledger import open_ledger
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.demo.gateway import free_port
from p2pledger.wallet.enrolment import enrol_patients
from tests.releases.consortium import PATIENCE_S, running
from tests.releases.hospital import _AUDIENCE, _DOCTOR, RELEASE, Hospital
from tests.unit.gateway.vaults import finding

pytestmark = [pytest.mark.process, pytest.mark.extended("releases"), pytest.mark.timeout(900)]
IDS = {"ann": "123", "ben": "13"}
"""The ids of each patient's observations."""
_LABORATORY = [{"coding": [{"code": "laboratory"}]}]


@pytest.fixture
def consortium(tmp_path):
    with running(tmp_path, is_locked=False, names=(RELEASE,), default_policy="all-normal") as made:
        yield made


async def file_charts(hospital):
    """Enrol the patients, and ingest their charts with release 0.3.0."""
    consortium, chain = hospital.consortium, hospital.consortium.chain
    pids = {name: chain.wallet(name).at(chain.city.id).did for name in IDS}
    nodes, timeouts = consortium.cluster.addresses(["City"]), ClientTimeouts(silence_s=60, total_s=PATIENCE_S)
    async with open_ledger(chain.founding, nodes, chain.city.account, timeouts) as ledger:
        await ledger.submit(enrol_patients(chain.city.wallet.custodian, [*pids.values()]))
    for name, ids in IDS.items():
        chart = [finding(one, name, subject={"reference": f"Patient/{name}"}, category=_LABORATORY) for one in ids]
        await trio.to_thread.run_sync(hospital.file_charts, {name: chart}, {name: pids[name]})


def of_today(program, **changes):
    return replace(program, environ={k: v for k, v in program.environ.items() if k != "PYTHONPATH"}, **changes)


async def test_short_ids_are_read_while_only_the_gateway_or_the_vault_service_is_upgraded(consortium, nursery):
    hospital, folder = Hospital(consortium), consortium.folder
    await hospital._prepare(nursery)
    old_vault, old_gateway, port = hospital.programs["vault"], hospital.programs["vault gateway"], await free_port()
    shutil.copytree(folder / "vault", folder / "upgraded")
    command = [*old_gateway.command[:-2], str(folder / "upgraded"), f"--set=listen=127.0.0.1:{port}"]
    new_vault, new_gateway = of_today(old_vault), of_today(old_gateway, command=command, port=port)

    async def read(gateway, *paths):
        """Return whose observation each path gives, or else the status."""
        token = hospital.provider.issuer.token(_DOCTOR, aud=_AUDIENCE, amr=["mfa"], auth_time=int(time.time()))
        async with httpx2.AsyncClient(timeout=PATIENCE_S, trust_env=False) as http:
            headers = {"Authorization": f"Bearer {token}"}
            answers = [await http.get(f"{gateway.url}/r4/Observation{one}", headers=headers) for one in paths]
        return [one.json().get("valueString", one.status_code) for one in answers]

    async def open_chart(gateway, search):
        with trio.fail_after(PATIENCE_S):
            while await read(gateway, search) != [200]:  # The doctor may not be registered yet.
                await trio.sleep(1)

    with ExitStack() as stack:
        stack.callback(lambda: print(hospital.logs()))  # pytest shows them if the test fails
        for program in (old_vault, old_gateway, new_vault, new_gateway):
            stack.callback(program.kill)
        await old_vault.start()
        await file_charts(hospital)
        await new_gateway.start()
        await open_chart(new_gateway, "?patient=ann&_id=1,2")
        assert await read(new_gateway, "/1", "/2", "/3", "/3?patient=ann") == ["ann", "ann", 503, "ann"]
        assert await read(new_gateway, "?patient=ben", "/1", "/1?patient=ben", "/2") == [200, 409, "ben", 503]
        assert await read(new_gateway, "?patient=ann&_id=1,2", "/2") == [200, "ann"]
        old_vault.kill()
        new_gateway.kill()
        await new_vault.start()
        await old_gateway.start()
        await open_chart(old_gateway, "?patient=ann")
        assert await read(old_gateway, "/1", "/2") == ["ann", "ann"]
        await new_gateway.start()
        await open_chart(new_gateway, "?patient=ann")
        assert await read(new_gateway, "/2", "/3") == ["ann", 409]
