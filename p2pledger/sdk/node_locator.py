"""Resolve the addresses that people type, such as HOST:PORT=NAME, to nodes with proven keys.

Names are looked up in the cached address book first, and the nodes are asked only if that is not enough. The client
for that is imported late, because `p2pledger status` does without it.
"""

import json
import math
import re
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

import trio

from p2pledger.chain.address_book import AddressBook
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.client.epochs import Epochs
from p2pledger.client.links import Node, open_links
from p2pledger.client.requests import FAULTS, Asker
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.home.address_book import read_address_book, update_address_book
from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError, Unreachable
from p2pledger.primitives.ids import NodeId

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient

T = TypeVar("T")

_HEAD_START_S = 1.0
"""How long to wait for the only given address before the cached addresses are tried beside it."""
_OPTIONAL_S = 5.0
"""How long to wait for a newer address book when the cached one will probably do."""


@dataclass(frozen=True, slots=True)
class NodeText:
    """A parsed HOST:PORT=NODE or HOST:PORT."""

    address: Address
    who: str
    """A member's name or id, a node id, or empty."""

    @staticmethod
    def parse(text: str, what: str = "node") -> "NodeText":
        """Raises InvalidInput. `what` names the service in the message."""
        where, separator, who = text.partition("=")
        if not who and (separator or ":" not in where):
            raise InvalidInput(f"{what} {text!r} does not have the form HOST:PORT=NODE")
        try:
            return NodeText(Address.parse(where), who)
        except ConfigError as error:
            raise InvalidInput(f"{what} {text!r}: {error}") from error

    @property
    def key(self) -> NodeId | None:
        """The node id, if it was given."""
        return NodeId(bytes.fromhex(self.who)) if re.fullmatch(r"[0-9a-fA-F]{64}", self.who) else None

    def node(self, book: AddressBook) -> Node:
        """Return the node with the given id, or the named member's node. Raises InvalidInput for an unknown name."""
        return Node(*self.address, self.key or book.named(self.who).node)


def split_nodes(text: str) -> list[str]:
    """Split a list of nodes at spaces or commas, but only before HOST:PORT, because names may contain both."""
    return re.split(r"[\s,]+(?=[^\s,]+:\d+(?:[=\s,]|$))", text.strip()) if text.strip() else []


def own_node(home: Home) -> Node:
    """Return the client address of a home's node, with the port that it has bound, or else the configured port."""
    if home.config.vault.own_node:
        first, *standby = home.config.own_node
        return Node(first.host, first.port, home.node, home.card.name, standby[0] if standby else None)
    listen = home.config.client_listen
    try:
        port = int(json.loads(home.layout.ports.read_text())["client"])
    except OSError, ValueError, KeyError, TypeError:
        port = listen.port
    if port == 0:
        raise Unreachable(
            f"the node in {home.layout.root} has not started, so its port is not known yet. Run 'p2pledger start'"
        )
    host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(listen.host, listen.host)  # noqa: S104
    return Node(host, port, home.node, home.card.name)


