"""`p2pledger tx`: sign drafts, submit transactions, and show receipts with their proofs."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.drafts import write_draft
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.common.receipts import (
    patients_in,
    show_receipt,
)
from p2pledger.cli.common.values import Hex
from p2pledger.cli.consents.signing import Signing, confirm_draft, signing_options
from p2pledger.cli.governance.upgrade_signing import keys_for
from p2pledger.client.time_display import moment
from p2pledger.moved import names_of
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, Unavailable

if TYPE_CHECKING:
    from p2pledger.client.drafts import Draft
    from p2pledger.client.ledger import LedgerClient, Receipt


@click.group(cls=CommandGroup)
def tx() -> None:
    """Sign and submit transactions, and get their receipts.

    A transaction that needs several signatures is passed around as a draft file. Each signer checks it with 'show' and
    runs 'sign'. Then anyone can 'submit' it.
    """


@tx.command("show")
@click.argument("draft", type=FILE)
@with_connection
def show(connection: Connection, draft: Path) -> None:
    """Show the contents of DRAFT and who has signed it.

    \b
    Example:
      p2pledger tx show register.draft
    """
    _show_draft(connection, _read_draft(draft))


@tx.command("sign")
@click.argument("draft", type=FILE)
@click.option("--to", "target", type=FILE, help="Write the signed draft to this file. [default: stdout]")
@signing_options
@with_connection
def sign(connection: Connection, draft: Path, target: Path | None, signing: Signing) -> None:
    """Sign DRAFT as the wallet's owner or as this home's organisation.

    Read the draft first with 'tx show'. If it changes your consents, this command shows what will change, and asks.

    \b
    Example:
      p2pledger tx sign register.draft --to register.signed
    """
    from p2pledger.cli.common.clock import now_ms

    read = _read_draft(draft)
    chain = connection.founding().chain
    if read.body.chain != chain:
        raise InvalidInput(f"the draft is for chain {read.body.chain.hex()}, but this is chain {chain.hex()}")

    confirm_draft(connection, signing, read)
    signed = read
    for key in keys_for(connection, read):
        if key.public not in read.signers and connection.wallet_file is None:
            raise InvalidInput(
                "this organisation's account key is neither the sender nor a cosigner of the draft. If the draft is "
                "meant for you, it names a key that you have replaced: have its author create it again with --node, or "
                f"add '--sponsor-key {key.public.hex()}' to 'identity register'"
            )
        signed = signed.signed(key)
    write_draft(signed, target)
    say(f"signed by {len(signed.signers) - len(signed.missing)} of {len(signed.signers)}")
    if signed.body.expires_ms < now_ms():
        say(
            f"warning: the draft expired at {moment(signed.body.expires_ms)}, so no node will accept it. Ask its "
            "author for a new one"
        )


@tx.command("submit")
@click.argument("file", type=FILE)
@with_connection
def submit(connection: Connection, file: Path) -> None:
    """Submit a fully signed draft or an encoded transaction, and wait for its proven receipt.

    \b
    Example:
      p2pledger tx submit register.signed
    """

    data = _transaction_bytes(file)

    async def work(ledger: "LedgerClient") -> "Receipt":
        try:
            return await ledger.send(data)
        except Rejected as error:
            if error.code is not Code.E_TX_EXPIRED:
                raise
            raise Rejected(error.code, await _why_expired(ledger, data)) from error

    show_receipt(connection, connection.ask(connection.anybody(), work).executed)


@tx.command("get")
@click.argument("account", type=Hex(32))
@click.argument("nonce", type=click.IntRange(min=1))
@with_connection
def get(connection: Connection, account: bytes, nonce: int) -> None:
    """Show the proven receipt of the transaction with this sender ACCOUNT and NONCE.

    Exits with status 6 if there is no receipt yet.
    """
    try:
        show_receipt(connection, _receipt(connection, account, nonce, 0).executed)
    except Unavailable as error:
        raise _not_found(error, account, nonce) from error


@tx.command("wait")
@click.argument("account", type=Hex(32))
@click.argument("nonce", type=click.IntRange(min=1))
@click.option(
    "--timeout",
    "timeout_s",
    type=click.IntRange(1, 60),
    default=30,
    show_default=True,
    help="How many seconds to wait.",
)
@with_connection
def wait(connection: Connection, account: bytes, nonce: int, timeout_s: int) -> None:
    """Wait for the proven receipt of the transaction with this sender ACCOUNT and NONCE.

    Exits with status 75 if no receipt arrives in time.
    """
    show_receipt(connection, _receipt(connection, account, nonce, timeout_s * 1000).executed)


async def _why_expired(ledger: "LedgerClient", data: bytes) -> str:
    """Explain why a draft was rejected as expired. Either its author's clock or the ledger's time may be off."""
    from p2pledger.chain.transaction import parse
    from p2pledger.cli.common.clock import now_ms

    await ledger.time.ask_again()
    until, now = parse(data).body.expires_ms, ledger.time.now_ms()
    if until > now:
        return f"the draft is dated {moment(until)}, over a day ahead of the ledger's time, {moment(now)}"
    said = f"the draft was valid until {moment(until)}; the ledger's time is {moment(now)}"
    if now <= now_ms():
        return said
    return (
        f"{said}, which is ahead of this machine's clock. Create the draft again with 'p2pledger --ledger-time "
        f'"{moment(now)}" ...\''
    )


def _receipt(connection: Connection, account: bytes, nonce: int, timeout_ms: int) -> "Receipt":
    from p2pledger.client.receipts import proven_receipt
    from p2pledger.primitives.ids import AccountKey, Nonce

    asking, founding, nodes = connection.anybody(), connection.founding(), connection.nodes()
    epochs = connection.epochs()

    async def work(_: "LedgerClient") -> "Receipt":
        return await proven_receipt(founding, nodes, asking, AccountKey(account), Nonce(nonce), timeout_ms, epochs)

    receipt = connection.ask(asking, work)
    connection.trace_shown(patients_in(receipt.executed))
    return receipt


def _not_found(error: Unavailable, account: bytes, nonce: int) -> Exception:
    from p2pledger.primitives.errors import Unreachable

    if isinstance(error, Unreachable):
        return error
    return Rejected(
        Code.E_NOT_FOUND, f"there is no proven receipt for nonce {nonce} of account {account.hex()}: {error}"
    )


def _read(path: Path) -> bytes:
    from p2pledger.home.files import read_bounded
    from p2pledger.primitives import limits

    try:
        return read_bounded(path, 4 * limits.TRANSACTION_BYTES_MAX)
    except FileNotFoundError as error:
        raise InvalidInput(f"{path} does not exist") from error


def _read_draft(path: Path) -> "Draft":
    from p2pledger.client.drafts import Draft
    from p2pledger.primitives import limits
    from p2pledger.primitives.text import text_of

    return Draft.load(text_of(_read(path), str(path), 4 * limits.TRANSACTION_BYTES_MAX))


def _transaction_bytes(path: Path) -> bytes:
    """Read a transaction from a file that holds either a draft or its encoding, a MessagePack array of three."""
    data = _read(path)
    return data if data.startswith(b"\x93") else _read_draft(path).transaction().data


def _show_draft(connection: Connection, draft: "Draft") -> None:
    import json

    from p2pledger.client.time_display import moment
    from p2pledger.health.upgrade import marker

    reads = json.loads(draft.dump())["reads"]
    signers = [{"key": key, "signed": key not in draft.missing} for key in draft.signers]
    body, session = draft.body, connection.session
    record = {"chain": body.chain, "nonce": body.nonce, "expires": moment(body.expires_ms)}
    if draft.operations == (marker(body.chain, 2),):
        record["means"] = "the members adopt rules 2; each node that signs is ready for them"
    if session.form != "table":
        session.show({**record, "operations": reads, "signers": signers})
        return
    session.show({**record, **{f"operation {i}": json.dumps(one) for i, one in enumerate(reads, start=1)}})
    click.echo()
    session.show_all(signers, ["key", "signed"])


__getattr__ = names_of(__name__)
