"""Load and check a member's home: the private directory with its keys, genesis, settings and stores.

    keys/       consensus.key node.key account.key box.key    32-byte seeds in hexadecimal, 0600 in a 0700 folder
    node.crt.der  card.json  genesis  config.toml  joins
    data/       ledger  state  releases
    shares/     seeds and shares of threshold keys, 0600 in a 0700 folder
    deposits/   the keys to which one-time secrets are encrypted, with the same modes
    labels/     the organisation's own tables of sensitive codes, if it has any
    unclassified.csv  one more such table, to which `record ingest` adds the codes that no table knows
    sign_floor  sign_floor.first_start  lock  ports.json  charts  address-book

The account and box keys belong to the organisation and may be kept elsewhere (`Layout.organisation_keys`). The node
runs without them, so somebody who steals the home can neither act as the organisation nor decrypt its data.

`Home.load` raises ConfigError for anything that a node must not start with, and says how to repair it.
"""

import os
import re
import secrets
import stat
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from p2pledger.chain.address_book import AddressBook, Contact
from p2pledger.chain.genesis import (
    GENESIS_BYTES_MAX,
    Card,
    Genesis,
    SignedGenesis,
    VerifiedGenesis,
    check_genesis,
    parse_genesis,
)
from p2pledger.chain.member_names import member_named
from p2pledger.home.address_book import read_address_book
from p2pledger.home.address_space import address_space
from p2pledger.home.config import Address, Config, SignerSection, load_config
from p2pledger.home.files import (
    make_folder,
    read_bounded,
    read_private,
    read_text,
    write_new,
)
from p2pledger.home.founding_files import card_from_json
from p2pledger.home.layout import ORGANISATION_KEY_NAMES, Layout
from p2pledger.home.paths import exists, is_dir
from p2pledger.network.certificates import CERTIFICATE_BYTES_MAX, check_certificate
from p2pledger.primitives.codec import decode
from p2pledger.primitives.crypto import BoxKey, Ed25519Signer, SigningKey
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.ids import NodeId, Signature, ValidatorId


@dataclass(frozen=True, slots=True)
class NodeKeys:
    """The keys that a running node needs."""

    consensus: Ed25519Signer
    node: SigningKey


@dataclass(frozen=True, slots=True)
class RemoteConsensusKey:
    """A placeholder for a consensus key that is with a remote signer (`signer.at`), or in the node's home."""

    public: bytes = b""

    def sign(self, message: bytes) -> Signature:
        """Always raise ConfigError, because the remote signer holds the consensus key."""
        raise ConfigError("this home does not hold its consensus key: see signer.at and vault.own_node")


@dataclass(frozen=True, slots=True)
class OrganisationKeys:
    """The keys with which an organisation signs and decrypts."""

    account: SigningKey
    """The key that signs the organisation's transactions and the genesis. This is always the key on the member card,
    even after a key rotation.
    """
    box: BoxKey


@dataclass(frozen=True, slots=True)
class MemberKeys:
    """The four keys of a new member: its consensus, node, account and box keys."""

    account: SigningKey
    consensus: SigningKey
    node: SigningKey
    box: BoxKey

    @staticmethod
    def generate() -> "MemberKeys":
        """Generate new keys from the operating system's randomness."""
        account, consensus, node = (SigningKey(secrets.token_bytes(32)) for _ in range(3))
        return MemberKeys(account, consensus, node, BoxKey(secrets.token_bytes(32)))

    @property
    def seeds(self) -> dict[str, bytes]:
        """The secret seeds by key name, for writing them to files."""
        return {
            "account": self.account.seed,
            "consensus": self.consensus.seed,
            "node": self.node.seed,
            "box": self.box.seed,
        }


