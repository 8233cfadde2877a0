"""`p2pledger erase request` and `erase decide`: ask for records to be erased, and answer as their custodian."""

import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, get_args

import click

from p2pledger.cli.common.connection import FILE, Connection, vault_of, with_connection
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex
from p2pledger.client.plurals import counted
from p2pledger.health.vocabulary import ErasureBasis
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, Unavailable

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.custodian.erasure import EraseLetter
    from p2pledger.custodian.erasure_versions import ErasurePlans
    from p2pledger.health.records.commitments import RecordRef
    from p2pledger.health.records.erasure import Erasure
    from p2pledger.primitives.codec import Record
    from p2pledger.wallet.keyring import Persona

ERASURE = click.argument("erase_id", metavar="ERASURE", type=Hex(16))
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
    from p2pledger.custodian.erasure import EraseLetter
    from p2pledger.health.records.erasure import Asker
    from p2pledger.node.home.home import write_new

    asker: Asker
    if connection.wallet_file is None:
        home, asker = connection.home(), "custodian"
        box, sizes = home.card.box, _batch_size(connection)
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


def box_of(connection: Connection, asking: "Persona", custodian: bytes) -> bytes:
    """Return a custodian's encryption key: from its member card in the genesis, or from the chain if it
    joined later.
    """
    from p2pledger.health import state_keys
    from p2pledger.health.identity.directory import Organisation
    from p2pledger.primitives import limits
    from p2pledger.primitives.codec import decode

    for card in connection.founding().genesis.cards:
        if card.organisation == custodian:
            return card.box

    async def work(ledger: "LedgerClient") -> bytes:
        _, data = await ledger.state(state_keys.organisation(custodian))
        if data is None:
            raise Unavailable(f"organisation {custodian.hex()} is not in a checkpoint yet. Try again soon")
        return decode(Organisation, data, limits.STATE_VALUE_BYTES_MAX).box

    return connection.ask(asking.signing, work)


@click.command("decide")
@ERASURE
@click.option("--letter", type=FILE, help="The patient's letter. Not needed with --refuse.")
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
    from p2pledger.cli.records.vault import register_replica_holders
    from p2pledger.custodian.erasure import EraseLetter, letters_of, parts_of
    from p2pledger.health.records.erasure import EraseDecision
    from p2pledger.node.home.home import read_bounded
    from p2pledger.primitives.ids import Bytes16, Bytes32
    from p2pledger.records.version_history import Lineage

    if (basis is None) == (refuse or bool(kept)):
        raise InvalidInput("--refuse and --keep need --basis, and --basis is allowed only with one of them")
    why = None if reason is None else Bytes32(reason)
    if refuse:
        submit(connection, EraseDecision(Bytes16(erase_id), "refuse", basis, (), None, why))
        _plans(connection).finish(erase_id)  # Drop the plan of an earlier decision that never reached the chain.
        return
    if letter is None:
        raise InvalidInput("--letter FILE is required, because only the letter lists the records")
    if _resume_decision(connection, erase_id):
        return
    asked = _pending_request(connection, erase_id)
    box = connection.organisation().custodian.box
    opened = EraseLetter.opened(read_bounded(letter, 4 * 1024 * 1024), box, asked.request)
    sizes = _batch_size(connection)
    staying = {ref for text in kept for ref in _refs(text, sizes)}
    unknown = staying - set(opened.refs)
    if unknown:
        raise InvalidInput(f"the request does not include record {min(map(str, unknown))}")
    connection.ask(connection.organisation().account, partial(register_replica_holders, connection))
    leaving = [ref for ref in opened.refs if ref not in staying]
    versions = Lineage(vault_of(connection, connection.organisation()).chart(asked.request.pid)).others(leaving)
    _warn_about_other_copies(connection, asked.request.pid, [*leaving, *versions])
    parts = parts_of(leaving, sizes)
    salt = None if staying else opened.salt
    verdict = EraseDecision(Bytes16(erase_id), "partial" if staying else "accept", basis, parts, salt, why)
    if not versions:
        submit(connection, verdict)
        _plans(connection).finish(erase_id)
        say(f"next: p2pledger erase run {erase_id.hex()}")
        return
    # The records have other versions. The custodian erases those through requests of its own.
    plans = _plans(connection)
    # Keep a matching plan: its transactions may still arrive.
    if {ref for one in plans.of(erase_id) for ref in one.refs} != set(versions):
        plans.keep(erase_id, tuple(letters_of(asked.request.pid, versions)))
    first, *_ = plans.of(erase_id)
    submit(connection, verdict, *_request_and_accept(connection, first))
    _resume_decision(connection, erase_id)


