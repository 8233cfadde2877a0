"""Find the chain, the nodes and the key that a program's options select, and make blocking requests with them.

The chain and the nodes come from a genesis file and addresses, or else from a member's home. With a wallet, the program
acts as the wallet's owner at one organisation. Otherwise it acts as the organisation that owns the home. With neither,
it acts as an unregistered client, which may read only public data.

Every command imports this module, so it imports the rest only when needed.
"""

import math
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Protocol, TypeVar

from p2pledger.home.paths import exists, is_dir
from p2pledger.primitives.errors import ConfigError, InvalidInput, PeerFault, Rejected, Unavailable, Unreachable

if TYPE_CHECKING:
    from p2pledger.chain.genesis import VerifiedGenesis
    from p2pledger.chain.member_names import NamedMember
    from p2pledger.client.epochs import Epochs
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.client.links import Node
    from p2pledger.client.organisations import AllMembers, KeyedMember, LaterMember
    from p2pledger.client.requests import Asker
    from p2pledger.home.home import Home
    from p2pledger.primitives.crypto import SigningKey
    from p2pledger.primitives.ids import AccountKey
    from p2pledger.sdk.node_locator import NodeLocator
    from p2pledger.wallet.identities import OpenAs
    from p2pledger.wallet.keyring import OrganisationWallet, PersonKeys, Wallet, WalletFile

T = TypeVar("T")
C = TypeVar("C", bound="Asker")
_Open = Callable[[Sequence["Node"], "SigningKey"], AbstractAsyncContextManager[C]]
_OpenAs = Callable[["SigningKey"], AbstractAsyncContextManager[C]]
NODE_FORM = "HOST:PORT=NODE"
_TIME_S_MAX = 2.0
"""How long to wait for optional information from the nodes, such as the ledger's time, before doing without it."""


class ConnectorSession(Protocol):
    """The program that uses a connector: its home, its clock, and its way to reach the user."""

    @property
    def home(self) -> Path:
        """The home directory, which need not exist."""

    def load_home(self) -> "Home":
        """Load and check the home. Raise ConfigError if it is missing or unusable."""

    def now_ms(self) -> int:
        """Return the current time."""

    def say(self, message: str) -> None:
        """Report progress or a warning."""

    def ask_passphrase(self, path: Path) -> str:
        """Return the passphrase of an encrypted key file."""


