"""Check that validators release key shares only when they may (invariants I-1 to I-5, I-9 and I-10).

This module tracks accesses, consents, identities, threshold keys and release reports independently, from the blocks and
receipts of honest nodes. The harness also tells it what validators stored and sent, and gives it the readers' and
custodians' secrets, which no node has. Like the rest of the checker, it shares no code with the node.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from itertools import combinations

from p2pledger.sim.checker import curve, deposits
from p2pledger.sim.checker.blocks import Founding, Header, Receipt, Transaction
from p2pledger.sim.checker.curve import Label
from p2pledger.sim.checker.deposits import DepositChecker
from p2pledger.sim.checker.encoding import Unreadable, holds, listed, pack, unpack
from p2pledger.sim.checker.recoveries import Recoveries
from p2pledger.sim.checker.violations import InvariantBroken

IDENTITY, SUSPEND, RESUME, CREDENTIAL, CREDENTIAL_END, GRANT, REVOKE, ACCESS, ERASE = 2, 4, 5, 6, 7, 20, 21, 30, 57
"""The tags of the operations that are tracked."""
DECIDED, ACTIVATED, REPORTED, TABLE_MADE = 30, 44, 45, 46
"""The tags of the events that are tracked."""
POP = b"\x11p2pl/access-pop/1"
"""The length-prefixed purpose tag of a reader's proof of possession."""
HEARTBEATS_MAX = 2
"""A node whose last block is older than this many heartbeat intervals may be out of date, and must not release key
shares.
"""
CAPSULES_TRIED = 6
"""The number of encrypted record keys per run that the checker tries to decrypt with every subset of the released
shares.
"""

Ref = tuple[bytes, int]
"""What a key share decrypts: (record batch, index) for a record, or (capsule hash, 0) for the keys that are escrowed
for a wallet recovery.
"""
Sharing = tuple[int, int]
"""The identifier of one set of key shares: (key epoch, share epoch) for a threshold key, or (0, deposit table number)
for one-time secrets.
"""


@dataclass(slots=True)
class _Access:
    height: int
    decision: int
    author: bytes
    pid: bytes
    reader: bytes
    not_after_ms: int
    basis: bytes | None
    """The consent that the request named. No other consent can justify the access, even later."""


@dataclass(slots=True)
class _Consent:
    until_ms: int
    revoked: int | None = None


@dataclass(slots=True)
class _Person:
    suspended: list[tuple[int, bool]] = field(default_factory=list)
    credentials: list[tuple[int, str, int]] = field(default_factory=list)
    """(height, role, expiry) of each credential. An expiry of 0 is a revocation."""


@dataclass(frozen=True, slots=True)
class Share:
    """An encrypted share that a node released, with the height and wall-clock time at which it decided to."""

    node: int
    height: int
    wall_ms: int
    access_id: bytes
    reader: bytes
    """The key to which the node says the share is encrypted."""
    ref: Ref
    sharing: Sharing
    capsule: bytes
    sealed: bytes


@dataclass(frozen=True, slots=True)
class _Sealed:
    label: Label
    capsule: bytes
    content_key: bytes


