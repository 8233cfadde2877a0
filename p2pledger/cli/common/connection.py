"""Turn a command's options into a ledger connection: which chain, which nodes, and whose key signs.

The chain and the nodes come from --genesis and --node, or else from a member's home. With --wallet, a command acts as
the wallet's owner at the organisation given by --at. Otherwise it acts as the organisation that owns the home. With
neither, it acts as an unregistered client, which may read only public data.
"""

import functools
import math
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from p2pledger.cli.common import clock
from p2pledger.cli.common.output import INDEXING, CommandContext, progress_lines, say, with_session
from p2pledger.cli.common.read_trace import trace_read
from p2pledger.primitives.errors import ConfigError, InvalidInput, PeerFault, Rejected, Unavailable, Unreachable

if TYPE_CHECKING:
    from p2pledger.chain.address_book import AddressBook
    from p2pledger.chain.epoch_config import EpochConfigs
    from p2pledger.chain.genesis import VerifiedGenesis
    from p2pledger.chain.member_names import NamedMember
    from p2pledger.client.epochs import Epochs
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.client.links import Node
    from p2pledger.client.organisations import AllMembers, KeyedMember, LaterMember
    from p2pledger.custodian.ingest.label_files import LabelFiles
    from p2pledger.custodian.service.database import Tables
    from p2pledger.node.home.home import Home
    from p2pledger.primitives.crypto import SigningKey
    from p2pledger.primitives.ids import AccountKey
    from p2pledger.records.vault import Vault
    from p2pledger.sdk.node_locator import NodeLocator
    from p2pledger.wallet.identities import OpenAs
    from p2pledger.wallet.keyring import OrganisationWallet, PersonKeys, Wallet, WalletFile

T = TypeVar("T")

FILE = click.Path(dir_okay=False, path_type=Path)
NODE_FORM = "HOST:PORT=NODE"
_TIME_S_MAX = 2.0
"""How long to wait for optional information from the nodes, such as the ledger's time, before doing without it."""


class NodeAddressValue(click.types.StringParamType):
    """The type of --node. P2PLEDGER_NODES lists several nodes, and member names may contain spaces."""

    def split_envvar_value(self, rv: str) -> list[str]:
        from p2pledger.sdk.node_locator import split_nodes

        return split_nodes(rv)


