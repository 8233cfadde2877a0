"""`p2pledger identity`: register people with an organisation, and manage their roles, credentials and keys."""

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.drafts import current_account, write_draft
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.options import ROLES
from p2pledger.cli.common.output import say
from p2pledger.cli.common.receipts import show_receipt
from p2pledger.cli.common.values import DurationValue, Hex
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Rejected

if TYPE_CHECKING:
    from collections.abc import Sequence

    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.client.organisations import KeyedMember
    from p2pledger.primitives.codec import Record
    from p2pledger.primitives.crypto import SigningKey
    from p2pledger.wallet.credentials import Signer, Statement
    from p2pledger.wallet.keyring import PersonKeys

KINDS = ("patient", "practitioner", "researcher", "auditor", "device", "service")
_FIRST = 1
"""The nonce of a registration or key replacement, which is always the first transaction of its key."""


@click.group(
    cls=CommandGroup, commands=LazyCommands({"import-identifiers": "identities.patient_identifiers:import_identifiers"})
)
def identity() -> None:
    """Register people and manage their roles."""


@identity.command("register")
@click.option(
    "--organisation", metavar="NAME", help="The patient's custodian, or the person's employer. The same as --at."
)
@click.option("--kind", type=click.Choice(KINDS), default="patient", show_default=True, help="What to register as.")
@click.option(
    "--sponsor-key", type=Hex(32), help="The organisation's account key. [default: from the nodes, or else the genesis]"
)
@click.option("--attestation", type=Hex(32), help="A commitment to the record of the identity check. [default: random]")
@click.option(
    "--valid-for",
    "valid_ms",
    type=DurationValue(),
    default="12h",
    show_default=True,
    help="How long the draft stays valid; less than 24h.",
)
@click.option("--to", "target", type=FILE, help="Write the draft to this file. [default: stdout]")
@with_connection
def register(
    connection: Connection,
    organisation: str | None,
    kind: Any,
    sponsor_key: bytes | None,
    attestation: bytes | None,
    valid_ms: int,
    target: Path | None,
) -> None:
    """Draft the registration of the wallet's owner with an organisation.

    The organisation checks who you are, signs the draft with 'tx sign' and sends it with 'tx submit'.

    \b
    Example:
      p2pledger identity register --wallet alice.wallet \\
          --organisation "City Hospital" --to register.draft
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.client.drafts import Draft
    from p2pledger.primitives.ids import AccountKey, Millis, Nonce
    from p2pledger.wallet.consents import register_identity

    founding = connection.founding()
    at = replace(connection, at=organisation or connection.at)
    persona = at.persona()
    sponsor = _with_keys(founding.genesis.cards, persona)
    if sponsor is None and sponsor_key is None:
        sponsor = _with_keys(connection.members().later, persona)
    name = persona.organisation.hex() if sponsor is None else sponsor.name
    account = current_account(at, sponsor) if sponsor_key is None and sponsor is not None else sponsor_key
    if account is None:
        raise InvalidInput(f"no node knows organisation {name}. Pass its account key with --sponsor-key")
    operation = register_identity(persona, kind, attestation)
    expires = Millis(now_ms() + valid_ms)
    draft = Draft.new(founding.chain, persona.account, Nonce(_FIRST), expires, [operation], [AccountKey(account)])
    write_draft(draft.signed(persona.signing), target)
    say(f"id {persona.did.hex()} at {name}")
    say(f"next: {name} runs 'tx sign', then 'tx submit', before {moment(expires)}")


def _with_keys(members: "Sequence[KeyedMember]", persona: "PersonKeys") -> "KeyedMember | None":
    """Return the member at which the persona is registered, or None if it is not in `members`."""
    return next((member for member in members if member.organisation == persona.organisation), None)


@identity.command("credential")
@click.option(
    "--subject", required=True, type=Hex(16), help="The id of a person who is registered with this organisation."
)
@click.option("--role", required=True, type=click.Choice(ROLES), help="The role to grant.")
@click.option(
    "--for", "span_ms", type=DurationValue(), default="365d", show_default=True, help="How long the role is valid."
)
@click.option(
    "--group",
    "groups",
    type=Hex(16),
    multiple=True,
    help="A group that the person belongs to, and that consents can name. Can be repeated.",
)
@click.option(
    "--break-glass-group",
    "emergency",
    type=Hex(16),
    multiple=True,
    help="Like --group, for a group that may break the glass. Can be repeated.",
)
@click.option(
    "--licence", type=Hex(32), help="A commitment to the person's licence. [default: random, or derived from --token]"
)
@click.option("--licence-number", help="Also issue a verifiable credential with this licence number. Needs --token.")
@click.option("--token", "token_file", type=FILE, help="Write the verifiable credential to this file.")
@with_connection
def credential(
    connection: Connection,
    subject: bytes,
    role: Any,
    span_ms: int,
    groups: tuple[bytes, ...],
    emergency: tuple[bytes, ...],
    licence: bytes | None,
    licence_number: str | None,
    token_file: Path | None,
) -> None:
    """As an organisation, grant a role to one of your people.

    With --licence-number and --token, the person also gets a verifiable credential (VC-JWT) to present to others. The
    licence details stay off the chain.

    \b
    Example:
      p2pledger identity credential --subject $ID --role physician --for 1y
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.health.identity.credentials import Group
    from p2pledger.home.files import write_new
    from p2pledger.wallet.consents import issue_credential
    from p2pledger.wallet.credentials import commitment, issue

    if (licence_number is None) != (token_file is None) or (licence is not None and token_file is not None):
        raise InvalidInput("use --licence-number and --token together, without --licence")

    named = [Group(handle, False) for handle in groups] + [Group(handle, True) for handle in emergency]
    now = now_ms()
    start = now - connection.founding().parameters.drift_ms  # Our clock may be ahead of the chain's.
    if licence_number is not None and token_file is not None:
        signer = _signer(connection, connection.organisation().account)
        token = issue(signer, subject, role, licence_number, start, now + span_ms)
        # Write the token first, because the entry on the chain proves nothing without it.
        write_new(token_file, token.encode() + b"\n", 0o600)
        licence = commitment(token)
    operation = issue_credential(subject, role, start, now + span_ms, groups=named, licence_commit=licence)
    try:
        _submit(connection, operation)
    except Refused, Rejected:
        if token_file is not None:
            token_file.unlink()  # The credential was refused, so the token will never be valid.
        raise


