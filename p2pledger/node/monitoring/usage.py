"""Count each organisation's monthly use of the ledger, so that the members can share its cost.

Usage is counted from the blocks alone, so every member gets the same figures. A transaction counts for the organisation
whose node brought it in; who sent it is neither considered nor revealed. `released` counts the accesses for which the
organisation's validators released key shares.
"""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from datetime import UTC, datetime

from p2pledger.chain.transaction import parse
from p2pledger.health.key_release.release_receipts import ReleaseReceipt
from p2pledger.health.registry import decode_operations
from p2pledger.node.storage.block_reader import BlockReader
from p2pledger.primitives.crypto import Domain, SigningKey, signed_bytes, verify
from p2pledger.primitives.errors import InvalidInput, ProofError, Rejected
from p2pledger.primitives.ids import ChainId
from p2pledger.primitives.json_text import read_json

FORMAT = "p2pledger/usage/1"


@dataclass(slots=True)
class Usage:
    """One organisation's usage in a month."""

    transactions: int = 0
    bytes: int = 0
    released: int = 0


def month_of(text: str) -> tuple[int, int]:
    """Return the start and end of a UTC month such as 2026-11, in Unix milliseconds. Raises InvalidInput."""
    try:
        start = datetime.strptime(text, "%Y-%m").replace(tzinfo=UTC)
        after = start.replace(year=start.year + start.month // 12, month=start.month % 12 + 1)
    except ValueError as error:
        raise InvalidInput(f"{text!r} is not a month such as 2026-11") from error
    return round(start.timestamp() * 1000), round(after.timestamp() * 1000)


def counted(reader: BlockReader, month: str, nodes: Mapping[bytes, str]) -> dict[str, Usage]:
    """Return a month's usage by organisation. `nodes` maps each node key to its organisation's name.

    Raises InvalidInput if blocks of that month were pruned or a batch comes from an unknown node.
    """
    found = {name: Usage() for name in sorted(set(nodes.values()))}
    for header in reader.headers(*month_of(month)):
        for batch in reader.batches(header):
            if batch is None:
                raise InvalidInput(f"operations of {month} were pruned on this node: ask a member that has kept them")
            if batch.origin not in nodes:
                raise InvalidInput(
                    f"node {batch.origin.hex()} joined after this home was last in sync: start this home's node and "
                    "let it catch up"
                )
            used = found[nodes[batch.origin]]
            used.transactions += len(batch.transactions)
            used.bytes += sum(map(len, batch.transactions))
            used.released += sum(map(_released, batch.transactions))
    return found


def _released(data: bytes) -> int:
    try:
        operations = parse(data).operations_by(decode_operations)
    except InvalidInput, Rejected:
        return 0  # a malformed transaction releases nothing
    return sum(len(one.releases) for one in operations if isinstance(one, ReleaseReceipt))


def statement(chain: ChainId, month: str, usage: Mapping[str, Usage], signer: str, key: SigningKey) -> str:
    """Return a month's usage as a JSON statement signed by one organisation."""
    content = _content(chain, month, {name: asdict(one) for name, one in usage.items()})
    parts = {**json.loads(content), "by": signer, "signature": key.sign(_signed(chain, content)).hex()}
    return json.dumps(parts, indent=1, ensure_ascii=False) + "\n"


def check_statement(
    text: str, chain: ChainId, month: str, usage: Mapping[str, Usage], accounts: Mapping[str, bytes]
) -> str:
    """Check a signed usage statement against our own count, and return the signer's name.

    Raises InvalidInput for a malformed statement or another month, and ProofError that says what differs.
    """
    parts = read_json(text, "a statement of usage")
    if not isinstance(parts, dict) or parts.get("format") != FORMAT:
        raise InvalidInput(f"this is not a usage statement in the format {FORMAT}")
    if month_of(str(parts.get("month"))) != month_of(month):
        raise InvalidInput(f"the statement is for {parts.get('month')}, not for {month}")
    signer, content = str(parts.get("by")), _content(chain, str(parts["month"]), parts.get("usage"))
    signature = str(parts.get("signature"))
    if signer not in accounts or not verify(accounts[signer], _signed(chain, content), _hex(signature)):
        raise ProofError(f"signature: the statement was not signed by {signer}")
    counted_here = {name: asdict(one) for name, one in usage.items()}
    if parts["usage"] != counted_here:
        differing = [name for name, one in counted_here.items() if parts["usage"].get(name) != one]
        raise ProofError(
            f"usage: this home's blocks give different figures for {', '.join(differing) or 'other organisations'}"
        )
    return signer


def _content(chain: ChainId, month: str, usage: object) -> str:
    parts = {"format": FORMAT, "chain": chain.hex(), "month": month, "usage": usage}
    return json.dumps(parts, sort_keys=True, ensure_ascii=False)


def _signed(chain: ChainId, content: str) -> bytes:
    return signed_bytes(Domain.USAGE, chain, content.encode())


def _hex(text: str) -> bytes:
    try:
        return bytes.fromhex(text)
    except ValueError:
        return b""
