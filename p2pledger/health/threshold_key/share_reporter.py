"""Decide when a validator's node sends a `ShareReport`. This is a part of `key_keeper.KeyKeeper`, and does no I/O."""

from collections.abc import Callable, Iterator

from p2pledger.execution import epoch_configs, keys
from p2pledger.health.threshold.group import Random
from p2pledger.health.threshold.long_term import LongTermHolder
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key import holder_rules, share_reports
from p2pledger.health.threshold_key.contracts import ActiveKey
from p2pledger.health.threshold_key.share_reports import HeldShare, ReportedShare, ShareReport
from p2pledger.primitives.ids import ChainId, Height, NodeId, ValidatorId
from p2pledger.state.view import StateView

AGAIN_MS = 10_000
"""How long to wait before resending a report that has not appeared on the chain."""
_ANY_LATER_HEIGHT = Height(2**63 - 1)


class ShareReporter:
    """Reports a share when the chain would otherwise assume something wrong, or waits for a proof of it."""

    def __init__(self, chain: ChainId, random: Random) -> None:
        self._chain = chain
        self._random = random
        self._sent: dict[int, tuple[tuple[int, int | None], int]] = {}
        """By key epoch: the share epoch and index in the last report, and when to repeat that report."""

    def due(
        self,
        validator: ValidatorId,
        holder_of: Callable[[ActiveKey], LongTermHolder | None],
        state: StateView,
        time_ms: int,
        monotonic_ms: int,
    ) -> Iterator[ShareReport]:
        """Yield the reports to send now. `time_ms` is a lower bound on the next block's time."""
        if state.get(keys.CHARTER) is None:  # Protocol version 1 stores no epoch configuration.
            return
        latest = epoch_configs.present(_ANY_LATER_HEIGHT, state)
        seat = epoch_configs.validator_in_epoch(validator, latest)
        if latest.rules < share_reports.FROM_VERSION or seat is None:
            return
        wanted_ms = holder_rules.proofs_wanted_since(latest, time_ms, state)
        for active in threshold_key_contracts.active_keys(state):
            holder, key = holder_of(active), active.key
            index = None if holder is None else holder.index
            last = share_reports.reports_of(active, (seat,), state).get(seat.node)
            if not _is_needed(index, active.index_of(validator), last, wanted_ms):
                self._sent.pop(key.key_epoch, None)
                continue
            said, again_ms = self._sent.get(key.key_epoch, (None, 0))
            if said != (key.share_epoch, index) or again_ms <= monotonic_ms:
                self._sent[key.key_epoch] = (key.share_epoch, index), monotonic_ms + AGAIN_MS
                share = None if holder is None else self._proof(holder, seat.node)
                yield ShareReport(key.key_epoch, key.share_epoch, share)

    def _proof(self, holder: LongTermHolder, node: NodeId) -> HeldShare:
        context = share_reports.proof_context(self._chain, node, holder.key)
        return HeldShare(holder.index, holder.prove_possession(context, self._random))


def _is_needed(held: int | None, received: int | None, last: ReportedShare | None, wanted_ms: int | None) -> bool:
    """Return whether to report the share `held`. The ceremony gave the share `received` to our consensus key."""
    if last is None:
        return held != received or wanted_ms is not None
    return held != last.index or (held is not None and wanted_ms is not None and last.time_ms < wanted_ms)