@identity.command("withdraw")
@click.option(
    "--subject", required=True, type=Hex(16), help="The id of a person who is registered with this organisation."
)
@click.option("--role", required=True, type=click.Choice(ROLES), help="The role to withdraw.")
@with_connection
def withdraw(connection: Connection, subject: bytes, role: Any) -> None:
    """As an organisation, withdraw a role from one of your people."""
    from p2pledger.health.identity.credentials import CredentialRevoke

    _submit(connection, CredentialRevoke(subject, role))


@identity.command("suspend")
@click.option(
    "--subject", required=True, type=Hex(16), help="The id of a person who is registered with this organisation."
)
@with_connection
def suspend(connection: Connection, subject: bytes) -> None:
    """Suspend one of this organisation's people."""
    from p2pledger.health.identity.directory import IdentitySuspend

    _submit(connection, IdentitySuspend(subject))


@identity.command("resume")
@click.option("--subject", required=True, type=Hex(16), help="The id of the suspended person.")
@with_connection
def resume(connection: Connection, subject: bytes) -> None:
    """End the suspension of one of this organisation's people."""
    from p2pledger.health.identity.directory import IdentityResume

    _submit(connection, IdentityResume(subject))


@identity.command("present")
@click.argument("token_file", type=FILE, metavar="TOKEN")
@click.option("--audience", required=True, help="The verifier's name, as the verifier gave it.")
@click.option("--nonce", required=True, help="The fresh nonce that the verifier gave you.")
@with_connection
def present(connection: Connection, token_file: Path, audience: str, nonce: str) -> None:
    """Create a presentation of the credential in TOKEN for one verifier.

    The presentation is valid for two minutes.
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.wallet.credentials import present as presented

    signer = _signer(connection, connection.persona().signing)
    click.echo(presented(signer, _token(token_file), audience, nonce, now_ms() // 1000))


@identity.command("verify")
@click.argument("token_file", type=FILE, metavar="TOKEN")
@click.option("--audience", help="For a presentation: the verifier's name that you gave to the holder.")
@click.option("--nonce", help="For a presentation: the nonce that you gave to the holder.")
@with_connection
def verify(connection: Connection, token_file: Path, audience: str | None, nonce: str | None) -> None:
    """Verify a credential, or a presentation if you give --audience and --nonce.

    Exits with status 4 if it is not valid.
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.wallet.credentials import verify_credential, verify_presentation

    token = _token(token_file)

    async def work(ledger: "LedgerClient") -> "Statement":
        if audience is None or nonce is None:
            return await verify_credential(ledger, token, now_ms())
        return await verify_presentation(ledger, token, audience, nonce, now_ms())

    if (audience is None) != (nonce is None):
        raise InvalidInput(
            "pass both --audience and --nonce to verify a presentation, or neither to verify a credential"
        )
    said = connection.ask(connection.signer(), work)
    issuer = next((one.name for one in connection.members() if one.organisation == said.issuer.id), str(said.issuer))
    connection.session.show(
        {
            "person": said.subject,
            "role": said.role,
            "licence": said.licence,
            "issuer": issuer,
            "from": moment(said.valid_from_ms),
            "until": moment(said.valid_to_ms),
            "shown by the person": audience is not None,
            "proven": True,
        }
    )


