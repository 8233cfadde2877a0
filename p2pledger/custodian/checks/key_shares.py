"""Check, for `p2pledger doctor`, that every validator holds its key shares, and that no key ceremony is stuck.

Every member gets the same findings, because a missing share anywhere means that nobody else may give up a disk.
"""

import trio

from p2pledger.client.doctor import DoctorFinding
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.share_counts import members_of, secret_name, share_counts, who_is_missing
from p2pledger.client.threshold_keys import newest
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.health.key_release.share_census import ShareCount
from p2pledger.health.threshold_key.share_reports import FROM_VERSION
from p2pledger.health.wire.share_api import ShareCountsReply
from p2pledger.home.home import Home
from p2pledger.node.storage.share_files import ShareFiles
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected

FAILURES_MAX = 1
"""One failed attempt is normal when the validators change during a ceremony."""
_ANSWER_S = 15.0
_REFRESH = "'p2pledger chain threshold-key refresh'"
_STATUS = "'p2pledger chain threshold-key status' shows who does not take part; have those members check their nodes"
_NEW_KEY = (
    "if a disk with a share still exists, bring its node back. Otherwise run 'p2pledger chain threshold-key create "
    "--new-key', and then 'record reseal --all' at every custodian"
)


async def check_shares(home: Home, ledger: LedgerClient | None, now_ms: int) -> Checkup:
    """Count the validators' shares of the threshold keys."""
    checkup, reason = Checkup(home.card.name), "the nodes did not answer in time"
    if ledger is None:
        return checkup
    with trio.move_on_after(_ANSWER_S):
        try:
            found = await share_counts(ledger if home.organisation_keys else ledger.as_account(home.keys.node))
            if found is not None:
                judge_shares(checkup, found, ledger)
            elif home.organisation_keys:
                await _check_own_files(checkup, home, ledger)
            return checkup
        except P2PLedgerError as error:
            if isinstance(error, Rejected) and error.code is Code.E_ROLE:  # It is neither a member nor a validator.
                return checkup
            reason = str(error)
    checkup.note(f"the key shares were not counted: {reason}", "run 'p2pledger doctor' again later")
    return checkup


def judge_shares(checkup: Checkup, found: ShareCountsReply, ledger: LedgerClient) -> None:
    """Add the findings about these counts. An old key that is lost matters only to custodians who still use it."""
    keys = [one for one in found.counts if not one.is_table]
    if found.new_key_failures > FAILURES_MAX:
        reason = f"the ceremony for a new threshold key keeps restarting: {found.new_key_failures} attempts have failed"
        checkup.findings.append(DoctorFinding(None, reason, _STATUS))
    for count in keys:
        if not count.is_lost or count is keys[-1]:
            checkup.findings += _findings(count, ledger)
    if keys:
        last = keys[-1]
        presumed = f" (presumed at {members_of(last.presumed, ledger)})" if last.presumed else ""
        checkup.summary["key shares"] = f"{last.available} available{presumed}, {last.threshold} are needed"


def _findings(count: ShareCount, ledger: LedgerClient) -> list[DoctorFinding]:
    name, charter = secret_name(count), ledger.epochs.charters.newest
    shares = f"{count.available} of the {count.threshold} shares that readers need ({who_is_missing(count, ledger)})"
    if count.is_lost:
        return [DoctorFinding(None, f"{name} is lost: the validators have only {shares}", _NEW_KEY)]
    if count.available < count.threshold:
        remedy = "start the nodes that do not answer, and keep their disks: they hold the last shares"
        return [DoctorFinding(None, f"no record opens now, because {name} has only {shares}", remedy)]
    if count.staying(charter.validators.members, charter.rules) + len(count.away) < count.threshold:
        reason = (
            f"the resharing of {name} cannot finish and keeps restarting: it needs a share that was received under a "
            f"former consensus key, which protocol version {charter.rules} does not accept. Records still open"
        )
        remedy = f"adopt version {FROM_VERSION} with 'p2pledger chain upgrade propose'; until then, change no validator"
        return [DoctorFinding(None, reason, remedy)]
    if count.failures > FAILURES_MAX:
        reason = f"the resharing of {name} keeps restarting: {count.failures} attempts have failed"
        return [DoctorFinding(None, reason, f"{_STATUS}. Then run {_REFRESH}")]
    if count.is_resharing:
        reason = f"its node has no share of {name} yet; a refresh is in progress"
        remedy = "wait, normally for two minutes at most. Until then, no other member should give up a disk"
    else:
        reason = f"its node has no share of {name}"
        remedy = f"wait: it gets one within minutes of being linked to all validators. If it cannot be, run {_REFRESH}"
    return [DoctorFinding(members_of([node], ledger), reason, remedy) for node in count.lacking]


async def _check_own_files(checkup: Checkup, home: Home, ledger: LedgerClient) -> None:
    """Check what can be checked while the home's node still runs a release that cannot count shares."""
    _, _, active = await newest(ledger)
    if active is None or all(one.node != home.node for one in ledger.epochs.charters.newest.validators.members):
        return
    key, names = active.key, ShareFiles(home.layout.shares, home.founding.chain, home.node).names()
    shares = [name.sharing for name in names if name.kind == "share"]
    # A newer share replaces the proven one before the next checkpoint shows it.
    if not any(epoch == key.key_epoch and sharing >= key.share_epoch for epoch, sharing in shares):
        checkup.fail(
            f"its node has no share of the threshold key; readers need {key.threshold} of the {key.holders} shares",
            f"unless 'p2pledger chain threshold-key status' shows a ceremony, run {_REFRESH} while all validators run",
        )
