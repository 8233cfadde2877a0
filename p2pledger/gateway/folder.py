"""Create a new gateway's folder, and authorise the gateway in its organisation's home directory."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from p2pledger.gateway.config import FILE, parse_value, validate_config
from p2pledger.gateway.people.staff_keys import GATEWAY, StaffKeys, create_secret
from p2pledger.home.config import read_toml
from p2pledger.home.files import write_new
from p2pledger.home.home import load_seed
from p2pledger.home.settings_editor import store_setting, with_setting
from p2pledger.primitives.ids import AccountKey

GENESIS, STAFF, LABELS = "genesis", "staff.secret", "labels"
_TEXT = """\
# docs/reference/gateway-settings.md lists all settings and their defaults.
base = {base}
listen = "127.0.0.1:8443"      # with a certificate also 0.0.0.0:8443
# certificate = "tls.pem"
cors_origins = ["*"]           # or only the origins of your browser applications; all of them need a token

[tokens]
issuer = {issuer}
audience = {base}

{overlay}[ledger]
nodes = [{node}]               # add other members' nodes, for when our own is down
office = {office}
"""


@dataclass(frozen=True, slots=True)
class Addresses:
    """The addresses of a gateway and of the services that it uses."""

    base: str
    upstream: str | None
    """The upstream server's base URL, or None in vault mode."""
    issuer: str
    node: str
    office: str


def create(
    folder: Path, where: Addresses, genesis: bytes, organisation: bytes, settings: Mapping[str, str] | None = None
) -> AccountKey:
    """Create the folder, and return the account key by which the vault service knows the gateway.

    `settings` are further values by dotted name. Raises ConfigError for an unusable address or setting, before anything
    is written, and InvalidInput if the folder already holds a gateway.
    """
    names = ("base", "upstream", "issuer", "node", "office")
    values = {name: json.dumps(getattr(where, name), ensure_ascii=False) for name in names}
    overlay = "" if where.upstream is None else f"[overlay]\nupstream = {values['upstream']}\n\n"
    text = _TEXT.format(overlay=overlay, **values)
    for name, value in (settings or {}).items():
        text = with_setting(text, name.split("."), parse_value(value), FILE)
    validate_config(read_toml(text.encode(), "options"), "options")
    (folder / LABELS).mkdir(mode=0o700, parents=True, exist_ok=True)
    write_new(folder / FILE, text.encode())
    write_new(folder / GENESIS, genesis)
    create_secret(folder / STAFF)
    return StaffKeys(load_seed(folder / STAFF), organisation).of("", GATEWAY).account


def authorise(config: Path, account: AccountKey) -> None:
    """Add a gateway's key under `[vault.gateways]` in a node's settings file. Raises ConfigError or StoreError."""
    store_setting(config, ["vault", "gateways", f"fhir-{account[:4].hex()}"], account.hex())
