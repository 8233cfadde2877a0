"""While a custodian's vault is silent, its readers' questions go to its stand-in (F-09,
`custodian/service/failover.py`).
"""

from dataclasses import dataclass
from typing import TypeVar

import structlog
import trio

from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, PeerFault, Rejected, Unavailable
from p2pledger.primitives.ids import ChainId
from p2pledger.vault.connection import VaultAddress
from p2pledger.vault.links import VaultConnectionPool
from p2pledger.vault.wire import Answer, AskStandIn, Question, ReaderQuestion

R = TypeVar("R", bound=Answer)
_AGAIN_S = 10.0
"""After a silence, others do not wait for the custodian for so long."""
_log = structlog.get_logger()


@dataclass(slots=True)
class Failover:
    """Who serves for one custodian."""

    custodian: bytes
    stand_in: VaultAddress
    patience_s: float
    """For the custodian's own answer."""
    silent_until_s: float = float("-inf")
    served_s: float = float("-inf")
    """When the stand-in has answered last."""


class FailoverLinks(VaultConnectionPool):
    """Connections to vaults, some of which have a stand-in."""

    def __init__(self, nursery: trio.Nursery, chain: ChainId, account: SigningKey) -> None:
        super().__init__(nursery, chain, account)
        self.failovers: dict[VaultAddress, Failover] = {}

    async def ask(
        self, address: VaultAddress, question: Question, kind: type[R], reader: SigningKey | None = None
    ) -> R:
        """A custodian's refusal is final. Where the stand-in fails, too, a slow custodian gets all its time."""
        failover = self.failovers.get(address)
        if failover is None or not isinstance(question, ReaderQuestion):
            return await super().ask(address, question, kind, reader)
        if failover.silent_until_s <= trio.current_time():
            try:
                with trio.fail_after(failover.patience_s):
                    return await super().ask(address, question, kind, reader)
            except (Unavailable, PeerFault, trio.TooSlowError):
                failover.silent_until_s = trio.current_time() + _AGAIN_S
                _log.warning("vault_silent", vault=address.name)
        try:
            found = await super().ask(failover.stand_in, AskStandIn(failover.custodian, question), kind, reader)
        except (Unavailable, PeerFault, Rejected) as error:
            if isinstance(error, Rejected) and error.code is not Code.E_FORMAT:  # which an older vault says
                raise
            _log.warning("stand_in_failed", reason=str(error))
            return await super().ask(address, question, kind, reader)
        failover.served_s = trio.current_time()
        return found
