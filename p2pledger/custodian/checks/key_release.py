"""Check, for `p2pledger doctor`, that a reader would get the keys of this member's records from the validators.

Really reading a record would put an access into its patient's log. So each sampled record's capsule is verified, and a
probe that is encrypted to the same secret is opened in its place, with shares from the validators' client ports.
"""

import secrets
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS, reason
from p2pledger.client.share_counts import knows_share_requests, members_of, share_counts
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.daemon import committed_roots, own_store
from p2pledger.health import state_keys
from p2pledger.health.key_release import deposits
from p2pledger.health.key_release.policy import label_of
from p2pledger.health.key_release.probe import probe_access, probe_label
from p2pledger.health.records.versions import decode_version
from p2pledger.health.threshold.encryption import BoxSecret
from p2pledger.health.threshold.key_release import TooFewShares
from p2pledger.health.threshold.one_time import ONE_TIME_EPOCH, read_capsule
from p2pledger.health.wire.api import SharesReply
from p2pledger.health.wire.share_api import ProbeShare
from p2pledger.home.home import Home
from p2pledger.primitives.errors import InvalidInput, P2PLedgerError, ProofError, Rejected, Unavailable
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.openings import Holders, newest_holders_of
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import last_versions

BATCHES = 32
"""How many batches are sampled."""
BATCHES_AFTER_LOSS = 2_000
"""How many are searched for records that depend on a secret which is lost."""
ANSWER_S = 5.0
_TOTAL_S = 40.0
_RESEAL = "run 'p2pledger record reseal --all', which encrypts the records to the newest threshold key"


async def check_release(home: Home, ledger: LedgerClient | None, now_ms: int) -> Checkup:
    """Follow a reader's path to the keys of a sample of this member's records."""
    checkup, failure = Checkup(home.card.name), "the nodes did not answer in time"
    if ledger is None or home.organisation_keys is None:
        return checkup
    with trio.move_on_after(_TOTAL_S):
        try:
            await _check(checkup, home, ledger)
            return checkup
        except (P2PLedgerError, OSError) as error:
            failure = str(error)
    checkup.note(f"the release of its records' keys was not tested: {failure}", "run 'p2pledger doctor' again later")
    return checkup


async def _check(checkup: Checkup, home: Home, ledger: LedgerClient) -> None:
    if not await trio.to_thread.run_sync(partial(committed_roots, home, 1), abandon_on_cancel=True):
        return
    counts = await share_counts(ledger)
    most = BATCHES_AFTER_LOSS if counts is not None and any(one.is_lost for one in counts.counts) else BATCHES
    tested = set[tuple[int, int]]()
    for manifest, entry, capsule in await trio.to_thread.run_sync(
        lambda: list(_sample(home, most)), abandon_on_cancel=True
    ):
        secret = manifest.key_epoch, read_capsule(capsule).table if manifest.key_epoch == ONE_TIME_EPOCH else 0
        if secret in tested or not await _is_current(ledger, manifest, entry):
            continue
        tested.add(secret)
        try:
            holders = await _holders(ledger, manifest, entry, capsule, secret)
        except (InvalidInput, ProofError) as error:
            checkup.fail(f"no reader can open record {manifest.ref(entry.index)}: {error}", _RESEAL)
        else:
            await _probe(checkup, ledger, holders, secret)


def _sample(home: Home, most: int) -> Iterator[tuple[Manifest, ManifestEntry, bytes]]:
    """Yield a record with its capsule from each of some batches. `record_checks` reports what the vault has lost."""
    vault, manifests, seen = Vault(own_store(home), home.office().box), list[Manifest](), set[bytes]()
    for batch in committed_roots(home, most) or ():
        with suppress(Rejected):
            manifests.append(vault.manifest(batch))
    for manifest, entry in last_versions(manifests):
        if entry.capsule is not None and manifest.batch_id not in seen:
            seen.add(manifest.batch_id)
            with suppress(Rejected):
                yield manifest, entry, vault.store.get(entry.capsule)


