"""`p2pledger erase`: carry out and certify erasures, and show their progress. See also `erase_request`."""

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, tables_of, vault_of, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.languages import explainer_for, language_option, show_translated
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex
from p2pledger.cli.records.erase_request import ERASURE, decide, erasures_of, request, submit
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Unavailable

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.custodian.backup import Backups
    from p2pledger.custodian.erasure import EraseOrder, EraseReport, ErasureContext, ErasureFiles
    from p2pledger.custodian.erasure_recheck import Rechecked
    from p2pledger.health.records.erasure import Erasure
    from p2pledger.primitives.ids import Bytes16
    from p2pledger.wallet.keyring import Patient


@click.group(cls=CommandGroup)
def erase() -> None:
    """Request, decide, carry out and certify erasures.

    The patient runs 'request'. The custodian runs 'decide', 'run' and 'certify'. Each organisation that holds copies
    runs 'replica' and 'certify'.
    """


erase.add_command(request)
erase.add_command(decide)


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

    If the command is interrupted, run it again. Deleted data stays in the free pages of the node's stores until they
    are compacted, so either use --compact or run 'p2pledger node compact' later.
    """
    import trio

    from p2pledger.cli.common.clock import now_ms
    from p2pledger.cli.identities.guardian import cards_in
    from p2pledger.custodian.daemon import replicas_of
    from p2pledger.custodian.erasure import carry_out, proven_erasure, sign_order
    from p2pledger.custodian.erasure_recheck import LOCK
    from p2pledger.custodian.erasure_replicas import prepare_order, require_batches
    from p2pledger.custodian.ingest.commit import patient_of
    from p2pledger.custodian.service.database import open_locks
    from p2pledger.node.home.home import write_new
    from p2pledger.primitives.codec import encode

    organisation = connection.organisation()

    async def work(ledger: "LedgerClient") -> "tuple[Erasure, Patient]":
        asked = await proven_erasure(ledger, erase_id)
        return asked, await patient_of(ledger, asked.request.pid)

    asked, patient = connection.ask(organisation.account, work)
    if asked.custodian != organisation.custodian.organisation:
        raise InvalidInput(
            f"erasure {erase_id.hex()} belongs to another custodian. If you hold copies for it, run 'erase replica'"
        )
    if asked.status == "refused":
        raise InvalidInput(f"erasure {erase_id.hex()} was refused: there is nothing to delete")
    context = _erasure_context(connection)
    backups = context.backups.sets()
    batches, lost = _batches_of(connection, asked, accept_loss)

    async def delete() -> None:
        replicas = replicas_of(connection.home(), context.vault)
        if context.papers.report(erase_id) is None or order_to is not None:  # A signed order names the manifests.
            await require_batches(batches, context.vault, replicas, lost)
        await prepare_order(asked, context, replicas)
        async with open_locks(connection.home()).hold(LOCK):
            steps = carry_out(asked, context, patient, now_ms())
            while step := await trio.to_thread.run_sync(next, steps, ""):  # A lost lock stops it between two steps.
                say(f"done: {step}")

    try:
        trio.run(delete)
    finally:  # It may stop after this machine's backups, and a repetition would find them unchanged.
        if {one.set_id for one in backups} - {one.set_id for one in context.backups.sets()}:
            say("the vault in all tapes and off-site copies of your backups is unreadable now: copy the backup again")
    order = context.papers.order(erase_id)
    if order is not None:
        _erase_copies(connection, context, order)
    if order_to is not None:
        if order is None:
            raise InvalidInput(
                f"cannot write the order: erasure {erase_id.hex()} is already certified here, and its order has been "
                "deleted"
            )
        write_new(order_to, encode(sign_order(order, context.vault.store, context.chain, organisation.account)), 0o600)
        say(f"each holder of copies runs: p2pledger erase replica {erase_id.hex()} --order {order_to.name}")
    _show_report(connection, context.papers.report(erase_id))
    if cards_in(connection).of(asked.request.pid) is not None:
        say(
            "you keep a copy of this patient's guardian card. It cannot decrypt any record; when you erase the "
            f"patient's last record, run: p2pledger wallet guardian spare-card {asked.request.pid.hex()} --delete"
        )
    _compact(connection, f"next: p2pledger erase certify {erase_id.hex()}", compacts)


def _batches_of(connection: Connection, asked: "Erasure", accept_loss: bool) -> "tuple[list[Bytes16], set[str]]":
    """Return an erasure's batches, and the hexadecimal ids of the batches that the operator has given up."""
    from p2pledger.custodian.daemon import accepted_as_lost

    assert asked.decided is not None, "a proven erasure is decided"
    batches = [part.batch_id for part in asked.decided.terms.parts]
    return batches, {batch.hex() for batch in batches} if accept_loss else accepted_as_lost(connection.home())


