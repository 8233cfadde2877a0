"""A new gateway's folder: settings to complete, and what it needs to know of its house."""

import json
from dataclasses import dataclass
from pathlib import Path

from p2pledger.gateway.auth.staff_keys import GATEWAY, StaffKeys, create_secret
from p2pledger.gateway.config import FILE, checked
from p2pledger.node.home.home import load_seed, write_new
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

[overlay]
upstream = {upstream}

[ledger]
nodes = [{node}]               # add other members' nodes, for when our own is silent
office = {office}
"""


@dataclass(frozen=True, slots=True)
class Addresses:
    """Whom a gateway stands between."""

    base: str
    upstream: str
    issuer: str
    node: str
    office: str


def create(folder: Path, where: Addresses, genesis: bytes, organisation: bytes) -> AccountKey:
    """The account key by which the house's vault service knows the gateway.

    Raises ConfigError for an address that cannot be used, InvalidInput where a gateway lies there already.
    """
    tables = {
        "tokens": {"issuer": where.issuer, "audience": where.base},
        "overlay": {"upstream": where.upstream},
        "ledger": {"nodes": [where.node], "office": where.office},
    }
    checked({"base": where.base, **tables}, "options")
    names = ("base", "upstream", "issuer", "node", "office")
    quoted = {name: json.dumps(getattr(where, name), ensure_ascii=False) for name in names}
    (folder / LABELS).mkdir(mode=0o700, parents=True, exist_ok=True)
    write_new(folder / FILE, _TEXT.format(**quoted).encode())
    write_new(folder / GENESIS, genesis)
    create_secret(folder / STAFF)
    return StaffKeys(load_seed(folder / STAFF), organisation).persona("", GATEWAY).account
