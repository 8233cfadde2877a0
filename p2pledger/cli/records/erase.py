"""`p2pledger erase`: carry out and certify erasures, and show their progress. See also `erase_request`."""

import sys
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

_SERVICE_S_MAX = 24 * 3600.0
"""How long a command waits while the vault service is erasing, which includes a whole backup."""


@click.group(cls=CommandGroup)
def erase() -> None:
    """Request, decide, carry out and certify erasures.

    The patient runs 'request'. The custodian runs 'decide'. With vault.auto_erase, the vault services do the rest.
    Otherwise the custodian runs 'run' and 'certify', and each holder of copies runs 'replica' and 'certify'.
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

    If the command is interrupted, run it again. It succeeds if the records are already deleted.
    """
    import trio

    from p2pledger.cli.common.clock import now_ms
    from p2pledger.cli.identities.guardian import cards_in
    from p2pledger.custodian.daemon import replicas_of
    from p2pledger.custodian.erasure import carry_out, proven_erasure
    from p2pledger.custodian.erasure_recheck import LOCK
    from p2pledger.custodian.erasure_replicas import prepare_order, require_batches
    from p2pledger.custodian.ingest.commit import patient_of
    from p2pledger.custodian.service.database import open_locks
    from p2pledger.custodian.store_places import StorePlace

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
    place = StorePlace.own(connection.home())
    if accept_loss:
        place.accept_loss()
    context = _erasure_context(connection)
    backups = context.backups.sets()
    batches, lost = _batches_of(connection, asked, accept_loss)

    async def delete() -> None:
        replicas = replicas_of(connection.home(), context.vault)
        if context.papers.report(erase_id) is None or order_to is not None:  # A signed order names the manifests.
            place.require_present()
            await require_batches(batches, context.vault, replicas, lost)
            await prepare_order(asked, context, replicas)
        async with open_locks(connection.home()).hold(LOCK, wait_s=_SERVICE_S_MAX):
            steps = carry_out(asked, context, patient, now_ms())
            while step := await trio.to_thread.run_sync(next, steps, ""):  # A lost lock stops it between two steps.
                say(f"done: {step}")

    try:
        trio.run(delete)
    finally:  # It may stop after this machine's backups, and a repetition would find them unchanged.
        if {one.set_id for one in backups} - {one.set_id for one in context.backups.sets()}:
            say("the vault in all tapes and off-site copies of your backups is unreadable now: copy the backup again")
    _pass_on(connection, context, asked, order_to)
    _show_report(connection, context.papers.report(erase_id))
    if cards_in(connection).of(asked.request.pid) is not None:
        say(
            "you keep a copy of this patient's guardian card. It cannot decrypt any record; when you erase the "
            f"patient's last record, run: p2pledger wallet guardian spare-card {asked.request.pid.hex()} --delete"
        )
    _compact(connection, f"next: p2pledger erase certify {erase_id.hex()}", compacts)


def _pass_on(connection: Connection, context: "ErasureContext", asked: "Erasure", order_to: Path | None) -> None:
    """Delete the copies at the replicas, and write the order for their holders."""
    from p2pledger.custodian.erasure import sign_order
    from p2pledger.node.home.home import write_new
    from p2pledger.primitives.codec import encode

    erase_id, organisation = asked.request.erase_id, connection.organisation()
    order = context.papers.known_order(erase_id)
    if asked.custodian not in asked.missing:
        context.papers.finish(erase_id)
    if order is not None and asked.missing:
        _erase_copies(connection, context, order)
    if order_to is not None:
        if order is None:
            raise InvalidInput(
                f"cannot write the order: erasure {erase_id.hex()} was certified by an earlier release, which has "
                "deleted it. List the holder in vault.replicas, so that the order can be worked out again"
            )
        write_new(order_to, encode(sign_order(order, context.vault.store, context.chain, organisation.account)), 0o600)
        say(f"each holder of copies runs: p2pledger erase replica {erase_id.hex()} --order {order_to.name}")


