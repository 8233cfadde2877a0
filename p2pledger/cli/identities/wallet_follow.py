"""`p2pledger wallet follow`: the owner decides whether a wallet goes along to a chain that was founded again."""

import re
from pathlib import Path

import click

from p2pledger.cli.common.connection import FILE, NODE_FORM, Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import InvalidInput


@click.command("follow")
@click.argument("genesis", type=FILE)
@click.option("--chain", "told", metavar="HEX", help="The new chain's id, as your organisation has told it to you.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@with_connection
def follow(connection: Connection, genesis: Path, told: str | None, yes: bool) -> None:
    """Go along to the new chain of GENESIS, after the one of --genesis has lost too many members.

    Shows who has signed and who is missing. The organisation --at must have signed, and know the wallet: the nodes of
    the new chain say so, which stand in --node.
    """
    from p2pledger.chain.continuation import NextGenesis
    from p2pledger.chain.genesis import GENESIS_BYTES_MAX, parse_genesis
    from p2pledger.chain.member_names import NamedMember, member_named
    from p2pledger.cli.common.clock import machine_ms
    from p2pledger.node.home.home import read_bounded
    from p2pledger.primitives.ids import ChainId
    from p2pledger.wallet.chain_recovery import check_known, check_offer, remember

    if connection.wallet_file is None or connection.at is None:
        raise InvalidInput("say whose wallet is to follow, and of which organisation: --wallet FILE --at NAME")
    if not connection.node_texts:
        raise InvalidInput(f"say which node of the new chain knows you: --node {NODE_FORM}")
    if told is not None and not re.fullmatch(r"[0-9a-fA-F]{64}", told):
        raise InvalidInput("--chain is no id of a chain: 64 hexadecimal digits")
    made = parse_genesis(read_bounded(genesis, GENESIS_BYTES_MAX)).genesis
    if not isinstance(made, NextGenesis):
        raise InvalidInput(f"{genesis} goes on from no other chain")
    if machine_ms() < made.created_ms:
        raise InvalidInput(f"this chain begins at {moment(made.created_ms)}: until then anybody may show it void")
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
    if not yes and not click.confirm("Do you want to follow them?", err=True):
        raise InvalidInput("your wallet stays with the old chain")
    remember(connection.wallet_file, made.chain)
    say(f"from now on use --genesis {genesis}")
