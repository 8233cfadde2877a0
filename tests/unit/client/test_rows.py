"""A listing that the node's release does not have says so."""

from types import SimpleNamespace

import pytest

from p2pledger.client.rows import fetch_page
from p2pledger.health.wire.contract_api import GetRows
from p2pledger.primitives.errors import Unavailable


@pytest.mark.parametrize(("version", "words"), [("0.3.0", "needs a node of release 0.4.0"), ("0.4.0", "broke")])
async def test_a_failed_listing_names_the_release_only_if_that_is_the_cause(version, words):
    async def ask(*_):
        raise Unavailable("the connection to the node broke")

    async def status():
        return SimpleNamespace(version=version)

    ledger = SimpleNamespace(ask=ask, status=status, epochs=SimpleNamespace(charters=None))
    with pytest.raises(Unavailable, match=words):
        await fetch_page(ledger, GetRows(0, "beds", "wards", b"\x90", b"", 1), None, 0)
