"""`p2pledger erase`: carry out and certify erasures, and show their progress. See also `erase_request`."""

import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, cards_in, tables_of, vault_of, with_connection
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.languages import explainer_for, language_option, show_translated
from p2pledger.cli.common.output import say
from p2pledger.cli.common.own_node import compacted_stores
from p2pledger.cli.common.receipts import show_receipt
from p2pledger.cli.common.values import Hex
from p2pledger.cli.records.erasures import ERASURE, erasures_of, recheck_now, submit
from p2pledger.client.time_display import moment
from p2pledger.moved import names_of
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Unavailable

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.custodian.erasure.steps import EraseOrder, EraseReport, ErasureContext, ErasureFiles
    from p2pledger.health.records.erasure import Erasure

_SUBCOMMANDS = {"decide": "records.erase_request:decide", "request": "records.erase_request:request"}


@click.group(cls=CommandGroup, commands=LazyCommands(_SUBCOMMANDS))
def erase() -> None:
    """Request, decide, carry out and certify erasures.

    The patient runs 'request'. The custodian runs 'decide'. With vault.auto_erase, the vault services do the rest.
    Otherwise the custodian runs 'run' and 'certify', and each holder of copies runs 'replica' and 'certify'.
    """


@erase.command("run")
@ERASURE
@click.option("--order-to", type=FILE, help="Write the erasure order for the holders of copies to this file.")
@click.option(
    "--compact",
    "compacts",
    is_flag=True,
    help="Compact the node's stores afterwards. The node must be stopped, so pass another member's node with --node.",
)
@click.option("--accept-loss", is_flag=True, help="Go on although the vault has lost these records for good.")
@with_connection
def run(connection: Connection, erase_id: bytes, order_to: Path | None, compacts: bool, accept_loss: bool) -> None:
    """Delete the records of an accepted ERASURE from this home's vault and backups.

    If the command is interrupted, run it again. It succeeds if the records are already deleted.
    """
    import trio

    from p2pledger.cli.common.clock import now_ms
    from p2pledger.custodian.erasure.procedure import ErasureRun
    from p2pledger.custodian.erasure.store_places import StorePlace

    erasure = ErasureRun(connection.home(), erase_id, now_ms, say, accept_loss)
    asked, patient = connection.ask(connection.organisation().account, erasure.fetch_accepted)
    if accept_loss:
        StorePlace.own(erasure.home).accept_loss()
    context = _erasure_context(connection)
    order = trio.run(partial(erasure.erase_as_custodian, asked, patient, context, will_sign_order=order_to is not None))
    if order_to is not None:
        _write_order(connection, context, erase_id, order, order_to)
    _show_report(connection, context.papers.report(erase_id))
    if cards_in(connection).of(asked.request.pid) is not None:
        say(
            "you keep a copy of this patient's guardian card. It cannot decrypt any record; when you erase the "
            f"patient's last record, run: p2pledger wallet guardian spare-card {asked.request.pid.hex()} --delete"
        )
    _compact(connection, f"next: p2pledger erase certify {erase_id.hex()}", compacts)


def _write_order(
    connection: Connection, context: "ErasureContext", erase_id: bytes, order: "EraseOrder | None", file: Path
) -> None:
    from p2pledger.custodian.erasure.steps import sign_order
    from p2pledger.home.files import write_new
    from p2pledger.primitives.codec import encode

    if order is None:
        raise InvalidInput(
            f"cannot write the order: erasure {erase_id.hex()} was certified by an earlier release, which has "
            "deleted it. List the holder in vault.replicas, so that the order can be worked out again"
        )
    signed = sign_order(order, context.vault.store, context.chain, connection.organisation().account)
    write_new(file, encode(signed), 0o600)
    say(f"each holder of copies runs: p2pledger erase replica {erase_id.hex()} --order {file.name}")


def _compact(connection: Connection, following: str, is_now: bool) -> None:
    """Compact the stores if that was asked for, and print the next step in `following`."""
    for store in compacted_stores(connection.session) if is_now else ():
        say(f"done: {store['store']} compacted, {store['before']} bytes before, {store['after']} after")
    say(following)


@erase.command("replica")
@ERASURE
@click.option("--order", "order_file", type=FILE, required=True, help="The erasure order from the custodian.")
@click.option("--accept-loss", is_flag=True, help="Go on although the folder for the copies is empty.")
@with_connection
def replica(connection: Connection, erase_id: bytes, order_file: Path, accept_loss: bool) -> None:
    """Delete the copies that this home holds for another custodian's ERASURE.

    If the command is interrupted, run it again.
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.custodian.erasure.procedure import ErasureRun
    from p2pledger.custodian.erasure.steps import (
        account_of,
        check_order,
        proven_erasure,
    )
    from p2pledger.home.files import read_bounded

    organisation = connection.organisation()

    async def work(ledger: "LedgerClient") -> "tuple[Erasure, bytes]":
        asked = await proven_erasure(ledger, erase_id)
        return asked, await account_of(ledger, asked.custodian)

    asked, account = connection.ask(organisation.account, work)
    chain = connection.founding().chain
    signed = check_order(read_bounded(order_file, 4 * 1024 * 1024), chain, account, asked)
    papers = _erasure_files(connection)
    ErasureRun(connection.home(), erase_id, now_ms, say, accept_loss).erase_as_holder(asked, signed, papers)
    say("done: replica")
    _show_report(connection, papers.report(erase_id))
    say(f"next: p2pledger erase certify {erase_id.hex()}")


@erase.command("certify")
@ERASURE
@with_connection
def certify(connection: Connection, erase_id: bytes) -> None:
    """Certify on the chain that this organisation has deleted everything in ERASURE.

    Run this after 'erase run' or 'erase replica'. It checks the store once more, and succeeds if the chain already
    has the certificate.
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.custodian.erasure.procedure import ErasureRun

    erasure = ErasureRun(connection.home(), erase_id, now_ms, say)
    work = partial(erasure.certify, papers=_erasure_files(connection), is_attended=sys.stdin.isatty())
    receipt = connection.ask(connection.organisation().account, work)
    if receipt is None:
        say("this certificate is already on the chain")
    else:
        show_receipt(connection, receipt.executed)


