"""The argument and the requests that the commands about erasures share."""

from functools import partial
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, vault_of
from p2pledger.cli.common.receipts import show_receipt
from p2pledger.cli.common.values import Hex

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.custodian.erasure.rechecks import Rechecked
    from p2pledger.health.records.erasure import Erasure
    from p2pledger.primitives.codec import Record

ERASURE = click.argument("erase_id", metavar="ERASURE", type=Hex(16))


def submit(connection: Connection, *operations: "Record") -> None:
    """Submit the operations in one transaction, and show its receipt."""

    async def work(ledger: "LedgerClient") -> "Receipt":
        return await ledger.submit(*operations)

    show_receipt(connection, connection.ask(connection.signer(), work).executed)


def erasures_of(connection: Connection, pid: bytes | None) -> "list[Erasure]":
    """Fetch a patient's erasure requests, or all open ones if `pid` is None."""

    async def work(ledger: "LedgerClient") -> "list[Erasure]":
        return await ledger.erasures(pid)

    return connection.ask(connection.signer(), work)


def recheck_now(connection: Connection) -> "Rechecked":
    """Repeat the chain's erasures in this home."""
    from p2pledger.custodian.daemon import replicas_of
    from p2pledger.custodian.erasure.rechecks import recheck_vault

    home, organisation = connection.home(), connection.organisation()
    vault = vault_of(connection, organisation)
    work = partial(recheck_vault, home=home, vault=vault, replicas=replicas_of(home, vault), is_thorough=True)
    return connection.ask(organisation.account, work)
