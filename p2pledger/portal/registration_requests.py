"""Parse the registration request that a person's browser shows at the registration desk.

The request is untrusted input that the organisation will cosign, so it must contain one registration and nothing else.
"""

from p2pledger.client.drafts import Draft
from p2pledger.health.identity.directory import IdentityRegister
from p2pledger.health.vocabulary import IdentityKind
from p2pledger.moved import names_of
from p2pledger.primitives.codec import Record, decode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import ChainId, Signature

REQUEST_CHARACTERS_MAX = 2_048


class BrowserTransaction(Record, frozen=True):
    """A transaction with its sender's signature, as a browser produces it.

    In hexadecimal it fits into a QR code, and a barcode scanner can enter it as keystrokes.
    """

    signature: Signature
    body: bytes
    operations: bytes


def read_registration_request(
    text: str, chain: ChainId, organisation: bytes, kind: IdentityKind
) -> tuple[Draft, IdentityRegister]:
    """Parse a registration request, and return its draft and its operation.

    Raises InvalidInput unless it only registers an identity of this kind at this organisation, or Rejected(E_SIG).
    """
    try:
        signed = decode(BrowserTransaction, bytes.fromhex(text), REQUEST_CHARACTERS_MAX // 2)
    except (ValueError, InvalidInput) as error:
        raise InvalidInput("the registration code is incomplete or damaged; scan it again") from error
    sender = Draft(signed.body, signed.operations, {}).body.sender
    draft = Draft.load(Draft(signed.body, signed.operations, {sender: signed.signature}).dump())  # Loading verifies it.
    match draft.operations:
        case [IdentityRegister() as entry]:
            if (draft.body.chain, entry.organisation) != (chain, organisation):
                raise InvalidInput("this registration is for another organisation or another chain")
            if entry.kind != kind:
                raise InvalidInput(f"this would register an identity of kind {entry.kind}, not {kind}")
            return draft, entry
        case _:
            raise InvalidInput("this code contains something other than one registration, so it was not signed")


__getattr__ = names_of(__name__)
