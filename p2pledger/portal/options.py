"""All that the two portal servers are told. `hospital/derived.py` fills it in, and their flags override it."""

import msgspec

from p2pledger.network.outgoing_settings import OutgoingSection

PORTAL_FILE = "portal.toml"
"""The file in the portal's folder that holds its `PortalOptions`."""


class PortalOptions(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The options of `portal serve`, in the forms of its flags."""

    listen: str = "127.0.0.1:7428"
    ops_listen: str = ""
    ops_allow_remote: bool = False
    nodes: tuple[str, ...] = ()
    """These come with the other validators, at their published addresses. The nodes in --node do not."""
    names: tuple[str, ...] = ()
    proxied: bool = False
    vaults: tuple[str, ...] = ()
    gateways: tuple[str, ...] = ()
    servers: tuple[str, ...] = ()
    notices: str = ""
    title: str = ""
    network: bool = False
    outgoing: OutgoingSection = OutgoingSection()


class StaffOptions(msgspec.Struct, frozen=True):
    """The options of `portal staff serve`, in the forms of its flags."""

    listen: str
    base: str
    issuer: str
    subject_claim: str
    people: str
    client_id: str = ""
    client_secret: str = ""
    operators: tuple[str, ...] = ()
    vaults: tuple[str, ...] = ()
    published_vaults: tuple[str, ...] = ()
    """The members whose vault services are found at the addresses that they publish."""
    names: tuple[str, ...] = ()
    portal: str = ""
    proxied: bool = False
    gateway: str = ""
    member_gateways: tuple[str, ...] = ()
    font: str = ""
    certificates: tuple[str, ...] = ()
    outgoing_file: str = ""
