"""The checker's entry point, which tracks each honest node and passes every event to the relevant checks.

Nodes are identified by number, and their messages, writes and replies are passed in as raw bytes. Every method raises
InvariantBroken if the event violates an invariant. Events must be reported in the order in which they happened: a
turn's durable writes come before its messages.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from p2pledger.sim.checker import lines, violations
from p2pledger.sim.checker.blocks import Header, LeaderRule, read_founding, read_transaction, round_robin
from p2pledger.sim.checker.consents import Listing
from p2pledger.sim.checker.encoding import Unreadable, holds
from p2pledger.sim.checker.epochs import KnownEpochs
from p2pledger.sim.checker.health import HealthChecker
from p2pledger.sim.checker.leases import Vouching
from p2pledger.sim.checker.ledgers import Chain, CheckedNode, lost_votes
from p2pledger.sim.checker.outcomes import Outcomes
from p2pledger.sim.checker.proposals import Proposals
from p2pledger.sim.checker.reader import (
    COMMIT,
    EVIDENCE_RECORD,
    INQUIRY,
    INQUIRY_ANSWER,
    NEW_VIEW,
    PRE_PREPARE,
    PREPARE,
    STATUS,
    VIEW_CHANGE,
    VIEW_RECORD,
    VOTE_RECORD,
    ParsedWireMessage,
    Reader,
    Record,
    Statement,
)
from p2pledger.sim.checker.releases import Releases
from p2pledger.sim.checker.retention import Policy, RetentionChecker, StoredBlock
from p2pledger.sim.checker.signed_messages import SignedMessageChecker, named
from p2pledger.sim.checker.validity import Validity, is_proposable
from p2pledger.sim.checker.violations import InvariantBroken

EVIDENCE_GRACE_MS = 1_000
"""The time that a node has to verify an equivocation that it has received, and to write the evidence to its vote
journal.
"""
MESSAGES_REMEMBERED = 20_000
"""The size of the cache of parsed messages."""
REMEMBERED_BYTES_MAX = 64 * 1024
"""Larger batches and sync replies are parsed again instead, because they could fill that cache with gigabytes."""


class Observer:
    """The invariant checker for one run. It is unrelated to observer nodes."""

    def __init__(
        self,
        genesis: bytes,
        chain: bytes,
        validators: Sequence[bytes],
        liars: Collection[int] = frozenset(),
        candidates: Mapping[bytes, bytes] | None = None,
        *,
        leader_rule: LeaderRule = round_robin,
    ) -> None:
        """Create a checker. `validators` holds each node's consensus key, and the nodes in `liars` are not checked.

        `candidates` maps the consensus keys that may become validators later to their node keys.
        """
        self.founding = replace(read_founding(genesis), leader_rule=leader_rule)
        keys = {seat.key: seat.node for seat in self.founding.seats} | dict(candidates or {})
        if chain != self.founding.chain:
            raise InvariantBroken(f"the chain id of this genesis is {self.founding.chain.hex()}, not {chain.hex()}")
        if sorted(validators) != sorted(keys):
            raise InvariantBroken(
                f"the genesis names {len(keys)} validators, which differ from the {len(validators)} given"
            )
        self.reached: Counter[str] = Counter()
        """How often each interesting situation has occurred, as a measure of coverage."""
        self.caught: set[bytes] = set()
        """The validators against which the chain holds evidence."""
        self.terms = KnownEpochs(self.founding, frozenset(candidates or ()))
        self._reader = Reader(self.terms)
        self._statements = SignedMessageChecker(self.terms, frozenset(validators[i] for i in liars))
        self._chain = Chain(self.terms, self._statements)
        self._outcomes = Outcomes(self.terms)
        self.validity = Validity(self.terms, self._statements.is_signed)
        self.proposals = Proposals(self.terms, self._chain, self._outcomes)
        self._nodes = {i: CheckedNode(i, key, keys[key]) for i, key in enumerate(validators) if i not in liars}
        self.releases = Releases(self.founding, validators, self.reached)
        """The checker for the validators' key shares."""
        self.health: HealthChecker | None = None
        """The checker for the health application's rules, once `watch_health` has been called."""
        self._retention = RetentionChecker(self._chain, self._outcomes, self._reader)
        self._bodies: dict[bytes, ParsedWireMessage] = {}
        self._honest = frozenset(life.key for life in self._nodes.values())
        self._node_of = [keys[key] for key in validators]
        self._spoke: set[bytes] = set()
        self._voted: dict[bytes, int] = {}
        """The highest height for which each validator has sent a vote."""
        self._healed: tuple[int, int] | None = None
        """(height, view) at which the world healed."""
        self._quiet: list[int] = []
        """The message count at the end of each idle period."""
        self.messages = 0

    def watch_health(self) -> None:
        """Check the health application's rules too. Call this before any node starts."""
        self.proposals.has_contracts = True
        has_liars = len(self._nodes) < len(self._node_of)
        self.health = HealthChecker(self.terms, self._chain, self.reached, has_liars=has_liars)

    # Starts and crashes

    def started(self, node: int, headers: Sequence[bytes] = (), journal: Sequence[bytes] = ()) -> None:
        """Check the committed headers and journal records from which a node starts or restarts."""
        life = self._nodes.get(node)
        if life is None:
            return
        more = self._chain.check_kept(life, headers)
        for header in more:  # a write that was reported as failed may have become durable
            self._append(life, header)
        if more:
            self._chain.check_proven(life)
        life.executed = max(life.executed, life.tip)  # the node executes these blocks again without reporting them
        votes: dict[tuple[int, int, int, int], bytes] = {}
        evidence: set[bytes] = set()
        entries: list[Statement] = []
        for data in journal:
            record = self._record(life, data)
            self._wrote(life, record)
            if record.kind == VOTE_RECORD:
                votes[record.statements[0].place] = record.statements[0].signed
            elif record.kind == EVIDENCE_RECORD:
                evidence.add(record.statements[0].author)
            elif record.kind == VIEW_RECORD:
                entries += record.statements
        for entry in entries:
            self._statements.restarted_in(life.key, entry)
        lost = lost_votes(life, self._statements.journal_of(life.key), votes)
        if lost or evidence != life.evidence:
            raise InvariantBroken(f"9, I5: the journal of node {node} has lost {lost or 'evidence'} in a restart")
        life.is_up = True
        life.is_waiting = self.founding.q > 1
        life.serial = None
        for gone in (life.answered, life.shown, life.relays, life.owes_evidence):
            gone.clear()

    def crashed(self, node: int) -> None:
        """Record that a node has crashed. Its durable data must survive."""
        life = self._nodes.get(node)
        if life is not None:
            life.is_up = False
            life.owes_evidence.clear()

    def stopped(self, node: int, reason: str) -> None:
        """Report that a node has halted itself, which an honest node must never do."""
        if node in self._nodes:
            raise InvariantBroken(f"an honest node stopped itself: node {node}, {reason}")

    def noted(self, node: int, name: str) -> None:
        """Count an event that a node has reported, for the coverage statistics.

        Raises InvariantBroken if an honest node reports a rollback although it was not restored from a backup
        (invariant 4).
        """
        self.reached[name] += 1
        if name == "rollback_seen" and node in self._nodes and not self._nodes[node].was_put_back:
            raise InvariantBroken(
                f"4: others hold a message signed by honest node {node} that is missing from its journal"
            )

    def accused(self, node: int, other: int, reason: str) -> None:
        """Report that a node has blamed a peer for invalid data. Honest nodes must never blame each other."""
        if node in self._nodes and other in self._nodes:
            raise InvariantBroken(f"P21: node {node} blamed honest node {other} for invalid data: {reason}")

    def copied(self, node: int) -> CheckedNode | None:
        """Return a copy of what the checker knows about a node, at the moment when the node is backed up.

        Pass the copy to `put_back` when that backup is restored.
        """
        life = self._nodes.get(node)
        return None if life is None else life.copied()

    def put_back(self, node: int, copy: CheckedNode | None = None) -> None:
        """Record that a stopped node was restored from a backup or given an empty disk.

        Everything that the node signed before still counts in the checks for equivocation.
        """
        life = self._nodes.get(node)
        if life is not None:
            then = CheckedNode(life.index, life.key, life.node) if copy is None else copy.copied()
            then.was_put_back, then.forgotten = True, None
            self._nodes[node] = then

    def failed(self, node: int, error: str) -> None:
        """Report an unhandled exception in a node."""
        if node in self._nodes:
            raise InvariantBroken(f"I12: unhandled exception in node {node}: {error}")

    # The wire

    def overheard(self, source: int, target: int, body: bytes) -> None:
        """Check a message as it is sent, whether or not it will arrive."""
        self.messages += 1
        life = self._nodes.get(source)
        heard = self._bodies.get(body)
        if heard is None:
            heard = self._reader.read_message(body)
            if life is not None and life.is_waiting and heard.own is not None:
                self._check_waiting(life, heard.own)
            self._hear(body, heard)
        if life is None:
            return
        if not heard.is_readable:
            raise InvariantBroken(f"I12: honest node {source} sent a malformed message: {body.hex():.80}")
        if heard.origin is not None and heard.origin != life.node:
            return
        if heard.kind == STATUS:
            self._check_status(life, heard)
        elif heard.kind == INQUIRY:
            life.serial = heard.serial

    def _check_waiting(self, life: CheckedNode, own: Statement) -> None:
        """Check that a node signs nothing new until q - 1 peers have answered its inquiry (P20)."""
        if own.epoch < life.view[0]:
            return  # it was signed before the wait began
        is_known = self._statements.was_heard(own) or own.signature == life.entered_by
        if own.author == life.key and not is_known and self._statements.is_signed(own):
            raise InvariantBroken(
                f"P20: node {life.index} signed before enough peers had answered its inquiry: {named(own)}"
            )

    def _hear(self, body: bytes, heard: ParsedWireMessage) -> None:
        if len(self._bodies) >= MESSAGES_REMEMBERED:
            self._bodies.clear()
        if heard.own is not None or len(body) <= REMEMBERED_BYTES_MAX:
            self._bodies[body] = heard
        for header in heard.headers:
            self._statements.learn(header)
        for said in heard.statements:
            self._statements.hear(said)
        if heard.own is not None:
            self._spoke.add(heard.own.author)
            if heard.own.kind in (PREPARE, COMMIT):
                self._voted[heard.own.author] = max(heard.own.height, self._voted.get(heard.own.author, 0))
            self._count(heard)

    def _count(self, heard: ParsedWireMessage) -> None:
        own = heard.own
        assert own is not None
        if own.kind == VIEW_CHANGE:
            self.reached["view change"] += 1
        elif own.kind == NEW_VIEW:
            views = {said.block[0] for said in heard.statements if said.kind == VIEW_CHANGE and said.block is not None}
            self.reached["new view with claims of two views"] += len(views) > 1
            self.reached["new view with a tip"] += own.block is not None

    def _check_status(self, life: CheckedNode, heard: ParsedWireMessage) -> None:
        """Check that a Status message never goes backwards or reports more than is durable."""
        assert heard.standing is not None
        epoch, view, committed = heard.standing
        if (epoch, view) < life.told[:2] or committed < life.told[2]:
            raise InvariantBroken(
                f"I6: node {life.index} reported (epoch, view, height) {heard.standing} after {life.told}"
            )
        if (epoch, view) > life.view or committed > life.tip:
            raise InvariantBroken(
                f"4, I5: node {life.index} reported (epoch, view, height) {heard.standing}, but only (epoch, "
                f"view) {life.view} and height {life.tip} are durable"
            )
        life.told = heard.standing

    def delivered(self, at_ms: int, source: int, target: int, body: bytes) -> None:
        """Record that a running node is about to handle a message that was reported to `overheard`."""
        life = self._nodes.get(target)
        if life is None:
            return
        if life.owes_evidence:
            self._demand_evidence(life, at_ms)
        heard = self._bodies.get(body) or self._reader.read_message(body)
        if not self._take_relay(life, source, heard):
            return
        if heard.kind == INQUIRY_ANSWER:
            self._is_answered(life, source, heard)
        elif heard.own is not None and heard.own.author not in self._honest:
            self._note_conflicts(life, at_ms, heard, heard.own)

    def _take_relay(self, life: CheckedNode, source: int, heard: ParsedWireMessage) -> bool:
        """Record a relay's serial number, and return whether the node reads the message (P23).

        A node opens a relay only if another validator of its epoch signed it, the serial number is new, and the relay
        is not addressed to another node. It also drops relays older than those it remembers. The checker does not model
        that, so it wrongly reports I11 if an adversary holds a conflicting relay back for that long.
        """
        if heard.origin is None or heard.envelope is None:
            return True
        serial, signed, signature = heard.envelope
        if heard.origin == life.node or heard.origin not in self.terms.known(life.view[0]).nodes:
            return False
        if (heard.origin, serial) in life.relays:
            return False
        if source not in self._nodes and not holds(heard.origin, signed, signature):
            return False
        life.relays.add((heard.origin, serial))
        return heard.destination in (None, life.node)

    def _demand_evidence(self, life: CheckedNode, now: int) -> None:
        late = [author for author, until in life.owes_evidence.items() if now > until]
        if late:
            raise InvariantBroken(
                f"I11: node {life.index} received conflicting messages from {late[0].hex()[:8]} but kept no evidence"
            )

    def _is_answered(self, life: CheckedNode, source: int, heard: ParsedWireMessage) -> None:
        if life.is_waiting and heard.serial == life.serial:
            life.answered.add(heard.origin or self._node_of[source])
            term = self.terms.known(life.view[0])
            life.is_waiting = len(life.answered & term.nodes) < term.q - 1

    def _note_conflicts(self, life: CheckedNode, now: int, heard: ParsedWireMessage, said: Statement) -> None:
        """Note that a node owes evidence if it receives conflicting messages for an undecided step of its view (I11).

        P23 lets it drop, without verifying them, messages outside its window and votes that arrive after a quorum.
        """
        if life.is_waiting or said.kind > COMMIT or (said.epoch, said.view) != life.view:
            return
        term = self.terms.known(said.epoch)
        if all(seat.key != said.author for seat in term.seats):
            return
        if not life.tip < said.height <= life.tip + term.window or not self._statements.is_signed(said):
            return
        if said.kind == PRE_PREPARE:
            if said.author != term.primary(*life.view) or not is_proposable(heard.headers[-1], term.chain, said.epoch):
                return
        elif self._statements.votes_for(said) >= term.q:
            return
        first = life.shown.setdefault((said.author, said.place), said.signed)
        if first != said.signed and said.author not in life.evidence:
            life.owes_evidence.setdefault(said.author, now + EVIDENCE_GRACE_MS)

    # Disks

    def wrote(self, node: int, record: bytes) -> None:
        """Check a vote journal record that has become durable on a node."""
        life = self._nodes.get(node)
        if life is not None:
            read = self._record(life, record)
            self._wrote(life, read)
            if read.kind == VOTE_RECORD and read.statements[0].place[1:3] <= life.quiet_up_to:
                raise InvariantBroken(
                    f"P20: node {node} was restored from a backup and voted again too early: "
                    f"{named(read.statements[0])}"
                )

    def _record(self, life: CheckedNode, data: bytes) -> Record:
        try:
            return self._reader.read_record(data)
        except Unreadable as error:
            raise InvariantBroken(f"9: the journal of node {life.index} cannot be read: {error}") from error

    def _wrote(self, life: CheckedNode, record: Record) -> None:
        if record.kind == VOTE_RECORD:
            said = record.statements[0]
            if said.author != life.key:
                raise InvariantBroken(f"3: node {life.index} journalled another validator's vote: {named(said)}")
            self._statements.record(said)
        elif record.kind == VIEW_RECORD:
            assert record.view is not None
            if record.view < life.view:
                raise InvariantBroken(
                    f"I6: node {life.index} went back from (epoch, view) {life.view} to {record.view}"
                )
            life.view = record.view
            life.entered_by = record.statements[0].signature if record.statements else b""
        elif record.kind == EVIDENCE_RECORD:
            self._keep_evidence(life, *record.statements)

    def _keep_evidence(self, life: CheckedNode, first: Statement, second: Statement) -> None:
        self._check_evidence(f"node {life.index}", first, second)
        life.evidence.add(first.author)
        life.owes_evidence.pop(first.author, None)

    def _check_evidence(self, who: str, first: Statement, second: Statement) -> None:
        same = first.author == second.author and first.place == second.place and first.signed != second.signed
        if not same or not self._statements.is_signed(first) or not self._statements.is_signed(second):
            raise InvariantBroken(f"I11: {who} keeps evidence that proves nothing: {named(first)}")
        if first.author in self._honest:
            raise InvariantBroken(f"I11: {who} keeps evidence against an honest validator: {named(first)}")

    def stored(self, node: int, body: bytes) -> None:
        """Record a transaction batch that has become durable."""
        if node in self._nodes:
            self._outcomes.store(body)

    def appended(self, node: int, blocks: Sequence[tuple[bytes, bytes | None]]) -> None:
        """Check the blocks that one write has made durable. Each block is given as a header and an optional
        certificate.
        """
        life = self._nodes.get(node)
        if life is None:
            return
        for data, certificate in blocks:
            header = self._chain.read(data)
            self._append(life, header)
            life.whole.add(header.height)
            if certificate is not None:
                life.certified.add(header.height)
                self._chain.check_certificate(self._reader.read_certificate(certificate), header)
        if blocks:
            self._chain.check_proven(life)

    def certified(self, node: int, certificate: bytes) -> None:
        """Check a certificate that a node has stored with a block that it already had."""
        if node in self._nodes:
            read = self._reader.read_certificate(certificate)
            self._chain.check_certificate(read, self._chain.header(read.height))

    def _append(self, life: CheckedNode, header: Header) -> None:
        before = self._chain.headers[-1]
        if self._chain.append(life, header):
            self._outcomes.list_roots(header, 0 if before is None else before.executed_height)

    def entered(self, node: int, charter: bytes) -> None:
        """Record that a node has durably stored the next epoch's configuration.

        In the new epoch, the node must again wait for its peers' replies before it signs anything (P20).
        """
        life = self._nodes.get(node)
        if life is None:
            return
        rules = self.terms.newest.rules
        term = self.terms.learn(charter, self._chain.header(life.tip))
        self.reached["new rules"] += self.terms.newest.rules > rules
        self._outcomes.admit(term.founding.nodes)
        life.view = max(life.view, (term.epoch, 0))
        life.is_waiting, life.serial = term.founding.q > 1, None
        life.answered.clear()

    def flushing(self, node: int, height: int, receipts: Iterable[bytes]) -> None:
        """Record the receipts of one block in a flush that is about to be written."""
        if node in self._nodes:
            self._outcomes.flushing(height, raw := tuple(receipts))
            if self.health is not None:
                self.health.flushing(height, raw)

    def flushed(
        self,
        node: int,
        height: int,
        root: bytes | None,
        writes: Mapping[bytes, bytes | None],
        leaves: Sequence[tuple[int, bytes]] = (),
    ) -> None:
        """Check a state that has become durable.

        `root` is the state root (None for the genesis), and `writes` are the changes since the last flush. `leaves`
        holds the concatenated leaf hashes of each height's effects tree.
        """
        life = self._nodes.get(node)
        if life is not None:
            self._outcomes.flush(life, height, root, writes, leaves)
            if self.health is not None:
                self.health.flushed(height, life.state)

    # What a node's disk holds

    def holds_state(self, node: int, height: int, root: bytes | None, rows: Mapping[bytes, bytes]) -> None:
        """Check the whole state that a node's store holds when it is opened. No finished flush may be missing."""
        life = self._nodes.get(node)
        if life is None:
            return
        if height < life.flushed or (height > 0 and root is None):
            found = f"is at height {height}" if height < life.flushed else f"lacks the root of height {height}"
            raise InvariantBroken(f"9, I5: node {node} flushed height {life.flushed}, but its state store {found}")
        life.state.clear()
        self.flushed(node, height, root, rows)

    def holds_lines(self, node: int, read: lines.ReadLine, *, may_have_lost: bool = False) -> None:
        """Check the log lines on a node's disk against the state that it flushed last (I14).

        Pass `may_have_lost` just after state sync, or after the disk was damaged.
        """
        life = self._nodes.get(node)
        if life is not None and self.health is not None:
            self.health.lines.check_stored(life, read, may_have_lost=may_have_lost)

    def holds_blocks(
        self, node: int, stored: Sequence[StoredBlock], archived: Mapping[int, StoredBlock], policy: Policy
    ) -> None:
        """Check the blocks in a node's stores, from height 1 on, and those in its archives (I17)."""
        life = self._nodes.get(node)
        if life is not None:
            self._retention.check(life, stored, archived, policy)

    def took_state(self, node: int) -> None:
        """Record that a node has installed a downloaded state. Its earlier blocks then count as dropped (P21)."""
        if node in self._nodes:
            self._nodes[node].whole.clear()

    @property
    def lacks_lines(self) -> bool:
        """Whether any honest node has yet to fetch log lines."""
        return any(life.lacking for life in self._nodes.values())

    def demand_lines(self) -> None:
        """Check that every honest node has all log lines, once it has had time to fetch them (I14)."""
        for life in self._nodes.values():
            lines.demand_all(life)

    def demand_judged(self) -> None:
        """Check that the health application's models have followed the chain, and have judged every request (I20)."""
        if self.health is not None:
            self.health.demand_judged(min(life.flushed for life in self._nodes.values()))

    # Clients

    def submitted(self, transaction: bytes) -> None:
        """Record that a client has submitted or resubmitted a transaction."""
        read = read_transaction(transaction)
        self._outcomes.submit(read)
        if self.health is not None:
            self.health.submitted(read)

    def executed(
        self, node: int, height: int, root: bytes, receipts: Sequence[bytes], without_account: Sequence[int] = ()
    ) -> None:
        """Check a node's result for a durable block: its effects root, and each receipt with its events.

        `without_account` holds the indexes of the receipts whose senders had no account yet.
        """
        life = self._nodes.get(node)
        if life is None:
            return
        if height > life.tip:
            raise InvariantBroken(
                f"9, I5: node {node} reported results of block {height}, but its ledger ends at {life.tip}"
            )
        self._outcomes.lack_accounts(height, without_account)
        self._outcomes.execute(life, self._chain, height, root, tuple(receipts))
        while self._outcomes.duties:
            self._convict(self._outcomes.duties.pop())
        while self._outcomes.told:
            self.releases.take(*self._outcomes.told.pop())

    def _convict(self, operations: bytes) -> None:
        """Check that evidence committed to the chain is valid, and is the first against its validator (P14)."""
        for first, second in self._reader.read_evidence(operations):
            self._check_evidence("the chain", first, second)
            if first.author in self.caught:
                raise InvariantBroken(f"I11: the chain holds evidence twice against {first.author.hex()[:8]}")
            self.caught.add(first.author)
            self.reached["evidence committed"] += 1

    def answered(self, node: int, transaction: bytes, receipt: bytes) -> None:
        """Check a receipt that a node has sent to a client."""
        life = self._nodes.get(node)
        if life is not None:
            self._outcomes.answer(life, transaction, receipt)

    def served_log(self, node: int, reply: bytes) -> None:
        """Check a patient's log that a node has sent to a client, with its proof (I14)."""
        life = self._nodes.get(node)
        if life is not None and self.health is not None:
            self.health.lines.check_served(life, reply, self._outcomes.listed_states)

    def vouched(self, vouching: Vouching) -> None:
        """Check that a node has told a gateway of every change on which a lease depends (I15)."""
        if vouching.node in self._nodes and self.health is not None:
            self.health.vouched(vouching)

    def listed(self, listing: Listing) -> None:
        """Check that a node has shown a limited proxy no confidential consent (I21)."""
        if listing.node in self._nodes and self.health is not None:
            self.health.listed(listing)

    # Participation

    def absent(self, since: int) -> list[int]:
        """Return the honest running validators that have not voted above height `since`, or have not reached it."""
        seated = {seat.key for seat in self.terms.newest.seats}
        lives = [life for life in self._nodes.values() if life.is_up and life.key in seated]
        return [life.index for life in lives if min(self._voted.get(life.key, 0), life.tip + 1) <= since]

    # The end

    def remembers(self, node: int, statements: int) -> None:
        """Check the number of peers' messages that a node holds in memory (invariants 8 and I10)."""
        most = violations.statements_kept_max(len(self.terms.newest.seats), self.terms.newest.window)
        if statements > most:
            raise InvariantBroken(f"8, I10: node {node} holds {statements} messages in memory; the limit is {most}")

    def healed(self) -> None:
        """Record that all faults have ended."""
        self._healed = self._reached()

    def _reached(self) -> tuple[int, int]:
        lives = self._nodes.values()
        return max((life.tip for life in lives), default=0), max((life.view[1] for life in lives), default=0)

    def quiet(self) -> None:
        """Mark the end of an idle period. Call it after each of several equal periods: traffic must not grow (I13)."""
        n = len(self.terms.newest.seats)
        self._quiet.append(self.messages)
        if len(self._quiet) >= 3:
            first, second, third = self._quiet[-3:]
            before, last = second - first, third - second
            if last > before + n * n:
                raise InvariantBroken(f"I13: idle traffic grew from {before} to {last} messages per period")

    def is_settled(self) -> bool:
        """Return whether every honest node has executed every transaction whose receipt a client received."""
        return not any(self._outcomes.missing_at(life) for life in self._nodes.values())

    def concluded(self, at_ms: int) -> None:
        """Make the final checks, once all faults have ended and the nodes have had time to settle (7, I7, I11, I13)."""
        for life in self._nodes.values():
            missing = self._outcomes.missing_at(life)
            if missing:
                raise InvariantBroken(
                    f"I7: node {life.index} lacks {len(missing)} transactions whose receipts clients "
                    f"received, the first being {missing[0].hex()[:8]}"
                )
            self._demand_evidence(life, at_ms)
        self.proposals.check_roots()
        framed = sorted(what for author, what in self.culprits().items() if author in self._honest)
        if framed:
            raise InvariantBroken(f"I24: an honest validator is convicted by its own signatures: {framed[0]}")
        if self._healed is not None:
            heights, views = (now - then for now, then in zip(self._reached(), self._healed, strict=True))
            if views > violations.views_bound(self.founding.f, heights):
                raise InvariantBroken(f"I13: it took {views} views to commit {heights} heights after healing")

    def culprits(self) -> dict[bytes, str]:
        """Return the validators whose own signatures prove misbehaviour, and what each did. See
        `SignedMessageChecker.culprits`.
        """
        return self._statements.culprits()

    def is_executed(self, transaction: bytes) -> bool:
        """Return whether any honest node has reported a receipt for this transaction."""
        return transaction in self._outcomes.executed

    def has_spoken(self, validator: bytes) -> bool:
        """Return whether any consensus message by this validator has been sent as a message of its own.

        A message that is only quoted inside a certificate or a reply does not count.
        """
        return validator in self._spoke
