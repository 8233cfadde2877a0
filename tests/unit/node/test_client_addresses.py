"""A node passes on a peer's client address only if clients could use it."""

import pytest

from p2pledger.home.config import ClientSection, Config
from p2pledger.node.client_addresses import own_address, reachable_at


@pytest.mark.parametrize(
    ("listen", "advertise", "link_host", "expected"),
    [
        ("0.0.0.0:0", "", "192.0.2.7", "192.0.2.7:7421"),
        ("[::]:7421", "", "2001:db8::7", "[2001:db8::7]:7421"),
        ("0.0.0.0:7421", "hill.example:443", "192.0.2.7", "hill.example:443"),
        ("127.0.0.1:7421", "", "127.0.0.1", "127.0.0.1:7421"),
        ("127.0.0.1:7421", "", "192.0.2.7", "None"),
    ],
)
def test_the_address_follows_from_the_settings_and_the_link(
    listen: str, advertise: str, link_host: str, expected: str
) -> None:
    announced = own_address(Config(client=ClientSection(listen=listen, advertise=advertise)), 7421)
    assert announced is not None
    assert str(reachable_at(announced, link_host)) == expected