def _compact(connection: Connection, following: str, is_now: bool) -> None:
    """Compact the stores now, or remind the user to do it. Either way, print the next step in `following`."""
    from p2pledger.cli.node.compact import compacted_stores

    if not is_now:
        say(f"{following}; then run 'p2pledger node compact'")
        return
    for store in compacted_stores(connection.session):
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
    from p2pledger.custodian.daemon import copies_of
    from p2pledger.custodian.erasure import (
        EraseReport,
        account_of,
        check_order,
        erase_in_replica,
        proven_erasure,
        remains,
    )
    from p2pledger.custodian.erasure_replicas import require_mounted_copies
    from p2pledger.node.home.home import read_bounded
    from p2pledger.primitives.ids import Bytes16, Millis
    from p2pledger.vault.objects import is_content

    organisation = connection.organisation()

    async def work(ledger: "LedgerClient") -> "tuple[Erasure, bytes]":
        asked = await proven_erasure(ledger, erase_id)
        return asked, await account_of(ledger, asked.custodian)

    asked, account = connection.ask(organisation.account, work)
    chain = connection.founding().chain
    signed = check_order(read_bounded(order_file, 4 * 1024 * 1024), chain, account, asked)
    order, papers = signed.order, _erasure_files(connection)
    if not accept_loss:
        require_mounted_copies(connection.home(), asked.custodian)
    copies = copies_of(connection.home(), asked.custodian)
    if not any(map(is_content, copies.names())):
        say(
            f"warning: {copies} has no records of this custodian. If your copies are on a volume that is not mounted, "
            "mount it and run this command again before you certify"
        )
    steps = []
    for step in erase_in_replica(signed, copies):
        steps.append(step)
        say(f"done: {step}")
    assert not remains(order, [copies]), "the store still has objects that it deleted"
    if papers.report(erase_id) is None:
        holder = Bytes16(organisation.custodian.organisation)
        papers.keep(EraseReport(Bytes16(erase_id), holder, len(order.names), tuple(steps), Millis(now_ms())))
    _show_report(connection, papers.report(erase_id))
    say(f"next: p2pledger erase certify {erase_id.hex()}")


@erase.command("certify")
@ERASURE
@with_connection
def certify(connection: Connection, erase_id: bytes) -> None:
    """Certify on the chain that this organisation has deleted everything in ERASURE.

    Run this after 'erase run' or 'erase replica'.
    """
    from p2pledger.cli.governance.tx import show_receipt
    from p2pledger.custodian.erasure import certify as sign

    papers = _erasure_files(connection)
    account = connection.organisation().account

    async def work(ledger: "LedgerClient") -> "Receipt | None":
        return await sign(ledger, papers, erase_id)

    receipt = connection.ask(account, work)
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


def recheck_now(connection: Connection) -> "Rechecked":
    """Repeat the chain's erasures in this home."""
    from p2pledger.custodian.daemon import replicas_of
    from p2pledger.custodian.erasure_recheck import recheck_vault

    home, organisation = connection.home(), connection.organisation()
    vault = vault_of(connection, organisation)
    work = partial(recheck_vault, home=home, vault=vault, replicas=replicas_of(home, vault), is_thorough=True)
    return connection.ask(organisation.account, work)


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
    from p2pledger.audit import words
    from p2pledger.cli.common.clock import now_ms

    if connection.wallet_file is not None and pid is None:
        pid = connection.persona().did
    if connection.wallet_file is not None and (explainer := explainer_for(connection, language)):
        told = [
            {"erasure": one.request.erase_id, "when": moment(one.requested_ms), **explainer.deletion(one)}
            for one in erasures_of(connection, pid)
        ]
        show_translated(connection, explainer.language, told, ["erasure", "when", "who", "what", "now"])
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
    from p2pledger.custodian.erasure_recheck import erasure_context

    return erasure_context(connection.home(), vault_of(connection, connection.organisation()))


def backups_of(connection: Connection) -> "Backups":
    """Open the store, in the home directory, of the keys that encrypt the vault's backup sets."""
    from p2pledger.custodian.backup import Backups
    from p2pledger.node.home.layout import Layout

    return Backups(Layout(connection.session.home).vault_backups)


def _erasure_files(connection: Connection) -> "ErasureFiles":
    from p2pledger.custodian.erasure import ErasureFiles

    return ErasureFiles(connection.home().layout.erasures, tables_of(connection))


def _erase_copies(connection: Connection, context: "ErasureContext", order: "EraseOrder") -> None:
    """Delete the copies at the replicas that are reachable. Every holder must still receive the order as a file."""
    import trio

    from p2pledger.custodian.daemon import replicas_of

    replicas = replicas_of(connection.home(), context.vault)
    if not replicas.holders:
        return
    try:
        trio.run(replicas.delete, order.names)
        trio.run(replicas.keep, [batch for batch in order.batches if context.vault.has_batch(batch)])
        say(f"done: copies at {', '.join(holder.name for holder in replicas.holders)}")
    except Unavailable as error:
        say(f"not done: {error}. Run the command again, or give the holders the order (--order-to)")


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
