"""The keys of the ledger's own state, with one prefix byte for each kind. The application's prefixes begin at 0x10.

| prefix | key                     | value                                    |
|--------|-------------------------|------------------------------------------|
| 0x00   | `tree`                  | the tree's depth (`state/tree_shape.py`) |
| 0x01   | account key (32)        | its number, a u32 from 1, never reused   |
| 0x02   | account number (4, BE)  | its nonce window                         |
| 0x03   | node id (32)            | the window of that origin's batches      |
| 0x04   | –                       | the next free account number             |
| 0x05   | node id (32)            | the validator that this node runs        |
| 0x06   | validator (32)          | Seat: since which epoch it votes         |
| 0x07   | validator (32)          | RecordedEvidence of equivocation (P14)   |
| 0x08   | –                       | NextEpochConfig: the one before 0x09's   |
| 0x09   | –                       | NextEpochConfig: the one adopted last    |
| 0x0A   | validator (32)          | ValidatorTenure: its epochs as validator |
| 0x0B   | –                       | ProposalBoard: the open proposals        |
| 0x0C   | number (8, BE)          | Proposal                                 |
| 0x0D   | organisation (16)       | when it last changed its own validators  |
| 0x0E   | node id (32)            | NodeCredentials of a node admitted later |
| 0x0F   | organisation (16)       | Publication: its node and addresses      |

Indexes use account numbers instead of public keys, because the numbers are short and are assigned in order.
"""

from typing import Annotated

from msgspec import Meta

from p2pledger.execution.windows import EMPTY, UsedNumbers, stored_window
from p2pledger.primitives.codec import Shape, encode, state_decoder
from p2pledger.primitives.ids import AccountKey, NodeId, ValidatorId
from p2pledger.state.view import StateView, Values

TREE_DEPTH = b"\x00"
ACCOUNT = b"\x01"
NONCES = b"\x02"
ORIGIN = b"\x03"
NEXT_ACCOUNT = b"\x04"
SPEAKER = b"\x05"
SEAT = b"\x06"
CAUGHT = b"\x07"
CHARTER = b"\x08"
ADOPTED = b"\x09"
SAT = b"\x0a"
BOARD = b"\x0b"
PROPOSAL = b"\x0c"
OWN_CHANGE = b"\x0d"
PASS = b"\x0e"
ADDRESSES = b"\x0f"
BY_CONTRACTS = (ACCOUNT, NEXT_ACCOUNT, SPEAKER, CHARTER, ADOPTED, SAT, BOARD, PROPOSAL, OWN_CHANGE, PASS, ADDRESSES)
"""The ledger's own prefixes that contracts may write: those for accounts, governance and addresses."""
APPLICATION_FIRST = 0x10
"""The application's first prefix. Lower prefixes are reserved for the ledger."""

_ACCOUNT_NUMBER: Shape[int] = Shape(Annotated[int, Meta(ge=1, le=2**32 - 1)])


def account(key: AccountKey) -> bytes:
    """Return the state key of an account's number."""
    return ACCOUNT + key


def nonces(number: int) -> bytes:
    """Return the state key that tracks which nonces an account has used."""
    return NONCES + number.to_bytes(4, "big")


def origin(node: NodeId) -> bytes:
    """Return the state key that tracks which batch sequence numbers an origin node has used."""
    return ORIGIN + node


def speaker(node: bytes) -> bytes:
    """Return the state key that maps a node to the validator for which it may send validator-only operations."""
    return SPEAKER + node


def seat(validator: ValidatorId) -> bytes:
    """Return the state key of a current validator's entry."""
    return SEAT + validator


def caught(validator: ValidatorId) -> bytes:
    """Return the state key of the evidence that a validator equivocated."""
    return CAUGHT + validator


def sat(validator: ValidatorId) -> bytes:
    """Return the state key of the epochs in which a consensus key was a validator."""
    return SAT + validator


def proposal(number: int) -> bytes:
    """Return the state key of a proposal."""
    return PROPOSAL + number.to_bytes(8, "big")


def own_change(organisation: bytes) -> bytes:
    """Return the state key of the time when an organisation last changed its own validators."""
    return OWN_CHANGE + organisation


def node_pass(node: bytes) -> bytes:
    """Return the state key of the TLS certificate data of a node that joined after the genesis."""
    return PASS + node


def addresses(organisation: bytes) -> bytes:
    """Return the state key of the node key and addresses that an organisation has published."""
    return ADDRESSES + organisation


def account_number(key: AccountKey, state: Values) -> int | None:
    """Return an account's number, or None if the key has no account."""
    data = state.get(account(key))
    return None if data is None else _number(data)


def window_at(key: bytes, state: StateView) -> UsedNumbers:
    """Read the sliding window of used nonces or sequence numbers at `key`. It is empty if none has been used yet."""
    data = state.get(key)
    return EMPTY if data is None else stored_window(data)


def open_account(key: AccountKey, state: StateView) -> dict[bytes, bytes | None]:
    """Return the writes that give `key` the next account number. The key must not have an account yet."""
    assert state.get(account(key)) is None, f"account {key.hex()} exists"
    data = state.get(NEXT_ACCOUNT)
    number = 1 if data is None else _number(data)
    return {account(key): encode(number), NEXT_ACCOUNT: encode(number + 1)}


_number = state_decoder(_ACCOUNT_NUMBER)