async def _is_current(ledger: LedgerClient, manifest: Manifest, entry: ManifestEntry) -> bool:
    data = await ledger.current(state_keys.version(manifest.batch_id, entry.index))
    return data is None or decode_version(data).later is None


async def _holders(
    ledger: LedgerClient, manifest: Manifest, entry: ManifestEntry, capsule: bytes, secret: tuple[int, int]
) -> Holders:
    """Return who holds a record's secret. Raises InvalidInput or ProofError if they would not release its key."""
    key_epoch, table = secret
    where = state_keys.deposit_table(table) if key_epoch == ONE_TIME_EPOCH else state_keys.joint_key(key_epoch)
    if await ledger.current(where) is None:
        raise ProofError("this chain does not have the secret that it is encrypted to")
    holders = await newest_holders_of(ledger, secret)
    label = label_of(manifest.ref(entry.index), manifest.pid, manifest.custodian, ledger.founding.chain, key_epoch)
    holders.release.check(capsule, label)
    if key_epoch == ONE_TIME_EPOCH:
        values = [await ledger.current(state_keys.deposited(manifest.batch_id, one)) for one in holders.validators]
        confirmed = sum(data is not None and deposits.decode_deposited(data).has(entry.index) for data in values)
        if confirmed < holders.release.threshold:
            raise ProofError(f"only {confirmed} validators have confirmed their shares; 'record deposit' may help")
    return holders


async def _probe(checkup: Checkup, ledger: LedgerClient, holders: Holders, secret: tuple[int, int]) -> None:
    key_epoch, table = secret
    what = f"deposit table {table}" if key_epoch == ONE_TIME_EPOCH else f"threshold key {key_epoch}"
    label, reader = probe_label(ledger.founding.chain, key_epoch), BoxSecret(secrets.token_bytes(32))
    capsule = holders.release.wrap(secrets.token_bytes(32), label, secrets.token_bytes)
    replies, older, failures = await _ask_validators(ledger, ProbeShare(0, key_epoch, capsule, reader.public))
    if any((one.key_epoch, one.share_epoch) > holders.sharing for one in replies):
        raise Unavailable(f"{what} was reshared a moment ago")
    shares = {one.index: one.shares[0] for one in replies if one.shares}
    try:
        holders.release.open(capsule, label, probe_access(reader.public), reader, shares)
    except TooFewShares as error:
        if len(error.good) + len(older) >= holders.release.threshold:
            remedy = "nothing; the test becomes possible when they upgrade"
            checkup.note(f"{what} was not tested, because {members_of(older, ledger)} run an older release", remedy)
            return
        failures += [f"{members_of([holders.validators[one - 1]], ledger)}: a wrong share" for one in error.wrong]
        checkup.fail(
            f"a reader here cannot open its records under {what}: {len(error.good)} of the "
            f"{holders.release.threshold} shares needed arrived ({'; '.join(failures)})",
            "have the members that do not answer open client.listen to readers and run 'member publish'. If too few "
            f"shares are left, {_RESEAL}",
        )
    else:
        checkup.summary["key release"] = "tested with the validators' shares"


async def _ask_validators(ledger: LedgerClient, probe: ProbeShare) -> tuple[list[SharesReply], list[bytes], list[str]]:
    """Return the validators' shares, the nodes that are too old for a probe, and why the others sent no share."""
    replies, older, failures = list[SharesReply](), list[bytes](), list[str]()

    async def ask(node: Node) -> None:
        try:
            with trio.fail_after(ANSWER_S):
                await ledger.status(node)
                if knows_share_requests(await ledger.condition(node)):
                    replies.append(await ledger.ask_one(node, probe, SharesReply))
                else:
                    older.append(node.key)
        except FAULTS as error:
            failures.append(reason(node, error))

    await ledger.update_epochs()
    await ledger.find_validators()
    await ledger.load_member_names()
    known = {node.key: node for node in ledger.share_nodes}
    async with trio.open_nursery() as nursery:
        for seat in ledger.epochs.charters.newest.validators.members:
            if seat.node in known:
                nursery.start_soon(ask, known[seat.node])
            else:
                failures.append(f"{members_of([seat.node], ledger)}: no client address is known")
    return replies, older, sorted(failures)
