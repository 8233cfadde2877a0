"""The released path of `p2pledger.home.home`. A guide used it, so it stays a real file that type checkers can see."""

from p2pledger.home.files import TEXT_BYTES_MAX, read_bounded, read_text, replace_file, write_new
from p2pledger.home.home import (
    Home,
    MemberKeys,
    NodeKeys,
    OrganisationKeys,
    RemoteConsensusKey,
    check_founding,
    existing_home,
    home_path,
    load_founding,
    load_node_keys,
    load_organisation_keys,
    load_seed,
    write_keys,
    write_node_keys,
)
from p2pledger.home.layout import KEY_NAMES, NODE_KEY_NAMES, ORGANISATION_KEY_NAMES, Layout
from p2pledger.moved import names_of

__all__ = [
    "KEY_NAMES",
    "NODE_KEY_NAMES",
    "ORGANISATION_KEY_NAMES",
    "TEXT_BYTES_MAX",
    "Home",
    "Layout",
    "MemberKeys",
    "NodeKeys",
    "OrganisationKeys",
    "RemoteConsensusKey",
    "check_founding",
    "existing_home",
    "home_path",
    "load_founding",
    "load_node_keys",
    "load_organisation_keys",
    "load_seed",
    "read_bounded",
    "read_text",
    "replace_file",
    "write_keys",
    "write_new",
    "write_node_keys",
]

__getattr__ = names_of(__name__)