@dataclass(frozen=True)
class Home:
    """A home directory that a node can start from: its keys, genesis and settings have been checked for consistency."""

    layout: Layout
    keys: NodeKeys
    founding: VerifiedGenesis
    card: Card
    """This organisation's member card: from the genesis, or the newer card with which it joined or changed its keys."""
    config: Config
    organisation_keys: OrganisationKeys | None = None
    """The organisation's account and box keys, or None if they are kept outside the home directory."""
    spared: "Home | None" = None
    """On a standby node, the original `Home`, before its keys and settings were adapted to the node's current role
    (`node/standby/follower.py`).
    """
    known: AddressBook = AddressBook()  # noqa: RUF009 - frozen
    """What is known about the members besides the genesis, for resolving the names in the settings."""

    @staticmethod
    def load(
        root: Path,
        environ: Mapping[str, str],
        flags: Mapping[str, Any] | None = None,
        organisation_keys: Path | None = None,
    ) -> "Home":
        """Load and check the home in `root`. Raises ConfigError.

        `organisation_keys` is the folder of the organisation's keys, if they are not in the home.
        """
        layout = Layout(existing_home(root), organisation_keys)
        config = load_config(_plain(layout.config), environ, flags)
        keys = _keys_without_node(layout) if config.vault.own_node else load_node_keys(layout, config.signer)
        own = load_organisation_keys(layout) if organisation_keys or _has_organisation_keys(layout) else None
        founding = load_founding(layout)
        card = _own_card(layout, keys, own, founding)
        if isinstance(keys.consensus, RemoteConsensusKey):
            keys = NodeKeys(RemoteConsensusKey(card.validator), keys.node)
        home = Home(layout, keys, founding, card, config, own, known=read_address_book(layout.address_book, founding))
        home.peers()  # report an unknown member name now, not at the first dial
        home.vault_replicas()
        home.sources()
        home.admitted()
        _plain(home.data)
        return home

    @property
    def is_founder(self) -> bool:
        """Whether the genesis lists this node's key."""
        return any(card.node == self.node for card in self.founding.genesis.cards)

    def require_node(self) -> None:
        """Raise ConfigError if this is a folder from which only services run."""
        if self.config.vault.own_node:
            raise ConfigError(
                f"{self.layout.root} has no node, because vault.own_node is set; run this in the node's home"
            )

    def office(self) -> OrganisationKeys:
        """Return the organisation's keys. Raises ConfigError if they are kept elsewhere and were not loaded."""
        if self.organisation_keys is None:
            raise ConfigError(
                f"the keys of {self.card.name!r} are not in {self.layout.keys}; name the folder that has account.key "
                "and box.key with --organisation-keys or P2PLEDGER_ORGANISATION_KEYS"
            )
        return self.organisation_keys

    @property
    def node(self) -> NodeId:
        return self.card.node

    @property
    def validator(self) -> ValidatorId:
        return self.card.validator

    @property
    def data(self) -> Path:
        return self.layout.root / self.config.node.data

    @cached_property
    def map_size(self) -> int:
        """The address space to reserve for each store, in bytes."""
        return address_space(self.data, self.config.node.map_gib << 30)

    @property
    def ledger(self) -> Path:
        return self.data / "ledger"

    @property
    def state(self) -> Path:
        return self.data / "state"

    @property
    def taken(self) -> Path:
        """The path of the staging store, which holds the downloaded state and exists only during a state sync."""
        return self.data / "taken"

    @property
    def archives(self) -> Path | None:
        """The folder for archives of old blocks, or None if old blocks are simply dropped."""
        return self.layout.root / self.config.retention.archives if self.config.retention.archives else None

    @property
    def releases(self) -> Path:
        return self.data / "releases"

    @cached_property
    def address_book(self) -> AddressBook:
        """The founders and the later members that this home knows, with their current nodes."""
        return AddressBook.of_founders(self.founding).merged(self.known.contacts)

    def peers(self) -> dict[NodeId, Address]:
        """Return the peers' addresses by node id. Raises ConfigError for a name that this home does not know.

        A founder's name stands for its node in the genesis; `PeerDirectory` moves the address to a new machine.
        """
        return self._by_node("p2p.peers", self.config.p2p_peers, self._founders_and_later())

    def _founders_and_later(self) -> list[Contact]:
        """Return the founders with their nodes in the genesis, and the later members with their current nodes."""
        founders = AddressBook.of_founders(self.founding)
        return [*founders.contacts, *(one for one in self.known.contacts if founders.of(one.organisation) is None)]

    def vault_replicas(self) -> dict[NodeId, Address]:
        """Return the addresses of the replicas' vaults by node id. Raises ConfigError as `peers` does."""
        found = self._by_node("vault.replicas", self.config.vault_replicas, self._founders_and_later())
        if len(found) < len(self.config.vault_replicas):
            raise ConfigError("vault.replicas lists a member twice, or this member itself; remove that entry")
        return found

    def vault_nodes(self) -> dict[NodeId, Address]:
        """Return the client addresses of the vault service's fallback nodes. Raises ConfigError as `peers` does."""
        addresses = {name: Address.parse(address) for name, address in self.config.vault.nodes.items()}
        return self._by_node("vault.nodes", addresses, self.address_book.contacts)

    def sources(self) -> dict[NodeId, Address]:
        """Return the addresses of the nodes that this observer follows, by node id. Empty on a validator.

        Raises ConfigError as `peers` does.
        """
        return self._by_node("observers.sources", self.config.observer_sources, self.address_book.contacts)

    def admitted(self) -> dict[NodeId, str]:
        """Return the names of the observers that may follow this node, by node id. Raises ConfigError."""
        found: dict[NodeId, str] = {}
        for name, text in self.config.observers.admitted.items():
            if not re.fullmatch("[0-9a-fA-F]{64}", text):
                raise ConfigError(
                    f"observers.admitted.{name} = {text!r} is not a node key; use the 64 hexadecimal digits that "
                    "'p2pledger node init-observer' printed on the observer"
                )
            found[NodeId(bytes.fromhex(text))] = name
        return found

    def _by_node(
        self, setting: str, addresses: Mapping[str, Address], members: Sequence[Contact]
    ) -> dict[NodeId, Address]:
        found: dict[NodeId, Address] = {}
        given_by_id = {_node_of_id(name) for name in addresses}
        for name, address in addresses.items():
            try:
                node = _node_of_id(name) or member_named(members, name).node
            except InvalidInput as error:
                raise ConfigError(
                    f"{setting}.{name}: {error}. If it has joined since this node last ran, use its node id"
                ) from error
            if _node_of_id(name) is None and node not in self.founding.names:
                # The chain can change what this name stands for, and that must not make the settings invalid.
                if node != self.node and node not in given_by_id:
                    found.setdefault(node, address)
            elif node == self.node:
                raise ConfigError(f"{setting}.{name}: that is this node itself; remove the entry")
            elif node in found:
                raise ConfigError(f"{setting}.{name}: this is a second address for node {node.hex()}; keep only one")
            else:
                found[node] = address
        return found