def _batches_of(connection: Connection, asked: "Erasure", accept_loss: bool) -> "tuple[list[Bytes16], set[str]]":
    """Return an erasure's batches, and the hexadecimal ids of the batches that the operator has given up."""
    from p2pledger.custodian.daemon import accepted_as_lost

    assert asked.decided is not None, "a proven erasure is decided"
    batches = [part.batch_id for part in asked.decided.terms.parts]
    return batches, {batch.hex() for batch in batches} if accept_loss else accepted_as_lost(connection.home())


def _compact(connection: Connection, following: str, is_now: bool) -> None:
    """Compact the stores if that was asked for, and print the next step in `following`."""
    from p2pledger.cli.node.compact import compacted_stores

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
    from p2pledger.custodian.daemon import copies_of
    from p2pledger.custodian.erasure import (
        account_of,
        carry_out_at_holder,
        check_order,
        proven_erasure,
        remains,
    )
    from p2pledger.custodian.erasure_replicas import require_mounted_copies
    from p2pledger.custodian.store_places import StorePlace
    from p2pledger.node.home.home import read_bounded
    from p2pledger.vault.objects import is_content

    organisation = connection.organisation()

    async def work(ledger: "LedgerClient") -> "tuple[Erasure, bytes]":
        asked = await proven_erasure(ledger, erase_id)
        return asked, await account_of(ledger, asked.custodian)

    asked, account = connection.ask(organisation.account, work)
    chain = connection.founding().chain
    signed = check_order(read_bounded(order_file, 4 * 1024 * 1024), chain, account, asked)
    papers, place = _erasure_files(connection), StorePlace(connection.home(), asked.custodian)
    if accept_loss:
        place.accept_loss()
    else:
        require_mounted_copies(connection.home(), asked.custodian)
    place.require_present()
    copies = copies_of(connection.home(), asked.custodian)
    if not any(map(is_content, copies.names())):
        place.require_only_store()
        say(
            f"warning: {copies} has no records of this custodian. If your copies are on a volume that is not mounted, "
            "mount it and run this command again before you certify"
        )
    holder = organisation.custodian.organisation
    # Once all is done, an old order would only delete the manifests that a later erasure has written.
    if holder in asked.missing or papers.report(erase_id) is None or remains(signed.order, [copies]):
        carry_out_at_holder(signed, copies, papers, holder, now_ms())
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
    import trio

    from p2pledger.cli.governance.tx import show_receipt
    from p2pledger.custodian.erasure import certify as sign
    from p2pledger.custodian.service.erasure_letters import erasure_of

    papers = _erasure_files(connection)
    account, own = connection.organisation().account, connection.home().card.organisation

    async def work(ledger: "LedgerClient") -> "Receipt | None":
        if any(one.holder == own for one in (await erasure_of(ledger, erase_id)).certified):
            papers.finish(erase_id)
            return None
        if papers.report(erase_id) is not None and (order := papers.known_order(erase_id)) is not None:
            await trio.to_thread.run_sync(_require_erased, connection, order)
        return await sign(ledger, papers, erase_id)

    receipt = connection.ask(account, work)
    if receipt is None:
        say("this certificate is already on the chain")
    else:
        show_receipt(connection, receipt.executed)


def _require_erased(connection: Connection, order: "EraseOrder") -> None:
    from p2pledger.custodian.daemon import copies_of, own_store
    from p2pledger.custodian.erasure_service import require_still_erased
    from p2pledger.custodian.store_places import StorePlace

    home = connection.home()
    (place := StorePlace(home, order.custodian)).require_present()
    is_own = order.custodian == home.card.organisation
    require_still_erased(order, own_store(home) if is_own else copies_of(home, order.custodian))
    if sys.stdin.isatty():
        place.require_only_store()
    elif warning := place.prepare_certificate():
        say(f"warning: this certificate is also your word for an earlier store: {warning}")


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
    from p2pledger.i18n import ENGLISH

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
