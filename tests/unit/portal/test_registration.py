"""What an organisation signs for the pages: registrations that strangers made, and the names of its staff."""

import pytest

from p2pledger.client.drafts import Draft
from p2pledger.health.identity.directory import IdentitySuspend
from p2pledger.portal.names import people_in, read_names, sign_names
from p2pledger.portal.registration_requests import BrowserTransaction, read_registration_request
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput, Rejected
from p2pledger.wallet.keyring import Wallet

CHAIN, HOSPITAL, DESK = b"c" * 32, b"h" * 16, SigningKey(b"d" * 32)
PERSON = Wallet(bytes(32)).at(HOSPITAL)
ENTRY = PERSON.registration("patient", bytes(32))


def slip(*operations: Record, chain: bytes = CHAIN, signer: SigningKey = PERSON.signing) -> str:
    draft = Draft.new(chain, PERSON.account, 1, 2**40, operations, [DESK.public])
    return (
        encode(BrowserTransaction(signer.sign(draft.body_bytes), draft.body_bytes, draft.operations_bytes))
        .hex()
        .upper()
        + "\r\n"
    )


def test_a_scanned_registration_lacks_only_the_desks_signature() -> None:
    draft, entry = read_registration_request(slip(ENTRY), CHAIN, HOSPITAL, "patient")
    assert (entry, list(draft.missing)) == (ENTRY, [DESK.public])


@pytest.mark.parametrize(
    ("said", "text"),
    [
        ("something other than one registration", slip(ENTRY, IdentitySuspend(HOSPITAL))),
        ("kind practitioner", slip(PERSON.registration("practitioner", bytes(32)))),
        ("another organisation", slip(Wallet(bytes(32)).at(bytes(16)).registration("patient", bytes(32)))),
        ("another chain", slip(ENTRY, chain=bytes(32))),
        ("does not verify", slip(ENTRY, signer=DESK)),
        ("do not match the hash in its body", slip(ENTRY).strip()[:-2] + "01"),
        ("scan it again", slip(ENTRY)[:100]),
        ("scan it again", "hello"),
    ],
    ids=lambda value: value[:20],
)
def test_the_desk_signs_nothing_else(said: str, text: str) -> None:
    with pytest.raises((InvalidInput, Rejected), match=said):
        read_registration_request(text, CHAIN, HOSPITAL, "patient")


def test_names_come_from_a_table() -> None:
    (found,) = read_names(sign_names(DESK, HOSPITAL, CHAIN, people_in(f'\n{"ab" * 16},"Keller, Zoë"\n')))
    assert (found.did, found.name) == (b"\xab" * 16, "Keller, Zoë")
    assert list(people_in(f"Name;ID\r\nKeller, Zoë;{found.did.hex()}\r\n")) == [(found.did, found.name)]


@pytest.mark.parametrize("row", ["Keller", "ab,Keller", f"{'ab' * 16},", f"{'ab' * 16},\u202eKeller"])
def test_a_bad_row_is_named_by_its_number_alone(row: str) -> None:
    with pytest.raises(InvalidInput, match="line 1") as error:
        list(people_in(row))
    assert "Keller" not in str(error.value)
