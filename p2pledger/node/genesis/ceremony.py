"""Found a consortium: each member creates its member card, all sign one genesis, and each installs it.

Private keys never leave the home that created them. The exception is `create_consortium`, which runs every step in one
process. It is for demonstrations only, because one machine sees every key.
"""

import json
import os
import re
import secrets
import socket
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, get_args

import msgspec

from p2pledger.chain.block import FINAL_VERSION
from p2pledger.chain.genesis import (
    EXTENDED_NAMES,
    Card,
    ExtendedParameters,
    Genesis,
    OrganisationKind,
    Parameters,
    SignedCard,
    SignedGenesis,
    VerifiedGenesis,
    assemble,
    check_parameters_exist,
    combine,
    sign_card,
    sign_genesis,
)
from p2pledger.chain.member_names import check_names_differ
from p2pledger.home.config import VAULT_DEFAULTS, Address
from p2pledger.home.files import make_folder, write_new
from p2pledger.home.founding_files import (
    CARD_FORMAT,
    SIGNATURE_FORMAT,
    MemberSignature,
    card_from_json,
    card_to_json,
    checked_card,
    signature_from_json,
    signature_to_json,
)
from p2pledger.home.home import (
    MemberKeys,
    check_founding,
    existing_home,
    load_founding,
    load_node_keys,
    load_organisation_keys,
    load_seed,
    write_keys,
    write_node_keys,
)
from p2pledger.home.layout import ORGANISATION_KEY_NAMES, Layout
from p2pledger.home.paths import exists
from p2pledger.network.certificates import check_certificate, make_certificate
from p2pledger.node.application import absolute, load_application, name_of
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.ids import AccountKey, Millis, NodeId, ValidatorId

__all__ = [
    "CARD_FORMAT",
    "DEFAULT_MEMBERS",
    "KINDS",
    "PORTS_OF_ONES_OWN",
    "PORTS_PER_MEMBER",
    "PORT_DEFAULT",
    "SIGNATURE_FORMAT",
    "CreatedMember",
    "MemberSignature",
    "assemble_genesis",
    "card_from_json",
    "card_to_json",
    "combine_signatures",
    "create_consortium",
    "default_members",
    "init_machine",
    "init_member",
    "init_observer",
    "install_genesis",
    "parse_parameters",
    "render_config",
    "sign_as_member",
    "signature_from_json",
    "signature_to_json",
]

KINDS: tuple[str, ...] = get_args(OrganisationKind)
DEFAULT_MEMBERS: tuple[tuple[str, str], ...] = (
    ("City Hospital", "hospital"),
    ("Lakeside Hospital", "hospital"),
    ("Mutual Health Insurance", "insurer"),
    ("Health Data Agency", "agency"),
)
PORT_DEFAULT = 7420
PORTS_OF_ONES_OWN = (10_240, 32_768)
"""The range in which to look for free ports: above the ports of common services and below Linux's ephemeral range."""
PORTS_PER_MEMBER = 10


def init_member(
    root: Path, name: str, kind: str, organisation: bytes | None = None, organisation_keys: Path | None = None
) -> SignedCard:
    """Create a home with new keys, and return its signed member card, which is public.

    `organisation_keys` is a separate folder for the organisation's keys. Raises InvalidInput if a folder already holds
    keys, or if the name, kind or organisation id is invalid.
    """
    layout = Layout(root, organisation_keys)
    if exists(layout.keys) or layout.keys.is_symlink():
        raise InvalidInput(f"{root} already holds keys; a second member needs a second home")
    if organisation_keys and any(os.path.lexists(layout.key(each)) for each in ORGANISATION_KEY_NAMES):
        raise InvalidInput(f"{layout.office} already holds an organisation's keys")
    keys = MemberKeys.generate()
    signed = _signed_card(keys, name, kind, organisation)
    make_folder(root)
    write_keys(layout, keys)
    write_new(layout.certificate, signed.card.certificate)
    write_new(layout.card, card_to_json(signed).encode())
    return signed


def init_observer(root: Path, name: str, genesis: SignedGenesis) -> SignedCard:
    """Create a home for an observer, with new node keys and no organisation keys.

    Raises InvalidInput if the folder already holds keys, or if the genesis is not signed by its members.
    """
    layout = Layout(root)
    check_founding(genesis)
    if exists(layout.keys) or layout.keys.is_symlink():
        raise InvalidInput(f"{root} already holds keys; an observer needs a home of its own")
    keys = MemberKeys.generate()
    signed = _signed_card(keys, name, "agency", None)
    make_folder(root)
    write_node_keys(layout, keys.consensus, keys.node)
    write_new(layout.certificate, signed.card.certificate)
    write_new(layout.card, card_to_json(signed).encode())
    install_genesis(root, genesis, joins=True)
    return signed


