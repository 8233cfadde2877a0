"""A manifest's reserved names keep their meaning."""

from p2pledger.primitives.codec import decode
from p2pledger.records.manifest import Manifest

RECORDED = (
    "99c41062626262626262626262626262626262c41070707070707070707070707070707070c41063636363636363636363636363"
    "636363c41063636363636363636363636363636363909193c41068686868686868686868686868686868a6617574686f72bf5265"
    "666572732f322f75726e3a757569643a312f456e636f756e7465722f37019000"
)
"""A manifest of release 0.4.0 without its entries, in which record 2 has a `urn:` reference."""


def test_a_recorded_link_keeps_its_target():
    manifest = decode(Manifest, bytes.fromhex(RECORDED), 1_000)
    assert manifest.links == {2: {"urn:uuid:1": "Encounter/7"}}
