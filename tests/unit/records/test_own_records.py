"""A vault gives a patient its own sealed records, in parts, and gives them to nobody else."""

from collections import defaultdict
from pathlib import Path

import pytest

from p2pledger.health.consent.proxies import DeceasedMark
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.own_records import OwnRecords, own_parts
from p2pledger.records.vault import Vault
from p2pledger.records.wire.patient_wire import FetchOwn, OwnReply, PieceMark
from tests.support.client.readers import CUSTODIAN, Ward
from tests.support.health.guarded import AUNT, BROTHER, Guarded
from tests.support.health.world import BERG, DAY_MS, DOCTOR, PATIENT, PID, TAL, World
from tests.support.ledger.ledger import hash32, id16, key

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def ward(tmp_path_factory: pytest.TempPathFactory) -> Ward:
    return Ward(tmp_path_factory.mktemp("ward"))


async def asks(world: World, vault: Vault, asker: SigningKey) -> OwnReply:
    async def current(name: bytes) -> bytes | None:
        return world.state.get(name)

    return await OwnRecords(vault, current, lambda: world.now_ms).answer(AccountKey(asker.public), FetchOwn(None))


async def refusal(world: World, vault: Vault, asker: SigningKey) -> Code:
    with pytest.raises(Rejected) as refused:
        await asks(world, vault, asker)
    return refused.value.code


@pytest.mark.parametrize("room", [50_000, 10**7])
def test_the_parts_make_the_chart_wherever_they_are_cut(ward: Ward, room: int) -> None:
    manifest, pieces = ward.prepared.manifest, defaultdict[int, bytes](bytes)
    start: PieceMark | None = PieceMark(bytes(16), 0, 0)
    while start is not None:
        reply = own_parts(ward.vault, PID, start, room)
        assert sum(len(data) for _, data in reply.parts) <= room
        for mark, data in reply.parts:
            assert mark.offset == len(pieces[mark.piece])
            pieces[mark.piece] += data
        start = reply.rest
    prove = manifest.proofs()
    records = [encode((prove(one.index), ward.prepared.objects[one.object])) for one in manifest.entries]
    assert list(pieces.values()) == [ward.prepared.sealed_manifest, *records]


def test_the_chart_of_another_has_none_of_them(ward: Ward) -> None:
    start = PieceMark(ward.prepared.manifest.batch_id, 1, 0)
    assert own_parts(ward.vault, id16("another"), start) == OwnReply((), None)


@pytest.mark.parametrize("asker", [DOCTOR, BERG, key("a stranger")], ids=["doctor", "custodian", "stranger"])
async def test_only_a_patient_is_answered(ward: Ward, asker: SigningKey) -> None:
    world = Guarded().world
    assert len((await asks(world, ward.vault, PATIENT)).parts) == 183
    assert await refusal(world, ward.vault, asker) == Code.E_ROLE


async def test_a_frozen_key_gets_nothing_until_that_ends_and_nothing_after_a_death(tmp_path: Path) -> None:
    """F-25, F-30."""
    guarded, vault = Guarded(), Vault(tmp_path / "vault", CUSTODIAN.box)
    world = guarded.world
    assert guarded.freeze(AUNT, BROTHER, until_ms=world.now_ms + DAY_MS) == Code.OK
    assert await refusal(world, vault, PATIENT) == Code.E_FROZEN
    world.now_ms += DAY_MS
    assert await asks(world, vault, PATIENT) == OwnReply((), None)
    assert world.submit(BERG, DeceasedMark(PID, True, hash32("certificate")), cosigners=[TAL]) == Code.OK
    assert await refusal(world, vault, PATIENT) == Code.E_DECEASED