@identity.command("show")
@click.argument("did_text", metavar="[DID]", required=False)
@with_connection
def show(connection: Connection, did_text: str | None) -> None:
    """Print the DID document of DID, or your own.

    The document is proven as of the last checkpoint. Only the patient and members can read a patient's document. Anyone
    who is registered can read those of practitioners and members.
    """
    import json

    from p2pledger.health.identity.did import Did, parse_did
    from p2pledger.primitives.ids import Bytes16
    from p2pledger.wallet.did_documents import resolve

    given = None if did_text is None else parse_did(did_text)

    async def work(ledger: "LedgerClient") -> "dict[str, Any]":
        asked = given
        if asked is None:
            standing = await ledger.whoami()
            if standing.identity is None:
                raise Rejected(
                    Code.E_NOT_FOUND,
                    "you are not registered on the chain, so you have no DID document. Pass the DID to look up",
                )
            asked = Did(connection.founding().chain, Bytes16(standing.identity))
        return (await resolve(ledger, asked)).document

    click.echo(json.dumps(connection.ask(connection.signer(), work), indent=2))


@identity.command("revoke-key")
@click.option("--subject", required=True, type=Hex(16), help="The id of the person whose key was stolen.")
@click.option("--key", required=True, type=Hex(32), help="The stolen key, as shown by 'identity show'.")
@with_connection
def revoke_key(connection: Connection, subject: bytes, key: bytes) -> None:
    """Immediately revoke the stolen key of one of this organisation's people.

    The person then gets a new key with 'identity rekey'.
    """
    from p2pledger.health.identity.stolen_keys import KeyRevoke
    from p2pledger.primitives.ids import AccountKey

    _submit(connection, KeyRevoke(subject, AccountKey(key)))
    say(
        "next: the person creates a new wallet and runs 'identity rekey'. This organisation and a witness sign the "
        "draft"
    )


@identity.command("rekey")
@click.option("--subject", required=True, type=Hex(16), help="The id whose key was revoked.")
@click.option("--organisation", metavar="NAME", help="Your employer. The same as --at.")
@click.option("--witness", required=True, metavar="NAME", help="Another organisation that has checked your identity.")
@click.option(
    "--valid-for",
    "valid_ms",
    type=DurationValue(),
    default="12h",
    show_default=True,
    help="How long the draft stays valid; less than 24h.",
)
@click.option("--to", "target", type=FILE, help="Write the draft to this file. [default: stdout]")
@with_connection
def rekey(
    connection: Connection, subject: bytes, organisation: str | None, witness: str, valid_ms: int, target: Path | None
) -> None:
    """Draft the replacement of your revoked key with that of a new wallet.

    Your employer and the witness sign the draft with 'tx sign'. The new wallet remembers your existing id.
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.client.drafts import Draft
    from p2pledger.health.identity.stolen_keys import IdentityRekey
    from p2pledger.primitives.ids import Millis, Nonce

    founding = connection.founding()
    at = replace(connection, at=organisation or connection.at)
    if at.at is None:
        raise InvalidInput("specify your employer with --organisation NAME")
    sponsor = connection.card(at.at)
    file = at.wallet_to_change()
    persona = file.keep(file.wallet.known_as(sponsor.organisation, subject)).wallet.at(sponsor.organisation)
    operation = IdentityRekey(subject, persona.account, persona.box.public)
    cosigners = [current_account(at, member) for member in (sponsor, connection.card(witness))]
    expires = Millis(now_ms() + valid_ms)
    draft = Draft.new(founding.chain, persona.account, Nonce(_FIRST), expires, [operation], cosigners)
    write_draft(draft.signed(persona.signing), target)
    say(
        f"next: {sponsor.name} and {witness} run 'tx sign', one after the other, then 'tx submit', "
        f"before {moment(expires)}"
    )


def _signer(connection: Connection, account: "SigningKey") -> "Signer":
    """Return a credential signer for an account, with the DID and key number that the chain has for it."""
    from p2pledger.health.identity.did import Did
    from p2pledger.primitives.ids import Bytes16
    from p2pledger.wallet.credentials import Signer
    from p2pledger.wallet.did_documents import resolve

    async def work(ledger: "LedgerClient") -> "Signer":
        standing = await ledger.whoami()
        if standing.identity is None:
            raise Rejected(Code.E_NOT_FOUND, f"key {account.public.hex()} is not registered on the chain")
        return Signer.of(await resolve(ledger, Did(ledger.founding.chain, Bytes16(standing.identity))), account)

    return connection.ask(account, work)


def _token(path: Path) -> str:
    from p2pledger.home.files import read_text

    return read_text(path).strip()


def _submit(connection: Connection, operation: "Record") -> None:

    async def work(ledger: "LedgerClient") -> "Receipt":
        return await ledger.submit(operation)

    show_receipt(connection, connection.ask(connection.organisation().account, work).executed)
