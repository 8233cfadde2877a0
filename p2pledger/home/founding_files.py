"""Read and write the JSON files that founding members exchange: member cards and genesis signatures."""

import json
import re
from dataclasses import dataclass

import msgspec

from p2pledger.chain.genesis import Card, SignedCard, check_card
from p2pledger.network.certificates import check_certificate
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import AccountKey, Signature
from p2pledger.primitives.json_text import read_json

CARD_FORMAT = "p2pledger/card/1"
SIGNATURE_FORMAT = "p2pledger/genesis-signature/1"


@dataclass(frozen=True)
class MemberSignature:
    """One member's signature on a genesis."""

    account: AccountKey
    chain: bytes
    signature: Signature


def checked_card(card: Card, source: str) -> Card:
    """Validate a member card's name and field types, and return the card. Raises InvalidInput, mentioning `source`."""
    if any(not character.isprintable() for character in card.name) or card.name != card.name.strip():
        raise InvalidInput(
            f"{source}: a public name must have only printable characters, and no leading or trailing spaces"
        )
    try:
        return msgspec.convert(msgspec.to_builtins(card, builtin_types=(bytes,)), Card, builtin_types=(bytes,))
    except msgspec.ValidationError as error:
        raise InvalidInput(f"{source}: {error}") from error


def card_to_json(signed: SignedCard) -> str:
    """Return a member card as JSON text that can be sent by email."""
    card = signed.card
    fields: dict[str, str] = {"format": CARD_FORMAT, "name": card.name, "kind": card.kind}
    for key in ("organisation", "account", "box", "validator", "node", "certificate"):
        fields[key] = getattr(card, key).hex()
    return json.dumps({**fields, "signature": signed.signature.hex()}, indent=2, ensure_ascii=False) + "\n"


def card_from_json(text: str, source: str) -> SignedCard:
    """Parse a member card and verify its signature and certificate. Raises InvalidInput."""
    names = ("organisation", "account", "box", "validator", "node", "certificate")
    fields = fields_of(text, source, CARD_FORMAT, ("name", "kind", *names, "signature"))
    raw = {name: bytes_of(fields[name], f"{source}: {name}") for name in (*names, "signature")}
    signature = Signature(raw.pop("signature"))
    card = checked_card(Card(name=fields["name"], kind=fields["kind"], **raw), source)  # type: ignore[arg-type]
    signed = SignedCard(card, signature)
    check_card(signed)
    check_certificate(card.certificate, card.node)
    return signed


def signature_to_json(signature: MemberSignature, name: str) -> str:
    """Return a genesis signature as JSON text that can be sent by email."""
    fields = {
        "format": SIGNATURE_FORMAT,
        "member": name,
        "account": signature.account.hex(),
        "chain": signature.chain.hex(),
        "signature": signature.signature.hex(),
    }
    return json.dumps(fields, indent=2, ensure_ascii=False) + "\n"


def signature_from_json(text: str, source: str) -> MemberSignature:
    """Parse a genesis signature without verifying it. Raises InvalidInput."""
    fields = fields_of(text, source, SIGNATURE_FORMAT, ("member", "account", "chain", "signature"))
    account, chain, signature = (
        bytes_of(fields[name], f"{source}: {name}") for name in ("account", "chain", "signature")
    )
    return MemberSignature(AccountKey(account), chain, Signature(signature))


def fields_of(text: str, source: str, form: str, names: tuple[str, ...]) -> dict[str, str]:
    """Parse a JSON file whose format name must be `form`, and return its fields.

    Raises InvalidInput unless the file has exactly the expected fields, and all of them are strings.
    """
    value = read_json(text, f"{form} in {source}")
    if not isinstance(value, dict) or value.get("format") != form:
        raise InvalidInput(f"{source} is not in the format {form}")
    if set(value) != {"format", *names}:
        wrong = sorted(set(value) ^ {"format", *names})
        raise InvalidInput(f"{source}: missing or unknown field {', '.join(wrong)}")
    if any(not isinstance(entry, str) for entry in value.values()):
        raise InvalidInput(f"{source}: every field must be text")
    return value


def bytes_of(text: str, what: str) -> bytes:
    """Decode a field of lower-case hexadecimal digits. Raises InvalidInput, mentioning the field, if it is
    malformed.
    """
    if not re.fullmatch(r"(?:[0-9a-f]{2})*", text):
        raise InvalidInput(f"{what} is not an even number of lower-case hexadecimal digits")
    return bytes.fromhex(text)
