"""The format of a hosts file, which lists the machines of a benchmark run.

    hosts = ["ubuntu@10.0.0.1", { ssh = "10.0.0.2", role = "clients" }]

    [defaults]
    identity = "~/.ssh/bench"

Any mistake in a file raises InvalidInput with its location.
"""

import os
import re
import tomllib
from collections import Counter
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from p2pledger.home.config import Address
from p2pledger.node.genesis.ceremony import PORT_DEFAULT, PORTS_PER_MEMBER
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.limits import VALIDATORS_MAX

HOSTS_MAX = 2 * VALIDATORS_MAX
"""One machine for each validator, and one for each load process."""
_SSH = re.compile(
    r"(?:(?P<user>[^\s@]+)@)?(?:\[(?P<v6>[0-9A-Fa-f:.]+)\]|(?P<name>\w[\w.-]*))(?::(?P<port>[0-9]{1,5}))?"
)


class Host(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """One machine. The table `defaults` gives the keys that a host leaves out."""

    ssh: str = ""
    """Where to log in, as `[user@]host[:port]`. The host may be a name from your SSH configuration."""
    agent: str = ""
    """Instead of `ssh`, the host:port of an agent that already runs. The Kubernetes manifests use this."""
    address: str = ""
    """The name or IP address at which the other hosts reach this one. The default is the one used for logging in."""
    role: Literal["validators", "clients"] = "validators"
    """What runs here. If no host has the role `clients`, the load processes run beside the validators."""
    user: str = ""
    identity: str = ""
    """The private key's file. The default is your SSH agent and your usual keys."""
    known_hosts: str = "~/.ssh/known_hosts"
    """The file that must list the host's key."""
    python: str = "python3"
    """Python 3.14 or newer on the host."""
    install: bool = True
    """Whether to install the dependencies in a new virtual environment. If false, `python` must already have them."""
    packages: tuple[str, ...] = ()
    """More packages to install, which your own application needs."""
    environment: dict[str, str] = {}
    """Environment variables for everything that runs on the host, such as PIP_INDEX_URL."""
    folder: str = "."
    """Where the run's temporary folder is created, relative to the login directory. The stores go on this disk."""
    first_port: Annotated[int, Meta(ge=1024, le=65_535 - PORTS_PER_MEMBER * VALIDATORS_MAX)] = PORT_DEFAULT
    """The first validator's peer port; its client port is the next. Each further validator's ports are ten higher."""

    @property
    def name(self) -> str:
        return self.ssh or self.agent

    @property
    def login(self) -> tuple[str, str, int | None]:
        """The user (or ""), host and port (or None) in `ssh`."""
        found = _SSH.fullmatch(self.ssh)
        assert found is not None, "load_hosts has checked this"
        return found["user"] or self.user, found["v6"] or found["name"], int(found["port"]) if found["port"] else None


def load_hosts(path: Path) -> list[Host]:
    """Read a hosts file. Relative paths of keys and known hosts start at its folder. Raise InvalidInput."""
    try:
        data = tomllib.loads(path.read_text(encoding="utf-8-sig"))
    except OSError as error:
        raise InvalidInput(f"the hosts file {path} cannot be read: {error.strerror}") from error
    except ValueError as error:
        raise InvalidInput(f'{path} is not TOML such as hosts = ["user@host"]: {error}') from error
    entries, defaults = data.pop("hosts", None), data.pop("defaults", {})
    if data or not isinstance(defaults, dict):
        raise InvalidInput(f"{path}: {next(iter(data), 'defaults')!r} is misplaced; use `hosts` and a table [defaults]")
    if not isinstance(entries, list) or not 0 < len(entries) <= HOSTS_MAX:
        raise InvalidInput(f"{path}: `hosts` must list 1 to {HOSTS_MAX} hosts, above the table [defaults]")
    hosts = [_host(entry, defaults, path.parent, f"{path}: host {number}") for number, entry in enumerate(entries, 1)]
    if not any(host.role == "validators" for host in hosts):
        raise InvalidInput(f"{path}: every host has the role `clients`, so there is no place for the validators")
    places = Counter((host.address or host.name, host.first_port) for host in hosts if host.role == "validators")
    for (name, _), count in places.items():
        if count > 1:
            raise InvalidInput(
                f"{path}: {name} is listed {count} times; list it once, since a host can run several validators"
            )
    return hosts


def _host(entry: Any, defaults: dict[str, Any], folder: Path, where: str) -> Host:
    own = entry if isinstance(entry, dict) else {"ssh": entry}
    try:
        host = msgspec.convert(defaults | own, Host)
        if host.agent:
            Address.parse(host.agent)
        if host.address:
            Address.parse(str(Address(host.address, host.first_port)))
    except (msgspec.ValidationError, ConfigError) as error:
        raise InvalidInput(f"{where}: {error}") from error
    if bool(host.ssh) == bool(host.agent):
        raise InvalidInput(f"{where} needs either `ssh` or `agent`")
    if host.agent:
        return host
    if _SSH.fullmatch(host.ssh) is None or not 0 < (host.login[2] or 22) < 65_536:
        raise InvalidInput(f"{where}: {host.ssh!r} must have the form [user@]host[:port]")
    if host.packages and not host.install:
        raise InvalidInput(f"{where}: `packages` cannot be installed, because `install` is false")
    identity = host.identity and _existing(folder, host.identity, f"{where}: the private key")
    known_hosts = _existing(folder, host.known_hosts, f"{where}: host keys are always checked, but known_hosts")
    return msgspec.structs.replace(host, identity=identity, known_hosts=known_hosts)


def _existing(folder: Path, name: str, what: str) -> str:
    path = folder / os.path.expanduser(name)
    if not path.is_file():
        raise InvalidInput(f"{what} {path} is not a file")
    return str(path)
