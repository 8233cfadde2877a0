"""`p2pledger erase request` and `erase decide`: ask for records to be erased, and answer as their custodian."""

import re
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, get_args

import click

from p2pledger.cli.common.connection import FILE, Connection, tables_of, vault_of, with_connection
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex
from p2pledger.cli.records.erasures import ERASURE, submit
from p2pledger.client.plurals import counted
from p2pledger.health.vocabulary import ErasureBasis
from p2pledger.moved import names_of
from p2pledger.primitives.errors import Code, InvalidInput, Rejected

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.custodian.erasure.decision import ErasureDecider, Remainder
    from p2pledger.custodian.erasure.letters import ErasureLetters
    from p2pledger.custodian.erasure.steps import EraseLetter
    from p2pledger.health.records.commitments import RecordRef
    from p2pledger.health.records.erasure import Erasure

_BASES = click.Choice(get_args(ErasureBasis))
_REFS = re.compile(r"([0-9a-fA-F]{32})(?:/([0-9]{1,5})(?:-([0-9]{1,5}))?)?")


@click.command("request")
@click.option(
    "--record",
    "texts",
    required=True,
    multiple=True,
    metavar="BATCH/INDEX[-LAST]",
    help="The records to erase. Can be repeated. A custodian can give a whole BATCH.",
)
@click.option("--pid", type=Hex(16), help="The patient's id, for proxies and custodians. [default: the wallet's owner]")
@click.option("--custodian", "name", metavar="NAME", help="The custodian, for proxies. [default: --at]")
@click.option(
    "--letter",
    type=FILE,
    required=True,
    help="Write the encrypted letter, which tells the custodian what to erase, to this file.",
)
@with_connection
def request(connection: Connection, texts: tuple[str, ...], pid: bytes | None, name: str | None, letter: Path) -> None:
    """Request the erasure of records, as the patient or a proxy.

    Without --wallet, make the request as the custodian, once its duty to keep the records has ended.

    The chain learns how many records are affected, but not which. Only the letter lists them. It is encrypted to the
    custodian, so you can deliver it by any means.

    \b
    Example:
      p2pledger erase request --wallet alice.wallet --at "City Hospital" \\
          --record $BATCH/0-4 --letter erase.letter
    """
    from p2pledger.custodian.erasure.steps import EraseLetter
    from p2pledger.health.records.erasure import Asker
    from p2pledger.home.files import write_new
    from p2pledger.sdk.lookups import box_of

    asker: Asker
    if connection.wallet_file is None:
        home, asker = connection.home(), "custodian"
        box, sizes = home.card.box, _decider(connection).batch_size
        if pid is None:
            raise InvalidInput("specify the patient with --pid HEX")
    else:
        persona = connection.persona()
        asker = "patient" if pid in (None, persona.did) else "proxy"
        pid = persona.did if pid is None else pid
        custodian = persona.organisation if name is None else connection.organisation_id(name)
        box, sizes = box_of(connection, persona, custodian), _no_size
    made = EraseLetter.of(pid, [ref for text in texts for ref in _refs(text, sizes)])
    write_new(letter, made.sealed(box), 0o600)
    submit(connection, made.request(asker))
    say(
        f"erasure {made.erase_id.hex()} is requested. Give {letter} to the custodian; 'erase status' shows the decision"
    )


@click.command("decide")
@ERASURE
@click.option(
    "--letter", type=FILE, help="The patient's letter. Not needed with --refuse, or if the portal has delivered it."
)
@click.option("--refuse", is_flag=True, help="Refuse the whole request.")
@click.option(
    "--keep",
    "kept",
    multiple=True,
    metavar="BATCH/INDEX[-LAST]",
    help="Keep these records, and erase the rest. Can be repeated.",
)
@click.option("--basis", type=_BASES, help="The legal basis for keeping records. Required with --refuse or --keep.")
@click.option("--reason", type=Hex(32), help="A commitment to your written answer to the patient.")
@with_connection
def decide(
    connection: Connection,
    erase_id: bytes,
    letter: Path | None,
    refuse: bool,
    kept: tuple[str, ...],
    basis: Any,
    reason: bytes | None,
) -> None:
    """As the custodian, accept or refuse an erasure request.

    Once you accept it, no reader can decrypt the records any more. Members in vault.replicas are first registered as
    holders of copies, if they are not yet. If the command is interrupted, run it again with the same decision.
    """
    from p2pledger.custodian.erasure.letters import ErasureLetters
    from p2pledger.custodian.ingest.chain_steps import register_replica_holders
    from p2pledger.custodian.service.database import open_tables

    if (basis is None) == (refuse or bool(kept)):
        raise InvalidInput("--refuse and --keep need --basis, and --basis is allowed only with one of them")
    decider, custodian = _decider(connection), connection.organisation().custodian
    letters = ErasureLetters(open_tables(connection.home(), custodian), custodian)
    if refuse:
        decider.refuse(erase_id, basis, reason)
        letters.forget(erase_id)
        return
    further = decider.resume(erase_id)
    if not further:
        opened = _open_letter(letters, _pending_request(connection, erase_id), letter)
        staying = {ref for text in kept for ref in _refs(text, decider.batch_size)}
        for left in decider.remainders(opened, staying):
            _warn_about_remainder(left, opened.pid)
        connection.ask(connection.organisation().account, partial(register_replica_holders, connection))
        further = decider.accept(opened, staying, basis, reason)
    letters.forget(erase_id)
    _say_next_steps(connection, erase_id, further)