@dataclass(frozen=True, slots=True)
class Connection:
    """The chain, nodes and identity that a command's options select."""

    session: CommandContext
    genesis_file: Path | None
    node_texts: tuple[str, ...]
    wallet_file: Path | None
    at: str | None
    cache_folder: Path | None = field(default=None, kw_only=True)
    """Where to cache epochs and addresses if there is neither a wallet nor a home, as for a gateway."""
    _opened: "list[Wallet]" = field(default_factory=list, compare=False, repr=False)
    """Caches the wallet, so that the passphrase is asked for only once."""
    _epochs: "list[Epochs]" = field(default_factory=list, compare=False, repr=False)
    """Caches what is known about the chain's epochs."""
    _members: "list[AllMembers]" = field(default_factory=list, compare=False, repr=False)
    _locator: "list[NodeLocator]" = field(default_factory=list, compare=False, repr=False, kw_only=True)
    _shared_account: list[bytes] = field(default_factory=list, compare=False, repr=False, kw_only=True)

    # The chain and its nodes

    def founding(self) -> "VerifiedGenesis":
        """Load the genesis from --genesis or from the home. Raise ConfigError if it is unusable."""
        from p2pledger.chain.genesis import GENESIS_BYTES_MAX, VerifiedGenesis, parse_genesis
        from p2pledger.node.home.home import Layout, load_founding, read_bounded
        from p2pledger.wallet.chain_recovery import require_consent

        if self.genesis_file is None:
            founding = load_founding(Layout(self._home_folder()))
        else:
            try:
                founding = VerifiedGenesis(parse_genesis(read_bounded(self.genesis_file, GENESIS_BYTES_MAX)))
            except (FileNotFoundError, InvalidInput) as error:
                raise ConfigError(f"genesis {self.genesis_file}: {error}") from error
        if self.wallet_file is not None:
            require_consent(self.wallet_file, founding)
        return founding

    def epochs(self) -> "Epochs":
        """Return the chain's known epoch configurations.

        A wallet or home directory caches them on disk; other clients fetch them again on each run.
        """
        from p2pledger.client.epochs import Epochs

        if not self._epochs:
            founding = self.founding()
            self._epochs.append(Epochs(founding, self._cache("passages", founding)))
        return self._epochs[0]

    def _cache(self, name: str, founding: "VerifiedGenesis") -> Path | None:
        """Return the cache file with this name, or None if there is no place for one."""
        if self.wallet_file is not None:  # One wallet can be used with several chains.
            return self.wallet_file.with_name(f"{self.wallet_file.name}.{name}-{founding.chain[:4].hex()}")
        folder = self.cache_folder if self.genesis_file else self.session.home
        return None if folder is None else folder / name

    def locator(self) -> "NodeLocator":
        """Return what resolves members' names to nodes and vaults. Raise InvalidInput or ConfigError."""
        from p2pledger.sdk.node_locator import NodeLocator

        if not self._locator:
            epochs = self.epochs()
            file = self._cache("address-book", epochs.charters.founding)
            locator = NodeLocator(epochs, file, self.node_texts, self._own_node, lambda: clock.now_ms() / 1000, say)
            self._locator.append(locator)
        return self._locator[0]

    def nodes(self) -> "list[Node]":
        """Return the nodes given with --node, or else the home's own node.

        Raise InvalidInput, ConfigError or Unreachable.
        """
        return self.locator().nodes() if self.node_texts else [self._own_node()]

    def _own_node(self) -> "Node":
        if self.genesis_file is not None:
            raise InvalidInput(f"--genesis also needs a node to connect to: add --node {NODE_FORM}")
        return own_node(self.home())

    def home(self) -> "Home":
        """Load and check the member's home. Raise ConfigError if it is missing or unusable."""
        self._home_folder()
        return self.session.load_home()

    def _home_folder(self) -> Path:
        folder = self.session.home
        if not folder.is_dir():
            raise ConfigError(
                f"there is no member's home at {folder}: use --home DIR, or --genesis FILE and --node {NODE_FORM}"
            )
        return folder

    # Members and identities

    def card(self, text: str) -> "KeyedMember":
        """Look up a member and its keys by name or id. Raise InvalidInput, listing the members, if there is none."""
        from p2pledger.chain.member_names import member_named

        cards: Sequence[KeyedMember] = self.founding().genesis.cards
        try:
            return member_named(cards, text)
        except InvalidInput:
            return member_named((*cards, *self.members().later), text)

    def founders(self) -> "Sequence[NamedMember]":
        """Return the members in the genesis and, after a chain recovery, those that only the old chain had."""
        from p2pledger.chain.continuation import NextGenesis

        genesis = self.founding().genesis
        if not isinstance(genesis, NextGenesis):
            return genesis.cards
        present = {card.organisation for card in genesis.cards}
        former = [member for member in genesis.continues.members if member.organisation not in present]
        return (*genesis.cards, *former)

    def members(self) -> "AllMembers":
        """Return all organisations. The nodes are asked for members admitted after the genesis only when needed."""
        from p2pledger.client.organisations import AllMembers

        if not self._members:
            self._members.append(AllMembers(self.founders(), self._later_members))
        return self._members[0]

    def _later_members(self) -> "list[LaterMember]":
        """Ask the nodes for the members that were admitted after the genesis.

        Return none if no node replies in time; callers then show ids instead of names. The request runs in its own
        thread because this method can be called from inside a running trio loop.
        """
        import secrets
        from concurrent.futures import ThreadPoolExecutor

        import trio

        from p2pledger.client.organisations import later_members
        from p2pledger.primitives.crypto import SigningKey

        async def work(ledger: "LedgerClient") -> "list[LaterMember] | None":
            with trio.move_on_after(_TIME_S_MAX):
                return await later_members(ledger)
            return None

        with ThreadPoolExecutor(1) as aside, suppress(Unavailable, Rejected, InvalidInput, ConfigError):
            found = aside.submit(self.ask, SigningKey(secrets.token_bytes(32)), work).result()
            if found is None and len(self.nodes()) > 1:  # A silent node may have used up the time.
                found = self.locator().ask_responsive(later_members)
            return found or []
        return []

    def member(self, text: str) -> "NamedMember":
        """Look up an organisation by name or id. Raise InvalidInput, listing the members, if there is none."""
        from p2pledger.chain.member_names import member_named

        try:
            return member_named(self.founders(), text)
        except InvalidInput:
            return member_named(self.members(), text)

    def organisation_id(self, text: str) -> bytes:
        """Return an organisation's id, given in `text` either in hexadecimal or as a member's name."""
        return bytes.fromhex(text) if re.fullmatch(r"[0-9a-fA-F]{32}", text) else self.member(text).organisation

    def places(self) -> "Callable[[OpenAs, Wallet], Awaitable[list[bytes]]]":
        """Return a function that lists the organisations at which a wallet's owner may be registered.

        The list is the organisation in --at if that is given, and otherwise all members.
        """
        from p2pledger.wallet.identities import with_later_members

        at = None if self.at is None else self.organisation_id(self.at)
        founders = [member.organisation for member in self.founders()]

        async def places(open_as: "OpenAs", held: "Wallet") -> list[bytes]:
            return await with_later_members(open_as, held, founders) if at is None else [at]

        return places

    def wallet(self) -> "Wallet":
        """Open the wallet in --wallet, asking for its passphrase once. Raise InvalidInput or ConfigError."""
        from p2pledger.wallet.keyring import Wallet

        if self.wallet_file is None:
            raise InvalidInput("this command acts as a person: use --wallet FILE and --at ORGANISATION")
        if not self._opened:
            self._opened.append(Wallet.load(self.wallet_file, ask_passphrase))
        return self._opened[0]

    def wallet_to_change(self) -> "WalletFile":
        """Open the wallet in --wallet so that it can be saved again. Raise InvalidInput or ConfigError."""
        from p2pledger.wallet.keyring import open_wallet

        if self.wallet_file is None:
            raise InvalidInput("this command changes a wallet: specify it with --wallet FILE")
        return open_wallet(self.wallet_file, ask_passphrase)

    def persona(self) -> "PersonKeys":
        """Return the wallet owner's identity at the organisation in --at. Raise InvalidInput or ConfigError."""
        if self.at is None:
            names = ", ".join(repr(member.name) for member in self.founders())
            raise InvalidInput(
                "--wallet needs --at, because the owner has a separate identity at each organisation. Choose one of "
                f"{names}"
            )
        return self.wallet().at(self.organisation_id(self.at))

    def organisation(self) -> "OrganisationWallet":
        """Return the current keys of the organisation that owns the home. Raise ConfigError if they are missing."""
        from p2pledger.wallet.keyring import OrganisationWallet

        home = self.home()
        box = home.office().box
        return OrganisationWallet.of_seeds(home.card.organisation, self._account_seed(home), box.seed)

    def _account_seed(self, home: "Home") -> bytes:
        """Return the home's account key, or the newer one that another machine has put into a shared database."""
        from p2pledger.node.home.home import load_seed

        if not home.config.store.url:
            return load_seed(home.layout.account_present)
        if not self._shared_account:
            from p2pledger.custodian.account_key import current_account

            self._shared_account.append(current_account(home).seed)
        return self._shared_account[0]

    def signer_of(self, signers: "Sequence[AccountKey]") -> "SigningKey":
        """Return the key with which to sign a draft whose required keys are `signers`.

        This is the result of `signer`, unless `signers` lists the organisation's next account key instead of its
        current key.
        """
        from p2pledger.node.home.home import load_seed
        from p2pledger.primitives.crypto import SigningKey

        present = self.signer()
        if self.wallet_file is not None or present.public in signers:
            return present
        path = self.home().layout.account_next
        coming = SigningKey(load_seed(path)) if path.exists() else present
        return coming if coming.public in signers else present

    def signer(self) -> "SigningKey":
        """Return the person's key if there is a wallet, otherwise the organisation's account key."""
        return self.organisation().account if self.wallet_file is None else self.persona().signing

    def about(self, pid: bytes | None) -> "tuple[SigningKey, bytes]":
        """Return the key to sign with and the patient's id, which defaults to the wallet's owner.

        An organisation's read is listed for its privacy officers. Raise InvalidInput if it names no patient.
        """
        if self.wallet_file is not None:
            persona = self.persona()
            return persona.signing, persona.did if pid is None else pid
        if pid is None:
            raise InvalidInput(
                "specify the patient: organisations use --pid HEX, and patients use --wallet FILE and --at NAME"
            )
        account = self.organisation().account
        trace_read(self.home(), [pid])
        return account, pid

    def trace_shown(self, pids: Iterable[bytes]) -> None:
        """List for the privacy officers whose entries a command shows, if it has used the organisation's key."""
        if self.wallet_file is None and self.session.home.is_dir() and (shown := sorted({*pids})):
            trace_read(self.home(), shown)

    def anybody(self) -> "SigningKey":
        """Return a key for reading public data: the wallet's or the organisation's key, or else a throwaway key."""
        import secrets

        from p2pledger.primitives.crypto import SigningKey

        if self.wallet_file is None and (not self.session.home.is_dir() or self.home().organisation_keys is None):
            return SigningKey(secrets.token_bytes(32))
        return self.signer()

    # Requests

    def ask(self, account: "SigningKey", work: "Callable[[LedgerClient], Awaitable[T]]") -> T:
        """Run `work` with a client that signs as `account`. Raise Unreachable if no node is listening."""

        async def alone(open_as: "OpenAs") -> T:
            async with open_as(account) as ledger:
                return await work(ledger)

        return self.ask_as_many(alone)

    def time_ms(self, account: "SigningKey") -> int:
        """Return the local time, or the ledger's time if that is later.

        Block time never goes back, so the ledger stays ahead for a while after the members' clocks were fast (P3).
        """
        import trio

        async def work(ledger: "LedgerClient") -> int:
            with trio.move_on_after(_TIME_S_MAX):
                await ledger.time.ask_again()
            return ledger.time.now_ms()

        return self.ask(account, work)

    def ask_as_many(self, work: "Callable[[OpenAs], Awaitable[T]]") -> T:
        """Run `work` with a function that opens a ledger client for any key. Otherwise like `ask`.

        A person needs several clients, because they have a different key at each organisation.
        """
        nodes, opened = self.nodes(), list["LedgerClient"]()
        try:
            return self._run(work, nodes, opened)
        except (PeerFault, Unavailable) as error:
            has_connected = any(ledger.has_connected for ledger in opened)
            if has_connected or not (opened and self.node_texts):
                raise
            if isinstance(error, Unreachable) and self.wallet_file is None:  # An operator may mean just these nodes.
                raise
            # Nothing has been sent. The named members may have moved, left, or replaced their machines and keys.
            self.locator().try_refresh(math.inf)
            if self.nodes() == nodes:
                raise
        return self._run(work, self.nodes(), opened)

    def _run(self, work: "Callable[[OpenAs], Awaitable[T]]", nodes: "list[Node]", opened: "list[LedgerClient]") -> T:
        """Run `work` at these nodes, and add each client that it opens to `opened`."""
        import trio

        locator = self.locator()

        @asynccontextmanager
        async def open_as(account: "SigningKey") -> "AsyncIterator[LedgerClient]":
            async with locator.opened(nodes, account) as ledger:
                opened.append(ledger)
                yield ledger

        async def main() -> T:
            try:
                return await work(open_as)
            except Unavailable as error:
                if await _anybody_listens(nodes):
                    raise
                raise Unreachable(f"no node answers; {error}") from error

        return trio.run(main)


