"""From options to a ledger: which chain, which nodes, and in whose name a command asks.

The chain and the nodes come from --genesis and --node, or from a member's home. In whose name: with --wallet as the
person that this wallet is at the organisation --at; else as the organisation whose home it is; else as a stranger,
who may look at what is public.
"""

import functools
import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from p2pledger.cli.common.output import CommandContext, with_session
from p2pledger.primitives.errors import ConfigError, InvalidInput, Rejected, Unavailable, Unreachable

if TYPE_CHECKING:
    from p2pledger.chain.epoch_config import Charters
    from p2pledger.chain.genesis import Founding
    from p2pledger.chain.member_names import NamedMember
    from p2pledger.client.epochs import Epochs
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.client.links import Node
    from p2pledger.client.organisations import Everybody, KeyedMember, LaterMember
    from p2pledger.node.home.home import Home
    from p2pledger.primitives.crypto import SigningKey
    from p2pledger.primitives.ids import AccountKey
    from p2pledger.records.vault import Vault
    from p2pledger.wallet.identities import OpenAs
    from p2pledger.wallet.keyring import OrganisationWallet, Persona, Wallet, WalletFile

T = TypeVar("T")

FILE = click.Path(dir_okay=False, path_type=Path)
NODE_FORM = "HOST:PORT=NODE"
_TIME_S_MAX = 2.0
"""For the nodes to say what time it is; else the clock has to do."""


class NodePlaces(click.types.StringParamType):
    """--node; in P2PLEDGER_NODES several stand in a row, and members' names may have spaces."""

    def split_envvar_value(self, rv: str) -> list[str]:
        """A place begins with its address; spaces, commas or both stand before the next one."""
        return re.split(r"[\s,]+(?=[^\s,]+:\d+=)", rv.strip())


