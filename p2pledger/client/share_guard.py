"""Keep a proposal or a vote from losing a threshold key or one-time secrets, and say what a change waits for (G6)."""

import logging
from collections.abc import Callable, Sequence

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.members import Membership
from p2pledger.client.share_counts import members_of, secret_name, share_counts, who_is_missing
from p2pledger.execution.proposals import Change, SeatsChange, following
from p2pledger.health.key_release.lost_shares import LostShares
from p2pledger.health.key_release.share_census import ShareCount, endangered
from p2pledger.health.threshold_key.contracts import threshold_of
from p2pledger.health.threshold_key.share_reports import FROM_VERSION
from p2pledger.primitives.errors import InvalidInput, Unavailable

_log = logging.getLogger("p2pledger")


_ASK_THEM = "Have them run 'p2pledger doctor' before this change takes effect"


def takes_shares_away(change: Change) -> bool:
    """Return whether a change removes a validator without accepting the loss of records."""
    return isinstance(change, SeatsChange) and bool(change.leaving) and not change.gives_up_records


async def guard_shares(
    ledger: LedgerClient,
    found: Membership,
    change: Change,
    lost: LostShares,
    warn: Callable[[str], None] = _log.warning,
) -> None:
    """Raise Unavailable if the chain would adopt a change that leaves too few shares. Otherwise say if it will wait.

    `lost` is what the chain itself waits for, which counts the validators that once received a share.
    """
    if not takes_shares_away(change):
        return
    counted = await share_counts(ledger)
    if counted is None:
        warn(
            f"warning: this node's release cannot tell whether the other validators hold their key shares. {_ASK_THEM}"
        )
        return
    if presumed := {node for one in counted.counts for node in one.presumed}:
        warn(f"warning: {members_of(presumed, ledger)} cannot be asked whether they hold their key shares. {_ASK_THEM}")
    rules = found.present.rules
    for count in _short_of_shares(counted.counts, found, change):
        if bool(lost.records) if count.is_table else _waits_for_resharing(count, found, change, lost):
            continue  # The caller reports what the chain waits for.
        shortage = _shortage(count, found, change, ledger)
        if rules >= FROM_VERSION and not count.is_table:
            warn(f"the change waits, because {shortage}. {_remedy(count)}. Until then, keep the old validator running")
        else:
            raise Unavailable(f"this would lose records, because {shortage}. {_remedy(count)}; then try again")


def _waits_for_resharing(count: ShareCount, found: Membership, change: Change, lost: LostShares) -> bool:
    """Return whether a chain before version 4 holds the change back until a resharing, after which enough will stay."""
    present = found.present
    staying = {*present.validators} & {*following(change, present, present.first).validators}
    is_held_back = present.rules < FROM_VERSION and count.key_epoch in lost.joint_keys
    return is_held_back and len(staying) >= threshold_of(len(present.validators))


async def shortages(
    ledger: LedgerClient, found: Membership, warn: Callable[[str], None] = _log.warning
) -> dict[int, str]:
    """Describe, by proposal number, the shares of threshold keys that open proposals are waiting for."""
    risky = [one for one in found.open if takes_shares_away(one.change)]
    try:
        counted = await share_counts(ledger) if risky else None
    except Unavailable as error:
        warn(f"warning: the key shares were not counted: {error}")
        return {}
    keys = [] if counted is None else [count for count in counted.counts if not count.is_table]
    return {
        one.number: _shortage(count, found, one.change, ledger)
        for one in risky
        for count in _short_of_shares(keys, found, one.change)
    }


def _short_of_shares(counts: Sequence[ShareCount], found: Membership, change: Change) -> list[ShareCount]:
    """Return the secrets of which too few shares would stay. There are none if the change has become impossible."""
    try:
        after = following(change, found.present, found.present.first).validators
    except InvalidInput:
        return []
    return endangered(counts, after, found.present.rules)


def _shortage(count: ShareCount, found: Membership, change: Change, ledger: LedgerClient) -> str:
    staying = count.staying(following(change, found.present, found.present.first).validators, found.present.rules)
    missing = who_is_missing(count, ledger)
    shares = f"only {staying} shares of {secret_name(count)} would stay, and {count.threshold} are needed"
    return f"{shares} ({missing})" if missing else shares


def _remedy(count: ShareCount) -> str:
    if count.away:
        return "Start the nodes that do not answer. If they are gone for good, only --give-up-records helps"
    if count.is_table:
        return "The custodians of these records must run 'record reseal' first"
    if not count.lacking:
        return "Admit another validator first, or use --give-up-records"
    if count.is_resharing:
        return "A refresh is in progress, which takes about two minutes at most"
    return "A node without a share gets one by itself once all validators are linked"
