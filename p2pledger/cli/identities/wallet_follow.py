"""`p2pledger wallet follow`: let the owner decide whether to trust the new chain after a chain recovery."""

import re
from pathlib import Path

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sdk.connector import NODE_FORM


@click.command("follow")
@click.argument("genesis", type=FILE)
@click.option("--chain", "told", metavar="HEX", help="The new chain's id, as your organisation gave it to you.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@with_connection
def follow(connection: Connection, genesis: Path, told: str | None, yes: bool) -> None:
    """Move the wallet to the new chain in GENESIS after a chain recovery.

    Pass the old chain's genesis with --genesis, and nodes of the new chain with --node. The command shows which members
    signed the new genesis and which are missing. Your organisation (--at) must have signed it, and the new chain must
    know your wallet.
    """
    from p2pledger.chain.continuation import NextGenesis
    from p2pledger.chain.genesis import GENESIS_BYTES_MAX, parse_genesis
    from p2pledger.chain.member_names import NamedMember, member_named
    from p2pledger.cli.common.clock import machine_ms
    from p2pledger.home.files import read_bounded
    from p2pledger.primitives.ids import ChainId
    from p2pledger.wallet.chain_recovery import check_known, check_offer, remember

    if connection.wallet_file is None or connection.at is None:
        raise InvalidInput("specify the wallet and its organisation with --wallet FILE --at NAME")
    if not connection.node_texts:
        raise InvalidInput(f"specify a node of the new chain with --node {NODE_FORM}")
    if told is not None and not re.fullmatch(r"[0-9a-fA-F]{64}", told):
        raise InvalidInput("--chain is not a chain id, which has 64 hexadecimal digits")
    made = parse_genesis(read_bounded(genesis, GENESIS_BYTES_MAX)).genesis
    if not isinstance(made, NextGenesis):
        raise InvalidInput(f"{genesis} does not continue another chain")
    if machine_ms() < made.created_ms:
        raise InvalidInput(
            f"this chain starts at {moment(made.created_ms)}. Until then, anyone may still prove its genesis void, so "
            "try again after that"
        )
    chain = None if told is None else ChainId(bytes.fromhex(told))
    asked: tuple[NamedMember, ...] = (*made.cards, *made.continues.members, *connection.founders())
    named = member_named(asked, connection.at)
    own = check_offer(made, connection.epochs().charters, named.organisation, chain)
    there = Connection(connection.session, genesis, connection.node_texts, None, None)
    there.ask(connection.wallet().at(own.organisation).signing, lambda ledger: check_known(ledger, own))
    connection.session.show(
        {
            "chain": made.chain,
            "your organisation": own.name,
            "signed by": [card.name for card in made.cards],
            "missing": [member.name for member in made.continues.missing],
            "begins": moment(made.created_ms),
        }
    )
    if not yes and not click.confirm("Do you want to follow these members to the new chain?", err=True):
        raise InvalidInput("cancelled; your wallet stays with the old chain")
    remember(connection.wallet_file, made.chain)
    say(f"from now on use --genesis {genesis}")