def _node_of_id(text: str) -> NodeId | None:
    """Parse a node id in hexadecimal. Return None for anything else, such as a member name."""
    return NodeId(bytes.fromhex(text)) if re.fullmatch("[0-9a-fA-F]{64}", text) else None


def home_path(flag: str | None, environ: Mapping[str, str]) -> Path:
    """Return the home directory: --home if given, else P2PLEDGER_HOME, else p2pledger in the XDG data folder."""
    if flag:
        return Path(flag)
    if environ.get("P2PLEDGER_HOME"):
        return Path(environ["P2PLEDGER_HOME"])
    data = environ.get("XDG_DATA_HOME")  # the XDG specification says to ignore a relative path
    if not data or not Path(data).is_absolute():
        data = str(Path(environ.get("HOME") or "~").expanduser() / ".local" / "share")
    return Path(data) / "p2pledger"


def existing_home(root: Path) -> Path:
    """Check that the home directory `root` exists, and return it. Raises ConfigError if it is not a directory."""
    if not is_dir(root):
        raise ConfigError(
            f"there is no member's home at {root}; name yours with --home DIR, or create one with 'p2pledger node init'"
        )
    return root


def load_node_keys(layout: Layout, signer: SignerSection = SignerSection()) -> NodeKeys:  # noqa: B008 - frozen
    """Load the node and consensus keys. Raises ConfigError for a missing, malformed, exposed or symlinked key."""
    _check_secret_folder(layout.keys)
    return NodeKeys(_consensus_key(layout, signer), SigningKey(load_seed(layout.key("node"))))