def _signed_card(keys: MemberKeys, name: str, kind: str, organisation: bytes | None) -> SignedCard:
    card = checked_card(
        Card(
            organisation=organisation if organisation is not None else secrets.token_bytes(16),
            name=name,
            kind=kind,  # type: ignore[arg-type]  # checked_card validates it
            account=AccountKey(keys.account.public),
            box=keys.box.public,
            validator=ValidatorId(keys.consensus.public),
            node=NodeId(keys.node.public),
            certificate=make_certificate(keys.node),
        ),
        f"member {name!r}",
    )
    return sign_card(card, keys.account)


def init_machine(root: Path, member: Card, organisation_keys: Path) -> SignedCard:
    """Create a home on an existing member's new machine, with new node keys, and return the signed member card.

    Raises InvalidInput if the folder already holds keys or the organisation's keys are not those on `member`, and
    ConfigError if they cannot be read.
    """
    layout, own = Layout(root), load_organisation_keys(Layout(root, organisation_keys))
    if exists(layout.keys) or layout.keys.is_symlink():
        raise InvalidInput(f"{root} already holds keys; a new machine needs a new home")
    if (own.account.public, own.box.public) != (member.account, member.box):
        raise InvalidInput(f"{organisation_keys} does not hold the keys on the card of {member.name!r}")
    consensus, node = (SigningKey(secrets.token_bytes(32)) for _ in range(2))
    certificate = make_certificate(node)
    card = msgspec.structs.replace(
        member, validator=ValidatorId(consensus.public), node=NodeId(node.public), certificate=certificate
    )
    signed = sign_card(card, own.account)
    make_folder(root)
    write_node_keys(layout, consensus, node)
    write_new(layout.certificate, certificate)
    write_new(layout.card, card_to_json(signed).encode())
    return signed


def assemble_genesis(
    name: str,
    created_ms: int,
    parameters: Mapping[str, str],
    cards: Sequence[SignedCard],
    rules: int = FINAL_VERSION,
    application: str = "",
) -> Genesis:
    """Return the unsigned genesis for all members to sign. Raises InvalidInput."""
    for signed in cards:
        check_certificate(signed.card.certificate, signed.card.node)
    check_names_differ([signed.card.name for signed in cards])
    return assemble(name, Millis(created_ms), parse_parameters(parameters), cards, rules, application)


def parse_parameters(given: Mapping[str, str]) -> Parameters:
    """Return the default parameters, overridden by `given`. Raises InvalidInput with the key, value and rule."""
    fields = {field.name: field for field in msgspec.structs.fields(ExtendedParameters)}
    changed: dict[str, Any] = {}
    for key, text in given.items():
        if key not in fields:
            raise InvalidInput(f"parameter {key!r} is unknown; the parameters are {', '.join(fields)}")
        try:
            changed[key] = msgspec.convert(text, fields[key].type, strict=False)
        except msgspec.ValidationError as error:
            raise InvalidInput(f"parameter {key} = {text!r}: {error}") from error
    return Parameters(**changed) if changed.keys().isdisjoint(EXTENDED_NAMES) else ExtendedParameters(**changed)


def sign_as_member(root: Path, genesis: Genesis, organisation_keys: Path | None = None) -> MemberSignature:
    """Sign a genesis with the current account key. Raises InvalidInput unless it lists this member with its keys."""
    layout = Layout(existing_home(root), organisation_keys)
    keys, box = load_node_keys(layout), load_organisation_keys(layout).box
    account = SigningKey(load_seed(layout.account_present))
    card = next((card for card in genesis.cards if card.account == account.public), None)
    if card is None:
        raise InvalidInput(f"this home's account key {account.public.hex()} belongs to no member of this genesis")
    own = (keys.consensus.public, keys.node.public, box.public)
    if (card.validator, card.node, card.box) != own:
        raise InvalidInput(
            f"the genesis lists keys for {card.name!r} that differ from those in this home; do not sign it"
        )
    check_names_differ([card.name for card in genesis.cards])
    return MemberSignature(card.account, genesis.chain, sign_genesis(genesis, account))


