"""Key releases are batched, and asked of no more validators than needed, without failing anybody's read."""

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from p2pledger.client import shares
from p2pledger.gateway.sources.vault_batches import ReleaseBatches
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.errors import Code, Rejected, Unavailable

ERASED = 9


async def releases_for(*requests: list[int], impatient: int = -1) -> tuple[list[list[int]], list[object]]:
    """Start the requests in quick succession. Return the releases that they cause, and what each gets."""
    batches, releases, results = ReleaseBatches(), list[list[int]](), list[object]([None] * len(requests))

    async def read(refs: Sequence[RecordRef]) -> list[Any]:
        releases.append(numbers := [ref.index for ref in refs])
        await trio.sleep(1)
        if ERASED in numbers:
            raise Rejected(Code.E_ERASED, "erased")
        return [SimpleNamespace(ref=ref) for ref in refs]

    async def ask(place: int) -> None:
        await trio.sleep(place / 100)
        with trio.move_on_after(1.5 if place == impatient else 60):
            try:
                opened = await batches.read(b"access", [RecordRef(bytes(16), one) for one in requests[place]], read)
                results[place] = [one.ref.index for one in opened]
            except Rejected as error:
                results[place] = error.code

    async with trio.open_nursery() as nursery:
        for place in range(len(requests)):
            nursery.start_soon(ask, place)
    return releases, results


async def test_requests_share_the_next_release_but_never_one_that_has_begun(autojump_clock: object) -> None:
    assert await releases_for([1], [1, 2], [3, 2]) == ([[1], [1, 2, 3]], [[1], [1, 2], [3, 2]])


async def test_one_request_that_is_refused_or_cancelled_does_not_fail_the_others(autojump_clock: object) -> None:
    assert (await releases_for([1], [2], [ERASED], [3]))[1] == [[1], [2], Code.E_ERASED, [3]]
    assert (await releases_for([1], [2], [3], impatient=1))[1] == [[1], None, [3]]


@pytest.mark.parametrize("fault", ["silent", "failing"])
async def test_spare_validators_are_asked_only_when_one_lets_the_reader_down(
    monkeypatch: pytest.MonkeyPatch, fault: str, autojump_clock: object
) -> None:
    seats = [SimpleNamespace(node=bytes([one]), id=bytes([one])) for one in range(4)]
    monkeypatch.setattr(shares, "charters_of", lambda _: SimpleNamespace(seats=seats))
    nodes, choice = [shares.Node("127.0.0.1", one, bytes([one])) for one in range(4)], shares.HolderChoice()
    request: Any = SimpleNamespace(openings=[None])

    async def asked(broken: int | None) -> set[int]:
        found = set()

        async def ask(node: shares.Node) -> Any:
            found.add(node.port)
            if node.port == broken and fault == "failing":
                raise Unavailable("down")
            await trio.sleep(60 if node.port == broken else 0.01 * (1 + node.port))
            return SimpleNamespace(validator=node.key, shares=[b""])

        with trio.fail_after(0.2 if fault == "silent" else 0.05):
            assert len((await shares.ask_all(nodes, ask, request, request, 2, choice)).replies) == 2
        return found

    assert [await asked(broken) for broken in (None, None, 0, 0)] == [{0, 1, 2, 3}, {0, 1}, {0, 1, 2, 3}, {1, 2}]
