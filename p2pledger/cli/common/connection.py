"""The options that select a chain, its nodes and a key. `sdk/connector.py` says what they mean."""

import functools
import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.output import INDEXING, CommandContext, progress_lines, with_session
from p2pledger.cli.common.read_trace import trace_read
from p2pledger.home.paths import is_dir
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sdk.connector import NODE_FORM, Connector

if TYPE_CHECKING:
    from p2pledger.applications.vitals.minutes import GatewayFolder
    from p2pledger.chain.address_book import AddressBook
    from p2pledger.chain.member_names import NamedMember
    from p2pledger.client.links import Node
    from p2pledger.custodian.ingest.label_files import LabelFiles
    from p2pledger.custodian.service.database import Tables
    from p2pledger.custodian.wallet_recovery.guardian_copies import GuardianCopies
    from p2pledger.home.home import Home
    from p2pledger.primitives.crypto import SigningKey
    from p2pledger.records.vault import Vault
    from p2pledger.service.database.locks import Locks
    from p2pledger.wallet.keyring import OrganisationWallet


FILE = click.Path(dir_okay=False, path_type=Path)


class NodeAddressValue(click.types.StringParamType):
    """The type of --node. P2PLEDGER_NODES lists several nodes, and member names may contain spaces."""

    def split_envvar_value(self, rv: str) -> list[str]:
        from p2pledger.sdk.node_locator import split_nodes

        return split_nodes(rv)


@dataclass(frozen=True, slots=True)
class Connection(Connector):
    """A command's connector, whose session prints data, and which lists reads for the privacy officers."""

    session: CommandContext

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
        if self.wallet_file is None and is_dir(self.session.home) and (shown := sorted({*pids})):
            trace_read(self.home(), shown)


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


def own_node(home: "Home") -> "Node":
    """Return the client address of this home directory's node."""
    from p2pledger.sdk import node_locator

    return node_locator.own_node(home)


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
    from p2pledger.custodian.ingest.label_files import open_labels

    return open_labels(connection.home())


def cosigner(connection: Connection, text: str) -> "bytes | NamedMember":
    """Parse a cosigner, given as an account key in hexadecimal or as a member's name."""
    if re.fullmatch(r"[0-9a-fA-F]{64}", text):
        return bytes.fromhex(text)
    return connection.member(text)


def cards_in(connection: Connection) -> "GuardianCopies":
    """Open the custodian's store of spare guardian cards."""
    from p2pledger.custodian.wallet_recovery.guardian_copies import GuardianCopies

    return GuardianCopies(tables_of(connection), connection.home().layout.guardian_cards)


def locks_of(connection: Connection) -> "Locks":
    """Return the locks that this command shares with the home's vault services."""
    from p2pledger.custodian.service.database import open_locks

    return open_locks(connection.home())


def home_vault(connection: Connection, home: "Home") -> "Vault":
    """Open the organisation's vault, in its local folder or S3 bucket."""
    from p2pledger.custodian.daemon import own_vault

    return own_vault(home, connection.organisation().custodian, progress_lines(INDEXING))


def vitals_of(connection: Connection) -> "GatewayFolder":
    """Open the folder in which the home collects vital signs."""
    from p2pledger.applications.vitals.minutes import GatewayFolder

    return GatewayFolder(connection.home().layout.vitals, connection.organisation().custodian.box)


__getattr__ = names_of(__name__)
