"""Make the folder from which a further machine runs an organisation's services.

It has the keys with which they prove themselves, sign and decrypt. It has nothing with which a node votes or releases
a record's key: no consensus key, key shares or deposit keys. The setting `vault.own_node` marks it.
"""

import os
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from msgspec import to_builtins

from p2pledger.custodian.two_machines.account_key import current_account
from p2pledger.home.config import AUTO_ERASE, OWN_KEYS, Address, Config
from p2pledger.home.files import make_folder, sync_folder, write_new
from p2pledger.home.home import Home
from p2pledger.home.layout import Layout
from p2pledger.home.paths import is_file
from p2pledger.home.settings_editor import toml_text
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError
from p2pledger.service.database.marker import MARKER

_SECTIONS = (
    "vault",
    "adt",
    "store",
    "hospital",
    "roles",
    "services",
    "gateway",
    "portal",
    "staff",
    "notices",
    "scim",
    "partners",
    "outgoing",
)
_FURTHER = (("node", "log_level"), ("node", "log_format"), ("ops", "allow_remote"), ("ops", "doctor_every_s"))
_HEADER = "# The services of a member whose node runs on another machine. Keep these settings equal on all machines.\n"


def make_service_folder(home: Home, target: Path, nodes: Sequence[Address]) -> Home:
    """Write a new folder whose services reach the member's node at `nodes`. It appears only once it is complete.

    Raises InvalidInput, ConfigError or StoreError.
    """
    if not home.config.store.url or not home.config.vault.store:
        raise ConfigError(
            "several machines need a database and a bucket that they share: set store.url and vault.store in "
            f"{home.layout.config} first"
        )
    if os.path.lexists(target):
        raise InvalidInput(f"{target} exists already: name a new folder for each machine")
    try:
        make_folder(target.parent)
        with TemporaryDirectory(prefix=f"{target.name}.partial-", dir=target.parent) as scratch:
            layout = Layout(Path(scratch) / "folder")
            _write(home, layout, nodes)
            Home.load(layout.root, {})
            layout.root.rename(target)
        sync_folder(target.parent)
    except OSError as error:
        raise StoreError(f"{target} cannot be written: {error.strerror or error}") from error
    return Home.load(target, {})


def _write(home: Home, layout: Layout, nodes: Sequence[Address]) -> None:
    office, account, source = home.office(), current_account(home), home.layout
    make_folder(layout.root)
    make_folder(layout.keys)
    seeds = {"node": home.keys.node.seed, "account": office.account.seed, "box": office.box.seed}
    rotated = {} if account.public == office.account.public else {layout.account_now: account.seed}
    for path, seed in ({layout.key(name): seed for name, seed in seeds.items()} | rotated).items():
        write_new(path, seed.hex().encode() + b"\n", 0o600)
    public = source.certificate, source.card, source.genesis, source.joins, source.passages, source.address_book
    for path in (*public, source.root / MARKER, source.medicine_names, *_named_in_settings(home)):
        if is_file(path):
            copy = layout.root / path.relative_to(source.root)
            make_folder(copy.parent)
            write_new(copy, path.read_bytes(), 0o600)
            shutil.copymode(path, copy)
    if home.config.vault.auto_erase:
        write_new(layout.root / AUTO_ERASE, b"", 0o600)
    if home.config.vault.own_keys:
        write_new(layout.root / OWN_KEYS, b"", 0o600)
    write_new(layout.config, (_HEADER + toml_text(_settings(home, nodes))).encode(), 0o600)


def _named_in_settings(home: Home) -> Iterator[Path]:
    """Yield the files in the home that the services' settings name by a relative path."""
    for name in home.config.service_files:
        if not Path(name).is_absolute() and ".." not in Path(name).parts:
            yield home.layout.root / name


def _settings(home: Home, nodes: Sequence[Address]) -> dict[str, dict[str, Any]]:
    """Return the settings of the services that differ from their defaults."""
    own, defaults = to_builtins(home.config), to_builtins(Config())
    own["vault"] |= {"own_node": ", ".join(map(str, nodes)), "nodes": own["vault"]["nodes"] or _published_nodes(home)}
    del own["vault"]["auto_erase"], own["vault"]["own_keys"]  # Each has a file of its own.
    found = dict[str, dict[str, Any]]()
    for section, key in (*_FURTHER, *((name, each) for name in _SECTIONS for each in own[name])):
        if own[section][key] != defaults[section].get(key):
            found.setdefault(section, {})[key] = own[section][key]
    return found


def _published_nodes(home: Home) -> dict[str, str]:
    """Return the other members' nodes, which keep this machine going when the one with the node has failed."""
    others = (one for one in home.address_book.contacts if one.organisation != home.card.organisation)
    return {one.name: str(Address(at.host, at.port)) for one in others if (at := one.addresses.client)}