@erase.command("recheck")
@with_connection
def recheck(connection: Connection) -> None:
    """Delete any erased records that a restore has brought back, from the vault, its backups and its replicas.

    The vault service does this by itself when it starts. Exits with status 75 if no node can prove which records are
    erased by now, or if a backup or a replica is out of reach.
    """
    done = recheck_now(connection)
    connection.session.show(
        {"batches": done.batches, "with erased records": done.affected, "deleted again": done.deleted}
    )
    if done.failures:
        raise Unavailable(f"the vault itself is clean, but {'; '.join(done.failures)}")


@erase.command("status")
@click.option(
    "--pid", type=Hex(16), help="The patient's id. [default: the wallet's owner; for members, all open requests]"
)
@language_option("With --wallet: show the table as plain sentences in this language.")
@with_connection
def status(connection: Connection, pid: bytes | None, language: str | None) -> None:
    """List erasure requests, most urgent first.

    \b
    Example:
      p2pledger erase status
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.health.i18n import ENGLISH
    from p2pledger.records.audit import words

    if connection.wallet_file is not None and pid is None:
        pid = connection.persona().did
    if connection.wallet_file is not None and (explainer := explainer_for(connection, language)):
        told = [
            {"erasure": one.request.erase_id, "when": moment(one.requested_ms), **explainer.deletion(one)}
            for one in erasures_of(connection, pid)
        ]
        show_translated(connection, explainer.language, told, ["erasure", "when", "who", "what", "now"])
        if told:
            say(explainer.language.say("records.remains"))
        return
    cards = connection.members()
    rows = [
        {
            "erasure": one.request.erase_id,
            "pid": one.request.pid,
            "asked": moment(one.requested_ms),
            "due": moment(one.due_ms),
            "overdue": one.decided is None and now_ms() >= one.due_ms,
            "status": one.status,
            "missing": [words.organisation(holder, cards) for holder in one.missing],
            **words.erasure(one, cards, now_ms()),
        }
        for one in erasures_of(connection, pid)
    ]
    connection.session.show_all(rows, ["erasure", "asked by", "records", "due", "status", "now"])
    if rows and connection.wallet_file is not None:
        say(ENGLISH.say("records.remains"))
    elif rows and pid is not None:
        say(
            "an erasure deletes only records. The patient's numbers, name and date of birth stay in the identifier "
            "table; the manual's 'What erasure does not reach' lists what else remains"
        )


@erase.command("holder")
@click.argument("name")
@click.option(
    "--leave", is_flag=True, help="Declare that this organisation no longer holds copies for the custodian NAME."
)
@with_connection
def holder(connection: Connection, name: str, leave: bool) -> None:
    """Register the member NAME as a holder of this custodian's vault replicas.

    Replica holders must certify every erasure. The members in vault.replicas are registered automatically, so you need
    this command only for other members that hold copies.
    """
    from p2pledger.health.records.erasure import HolderRegister
    from p2pledger.primitives.ids import Bytes16

    own, other = connection.organisation().custodian.organisation, connection.member(name).organisation
    custodian, keeper = (other, own) if leave else (own, other)
    try:
        submit(connection, HolderRegister(Bytes16(custodian), Bytes16(keeper), not leave))
    except Refused as error:
        if leave or error.code is not Code.E_DUP:
            raise
        say(f"{name} is already registered")


def _erasure_context(connection: Connection) -> "ErasureContext":
    from p2pledger.custodian.erasure.rechecks import erasure_context

    return erasure_context(connection.home(), vault_of(connection, connection.organisation()))


def _erasure_files(connection: Connection) -> "ErasureFiles":
    from p2pledger.custodian.erasure.steps import ErasureFiles

    return ErasureFiles(connection.home().layout.erasures, tables_of(connection))


def _show_report(connection: Connection, report: "EraseReport | None") -> None:
    assert report is not None, "an erasure that was carried out has a report"
    connection.session.show(
        {
            "erasure": report.erase_id,
            "deleted": report.names,
            "steps": list(report.steps),
            "finished": moment(report.finished_ms),
            "report": report.certificate().report,
        }
    )


__getattr__ = names_of(__name__)
