"""With real processes: a lost share, a new consensus key and a restored vault cost no record and undo no erasure."""

import shutil

import pytest
import trio

from tests.processes.node.health import PATIENCE_S
from tests.processes.node.readers import sharing_comes
from tests.processes.node.test_members import epoch_comes
from tests.processes.node.test_records import clinic_of, ended

pytestmark = [pytest.mark.process, pytest.mark.extended("renewals")]


def at(clinic, name):
    return ["--home", clinic.cluster.member(name).home]


async def diagnosis(clinic, name):
    """Return doctor's exit status and its whole output at one member."""
    done = await clinic.terminal.run("doctor", *at(clinic, name), *clinic.terminal.network[2:])
    return done.returncode, (done.stdout + done.stderr).decode()


async def asking_for_allergies(clinic):
    index = clinic.folder / "index"
    await clinic.terminal.types("record", "index", clinic.patient.did.hex(), *clinic.home, "--to", index)
    card = await clinic.consent_to_allergies(clinic.physician)
    chosen = ["--class", "allergy", "--index", index, "--card", card, "--purpose", "TREAT"]
    return ["record", "get", *chosen, *clinic.as_person("physician")]


@pytest.mark.timeout(900)
@pytest.mark.parametrize("rules", [3, 4])
async def test_a_new_consensus_key_right_after_a_restore_loses_nothing(consortium, tmp_path, rules):
    clinic = await clinic_of(lambda *members, **options: consortium(*members, **options, rules=rules), tmp_path)
    cluster, card = clinic.cluster, tmp_path / "card.json"
    first, restored, renewed, last = cluster.names
    get = await asking_for_allergies(clinic)
    status, output = await diagnosis(clinic, first)
    assert status == 0 and "tested with the validators' shares" in output, output

    await cluster.stop(restored, renewed)
    shutil.rmtree(cluster.member(restored).layout.shares)
    renew = ["node", "new-consensus-key", "--yes", "--card", card, *at(clinic, renewed)]
    status, output = await ended(clinic, *renew)
    assert status == 75 and "only 2 other validators" in output and not card.exists(), output

    await cluster.start(restored)
    await cluster.wait_ready(first, restored, last)
    for name in (first, restored, last):
        status, output = await diagnosis(clinic, name)
        assert status == 1 and "no record opens now" in output, output
    await clinic.terminal.types(*renew)
    await cluster.start(renewed)
    with trio.fail_after(600):
        replace = ["member", "replace", card, *at(clinic, renewed), *clinic.terminal.network]
        while (result := await ended(clinic, *replace))[0] == 75:
            await trio.sleep(2)
        assert result[0] == 0, result
        await epoch_comes(cluster, 1, *cluster.names)
        while (await diagnosis(clinic, first))[0] != 0:
            await trio.sleep(2)
    await cluster.stop(last)
    await clinic.terminal.types(*get, "--to", tmp_path / "read")
    assert len(list((tmp_path / "read").iterdir())) == 7


@pytest.mark.timeout(600)
async def test_doctor_notices_a_restored_record_and_an_old_index_still_opens_the_rest(consortium, tmp_path):
    with trio.fail_after(16 * PATIENCE_S):
        clinic = await clinic_of(consortium, tmp_path)
        types, first, letter = clinic.terminal.types, clinic.cluster.names[0], tmp_path / "letter"
        get, vault = await asking_for_allergies(clinic), clinic.cluster.member(first).home / "vault"
        shutil.copytree(vault, tmp_path / "copy")
        rows = await types("record", "list", clinic.batch, *clinic.home)
        gone = next(row["record"] for row in rows if row["type"] == "AllergyIntolerance")
        asked = await types("erase", "request", "--record", gone, "--letter", letter, *clinic.as_person("patient"))
        erasure = asked["events"][0]["erase_id"]
        await types("erase", "decide", erasure, "--letter", letter, *clinic.home)
        await types("erase", "run", erasure, *clinic.home)
        await types("erase", "certify", erasure, *clinic.home)

        status, output = await ended(clinic, *get, "--to", tmp_path / "read")
        assert status == 0 and f"has been erased: {gone}. Ask the custodian for a new index" in output, output
        assert len(list((tmp_path / "read").iterdir())) == 6

        shutil.rmtree(vault)
        shutil.copytree(tmp_path / "copy", vault)
        status, output = await diagnosis(clinic, first)
        assert status == 1 and "erased records have come back" in output, output
        assert (await types("erase", "recheck", *clinic.home))["deleted again"] == 2
        assert (await diagnosis(clinic, first))[0] == 0


@pytest.mark.timeout(600)
async def test_a_former_member_is_ready_and_passes_doctor(consortium, tmp_path):
    with trio.fail_after(16 * PATIENCE_S):
        clinic = await clinic_of(consortium, tmp_path)
        cluster, (former, *others) = clinic.cluster, clinic.cluster.names
        await clinic.terminal.types("member", "leave", *clinic.home)
        await epoch_comes(cluster, 1, *cluster.names)
        await sharing_comes(cluster, others, 1)
        await cluster.wait_ready()
        done = await clinic.terminal.run("doctor", *at(clinic, former))
        assert done.returncode == 0 and b"tested with the validators' shares" in done.stdout, done.stdout.decode()