def combine_signatures(genesis: Genesis, signatures: Sequence[MemberSignature]) -> SignedGenesis:
    """Combine a genesis with all members' signatures, and return the signed genesis.

    Raises InvalidInput, naming the member, if a signature is missing, invalid or for another genesis.
    """
    names = {card.account: card.name for card in genesis.cards}
    for signature in signatures:
        if signature.account not in names:
            raise InvalidInput(
                f"there is a signature by {signature.account.hex()}, who is not a member of this genesis"
            )
        if signature.chain != genesis.chain:
            raise InvalidInput(
                f"{names[signature.account]!r} signed genesis {signature.chain.hex()}, but this one is "
                f"{genesis.chain.hex()}"
            )
    return combine(genesis, {signature.account: signature.signature for signature in signatures})


def install_genesis(root: Path, signed: SignedGenesis, *, joins: bool = False) -> VerifiedGenesis:
    """Install a signed genesis in a home directory.

    Pass `joins` for a node that is not a founder and is to be admitted later. Raises InvalidInput if `joins` is set for
    a founder or omitted for any other node, or if a genesis is already installed.
    """
    layout = Layout(existing_home(root))
    founding = check_founding(signed)
    keys = load_node_keys(layout)
    is_founder = any(card.node == keys.node.public for card in founding.genesis.cards)
    if joins and is_founder:
        raise InvalidInput("this home belongs to a founding member: use 'p2pledger genesis install'")
    if not joins and not is_founder:
        raise InvalidInput(
            f"the genesis does not list this node: node key {keys.node.public.hex()} is not among its members. To "
            "join an existing chain, use 'p2pledger node join'"
        )
    if exists(layout.genesis):
        raise InvalidInput(_why_not_again(layout, founding))
    write_new(layout.genesis, encode(signed))
    if joins:
        write_new(layout.joins, f"{founding.chain.hex()}\n".encode())
    return founding


def _why_not_again(layout: Layout, founding: VerifiedGenesis) -> str:
    refusal = f"{layout.genesis} already exists and is not overwritten"
    with suppress(ConfigError):  # If the installed file is damaged, we cannot tell which chain it is for.
        if load_founding(layout).chain == founding.chain:
            return f"{refusal}: this genesis is already installed, so the next step is 'p2pledger start'"
        return f"{refusal}: this home belongs to another chain; create a new home with 'p2pledger node init'"
    return refusal


# All members at once, for demonstrations


@dataclass(frozen=True)
class CreatedMember:
    """A member that `create_consortium` created on this machine."""

    name: str
    home: Path
    p2p: Address
    client: Address
    ops: Address
    organisation_keys: Path | None = None
    """The folder of the organisation's keys, or None if they are in the home."""


def create_consortium(
    folder: Path,
    members: Sequence[tuple[str, str]],
    *,
    name: str,
    created_ms: int,
    base_port: int = PORT_DEFAULT,
    parameters: Mapping[str, str] | None = None,
    keys_apart: bool = False,
    has_records: bool = True,
    rules: int = FINAL_VERSION,
    application: str = "",
) -> list[CreatedMember]:
    """Create homes for all members, with one genesis and loopback addresses. For demonstrations only.

    With `keys_apart`, the organisations' keys go into a folder `organisations` next to the homes. With `has_records`,
    the validators generate a threshold key as soon as they run. `application` is the reference to an application that
    replaces the health application, such as `counters.py:COUNTERS`.

    The first member uses ports `base_port` to `base_port` + 2, and each further member's are ten higher. With
    `base_port` 0, any free ports are used. Raises InvalidInput.
    """
    if not 1 <= len(members) <= limits.VALIDATORS_MAX:
        raise InvalidInput(f"{len(members)} members were requested, but a consortium has 1 to {limits.VALIDATORS_MAX}")
    if exists(folder) and any(folder.iterdir()):
        raise InvalidInput(f"{folder} is not empty; a consortium needs a new folder")
    check_names_differ([member for member, _ in members])
    settings = parse_parameters(parameters or {})
    check_parameters_exist(settings, rules)
    application = application and absolute(application)
    application_name = application and name_of(load_application(application))
    addresses = _addresses(len(members), base_port)
    homes = _home_names([member for member, _ in members])
    key_folders = [folder / "organisations" / home if keys_apart else None for home in homes]
    cards = [
        init_member(folder / home, member, kind, organisation_keys=office)
        for home, (member, kind), office in zip(homes, members, key_folders, strict=True)
    ]
    genesis = assemble(name, Millis(created_ms), settings, cards, rules, application_name)
    signatures = [
        sign_as_member(folder / home, genesis, office) for home, office in zip(homes, key_folders, strict=True)
    ]
    signed = combine_signatures(genesis, signatures)
    created = []
    for home, (member, _), own, office in zip(homes, members, addresses, key_folders, strict=True):
        install_genesis(folder / home, signed)
        others = {other: addresses[i][0] for i, (other, _) in enumerate(members) if other != member}
        write_new(folder / home / "config.toml", render_config(own, others, has_records, application).encode())
        created.append(CreatedMember(member, folder / home, *own, office))
    return created


