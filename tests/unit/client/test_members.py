"""Who has a seat is put together from several answers, and each may be of another checkpoint."""

from types import SimpleNamespace

import pytest

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.genesis import Parameters
from p2pledger.client.members import membership
from p2pledger.execution import keys
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Unavailable


def charter(epoch: int) -> bytes:
    return encode(NextEpochConfig(2, epoch, 100 * epoch, (), Parameters()))


class Answers:
    """(checkpoint, epoch) of the answers about the charter, and about what was adopted."""

    def __init__(self, before: tuple[int, int], adopted: tuple[int, int]) -> None:
        self.rows = {keys.CHARTER: before, keys.ADOPTED: adopted}
        self.epochs = SimpleNamespace(charters=SimpleNamespace(newest=SimpleNamespace(epoch=before[1])))

    async def update_epochs(self) -> None:
        pass

    async def state(self, key: bytes) -> tuple[int, bytes | None]:
        height, epoch = self.rows.get(key, (0, None))
        return height, None if epoch is None else charter(epoch)

    async def organisations(self) -> dict[bytes, tuple[str, bytes]]:
        return {}


async def test_an_answer_of_a_node_that_is_behind_is_dated_as_such() -> None:
    found = await membership(Answers((250, 1), (150, 1)))
    assert (found.height, found.present.epoch) == (150, 1)


async def test_a_charter_that_has_ended_is_not_taken_for_the_present_one() -> None:
    with pytest.raises(Unavailable, match="changing"):
        await membership(Answers((250, 1), (290, 3)))
    found = await membership(Answers((290, 2), (290, 3)))
    assert (found.present.epoch, found.following.epoch) == (2, 3)