@dataclass(frozen=True, slots=True)
class Connector:
    """The chain, nodes and identity that a program's options select."""

    session: ConnectorSession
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
    _shared_account: "list[SigningKey]" = field(default_factory=list, compare=False, repr=False, kw_only=True)
    _loaded_home: "Home | None" = field(default=None, compare=False, repr=False, kw_only=True)
    """Set for the length of `ask_status`. Otherwise the home is read again each time, because it may have changed."""

    # The chain and its nodes

    def founding(self) -> "VerifiedGenesis":
        """Load the genesis from --genesis or from the home. Raise ConfigError if it is unusable."""
        from p2pledger.home.home import load_founding
        from p2pledger.home.layout import Layout

        if self.genesis_file is None:
            founding = self._loaded_home.founding if self._loaded_home else load_founding(Layout(self._home_folder()))
        else:
            founding = load_genesis(self.genesis_file)
        if self.wallet_file is not None:
            from p2pledger.wallet.chain_recovery import require_consent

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
            locator = NodeLocator(
                epochs, file, self.node_texts, self._own_node, lambda: self.session.now_ms() / 1000, self.session.say
            )
            self._locator.append(locator)
        return self._locator[0]

    def nodes(self) -> "list[Node]":
        """Return the nodes given with --node, or else the home's own node.

        Raise InvalidInput, ConfigError or Unreachable.
        """
        return self.locator().nodes() if self.node_texts else [self._own_node()]

    def _own_node(self) -> "Node":
        from p2pledger.sdk.node_locator import own_node

        if self.genesis_file is not None:
            raise InvalidInput(f"--genesis also needs a node to connect to: add --node {NODE_FORM}")
        return own_node(self.home())

    def home(self) -> "Home":
        """Load and check the member's home. Raise ConfigError if it is missing or unusable."""
        self._home_folder()
        return self._loaded_home or self.session.load_home()

    def _home_folder(self) -> Path:
        folder = self.session.home
        if not is_dir(folder):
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
            self._opened.append(Wallet.load(self.wallet_file, self.session.ask_passphrase))
        return self._opened[0]

    def wallet_to_change(self) -> "WalletFile":
        """Open the wallet in --wallet so that it can be saved again. Raise InvalidInput or ConfigError."""
        from p2pledger.wallet.keyring import open_wallet

        if self.wallet_file is None:
            raise InvalidInput("this command changes a wallet: specify it with --wallet FILE")
        return open_wallet(self.wallet_file, self.session.ask_passphrase)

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
        return OrganisationWallet.of_seeds(home.card.organisation, self._account(home).seed, box.seed)

    def _account(self, home: "Home") -> "SigningKey":
        """Return the organisation's account key. A shared database is asked for it only once."""
        if not home.config.store.url:
            return account_key(home)
        if not self._shared_account:
            self._shared_account.append(account_key(home))
        return self._shared_account[0]

    def signer_of(self, signers: "Sequence[AccountKey]") -> "SigningKey":
        """Return the key with which to sign a draft whose required keys are `signers`.

        This is the result of `signer`, unless `signers` lists the organisation's next account key instead of its
        current key.
        """
        from p2pledger.home.home import load_seed
        from p2pledger.primitives.crypto import SigningKey

        present = self.signer()
        if self.wallet_file is not None or present.public in signers:
            return present
        path = self.home().layout.account_next
        coming = SigningKey(load_seed(path)) if exists(path) else present
        return coming if coming.public in signers else present

    def signer(self) -> "SigningKey":
        """Return the person's key if there is a wallet, otherwise the organisation's account key."""
        return self._account(self.home()) if self.wallet_file is None else self.persona().signing

    def anybody(self) -> "SigningKey":
        """Return a key for reading public data: the wallet's or the organisation's key, or else a throwaway key."""
        import secrets

        from p2pledger.primitives.crypto import SigningKey

        if self.wallet_file is not None:
            return self.signer()
        if is_dir(self.session.home) and (home := self.home()).organisation_keys is not None:
            return self._account(home)
        return SigningKey(secrets.token_bytes(32))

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
        return self._ask(self.locator().opened, work)

    def ask_status(self, work: "Callable[[Asker], Awaitable[T]]") -> T:
        """Run `work` like `ask`, as `anybody`, with a client that starts quickly because it can only send requests."""
        needs_home = self.wallet_file is None and is_dir(self.session.home)
        connector = replace(self, _loaded_home=self.home(), _locator=[]) if needs_home else self
        account = connector.anybody()

        async def alone(open_as: "_OpenAs[Asker]") -> T:
            async with open_as(account) as asker:
                return await work(asker)

        return connector._ask(connector.locator().opened_for_status, alone)

    def _ask(self, open_at: _Open[C], work: Callable[[_OpenAs[C]], Awaitable[T]]) -> T:
        nodes, opened = self.nodes(), list[C]()
        try:
            return self._run(open_at, work, nodes, opened)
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
        return self._run(open_at, work, self.nodes(), opened)

    def _run(
        self, open_at: _Open[C], work: Callable[[_OpenAs[C]], Awaitable[T]], nodes: "list[Node]", opened: list[C]
    ) -> T:
        """Run `work` at these nodes, and add each client that it opens to `opened`."""
        import trio

        @asynccontextmanager
        async def open_as(account: "SigningKey") -> AsyncIterator[C]:
            async with open_at(nodes, account) as ledger:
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


def load_genesis(file: Path) -> "VerifiedGenesis":
    """Read and verify a signed genesis file. Raise ConfigError if it is unusable."""
    from p2pledger.chain.genesis import GENESIS_BYTES_MAX, VerifiedGenesis, parse_genesis
    from p2pledger.home.files import read_bounded

    try:
        return VerifiedGenesis(parse_genesis(read_bounded(file, GENESIS_BYTES_MAX)))
    except (FileNotFoundError, InvalidInput) as error:
        raise ConfigError(f"genesis {file}: {error}") from error


def account_key(home: "Home") -> "SigningKey":
    """Return the home's account key, or the newer one that another machine has put into a shared database."""
    from p2pledger.home.home import load_seed
    from p2pledger.primitives.crypto import SigningKey

    home.office()  # This says what to do if the organisation's keys are kept elsewhere.
    if not home.config.store.url:
        return SigningKey(load_seed(home.layout.account_present))
    from p2pledger.custodian.two_machines.account_key import current_account

    return current_account(home)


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