def _request_and_accept(connection: Connection, letter: "EraseLetter") -> "list[Record]":
    """Return the operations with which the custodian requests an erasure itself and accepts it."""
    from p2pledger.custodian.erasure import parts_of
    from p2pledger.health.records.erasure import EraseDecision

    parts = parts_of(letter.refs, _batch_size(connection))
    return [letter.request("custodian"), EraseDecision(letter.erase_id, "accept", None, parts, letter.salt)]


def _resume_decision(connection: Connection, erase_id: bytes) -> bool:
    """Submit the rest of a decision that is partly on the chain. Return False if none of it is."""
    plans = _plans(connection)
    letters = plans.of(erase_id)
    sent = {one.request.erase_id for one in erasures_of(connection, letters[0].pid)} if letters else set[bytes]()
    if not letters or letters[0].erase_id not in sent:
        return False
    for one in letters:
        if one.erase_id not in sent:
            submit(connection, *_request_and_accept(connection, one))
    plans.finish(erase_id)
    others = ", then ".join(one.erase_id.hex() for one in letters)
    say(f"next: p2pledger erase run {erase_id.hex()}. Once that is certified, do the same for {others}")
    versions = sum(len(one.refs) for one in letters)
    say(f"the further erasures cover {counted(versions, 'other version')} of these records")
    return True


def _plans(connection: Connection) -> "ErasurePlans":
    from p2pledger.custodian.erasure_versions import ErasurePlans

    return ErasurePlans(connection.session.home / "erasures")


def _warn_about_other_copies(connection: Connection, pid: bytes, refs: "list[RecordRef]") -> None:
    from p2pledger.custodian.erasure import further_copies

    found = further_copies(vault_of(connection, connection.organisation()), pid, set(refs))
    if found:
        more = f" and {len(found) - 3} more" if len(found) > 3 else ""
        say(
            "warning: other copies or versions of these records will remain, because nobody asked to erase them: "
            f"{', '.join(map(str, found[:3]))}{more}"
        )


def submit(connection: Connection, *operations: "Record") -> None:
    """Submit the operations in one transaction, and show its receipt."""
    from p2pledger.cli.governance.tx import show_receipt

    async def work(ledger: "LedgerClient") -> "Receipt":
        return await ledger.submit(*operations)

    show_receipt(connection, connection.ask(connection.signer(), work).executed)


def erasures_of(connection: Connection, pid: bytes | None) -> "list[Erasure]":
    """Fetch a patient's erasure requests, or all open ones if `pid` is None."""

    async def work(ledger: "LedgerClient") -> "list[Erasure]":
        return await ledger.erasures(pid)

    return connection.ask(connection.signer(), work)


def _pending_request(connection: Connection, erase_id: bytes) -> "Erasure":
    for one in erasures_of(connection, None):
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


def _batch_size(connection: Connection) -> Any:
    """Return a function that gives the number of records in a batch of this home's vault."""

    vault = vault_of(connection, connection.organisation())

    def size(batch: bytes) -> int:
        manifest = vault.manifest(batch)
        return len(manifest.entries) + len(manifest.erased)

    return size