@dataclass(frozen=True, slots=True)
class Connection:
    """What the options of a command say about the ledger."""

    session: CommandContext
    genesis_file: Path | None
    node_texts: tuple[str, ...]
    wallet_file: Path | None
    at: str | None
    _opened: "list[Wallet]" = field(default_factory=list, compare=False, repr=False)
    """The wallet, once its passphrase was asked for."""
    _epochs: "list[Epochs]" = field(default_factory=list, compare=False, repr=False)
    """What is known of the chain's members, once it was read."""
    _members: "list[Everybody]" = field(default_factory=list, compare=False, repr=False)

    # Which chain, which nodes

    def founding(self) -> "Founding":
        """The genesis in --genesis or in the home; raises ConfigError."""
        from p2pledger.chain.genesis import GENESIS_BYTES_MAX, Founding, parse_genesis
        from p2pledger.node.home.home import Layout, load_founding, read_bounded
        from p2pledger.wallet.chain_recovery import require_consent

        if self.genesis_file is None:
            founding = load_founding(Layout(self._home_folder()))
        else:
            try:
                founding = Founding(parse_genesis(read_bounded(self.genesis_file, GENESIS_BYTES_MAX)))
            except (FileNotFoundError, InvalidInput) as error:
                raise ConfigError(f"genesis {self.genesis_file}: {error}") from error
        if self.wallet_file is not None:
            require_consent(self.wallet_file, founding)
        return founding

    def epochs(self) -> "Epochs":
        """Which members may sign, as this wallet or home has learnt it; a stranger learns it each time."""
        from p2pledger.client.epochs import Epochs
        from p2pledger.node.home.home import Layout

        if not self._epochs:
            founding = self.founding()
            file = None if self.genesis_file else Layout(self.session.home).passages
            if self.wallet_file is not None:  # it may be of several chains
                file = self.wallet_file.with_name(f"{self.wallet_file.name}.passages-{founding.chain[:4].hex()}")
            self._epochs.append(Epochs(founding, file))
        return self._epochs[0]

    def nodes(self) -> "list[Node]":
        """The nodes in --node, or the home's own; raises InvalidInput, ConfigError."""
        if self.node_texts:
            return [node_at(text, self.epochs().charters) for text in self.node_texts]
        if self.genesis_file is not None:
            raise InvalidInput(f"--genesis needs a node to ask: --node {NODE_FORM}")
        return [own_node(self.home())]

    def home(self) -> "Home":
        """The member's home, everything in it checked; raises ConfigError."""
        self._home_folder()
        return self.session.load_home()

    def _home_folder(self) -> Path:
        folder = self.session.home
        if not folder.is_dir():
            raise ConfigError(
                f"there is no member's home at {folder}: use --home DIR, or --genesis FILE and --node {NODE_FORM}"
            )
        return folder

    # In whose name

    def card(self, text: str) -> "KeyedMember":
        """The member of this name or id with its keys; raises InvalidInput that lists the members."""
        from p2pledger.chain.member_names import member_named

        cards: Sequence[KeyedMember] = self.founding().genesis.cards
        try:
            return member_named(cards, text)
        except InvalidInput:
            return member_named((*cards, *self.members().later), text)

    def founders(self) -> "Sequence[NamedMember]":
        """The members of the genesis, and those that only the chain before had."""
        from p2pledger.chain.continuation import NextGenesis

        genesis = self.founding().genesis
        if not isinstance(genesis, NextGenesis):
            return genesis.cards
        present = {card.organisation for card in genesis.cards}
        former = [member for member in genesis.continues.members if member.organisation not in present]
        return (*genesis.cards, *former)

    def members(self) -> "Everybody":
        """All organisations with their names; the nodes are asked for later ones when somebody gets to these."""
        from p2pledger.client.organisations import Everybody

        if not self._members:
            self._members.append(Everybody(self.founders(), self._later_members))
        return self._members[0]

    def _later_members(self) -> "list[LaterMember]":
        """Nobody, where no node says so soon: then ids have to do.

        In a thread of its own, because rows are also made while a command talks to the nodes.
        """
        import secrets
        from concurrent.futures import ThreadPoolExecutor

        import trio

        from p2pledger.client.organisations import later_members
        from p2pledger.primitives.crypto import SigningKey

        async def work(ledger: "LedgerClient") -> "list[LaterMember]":
            with trio.move_on_after(_TIME_S_MAX):
                return await later_members(ledger)
            return []

        with ThreadPoolExecutor(1) as aside, suppress(Unavailable, Rejected, InvalidInput, ConfigError):
            return aside.submit(self.ask, SigningKey(secrets.token_bytes(32)), work).result()
        return []

    def member(self, text: str) -> "NamedMember":
        """The organisation of this name or id; raises InvalidInput that lists them."""
        from p2pledger.chain.member_names import member_named

        try:
            return member_named(self.founders(), text)
        except InvalidInput:
            return member_named(self.members(), text)

    def organisation_id(self, text: str) -> bytes:
        """Of anybody by name, or by the id itself; raises InvalidInput that lists the members."""
        return bytes.fromhex(text) if re.fullmatch(r"[0-9a-fA-F]{32}", text) else self.member(text).organisation

    def places(self) -> "Callable[[OpenAs, Wallet], Awaitable[list[bytes]]]":
        """What finds the organisations where a wallet's owner may be known: that of --at alone, or all."""
        from p2pledger.wallet.identities import with_later

        at = None if self.at is None else self.organisation_id(self.at)
        founders = [member.organisation for member in self.founders()]

        async def places(open_as: "OpenAs", held: "Wallet") -> list[bytes]:
            return await with_later(open_as, held, founders) if at is None else [at]

        return places

    def wallet(self) -> "Wallet":
        """The wallet in --wallet; asks once for its passphrase. Raises InvalidInput, ConfigError."""
        from p2pledger.wallet.keyring import Wallet

        if self.wallet_file is None:
            raise InvalidInput("only a person can do this: use --wallet FILE and --at ORGANISATION")
        if not self._opened:
            self._opened.append(Wallet.load(self.wallet_file, ask_passphrase))
        return self._opened[0]

    def wallet_to_change(self) -> "WalletFile":
        """The wallet in --wallet with its place and passphrase; raises InvalidInput, ConfigError."""
        from p2pledger.wallet.keyring import open_wallet

        if self.wallet_file is None:
            raise InvalidInput("this changes a wallet: use --wallet FILE")
        return open_wallet(self.wallet_file, ask_passphrase)

    def persona(self) -> "Persona":
        """Who the owner of the wallet is at the organisation --at; raises InvalidInput, ConfigError."""
        if self.at is None:
            names = ", ".join(repr(member.name) for member in self.founders())
            raise InvalidInput(f"--wallet needs --at: the owner has another identity at each of {names}")
        return self.wallet().at(self.organisation_id(self.at))

    def organisation(self) -> "OrganisationWallet":
        """The keys of the organisation whose home it is, rotated or not; raises ConfigError."""
        from p2pledger.node.home.home import load_seed
        from p2pledger.wallet.keyring import OrganisationWallet

        home = self.home()
        box = home.office().box
        return OrganisationWallet.of_seeds(home.card.organisation, load_seed(home.layout.account_present), box.seed)

    def signer_of(self, signers: "Sequence[AccountKey]") -> "SigningKey":
        """As `signer`; the organisation's next key where that one is asked for and the present one is not."""
        from p2pledger.node.home.home import load_seed
        from p2pledger.primitives.crypto import SigningKey

        present = self.signer()
        if self.wallet_file is not None or present.public in signers:
            return present
        path = self.home().layout.account_next
        coming = SigningKey(load_seed(path)) if path.exists() else present
        return coming if coming.public in signers else present

    def signer(self) -> "SigningKey":
        """The person's key where a wallet is named, else the organisation's; raises InvalidInput, ConfigError."""
        return self.organisation().account if self.wallet_file is None else self.persona().signing

    def about(self, pid: bytes | None) -> "tuple[SigningKey, bytes]":
        """(who asks, about which patient): a wallet's owner asks about itself unless it says otherwise.

        Raises InvalidInput where an organisation does not say about whom, ConfigError.
        """
        if self.wallet_file is not None:
            persona = self.persona()
            return persona.signing, persona.did if pid is None else pid
        if pid is None:
            raise InvalidInput("name the patient: organisations use --pid HEX, patients --wallet FILE and --at NAME")
        return self.organisation().account, pid

    def anybody(self) -> "SigningKey":
        """As `signer`, or a stranger's fresh key where there is neither a wallet nor the organisation's keys."""
        import secrets

        from p2pledger.primitives.crypto import SigningKey

        if self.wallet_file is None and (not self.session.home.is_dir() or self.home().organisation_keys is None):
            return SigningKey(secrets.token_bytes(32))
        return self.signer()

    # Asking

    def ask(self, account: "SigningKey", work: "Callable[[LedgerClient], Awaitable[T]]") -> T:
        """What `work` makes of a client in the name of `account`. Raises Unreachable where no node listens."""

        async def alone(open_as: "OpenAs") -> T:
            async with open_as(account) as ledger:
                return await work(ledger)

        return self.ask_as_many(alone)

    def time_ms(self, account: "SigningKey") -> int:
        """What time it is for the ledger: by this clock, or later, as after all members' clocks were ahead (P3)."""
        import trio

        async def work(ledger: "LedgerClient") -> int:
            with trio.move_on_after(_TIME_S_MAX):
                await ledger.time.ask_again()
            return ledger.time.now_ms()

        return self.ask(account, work)

    def ask_as_many(self, work: "Callable[[OpenAs], Awaitable[T]]") -> T:
        """As `ask`, for one who is another at each organisation: `work` opens a client for each of its keys."""
        import trio

        from p2pledger.cli.common.clock import now_ms
        from p2pledger.client.ledger import open_ledger

        nodes, epochs = self.nodes(), self.epochs()
        founding, now_s = epochs.charters.founding, lambda: now_ms() / 1000
        open_as = functools.partial(open_ledger, founding, nodes, now_s=now_s, epochs=epochs)

        async def main() -> T:
            try:
                return await work(open_as)
            except Unavailable as error:
                if await _anybody_listens(nodes):
                    raise
                raise Unreachable(f"no node answers; {error}") from error

        return trio.run(main)