class NodeLocator:
    """One program's address book, and the nodes from which it can be refreshed."""

    def __init__(
        self,
        epochs: Epochs,
        file: Path | None,
        texts: Sequence[str],
        own: Callable[[], Node],
        now_s: Callable[[], float],
        warn: Callable[[str], None],
    ) -> None:
        """`file` caches the book. `own` returns the node to use if `texts` is empty. Raises InvalidInput."""
        self._epochs, self._file, self._own = epochs, file, own
        self._now_s, self._warn = now_s, warn
        self._texts = [NodeText.parse(text) for text in texts]
        self._book = read_address_book(file, epochs.charters.founding)
        self._presented: dict[tuple[str, int], NodeId] | None = None
        self._is_fresh = self._are_all_down = False
        self._discovered: list[Node] | None = None
        self._unreachable: set[Node] = set()

    @asynccontextmanager
    async def opened(self, nodes: Sequence[Node], account: SigningKey) -> "AsyncIterator[LedgerClient]":
        """Open a client. A command opens several, and only the first should wait for a node that is down."""
        from p2pledger.client.ledger import open_ledger

        epochs, nodes = self._epochs, sorted(nodes, key=self._unreachable.__contains__)
        async with open_ledger(epochs.charters.founding, nodes, account, now_s=self._now_s, epochs=epochs) as ledger:
            try:
                yield ledger
            finally:
                self._unreachable |= ledger.unreachable

    @asynccontextmanager
    async def opened_for_status(self, nodes: Sequence[Node], account: SigningKey) -> AsyncIterator[Asker]:
        """Open a client that can only send requests, and so does not load the health application."""
        async with open_links(self.founding, sorted(nodes, key=self._unreachable.__contains__), account) as links:
            yield Asker(self.founding, links, account, ClientTimeouts(), self._epochs)

    @property
    def book(self) -> AddressBook:
        """What is known without asking a node."""
        return self._book.following(self._epochs.charters)

    @property
    def founding(self) -> VerifiedGenesis:
        return self._epochs.charters.founding

    def organisation(self, text: str) -> bytes:
        """Return the id of the organisation with this name or id. Raises InvalidInput or Unavailable."""
        if re.fullmatch(r"[0-9a-fA-F]{32}", text):
            return bytes.fromhex(text)
        with suppress(InvalidInput):
            return self.book.named(text).organisation
        self.refresh()
        return self.book.named(text).organisation

    def nodes(self) -> list[Node]:
        """Return the nodes to use. An address without a name stands for the node there and all other validators.

        Raises InvalidInput, or Unreachable if the nodes must be asked and none answers.
        """
        if not self._texts:
            return [self._own()]
        if all(text.who for text in self._texts) and not self._are_all_down:
            return [self.node(text) for text in self._texts]
        if self._discovered is None:
            from p2pledger.client.validator_addresses import unlisted_validators

            self.refresh()
            listed = self._listed()
            found = self._ask(unlisted_validators, listed)
            self._discovered = self._validators_first([*listed, *found])
        return self._discovered

    def node(self, text: NodeText) -> Node:
        """Resolve an address that has a name or node id. Raises InvalidInput."""
        try:
            return text.node(self.book)
        except InvalidInput as unknown:
            try:
                self.refresh()
            except (*FAULTS, ConfigError) as error:
                raise InvalidInput(f"{unknown}. No node could be asked about later members: {error}") from error
        return text.node(self.book)

    def vault(self, text: str) -> Node:
        """Resolve a vault's HOST:PORT=NODE, or the name of a member that has published its vault's address.

        Raises InvalidInput.
        """
        if "=" not in text and not re.search(r":\d+$", text):
            return self._published_vault(text)
        parsed = NodeText.parse(text, "vault")
        if not parsed.who:
            raise InvalidInput(f"vault {text!r} does not have the form HOST:PORT=NODE")
        if parsed.key is None and self._epochs.charters.newest.validators.of_node(self.node(parsed).key) is None:
            self.try_refresh()  # An organisation without a validator can change its node without a new epoch.
        return self.node(parsed)

    def _published_vault(self, name: str) -> Node:
        try:
            is_cached = self.book.named(name).addresses.vault is not None
        except InvalidInput:
            is_cached = False
        self.try_refresh(_OPTIONAL_S if is_cached else math.inf)
        try:
            contact = self.book.named(name)
        except InvalidInput as error:
            raise InvalidInput(f"vault {name!r} does not have the form HOST:PORT=NODE, and {error}") from error
        endpoint = contact.addresses.vault
        if endpoint is None:
            raise InvalidInput(
                f"no published address of the vault of {contact.name} is known; give it as HOST:PORT={contact.name}"
            )
        return Node(endpoint.host, endpoint.port, contact.node, contact.name)

    # Asking the nodes

    def refresh(self) -> None:
        """Fetch the address book, unless this command already has. Raises Unreachable or another of `FAULTS`."""
        from p2pledger.client.discovery import fetch_address_book

        if not self._is_fresh:
            self._keep(self._ask(fetch_address_book))

    def try_refresh(self, timeout_s: float = _OPTIONAL_S) -> None:
        """Fetch the address book if a node answers in time, and otherwise go on with the cached one."""
        from p2pledger.client.discovery import fetch_address_book

        if not self._is_fresh:
            with suppress(*FAULTS, ConfigError):
                self._keep(self._ask(fetch_address_book, timeout_s=timeout_s))

    def ask_responsive(self, work: "Callable[[LedgerClient], Awaitable[T]]") -> T | None:
        """Run `work`, which must verify what it reads, at the nodes that answer at once. Return None if that fails."""
        with suppress(*FAULTS):
            return self._ask(work, timeout_s=_OPTIONAL_S)
        return None

    def book_for_node(self) -> AddressBook:
        """Fetch the address book with the certificates that a new node needs. Raises like `refresh`."""
        from p2pledger.client.discovery import with_certificates

        self.refresh()
        return self._ask(lambda ledger: with_certificates(ledger, self.book))

    def _keep(self, book: AddressBook) -> None:
        self._book, self._is_fresh = self._book.merged(book.contacts), True
        self._epochs.later_names.update((one.organisation, one.name) for one in self._book.contacts)
        if self._file is not None:
            with suppress(StoreError):  # Without the cache, the book is fetched again next time.
                update_address_book(self._file, self._epochs.charters.founding, self._book)

    def _ask(
        self, work: "Callable[[LedgerClient], Awaitable[T]]", nodes: Sequence[Node] = (), timeout_s: float = math.inf
    ) -> T:
        """Run `work` with a throwaway account, at `nodes` or else at whichever nodes answer.

        It runs in its own thread, because the caller may be inside a trio loop.
        """

        async def main() -> T:
            with trio.fail_after(timeout_s):
                asked = nodes or await self._answering()
                async with self.opened(asked, SigningKey(secrets.token_bytes(32))) as ledger:
                    return await work(ledger)

        from concurrent.futures import ThreadPoolExecutor

        with ThreadPoolExecutor(1) as aside:
            return aside.submit(trio.run, main).result()

    async def _answering(self) -> list[Node]:
        """Return the nodes that answer, with whatever keys they present. Only proven data may be taken from them.

        The validators in the cached address book are included, because a given node may be down or cut off.
        """
        from p2pledger.client.discovery import presented_keys

        if not self._texts:
            return [self._own()]
        given, cached = [text.address for text in self._texts], self._cached_validators()
        if not self._presented:
            with trio.move_on_after(_HEAD_START_S if cached and len(given) == 1 else math.inf):
                self._presented = await presented_keys(given)
        if not self._presented and cached:
            self._presented = await presented_keys([*given, *((node.host, node.port) for node in cached)])
        if not self._presented:
            raise Unreachable(f"no node answers at {', '.join(map(str, given))}")
        self._are_all_down = self._presented.keys().isdisjoint(given)
        order = [*given, *sorted(self._presented)]
        answering = [Node(*address, self._presented[address]) for address in order if address in self._presented]
        return self._validators_first(_distinct([*answering, *cached]))

    def _cached_validators(self) -> list[Node]:
        """Return the validators at their published addresses. Other organisations' nodes may lag or be gone."""
        from p2pledger.client.validator_addresses import may_dial

        validators, hosts = self._epochs.charters.newest.validators, [text.address.host for text in self._texts]
        return [
            Node(at.host, at.port, one.node, one.name)
            for one in self.book.contacts
            if (at := one.addresses.client) and validators.of_node(one.node) and may_dial(at, hosts)
        ]

    def _validators_first(self, nodes: Sequence[Node]) -> list[Node]:
        """Move former validators, and given addresses that did not answer, to the end."""
        charters = self._epochs.charters
        former = {seat.node for seat in charters.seats} - {seat.node for seat in charters.newest.validators.members}
        silent = {text.address for text in self._texts} - (self._presented or {}).keys()
        return sorted(nodes, key=lambda node: ((node.host, node.port) in silent, node.key in former))

    def _listed(self) -> list[Node]:
        """Return the given nodes. One without a name is used only if the chain knows its key as a member's.

        Add the other validators at their published addresses.
        """
        book, presented = self.book, self._presented or {}
        owners, found = book.owners(self._epochs.charters), list[Node]()
        for text in self._texts:
            key = presented.get(text.address)
            if text.who and not self._are_all_down:
                found.append(text.node(book))
            elif key is not None and key in owners:
                found.append(Node(*text.address, key))
            elif key is not None:
                self._warn(
                    f"warning: the node at {text.address} is not used, because its key {key.hex()} belongs to no "
                    f"member. If it is an observer that you trust, write {text.address}=ID with its node id"
                )
        found += [node for node in self._cached_validators() if self._is_published(node)]
        found = found or [Node(*address, key) for address, key in presented.items() if key in owners]
        if not found:
            raise Unreachable(f"no member's node answers at {', '.join(str(text.address) for text in self._texts)}")
        return self._validators_first(_distinct(found))

    def _is_published(self, node: Node) -> bool:
        """Tell whether an address was published for this node, rather than for a machine that it has replaced."""
        epochs = self._epochs.charters.known
        since = min(charter.boundary.height for charter in epochs if charter.validators.of_node(node.key))
        return any(one.node == node.key and one.published > since for one in self.book.contacts)


def _distinct(nodes: Sequence[Node]) -> list[Node]:
    """Keep the first address of each node."""
    found: dict[NodeId, Node] = {}
    for node in nodes:
        found.setdefault(node.key, node)
    return list(found.values())
