"""Fetch the receipt of a transaction that was submitted by another program, or by an earlier run of this one."""

from collections.abc import Sequence
from functools import partial

import trio

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.client.connection import connect
from p2pledger.client.epochs import Epochs, epoch_fetcher_for
from p2pledger.client.ledger import Receipt
from p2pledger.client.links import Node
from p2pledger.consensus.anchor import check_receipt
from p2pledger.health.wire.api import AwaitReceipt, Failure, ReceiptReply
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, PeerFault, ProofError, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Nonce

_ANSWER_S_MAX = 10.0
"""How long a node may take to reply, on top of the time that it was asked to wait."""


async def proven_receipt(
    founding: VerifiedGenesis,
    nodes: Sequence[Node],
    asking: SigningKey,
    account: AccountKey,
    nonce: Nonce,
    timeout_ms: int = 0,
    epochs: Epochs | None = None,
) -> Receipt:
    """Return the proven receipt for an account's nonce from the first node that has it.

    Each node waits up to `timeout_ms` for the transaction. The proof covers the transaction's id and outcome. It does
    not cover the nonce, for which the node is trusted. Raises Unavailable if no node has the receipt yet, or else the
    last node's error.
    """
    epochs = epochs or Epochs(founding)
    failure: Exception = Unavailable("no node to ask")
    for node in nodes:
        try:
            with trio.fail_after(timeout_ms / 1000 + _ANSWER_S_MAX):
                async with connect(node.host, node.port, node.key, asking, founding.chain) as connection:
                    reply = await connection.call(AwaitReceipt(0, account, nonce, True, timeout_ms))
                    if isinstance(reply, ReceiptReply) and reply.evidence is not None:
                        check = partial(check_receipt, reply.evidence, epochs.charters)
                        return Receipt(await epochs.believed(check, epoch_fetcher_for(connection)), reply.evidence)
            match reply:
                case Failure(code=Code.E_BUSY):
                    failure = Unavailable(reply.detail)
                case Failure() if reply.code in Code.__members__.values():
                    failure = Rejected(Code(reply.code), reply.detail)
                case _:
                    failure = PeerFault(node.key, f"answered a receipt request with {type(reply).__name__}")
        except trio.TooSlowError:
            failure = Unavailable(f"{node} did not answer in time")
        except (Unavailable, PeerFault, ProofError, InvalidInput) as error:
            failure = error
    raise failure
