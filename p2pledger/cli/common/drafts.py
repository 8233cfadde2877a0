"""Write the drafts of transactions that others must sign with `tx sign`."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import say
from p2pledger.client.time_display import moment
from p2pledger.home.paths import is_dir
from p2pledger.primitives.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from p2pledger.chain.member_names import NamedMember
    from p2pledger.client.drafts import Draft
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.client.organisations import KeyedMember
    from p2pledger.primitives.codec import Record
    from p2pledger.primitives.crypto import SigningKey
    from p2pledger.primitives.ids import AccountKey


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
    from p2pledger.sdk.lookups import account_of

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


def current_account(connection: Connection, member: "KeyedMember") -> "AccountKey":
    """Return a member's account key from the chain or, with a warning if no node answers, from its card."""
    from p2pledger.sdk.lookups import account_of

    if not connection.node_texts and (connection.genesis_file is not None or not is_dir(connection.session.home)):
        return member.account
    try:
        return connection.ask(connection.anybody(), lambda ledger: account_of(ledger, member))
    except Unavailable as error:
        say(f"warning: the draft names the first key of {member.name}, which may have been replaced since: {error}")
        return member.account


def write_draft(draft: "Draft", target: Path | None) -> None:
    """Write a draft to a new file, or to stdout if there is no target."""
    from p2pledger.home.files import write_new

    if target is None:
        click.echo(draft.dump())
    else:
        write_new(target, draft.dump().encode() + b"\n")
        say(f"written to {target}")