def _keys_without_node(layout: Layout) -> NodeKeys:
    """Load the node key of a folder from which only services run."""
    _check_secret_folder(layout.keys)
    if os.path.lexists(path := layout.key("consensus")):
        raise ConfigError(
            f"{path} exists, but vault.own_node says that the node runs elsewhere. In the node's home, remove the "
            "setting. For another machine, make a folder without that key: 'p2pledger vault add-machine'"
        )
    return NodeKeys(RemoteConsensusKey(), SigningKey(load_seed(layout.key("node"))))


def _consensus_key(layout: Layout, signer: SignerSection) -> Ed25519Signer:
    path = layout.key("consensus")
    if exists(layout.ended):  # a former validator signs nothing, so any key will do
        return SigningKey(secrets.token_bytes(32))
    if not (signer.at or signer.module):
        return SigningKey(load_seed(path))
    if os.path.lexists(path):
        where = "signer.at" if signer.at else "signer.module"
        raise ConfigError(
            f"{path} exists, but {where} says that the key is elsewhere. A key in two places can double-sign: remove "
            "the file or the setting"
        )
    from p2pledger.home.hsm import token_key

    return RemoteConsensusKey() if signer.at else token_key(layout, signer)


def load_organisation_keys(layout: Layout) -> OrganisationKeys:
    """Load the account and box keys. Raises ConfigError as `load_node_keys` does."""
    _check_secret_folder(layout.office)
    return OrganisationKeys(SigningKey(load_seed(layout.key("account"))), BoxKey(load_seed(layout.key("box"))))


def _has_organisation_keys(layout: Layout) -> bool:
    """Return whether either organisation key is present. If one is, both are required."""
    return any(os.path.lexists(layout.key(name)) for name in ORGANISATION_KEY_NAMES)


def load_seed(path: Path) -> bytes:
    """Return the 32-byte seed in a key file that only its owner can read. Raises ConfigError."""
    try:
        text = read_private(path, 128)
    except FileNotFoundError as error:
        raise ConfigError(
            f"key file {path} is missing; restore it from a backup ('p2pledger node init' creates new keys, for a "
            "new member)"
        ) from error
    except ConfigError as error:
        raise ConfigError(f"key file {error}") from error
    try:
        seed = bytes.fromhex(text.decode("ascii"))
    except ValueError as error:
        raise ConfigError(f"key file {path} does not hold hexadecimal digits; restore it from a backup") from error
    if len(seed) != 32:
        raise ConfigError(f"key file {path} holds {len(seed)} bytes, but a key has 32; restore it from a backup")
    return seed


def _check_secret_folder(path: Path) -> None:
    try:
        status = path.lstat()
    except FileNotFoundError as error:
        raise ConfigError(
            f"key folder {path} is missing; restore it from a backup, or create a home with 'p2pledger node init'"
        ) from error
    if not stat.S_ISDIR(status.st_mode):
        raise ConfigError(f"key folder {path} must be a folder, not a link or file")
    if status.st_mode & 0o077:
        raise ConfigError(
            f"key folder {path} has mode {stat.S_IMODE(status.st_mode):04o}: others can look into it; "
            f"run: chmod 700 {path}"
        )


def _plain(path: Path) -> Path:
    if path.is_symlink():
        raise ConfigError(
            f"{path} is a symbolic link; the node only trusts files that are really in its home, so replace the link "
            "with its target"
        )
    return path


