"""Each part fails while doctors read: answers are right or clear, and each is in the log in the end (F-72)."""

from pathlib import Path

import pytest

from tests.processes.hospital.readers import ward

pytestmark = [pytest.mark.system, pytest.mark.extended("hospital")]
TWO = ("overlay", "overlay")


async def test_a_gateway_the_vault_service_and_the_identity_provider_may_stop(tmp_path: Path) -> None:
    """Reading goes on as if nothing had happened, through the other gateway or by what is known."""
    async with ward(tmp_path, readers=4, modes=TWO) as all_:
        hospital = all_.hospital
        await all_.all_read()
        for program in (hospital.gateways[0], hospital.vault, hospital.provider):
            program.kill()
            await all_.all_read()
            await program.start()
            await all_.all_read()
        hospital.vault.pause()
        await all_.all_read()
        hospital.vault.go_on()
        await all_.logs_are_complete()


async def test_the_upstream_server_may_stop_or_hang(tmp_path: Path) -> None:
    """Nothing can be shown then, which is said within seconds; afterwards all is as before."""
    async with ward(tmp_path, readers=4) as all_:
        upstream = all_.hospital.upstream
        await all_.all_read()
        upstream.kill()
        await all_.all_hear(502)
        await upstream.start()
        await all_.all_read()
        upstream.pause()
        await all_.all_hear(502, 503)
        upstream.go_on()
        await all_.all_read()
        await all_.logs_are_complete()
        assert max(one.slowest_s for one in all_.readers) < 20


async def test_our_own_node_and_then_a_quorum_may_stop(tmp_path: Path) -> None:
    """Others decide; without enough of them the journal does, which outlives its gateway."""
    async with ward(tmp_path, readers=4, modes=TWO) as all_:
        hospital, cluster = all_.hospital, all_.hospital.cluster
        await all_.all_read()
        cluster.kill(cluster.names[0])
        await all_.all_read()
        cluster.kill(cluster.names[1])
        await all_.all_read()
        await all_.all_journal()
        hospital.gateways[0].kill()
        await all_.all_read()  # Nobody has asked the other gateway yet, but it has a copy of the state too.
        await cluster.start()
        await cluster.wait_ready()
        await hospital.gateways[0].start()
        await all_.all_read()
        await all_.logs_are_complete()