class Releases:
    """The checker for all key shares in one run."""

    def __init__(self, founding: Founding, validators: Sequence[bytes], reached: Counter[str]) -> None:
        """Create a checker, which is idle until `watch` is called. `validators` holds each node's consensus key."""
        seats = sorted(validators)
        self._validators = tuple(validators)
        self._index = {node: seats.index(key) + 1 for node, key in enumerate(validators)}
        self._threshold = len(seats) - founding.f
        self._drift_ms, self._heartbeat_ms = founding.drift_ms, founding.heartbeat_ms
        self._chain = founding.chain
        self._recoveries = Recoveries(founding.chain, reached)
        self._deposits = DepositChecker({seat.node: seat.key for seat in founding.seats}, self._threshold)
        self.liars: set[int] = set()
        """The Byzantine nodes, whose shares and disks are not checked."""
        self._is_watching = False
        self._reached = reached
        self._times: dict[int, int] = {}
        self._accesses: dict[bytes, _Access] = {}
        self._consents: dict[bytes, _Consent] = {}
        self._people: dict[bytes, _Person] = defaultdict(_Person)
        self._dids: dict[bytes, bytes] = {}
        self._publics: dict[int, bytes] = {}
        self._activated: dict[Sharing, int] = {}
        self._reports: dict[tuple[bytes, bytes], int] = {}
        self._secrets: dict[bytes, bytes] = {}
        self._erased: list[tuple[int, bytes, tuple[int, ...]]] = []
        """(height, batch, record indices) of each erasure. No indices means the whole batch."""
        self._scopes: dict[bytes, set[Ref]] = {}
        self._sealed: dict[Ref, _Sealed] = {}
        self._disks: dict[int, dict[Sharing, bytes]] = defaultdict(dict)
        self._ever: dict[Sharing, dict[int, bytes]] = defaultdict(dict)
        self._of_liars: dict[tuple[int, Sharing], bytes] = {}
        self._entries: dict[int, set[tuple[bytes, Ref]]] = defaultdict(set)
        self._waiting: list[Share] = []
        self._images: dict[Ref, dict[tuple[int, int], bytes]] = defaultdict(dict)
        """By record, (share epoch, index) to D_j: everything that readers, or those who rob them, could have."""
        self._dealt: dict[Ref, dict[int, bytes]] = defaultdict(dict)
        """The same for one-time secrets: index to p(index)."""
        self._released: dict[int, set[bytes]] = defaultdict(set)
        """By node, the accesses for which a reader holds a valid share from it."""

    def watch(self, liars: Collection[int]) -> None:
        """Start checking key releases. Call this at the start of a run whose chain has the health contracts."""
        self._is_watching = True
        self.liars |= set(liars)

    # From the chain

    def take(self, header: Header, done: Sequence[tuple[Transaction, Receipt]]) -> None:
        """Record the transactions and receipts of one height. Heights may arrive out of order."""
        if not self._is_watching:
            return
        self._times[header.height] = header.time_ms
        for transaction, receipt in done:
            for operation in listed(unpack(transaction.operations)):
                self._recoveries.take(operation, transaction, receipt)
            if receipt.code == 0:
                self._take(header.height, transaction, receipt)
        waiting, self._waiting = self._waiting, []
        for share in waiting:
            self._check_when_known(share)

    def _take(self, height: int, transaction: Transaction, receipt: Receipt) -> None:
        for operation in listed(unpack(transaction.operations)):
            self._deposits.take(operation, transaction, receipt)
            match operation:
                case (tag, did, _, key, *_) if tag == IDENTITY:
                    self._dids[key] = did
                    self._recoveries.registered(did, key, receipt)
                case (tag, did) if tag in (SUSPEND, RESUME):
                    self._people[did].suspended.append((height, tag == SUSPEND))
                case (tag, did, role, _, _, until_ms, _) if tag == CREDENTIAL:
                    self._people[did].credentials.append((height, role, until_ms))
                case (tag, did, role) if tag == CREDENTIAL_END:
                    self._people[did].credentials.append((height, role, 0))
                case (tag, consent, *rest) if tag == GRANT:
                    self._consents[consent] = _Consent(rest[8])
                case (tag, consent, _) if tag == REVOKE:
                    self._consents[consent].revoked = height
                case (tag, _, _, _, parts, _, _) if tag == ERASE:
                    for batch_id, indices in parts:
                        self._erased.append((height, batch_id, indices))
                case (tag, access_id, _, pid, *rest) if tag == ACCESS:
                    reader, pop, not_after_ms = rest[8:11]
                    if not holds(transaction.sender, POP + self._chain + pack((reader, access_id, rest[3])), pop):
                        raise InvariantBroken(f"I-5: access {access_id.hex()[:8]} has an invalid proof of possession")
                    access = _Access(height, -1, transaction.sender, pid, reader, not_after_ms, rest[0])
                    self._accesses.setdefault(access_id, access)
                case _:
                    pass
        for data in receipt.events:
            match unpack(data):
                case (tag, access_id, _, decision, *_) if tag == DECIDED:
                    self._accesses[access_id].decision = decision
                case (tag, key_epoch, share_epoch, public) if tag == ACTIVATED:
                    self._activated[key_epoch, share_epoch] = height
                    if self._publics.setdefault(key_epoch, public) != public:
                        raise InvariantBroken(
                            f"I-10: the public key of key epoch {key_epoch} changed in share epoch {share_epoch}"
                        )
                case (tag, access_id, _, validator, records) if tag == REPORTED:
                    self._reports[access_id, validator] = records
                case (tag, table, _, _, _) if tag == TABLE_MADE:
                    self._deposits.table_made(table, receipt)
                case _:
                    pass

    # From people and disks

    def knows_reader(self, secret: bytes, public: bytes) -> None:
        """Record the secret of a reader's ephemeral key."""
        self._secrets[public] = secret

    def knows_scope(self, access_id: bytes, refs: Collection[Ref]) -> None:
        """Record which records a reader has asked for. The chain holds only a commitment to them."""
        self._scopes[access_id] = set(refs)

    def knows_record(self, label: Label, capsule: bytes, content_key: bytes) -> None:
        """Record a capsule that a custodian has committed to, and the content key inside it."""
        self._sealed[label[4], label[5]] = _Sealed(label, capsule, content_key)

    def knows_recovery(self, label: Label, capsule: bytes, secret: bytes) -> None:
        """Record the capsule in which a patient has escrowed their box keys for a recovery."""
        self._sealed[sha256(capsule).digest(), 0] = _Sealed(label, capsule, secret)

    def knows_spoiled(self, ref: Ref, victims: frozenset[bytes]) -> None:
        """Record that the writer of a one-time secret has dealt invalid shares to these validators."""
        self._deposits.knows_spoiled(ref, victims)

    def kept(self, node: int, sharing: Sharing, secret: bytes) -> None:
        """Check a share of the threshold key that has become durable on a node."""
        if node in self.liars:
            self._of_liars[node, sharing] = secret
            return
        before = self._ever[sharing].setdefault(node, secret)
        if before != secret:
            raise InvariantBroken(f"I-10: node {node} stored two different shares for sharing {sharing}")
        earlier = self._ever.get((sharing[0], sharing[1] - 1), {}).get(node)
        if earlier == secret:
            raise InvariantBroken(f"I-10: the share of node {node} did not change in sharing {sharing}")
        self._disks[node][sharing] = secret

    def deleted(self, node: int, sharing: Sharing) -> None:
        """Record that a node has deleted its share of a threshold key."""
        self._disks[node].pop(sharing, None)

    def entered(self, node: int, access_id: bytes, ref: Ref) -> None:
        """Record that a node has durably logged a key release for this access and record."""
        self._entries[node].add((access_id, ref))

    def released(self, share: Share) -> None:
        """Check that a node was allowed to release this key share. Raises InvariantBroken (I-1, I-2, I-4, I-5, I-9)."""
        if share.node not in self.liars:
            if (share.access_id, share.ref) not in self._entries[share.node]:
                raise InvariantBroken(f"I-9: node {share.node} released a share before its log entry was durable")
            self._check_sharing(share)
            self._check_when_known(share)
        self._collect(share)

    def opened(self, ref: Ref, content_key: bytes) -> None:
        """Check that a reader recovered the right key for a record, and had enough shares to do so."""
        if self._sealed[ref].content_key != content_key:
            raise InvariantBroken(f"I-4: record {ref[0].hex()[:8]}/{ref[1]} was decrypted with the wrong key")
        by_epoch = Counter(share_epoch for share_epoch, _ in self._images[ref])
        if max([len(self._dealt[ref]), *by_epoch.values()]) < self._threshold:
            raise InvariantBroken(
                f"I-3: record {ref[0].hex()[:8]}/{ref[1]} was decrypted with fewer than {self._threshold} shares; "
                f"by share epoch: {dict(by_epoch)}"
            )
        label = self._sealed[ref].label
        what = "record opened" if label[6] else "record opened by one-time shares"
        self._reached[what if label[0] == "record" else "recovered keys opened"] += 1

    def _check_sharing(self, share: Share) -> None:
        """Check that a node does not release an old share once it has seen the next sharing become active."""
        key_epoch, share_epoch = share.sharing
        newer = self._activated.get((key_epoch, share_epoch + 1))
        if newer is not None and newer <= share.height:
            raise InvariantBroken(
                f"I-10: node {share.node} released a share of sharing {share.sharing} after it was replaced at "
                f"height {newer}"
            )

    def _check_when_known(self, share: Share) -> None:
        """Check a share now if all blocks up to its height have been reported, and otherwise queue it."""
        if all(height in self._times for height in range(1, share.height + 1)):
            self._check_share(share)
        else:
            self._waiting.append(share)

    def _check_share(self, share: Share) -> None:
        who = f"node {share.node} at height {share.height} released a share for access {share.access_id.hex()[:8]}"
        if self._recoveries.began(share.access_id) is not None:
            self._check_recovered(who, share)
            return
        access = self._accesses.get(share.access_id)
        if access is None or access.height > share.height:
            raise InvariantBroken(f"I-1: {who}, which is not on its chain")
        if access.decision != 0:
            raise InvariantBroken(f"I-1: {who}, which was denied")
        block_ms = self._times[share.height]
        now_ms = max(block_ms, share.wall_ms - self._drift_ms)
        if now_ms >= access.not_after_ms:
            raise InvariantBroken(f"I-2: {who} at time {now_ms}, but the access ended at {access.not_after_ms}")
        if self._heartbeat_ms and share.wall_ms - self._drift_ms > block_ms + HEARTBEATS_MAX * self._heartbeat_ms:
            raise InvariantBroken(f"I-2: {who}, but its latest block was too old to rely on")
        self._check_consent(who, access, share.height, now_ms)
        self._check_reader(who, access, share.height, now_ms)
        if self._recoveries.is_known(access.pid, access.author):
            self._recoveries.judge_owner(who, access.pid, access.author, share.height, block_ms)
        sealed = self._sealed.get(share.ref)
        if sealed is None or sealed.capsule != share.capsule or sealed.label[3] != access.pid:
            raise InvariantBroken(f"I-4: {who}, but the capsule is not the record's")
        for height, batch_id, indices in self._erased:
            if height <= share.height and batch_id == share.ref[0] and (not indices or share.ref[1] in indices):
                raise InvariantBroken(f"I-2: {who}, but the record's erasure was accepted at height {height}")
        if sealed.label[6] != share.sharing[0]:
            raise InvariantBroken(f"I-4: {who}, but the share's key epoch is not the capsule's")
        if not share.sharing[0]:
            self._deposits.judge(who, share.ref, share.sharing[1], share.height)
        if share.ref not in self._scopes.get(share.access_id, {share.ref}):
            raise InvariantBroken(f"I-1: {who}, but the record was not requested")
        if share.reader != access.reader:
            raise InvariantBroken(f"I-5: {who}, but encrypted it to a key that the request did not name")

    def _check_recovered(self, who: str, share: Share) -> None:
        box, capsule = self._recoveries.judge_recovered(who, share.access_id, share.height, self._times)
        if sha256(share.capsule).digest() != capsule or share.ref != (capsule, 0):
            raise InvariantBroken(f"I-4: {who}, but the capsule is not the one escrowed for recovery")
        if share.reader != box:
            raise InvariantBroken(f"I-5: {who}, but encrypted it to a key that the guardians did not approve")
        if (
            self._heartbeat_ms
            and share.wall_ms - self._drift_ms > self._times[share.height] + HEARTBEATS_MAX * self._heartbeat_ms
        ):
            raise InvariantBroken(f"I-2: {who}, but its latest block was too old to rely on")

    def _check_consent(self, who: str, access: _Access, height: int, now_ms: int) -> None:
        consent = self._consents.get(access.basis or b"")
        if consent is None:
            return
        if consent.revoked is not None and consent.revoked <= height:
            raise InvariantBroken(f"I-2: {who} after its consent was revoked at height {consent.revoked}")
        if now_ms >= consent.until_ms:
            raise InvariantBroken(f"I-2: {who} at time {now_ms}, but its consent expired at {consent.until_ms}")

    def _check_reader(self, who: str, access: _Access, height: int, now_ms: int) -> None:
        did = self._dids.get(access.author)
        if did is None:
            return
        person = self._people[did]
        before = [is_suspended for at, is_suspended in sorted(person.suspended) if at <= height]
        if before and before[-1] and len({at for at, _ in person.suspended if at <= height}) == len(before):
            raise InvariantBroken(f"I-2: {who}, but the reader was suspended")
        held: dict[str, int] = {}
        for at, role, until_ms in sorted(person.credentials):
            if at <= height:
                held[role] = max(until_ms, held.get(role, 0)) if until_ms else 0
        if held and max(held.values()) <= now_ms:
            raise InvariantBroken(f"I-2: {who}, but the reader had no valid credential")

    def _collect(self, share: Share) -> None:
        """Decrypt and verify a share as the reader would. An invalid share leaks nothing, and is not kept."""
        if share.sharing[0]:
            self._collect_image(share)
        else:
            self._collect_dealt(share)

    def _collect_dealt(self, share: Share) -> None:
        """Collect a share of a one-time secret, verifying it against its capsule."""
        secret, sealed = self._secrets.get(share.reader), self._sealed.get(share.ref)
        table = share.sharing[1]
        try:
            if secret is None or sealed is None:
                raise Unreadable("the reader's key or the record is unknown")
            index = self._deposits.index_of(self._validators[share.node], table)
            access = (share.access_id, share.reader)
            context = curve.share_context(sealed.label, share.capsule, access, index, table)
            opened = curve.unseal(secret, share.sealed, context)
            found = self._deposits.share_in(opened, share.capsule, index)
        except Unreadable as error:
            if share.node not in self.liars:
                raise InvariantBroken(f"I-5: node {share.node} released an invalid share: {error}") from error
            return
        self._dealt[share.ref][index] = found
        self._released[share.node].add(share.access_id)

    def _collect_image(self, share: Share) -> None:
        secret, sealed = self._secrets.get(share.reader), self._sealed.get(share.ref)
        image = None
        if secret is not None and sealed is not None:
            access = (share.access_id, share.reader)
            index = self._index[share.node]
            context = curve.share_context(sealed.label, share.capsule, access, index, share.sharing[1])
            image = curve.unseal(secret, share.sealed, context)
        is_liar = share.node in self.liars
        own = self._of_liars.get((share.node, share.sharing)) if is_liar else self._ever[share.sharing].get(share.node)
        if image is None or sealed is None:
            if not is_liar:
                raise InvariantBroken(
                    f"I-5: the share from node {share.node} cannot be decrypted with the reader's key"
                )
            return
        try:
            point, u = curve.image_in(image), curve.parts_of(sealed.capsule)[0]
        except Unreadable as error:
            if not is_liar:
                raise InvariantBroken(f"I-1: node {share.node} released a malformed share: {error}") from error
            return
        if own is None or curve.times(int.from_bytes(own, "little"), u) != point:
            if is_liar:
                return
            raise InvariantBroken(
                f"I-10: node {share.node} released a share that does not match its own in sharing {share.sharing}"
            )
        self._images[share.ref][share.sharing[1], self._index[share.node]] = point
        self._released[share.node].add(share.access_id)

    # The audit and the end

    def unreported(self) -> set[tuple[int, bytes]]:
        """Return the (node, access) pairs for which a reader holds a share that is not reported on the chain (I-9)."""
        return {
            (node, access)
            for node, accesses in self._released.items()
            for access in accesses
            if (access, self._validators[node]) not in self._reports
        }

    def is_settled(self) -> bool:
        """Return whether the honest nodes have reported all of their logged key releases on the chain."""
        return not any(self._missing(node) for node in self._entries if node not in self.liars)

    def _missing(self, node: int) -> dict[bytes, tuple[int, int]]:
        """Return (log entries, reported entries) for each access where the two counts differ."""
        written = Counter(access for access, _ in self._entries[node])
        told = {access: self._reports.get((access, self._validators[node]), 0) for access in written}
        return {access: (count, told[access]) for access, count in written.items() if told[access] != count}

    def concluded(self) -> None:
        """Make the final checks, once the run has had time to settle. Raises InvariantBroken (I-3, I-9, I-10)."""
        for share in self._waiting:
            is_known = share.access_id in self._accesses or self._recoveries.began(share.access_id) is not None
            if share.height in self._times and is_known:
                self._check_share(share)
        for node in self._entries:
            missing = {} if node in self.liars else self._missing(node)
            if missing:
                raise InvariantBroken(
                    f"I-9: node {node} has unreported releases; (logged, reported) by access: {missing}"
                )
        self._recoveries.concluded(self._times)
        self._deposits.concluded(frozenset(self._validators[node] for node in self.liars))
        suspects = {node for node, _ in self.unreported()}
        if suspects - self.liars:
            raise InvariantBroken(f"I-9: nodes {sorted(suspects - self.liars)} released shares without reporting them")
        self._reached["audit names a secret release"] += len(suspects)
        self._check_sharings()
        for ref in sorted(ref for ref, images in self._images.items() if images)[:CAPSULES_TRIED]:
            self._try_subsets(ref)
        for ref in sorted(ref for ref, dealt in self._dealt.items() if dealt)[:CAPSULES_TRIED]:
            self._try_dealt(ref)

    def _check_sharings(self) -> None:
        """Check that t shares of one sharing give the key, that mixed sharings do not, and that old shares are gone
        (I-10).
        """
        t = self._threshold
        for sharing, shares in self._ever.items():
            if sharing not in self._activated:
                continue
            mine = {self._index[node]: share for node, share in shares.items()}
            for indices in combinations(sorted(mine), t):
                if not self._makes_key(sharing[0], {index: mine[index] for index in indices}):
                    raise InvariantBroken(f"I-10: shares {indices} of sharing {sharing} do not reconstruct its key")
            later = self._ever.get((sharing[0], sharing[1] + 1), {})
            newer = {self._index[node]: share for node, share in later.items()}
            self._check_mixed(sharing, mine, newer)
        newest = {key: max(share for epoch, share in self._activated if epoch == key) for key in self._publics}
        for node, disk in self._disks.items():
            old = [sharing for sharing in disk if sharing[1] < newest.get(sharing[0], 0)]
            if old:
                raise InvariantBroken(f"I-10: node {node} has not deleted its shares of the old sharings {old}")

    def _check_mixed(self, sharing: Sharing, old: dict[int, bytes], new: dict[int, bytes]) -> None:
        for indices in combinations(sorted({*old, *new}), self._threshold):
            for some in range(1, len(indices)):
                mixed = {i: (old if at < some else new).get(i) for at, i in enumerate(indices)}
                if all(mixed.values()) and self._makes_key(sharing[0], {i: s for i, s in mixed.items() if s}):
                    raise InvariantBroken(
                        f"I-10: a mix of shares from sharing {sharing} and the next one reconstructs the key"
                    )
                self._reached["old and new shares tried together"] += all(mixed.values())

    def _makes_key(self, key_epoch: int, shares: dict[int, bytes]) -> bool:
        return curve.base_times(curve.interpolated(shares)) == self._publics[key_epoch]

    def _try_dealt(self, ref: Ref) -> None:
        """Check that it takes exactly t shares of a one-time secret to decrypt a record (I-3)."""
        sealed, shares = self._sealed[ref], self._dealt[ref]
        for size in range(1, min(self._threshold, len(shares)) + 1):
            for chosen in combinations(sorted(shares), size):
                content = deposits.content_of(sealed.capsule, sealed.label, {i: shares[i] for i in chosen})
                if (content is not None) != (size == self._threshold):
                    raise InvariantBroken(
                        f"I-3: decrypting {ref} with dealt shares {chosen} wrongly "
                        f"{'failed' if content is None else 'succeeded'}"
                    )
                self._reached["too few dealt shares tried"] += size < self._threshold

    def _try_subsets(self, ref: Ref) -> None:
        """Check that t released shares of one sharing decrypt a record, and that fewer or mixed shares do not (I-3)."""
        sealed, images = self._sealed[ref], self._images[ref]
        for size in range(1, min(self._threshold, len(images)) + 1):
            for chosen in combinations(sorted(images), size):
                indices = [index for _, index in chosen]
                if len(set(indices)) < size:
                    continue
                secret = curve.combined({index: images[epoch, index] for epoch, index in chosen})
                content = curve.content_of(sealed.capsule, sealed.label, secret)
                is_enough = size == self._threshold and len({epoch for epoch, _ in chosen}) == 1
                if (content is not None) != is_enough:
                    raise InvariantBroken(
                        f"I-3: decrypting {ref} with shares {chosen} wrongly "
                        f"{'failed' if content is None else 'succeeded'}"
                    )
                self._reached["too few shares tried"] += not is_enough