def assign_vault_ports(members: Sequence[CreatedMember], base_port: int) -> list[Address]:
    """Give each new home's vault service the two ports after its node's, or free ones. Return where they listen."""
    if base_port == 0:
        taken = {address.port for one in members for address in (one.p2p, one.client, one.ops)}
        ports = [port for port in free_ports(5 * len(members)) if port not in taken]
    else:
        ports = [one.ops.port + step for one in members for step in (1, 2)]
    for member, vault, ops in zip(members, ports[::2], ports[1::2], strict=False):
        text = (
            "# Where 'p2pledger vault serve' listens, unless [vault] in config.toml says otherwise.\n"
            f'listen = "127.0.0.1:{vault}"\nops_listen = "127.0.0.1:{ops}"\n'
        )
        write_new(member.home / VAULT_DEFAULTS, text.encode())
    return [Address("127.0.0.1", port) for port in ports[: 2 * len(members) : 2]]


def default_members(count: int) -> list[tuple[str, str]]:
    """Return (name, kind) for `count` members: two hospitals, an insurer, an agency, then numbered hospitals."""
    return [DEFAULT_MEMBERS[i] if i < 4 else (f"Hospital {i + 1}", "hospital") for i in range(count)]


def render_config(
    own: tuple[Address, Address, Address], peers: Mapping[str, Address], has_records: bool = True, application: str = ""
) -> str:
    """Return the text of a config.toml with these addresses. All other settings keep their defaults."""
    p2p, client, ops = own
    lines = [
        "# This node's settings. Anything that is not listed here has its default value.",
        "# After a change, run 'p2pledger node reload'; it names the settings that need a restart.",
        "",
        "[p2p]",
        "# Where this node accepts links from the other members.",
        f'listen = "{p2p}"',
        "",
        "[p2p.peers]",
        "# The other members, by name, and the addresses of their nodes.",
        *(f'{json.dumps(name, ensure_ascii=False)} = "{address}"' for name, address in peers.items()),
        "",
        "[client]",
        "# Where wallets, gateways and the command line connect.",
        f'listen = "{client}"',
        "",
        "[ops]",
        "# Health checks and metrics over HTTP. There is no authentication, so this must be a loopback address.",
        f'listen = "{ops}"',
    ]
    if application:
        reference = json.dumps(application, ensure_ascii=False)
        lines += ["", "[node]", "# The code of the application that the genesis names.", f"application = {reference}"]
    elif not has_records:
        lines += ["", "[release]", "# Generate a threshold key for records only on request.", 'begin = "manual"']
    return "\n".join(lines) + "\n"


def _addresses(count: int, base: int) -> list[tuple[Address, Address, Address]]:
    if base == 0:
        ports = free_ports(3 * count)
    else:
        last = base + PORTS_PER_MEMBER * (count - 1) + 4
        if not (base >= 1024 and last <= 65_535):
            raise InvalidInput(
                f"ports {base} to {last} are outside the range 1024 to 65535; use base port 0 for any free ports"
            )
        ports = [base + PORTS_PER_MEMBER * member + port for member in range(count) for port in range(3)]
    loopback = [Address("127.0.0.1", port) for port in ports]
    return [(loopback[i], loopback[i + 1], loopback[i + 2]) for i in range(0, 3 * count, 3)]


def free_ports(count: int) -> list[int]:
    """Return distinct ports that were free a moment ago.

    They lie below the ephemeral range, where an outgoing connection could take a port before its node binds it. The
    search starts at a random port because other processes may be searching too.
    """
    first, beyond = PORTS_OF_ONES_OWN
    start, size = secrets.randbelow(beyond - first), beyond - first
    found: list[int] = []
    with ExitStack() as held:
        for port in (first + (start + step) % size for step in range(size)):
            probe = held.enter_context(socket.socket())
            with suppress(OSError):
                probe.bind(("127.0.0.1", port))
                found.append(port)
            if len(found) == count:
                return found
    raise InvalidInput(f"{count} free ports are needed between {first} and {beyond}, but only {len(found)} were found")


def _home_names(names: Sequence[str]) -> list[str]:
    """Return a folder name for each member: its name in lower case, or a number if that is empty or taken."""
    found: list[str] = []
    for number, name in enumerate(names, 1):
        slug = re.sub(r"[^a-z0-9]+", "-", name.lower()).strip("-")
        found.append(slug if slug and slug not in found else f"member-{number}")
    return found
