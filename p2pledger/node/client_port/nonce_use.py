"""Tell a client what became of one of its nonces, so that it knows whether it may sign again."""

from p2pledger.chain.batch import parse_batch
from p2pledger.chain.receipt import ChainReceipt
from p2pledger.chain.transaction import parse
from p2pledger.engine.executor import Executor
from p2pledger.engine.ports import LedgerStore
from p2pledger.execution import keys
from p2pledger.execution.windows import EMPTY, WINDOW
from p2pledger.network.ledger_api import GetNonceUse, NonceUseReply
from p2pledger.primitives.ids import AccountKey, Height, Millis


def nonce_use(account: AccountKey, request: GetNonceUse, executor: Executor, ledger: LedgerStore) -> NonceUseReply:
    """Answer from the state at the last executed block."""
    number = keys.account_number(account, executor.state)
    window = EMPTY if number is None else keys.window_at(keys.nonces(number), executor.state)
    executed = None if number is None else executor.receipt(number, request.nonce)
    return NonceUseReply(
        request.id,
        transaction=None if executed is None else executed.receipt.transaction,
        body=None if executed is None else _body(account, executed.receipt, ledger),
        is_open=not window.is_used(request.nonce) and request.nonce > window.highest - WINDOW,
        time_ms=executor.last.time_ms,
        archived_ms=_archived_ms(executor, ledger),
    )


def _body(sender: bytes, receipt: ChainReceipt, ledger: LedgerStore) -> bytes | None:
    """Return the signed body of an executed transaction, or None if its batch is not in the store."""
    block = ledger.block(receipt.height)
    for batch in () if block is None else block.header.batches:
        data = ledger.body(batch)
        if data is None:
            pruned = ledger.pruned(batch)
            found = [one.body for one in pruned.transactions if one.id == receipt.transaction] if pruned else []
        else:
            own = (parse(one) for one in parse_batch(data).transactions if sender in one) if sender in data else ()
            found = [one.envelope.body for one in own if one.id == receipt.transaction]
        if found:
            return found[0]
    return None


def _archived_ms(executor: Executor, ledger: LedgerStore) -> Millis:
    """Return a time after which this node has the receipts of all blocks."""
    if not executor.gone:
        return Millis(0)
    block = ledger.block(executor.gone) or ledger.block(Height(executor.gone + 1))
    return executor.last.time_ms if block is None else block.header.time_ms