def with_connection(command: Callable[..., Any]) -> Callable[..., Any]:
    """Give a command the options that say where the ledger is and who asks; its first argument is the Connection."""

    @click.option("--genesis", "genesis_file", type=FILE, envvar="P2PLEDGER_GENESIS", help="The signed genesis.")
    @click.option(
        "--node",
        "node_texts",
        multiple=True,
        type=NodePlaces(),
        metavar=NODE_FORM,
        envvar="P2PLEDGER_NODES",
        help="A node's client port, and its member's name or id; repeat. [default: the home's own node]",
    )
    @click.option("--wallet", "wallet_file", type=FILE, envvar="P2PLEDGER_WALLET", help="Act as the owner of a wallet.")
    @click.option(
        "--at", envvar="P2PLEDGER_AT", metavar="ORGANISATION", help="The organisation at which the wallet's owner acts."
    )
    @with_session
    @functools.wraps(command)
    def wrapped(
        session: CommandContext,
        *args: Any,
        genesis_file: Path | None,
        node_texts: tuple[str, ...],
        wallet_file: Path | None,
        at: str | None,
        **options: Any,
    ) -> Any:
        return command(Connection(session, genesis_file, node_texts, wallet_file, at), *args, **options)

    return wrapped


def ask_passphrase(path: Path) -> str:
    """The passphrase of a sealed key file, from the terminal."""
    return str(click.prompt(f"Passphrase of {path}", hide_input=True, err=True))