def _open_letter(letters: "ErasureLetters", asked: "Erasure", file: Path | None) -> "EraseLetter":
    from p2pledger.custodian.erasure.steps import EraseLetter
    from p2pledger.home.files import read_bounded

    if file is not None:
        return EraseLetter.opened(read_bounded(file, 4 * 1024 * 1024), letters.custodian.box, asked.request)
    if (stored := letters.of(asked)) is None:
        raise InvalidInput("--letter FILE is required, because only the letter lists the records")
    return stored


def _decider(connection: Connection) -> "ErasureDecider":
    from p2pledger.custodian.erasure.decision import ErasureDecider, awaits_repair_now, hidden_now, merged_now
    from p2pledger.custodian.erasure.versions import ErasurePlans
    from p2pledger.custodian.reads.duplicates import ever_merged
    from p2pledger.custodian.reads.lost_records import LostRecords

    vault = vault_of(connection, connection.organisation())
    tables = tables_of(connection)
    plans, lost = ErasurePlans(connection.home().layout.erasures, tables), LostRecords.without_service(tables, vault)
    return ErasureDecider(
        vault,
        plans,
        lambda sent: submit(connection, *sent),
        partial(_all_erasures, connection),
        lambda pid: connection.ask(connection.organisation().account, lambda ledger: hidden_now(ledger, pid)),
        lambda pid: connection.ask(connection.organisation().account, lambda ledger: merged_now(ledger, pid)),
        lambda pid: connection.ask(connection.organisation().account, partial(awaits_repair_now, lost=lost, pid=pid)),
        partial(ever_merged, tables),
        connection.organisation().custodian,
    )


def _say_next_steps(connection: Connection, erase_id: bytes, further: "Sequence[EraseLetter]") -> None:
    if connection.home().config.vault.auto_erase:
        say(
            "the vault service now deletes the records and certifies that; 'p2pledger erase status' shows how far it is"
        )
        return
    if not further:
        say(f"next: p2pledger erase run {erase_id.hex()}")
        return
    others = ", then ".join(one.erase_id.hex() for one in further)
    say(f"next: p2pledger erase run {erase_id.hex()}. Once that is certified, do the same for {others}")
    versions = sum(len(one.refs) for one in further)
    say(f"the further erasures cover {counted(versions, 'other version or file', 'other versions or files')}")


def _warn_about_remainder(left: "Remainder", pid: bytes) -> None:
    """Name the copies and files that a decision about `pid` leaves, and the command that erases them."""
    where = "" if left.pid == pid else " in the chart of a merged identity"
    reason = "you keep them or a remaining record may need them" if left.is_needed else "nobody asked to erase them"
    more = f" and {len(left.refs) - 3} more" if len(left.refs) > 3 else ""
    say(
        f"warning: other copies, versions or files of these records will remain{where}, because {reason}: "
        f"{', '.join(map(str, left.refs[:3]))}{more}"
    )
    records, first = " ".join(f"--record {ref}" for ref in left.refs), left.refs[0]
    say(
        f"if you are sure that they must go{' nevertheless' if left.is_needed else ' too'}, request that, and then "
        f"decide it: p2pledger erase request --pid {left.pid.hex()} {records} "
        f"--letter {first.batch_id.hex()[:8]}-{first.index}.letter"
    )


def _all_erasures(connection: Connection, pid: bytes | None) -> "list[Erasure]":
    """Fetch erasure requests like `erasures_of`, from a node that cannot have missed one."""
    from p2pledger.client.fresh import require_tip

    async def work(ledger: "LedgerClient") -> "list[Erasure]":
        await require_tip(ledger)
        return await ledger.erasures(pid)

    return connection.ask(connection.signer(), work)


def _pending_request(connection: Connection, erase_id: bytes) -> "Erasure":
    for one in _all_erasures(connection, None):
        if one.request.erase_id == erase_id:
            return one
    raise Rejected(Code.E_NOT_FOUND, f"no request {erase_id.hex()} is waiting for a decision; see 'erase status'")


def _refs(text: str, size: Any) -> "list[RecordRef]":
    """Parse BATCH/INDEX, BATCH/FIRST-LAST, or a whole BATCH if `size` knows it. Raise InvalidInput otherwise."""
    from p2pledger.health.records.commitments import RecordRef

    match = _REFS.fullmatch(text)
    if match is None:
        raise InvalidInput(f"record {text!r} is not BATCH/INDEX or BATCH/FIRST-LAST")
    batch = bytes.fromhex(match[1])
    if match[2] is None:
        return [RecordRef(batch, index) for index in range(size(batch))]
    first = int(match[2])
    last = int(match[3] or match[2])
    if last < first:
        raise InvalidInput(f"record {text!r}: {last} is before {first}")
    return [RecordRef(batch, index) for index in range(first, last + 1)]


def _no_size(batch: bytes) -> int:
    raise InvalidInput(f"only the custodian knows the size of batch {batch.hex()}; use {batch.hex()}/FIRST-LAST")


__getattr__ = names_of(__name__)