def load_founding(layout: Layout) -> VerifiedGenesis:
    """Load the installed genesis. Raises ConfigError if it is missing or not signed by all members."""
    path = _plain(layout.genesis)
    try:
        data = read_bounded(path, GENESIS_BYTES_MAX)
    except FileNotFoundError as error:
        raise ConfigError(
            f"genesis {path} is missing; a founder installs the signed one with 'p2pledger genesis install', and a "
            "later member with 'p2pledger node join'"
        ) from error
    except InvalidInput as error:
        raise ConfigError(str(error)) from error
    try:
        return VerifiedGenesis(parse_genesis(data))
    except InvalidInput as error:
        if _is_unsigned(data):
            raise ConfigError(
                f"genesis {path} is not signed; every member must sign it ('p2pledger genesis sign'), and then "
                "'p2pledger genesis combine' joins the signatures"
            ) from error
        raise ConfigError(f"genesis {path}: {error}") from error


def _is_unsigned(data: bytes) -> bool:
    try:
        decode(Genesis, data, GENESIS_BYTES_MAX)
    except InvalidInput:
        return False
    return True


def _own_card(layout: Layout, keys: NodeKeys, own: OrganisationKeys | None, founding: VerifiedGenesis) -> Card:
    """Return this member's card. Raises ConfigError if the genesis, a key or the certificate does not match it."""
    genesis = founding.genesis
    cards = (*_later_card(layout, founding), *genesis.cards)
    card = next((card for card in cards if card.node == keys.node.public), None)
    if card is None:
        members = ", ".join(card.name for card in genesis.cards)
        raise ConfigError(
            f"the genesis {layout.genesis} does not list this node: node key {keys.node.public.hex()} is not among "
            f"its members ({members}) of chain {founding.chain.hex()}. Check that the genesis and the keys belong "
            "together"
        )
    held: list[tuple[str, bytes, bytes]] = []
    if not exists(layout.ended) and not isinstance(keys.consensus, RemoteConsensusKey):
        held.append(("consensus", card.validator, keys.consensus.public))
    if own is not None:
        held += [("account", card.account, own.account.public), ("box", card.box, own.box.public)]
    for what, wanted, public in held:
        if wanted != public:
            raise ConfigError(
                f"key file {layout.key(what)} holds {public.hex()}, but the members know {wanted.hex()} for "
                f"{card.name!r}; restore the right key from a backup"
            )
    try:
        certificate = read_bounded(_plain(layout.certificate), CERTIFICATE_BYTES_MAX)
        check_certificate(certificate, card.node)
    except FileNotFoundError as error:
        raise ConfigError(f"certificate {layout.certificate} is missing; restore it from the backup") from error
    except InvalidInput as error:
        raise ConfigError(f"certificate {layout.certificate}: {error}") from error
    if certificate != card.certificate:
        raise ConfigError(
            f"certificate {layout.certificate} is not the one that the members know; restore it from a backup"
        )
    return card


def _later_card(layout: Layout, founding: VerifiedGenesis) -> tuple[Card, ...]:
    """Return card.json if this home joined after the founding or has changed its consensus key, else nothing."""
    if not exists(layout.joins) or read_text(layout.joins).strip() != founding.chain.hex():
        return ()
    return (card_from_json(read_text(layout.card), str(layout.card)).card,)


def check_founding(signed: SignedGenesis) -> VerifiedGenesis:
    """Check that all members signed the genesis and that their certificates match their keys. Raises InvalidInput."""
    check_genesis(signed)
    for card in signed.genesis.cards:
        check_certificate(card.certificate, card.node)
    return VerifiedGenesis(signed)


def write_keys(layout: Layout, keys: MemberKeys) -> None:
    """Write each seed to its own file. Raises InvalidInput if a key file already exists."""
    make_folder(layout.keys)
    make_folder(layout.office)
    for name, seed in keys.seeds.items():
        write_new(layout.key(name), seed.hex().encode() + b"\n", 0o600)


def write_node_keys(layout: Layout, consensus: SigningKey, node: SigningKey) -> None:
    """Write only the consensus and node keys. Raises InvalidInput if a key file already exists."""
    make_folder(layout.keys)
    for name, key in (("consensus", consensus), ("node", node)):
        write_new(layout.key(name), key.seed.hex().encode() + b"\n", 0o600)