def with_connection(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that select the ledger and the identity, and pass a `Connection` as the first argument."""

    @click.option(
        "--genesis",
        "genesis_file",
        type=FILE,
        envvar="P2PLEDGER_GENESIS",
        help="The signed genesis file, for use without a home. [env: P2PLEDGER_GENESIS]",
    )
    @click.option(
        "--node",
        "node_texts",
        multiple=True,
        type=NodeAddressValue(),
        metavar=NODE_FORM,
        envvar="P2PLEDGER_NODES",
        help=(
            "A node's client address, and its member's name or its node id. HOST:PORT alone also finds the other "
            "validators. Can be repeated. [default: the home's own node; env: P2PLEDGER_NODES]"
        ),
    )
    @click.option(
        "--wallet",
        "wallet_file",
        type=FILE,
        envvar="P2PLEDGER_WALLET",
        help="Act as the owner of this wallet. [env: P2PLEDGER_WALLET]",
    )
    @click.option(
        "--at",
        envvar="P2PLEDGER_AT",
        metavar="ORGANISATION",
        help="With --wallet: the organisation where the owner is registered. [env: P2PLEDGER_AT]",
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


ENTRY_NODE = click.option(
    "--node",
    "node_texts",
    multiple=True,
    metavar="HOST:PORT",
    help="The client address of any node, from which to learn the current members and their addresses.",
)


def address_book_for_node(session: CommandContext, genesis: Path, node_texts: tuple[str, ...]) -> "AddressBook":
    """Return the address book with which a new node starts: from the given nodes, or else from the genesis alone."""
    locator = Connection(session, genesis, node_texts, None, None).locator()
    return locator.book_for_node() if node_texts else locator.book


def ask_passphrase(path: Path) -> str:
    """Prompt for the passphrase of an encrypted key file."""
    return str(click.prompt(f"Passphrase of {path}", hide_input=True, err=True))


def node_at(text: str, charters: "EpochConfigs", what: str = "node") -> "Node":
    """Parse HOST:PORT=NODE, where NODE is a member's name or a node id. Raise InvalidInput if it is malformed.

    `what` names the service in error messages, since a vault service uses its node's key too. A founder's name resolves
    to its most recent node in `charters`. `Connection.locator` also knows the members that joined later.
    """
    from p2pledger.chain.address_book import AddressBook
    from p2pledger.sdk.node_locator import NodeText

    return NodeText.parse(text, what).node(AddressBook.of_founders(charters.founding).following(charters))


def own_node(home: "Home") -> "Node":
    """Return the client address of this home directory's node."""
    from p2pledger.sdk import node_locator

    return node_locator.own_node(home)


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
    """Open the organisation's vault, in its local folder or S3 bucket, for a command."""
    from p2pledger.custodian.daemon import own_vault

    return own_vault(connection.home(), custodian.custodian, progress_lines(INDEXING))


def tables_of(connection: Connection) -> "Tables":
    """Open the custodian's database for a command."""
    from p2pledger.custodian.service.database import custodian_of, open_tables

    home = connection.home()
    return open_tables(home, custodian_of(home))


def labels_of(connection: Connection) -> "LabelFiles":
    """Open the organisation's label tables for a command."""
    from p2pledger.custodian.ingest.label_files import LabelFiles

    tables = tables_of(connection)
    return LabelFiles(connection.home().layout.labels, tables, tables.local)


def cosigner(connection: Connection, text: str) -> "bytes | NamedMember":
    """Parse a cosigner, given as an account key in hexadecimal or as a member's name."""
    if re.fullmatch(r"[0-9a-fA-F]{64}", text):
        return bytes.fromhex(text)
    return connection.member(text)