def node_at(text: str, charters: "Charters", what: str = "node") -> "Node":
    """A member's node in HOST:PORT=NODE, or `what` else answers with its key; raises InvalidInput.

    A member may have another machine than at the founding, or have joined later: its node's key names it then.
    """
    from p2pledger.chain.member_names import member_named
    from p2pledger.client.links import Node
    from p2pledger.node.config import Address
    from p2pledger.primitives.ids import NodeId

    where, separator, who = text.partition("=")
    if not separator:
        raise InvalidInput(f"{what} {text!r} is not {NODE_FORM}")
    try:
        address = Address.parse(where)
    except ConfigError as error:
        raise InvalidInput(f"{what} {text!r}: {error}") from error
    if re.fullmatch(r"[0-9a-fA-F]{64}", who):
        return Node(address.host, address.port, NodeId(bytes.fromhex(who)))
    try:
        card = member_named(charters.founding.genesis.cards, who)
    except InvalidInput as error:
        raise InvalidInput(f"{error}; a member that joined later is reached by the id of its node") from error
    seats = (seat.node for seat in charters.newest.validators.members if seat.organisation == card.organisation)
    return Node(address.host, address.port, next(seats, card.node))


def own_node(home: "Home") -> "Node":
    """Where the home's node listens: what it wrote when it started, else what it is told to."""
    import json

    from p2pledger.client.links import Node

    listen = home.config.client_listen
    try:
        port = int(json.loads(home.layout.ports.read_text())["client"])
    except (OSError, ValueError, KeyError, TypeError):
        port = listen.port
    if port == 0:
        raise Unreachable(f"the node of {home.layout.root} has not started: nobody knows its port yet")
    host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(listen.host, listen.host)  # noqa: S104
    return Node(host, port, home.node, home.card.name)


async def _anybody_listens(nodes: "Sequence[Node]") -> bool:
    import trio

    for node in nodes:
        with trio.move_on_after(1.0):
            try:
                await (await trio.open_tcp_stream(node.host, node.port)).aclose()
            except OSError:
                continue
            return True
    return False


def vault_of(connection: Connection, custodian: "OrganisationWallet") -> "Vault":
    """The vault of the home, in its folder or bucket."""
    from p2pledger.custodian.daemon import own_store
    from p2pledger.records.vault import Vault

    home = connection.home()
    return Vault(own_store(home), custodian.custodian.box, home.layout.charts, home.layout.withheld)


def cosigner(connection: Connection, text: str) -> "bytes | NamedMember":
    """An account key in hexadecimal digits, or the member of this name."""
    if re.fullmatch(r"[0-9a-fA-F]{64}", text):
        return bytes.fromhex(text)
    return connection.member(text)
