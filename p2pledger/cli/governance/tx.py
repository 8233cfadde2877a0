"""`p2pledger tx`: sign drafts, submit transactions, and show receipts with their proofs."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.exit_statuses import REFUSED
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex
from p2pledger.cli.consents.signing import Signing, confirm_draft, signing_options
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, Unavailable, refusal_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from p2pledger.chain.member_names import NamedMember
    from p2pledger.chain.receipt import Executed
    from p2pledger.client.drafts import Draft
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.client.organisations import KeyedMember
    from p2pledger.primitives.codec import Record
    from p2pledger.primitives.crypto import SigningKey
    from p2pledger.primitives.ids import AccountKey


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
    from p2pledger.cli.governance.upgrade import keys_for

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


def show_receipt(connection: Connection, executed: "Executed") -> None:
    """Show a proven receipt. Then fail the command if the transaction was refused or an access was denied."""
    receipt = executed.receipt
    row = receipt_row(executed, connection.session.form)
    connection.session.show({**row, "proven": True})
    if receipt.code != Code.OK:
        raise refusal_of(receipt.code)
    _exit_if_access_denied(executed)


def _exit_if_access_denied(executed: "Executed") -> None:
    """Exit with status 4 if an access was denied. The transaction itself succeeds, because the denial is logged."""
    from p2pledger.audit import words
    from p2pledger.health.access.contracts import AccessDecided
    from p2pledger.wallet.consents import events_of

    for event in events_of(executed) if executed.events is not None else ():
        if isinstance(event, AccessDecided) and event.decision != Code.OK:
            say(words.decision(event.decision))
            raise click.exceptions.Exit(REFUSED)


def receipt_row(executed: "Executed", form: str) -> dict[str, Any]:
    """Return a receipt as a row with decoded events. For a table, each event is formatted as text."""
    from p2pledger.client.export import code_name

    receipt = executed.receipt
    events = [{"event": "pruned"}] if executed.events is None else [_event(data) for data in executed.events]
    return {
        "code": code_name(receipt.code),
        "height": receipt.height,
        "index": receipt.index,
        "transaction": receipt.transaction,
        "events": [_describe_event(event) for event in events] if form == "table" else events,
    }


def patients_in(executed: "Executed") -> list[bytes]:
    """Return the patients whom a receipt's events name."""
    return [pid for data in executed.events or () if isinstance(pid := _event(data).get("pid"), bytes)]


def make_draft(
    connection: Connection,
    author: "SigningKey",
    operation: "Record | list[Record]",
    cosigners: "Sequence[bytes | NamedMember]",
    target: Path | None,
    valid_ms: int = 10 * 60_000,
    also: "Sequence[SigningKey]" = (),
    room: int | None = None,
) -> None:
    """Write a draft signed by `author` and the keys in `also`, for the cosigners to sign with 'tx sign'.

    A cosigner is an account key, or a member, who signs with its current key. When writing several drafts at once, give
    each draft a different nonce offset from `draft_nonce_offsets` as `room`.
    """
    from p2pledger.client.drafts import Draft
    from p2pledger.primitives.ids import AccountKey, Millis, Nonce

    async def work(ledger: "LedgerClient") -> "Draft":
        others = [AccountKey(one) if isinstance(one, bytes) else await account_of(ledger, one) for one in cosigners]
        chain, nonce = ledger.founding.chain, Nonce(await ledger.next_nonce() + skipped)
        return Draft.new(chain, ledger.account, nonce, Millis(ledger.time.now_ms() + valid_ms), operations, others)

    operations = operation if isinstance(operation, list) else [operation]
    skipped = room if room is not None else 0 if valid_ms <= 10 * 60_000 else draft_nonce_offsets(1)[0]
    draft = connection.ask(author, work)
    for key in (author, *also):
        draft = draft.signed(key)
    write_draft(draft, target)
    say(f"next: the others run 'tx sign', then one runs 'tx submit', before {moment(draft.body.expires_ms)}")


def draft_nonce_offsets(drafts: int) -> list[int]:
    """Return a distinct random nonce offset for each of several drafts.

    A draft may circulate for hours, so it skips some nonces and leaves them to the author's other programs. Random
    offsets make a collision with another draft unlikely.
    """
    from secrets import SystemRandom

    from p2pledger.primitives.limits import NONCE_WINDOW

    return SystemRandom().sample(range(NONCE_WINDOW // 2, NONCE_WINDOW), drafts)


async def account_of(ledger: "LedgerClient", member: "NamedMember") -> "AccountKey":
    """Return a member's current account key. Raise Stale."""
    from p2pledger.chain.genesis import Card
    from p2pledger.client.fresh import fresh_state
    from p2pledger.health import state_keys
    from p2pledger.health.identity.directory import Organisation
    from p2pledger.primitives import limits
    from p2pledger.primitives.codec import decode

    _, data = await fresh_state(ledger, state_keys.organisation(member.organisation))
    if data is not None:
        return decode(Organisation, data, limits.STATE_VALUE_BYTES_MAX).account
    if isinstance(member, Card):
        return member.account
    raise Unavailable(f"no checkpoint proves the account of {member.name!r} yet: try again soon")


def current_account(connection: Connection, member: "KeyedMember") -> "AccountKey":
    """Return a member's account key from the chain or, with a warning if no node answers, from its card."""
    if not connection.node_texts and (connection.genesis_file is not None or not connection.session.home.is_dir()):
        return member.account
    try:
        return connection.ask(connection.anybody(), lambda ledger: account_of(ledger, member))
    except Unavailable as error:
        say(f"warning: the draft names the first key of {member.name}, which may have been replaced since: {error}")
        return member.account


def write_draft(draft: "Draft", target: Path | None) -> None:
    """Write a draft to a new file, or to stdout if there is no target."""
    from p2pledger.node.home.home import write_new

    if target is None:
        click.echo(draft.dump())
    else:
        write_new(target, draft.dump().encode() + b"\n")
        say(f"written to {target}")


def _event(data: bytes) -> dict[str, Any]:
    from msgspec.structs import asdict

    from p2pledger.health.registry import decode_event

    event = decode_event(data)
    return {"event": type(event).__name__, **asdict(event)}


def _describe_event(event: dict[str, Any]) -> str:
    """Format an event for people: spell out its codes, purposes and times, and omit empty fields."""
    fields = [_field(name, value) for name, value in event.items() if name != "event" and value is not None]
    return f"{event['event']}({', '.join(fields)})"


def _field(name: str, value: Any) -> str:
    from p2pledger.audit import words

    if name == "decision":
        value = words.decision(value)
    elif name == "purpose":
        value = words.purpose(value)
    elif name.endswith("_ms"):
        name, value = name.removesuffix("_ms"), moment(value)
    return f"{name}={value.hex() if isinstance(value, bytes) else value}"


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
    from p2pledger.node.home.home import read_bounded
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
