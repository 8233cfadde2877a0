"""Build a real chain in one process and in virtual time, and hand it to nodes.

The chain holds every member's keys, so it signs the batches and certificates itself. Nodes that start with its blocks
execute them again, as after the loss of their state store, and then carry on.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from p2pledger.chain import batch as batches
from p2pledger.chain.epoch_config import EpochConfig, EpochConfigs
from p2pledger.chain.genesis import Card
from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import sign
from p2pledger.consensus.certificates import build_certificate
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.consensus.messages import Certificate, ballot_statement
from p2pledger.engine.epochs import entering
from p2pledger.engine.executor import Executor, genesis_flush
from p2pledger.engine.ports import AppendBlock, LedgerWrite, PutBody
from p2pledger.engine.proposals import Selection, build
from p2pledger.execution.governance import CastVote, ProposalMade, Ready
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.consent.contracts import ConsentGrant
from p2pledger.health.identity.credentials import CredentialIssue, Group
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.health.registry import decode_event
from p2pledger.health.threshold_key.key_keeper import SecretName
from p2pledger.home.home import Home
from p2pledger.node.genesis.ceremony import CreatedMember
from p2pledger.node.home.stores import opened_stores
from p2pledger.node.storage.memory import MemoryLedgerStore, MemoryStateStore
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, refusal_of
from p2pledger.primitives.ids import View
from p2pledger.wallet.consents import request_access
from p2pledger.wallet.keyring import OrganisationWallet, PersonKeys, Wallet
from tests.support.ledger.ledger import HOUR_MS, hash32, id16

DAY_MS = 24 * HOUR_MS
FOREVER_MS = 4_000_000_000_000
_RULES = dict(KNOWN)
"""A copy, because other tests put rules with shorter periods into `KNOWN` while they run."""


@dataclass
class Member:
    """A founder with all its keys."""

    card: Card
    wallet: OrganisationWallet
    node: SigningKey
    consensus: SigningKey
    shares: dict[SecretName, bytes] = field(default_factory=dict)
    """The shares of threshold keys that its node is to start with."""

    @staticmethod
    def of(created: CreatedMember) -> "Member":
        home = Home.load(created.home, {})
        wallet = OrganisationWallet.load(home.card.organisation, home.layout.office)
        return Member(home.card, wallet, home.keys.node, home.keys.consensus)

    @property
    def id(self) -> bytes:
        return self.card.organisation

    @property
    def account(self) -> SigningKey:
        return self.wallet.account


@dataclass(frozen=True)
class Done:
    """A successful transaction."""

    version: int
    operations: tuple[Record, ...]
    executed: Executed

    @property
    def events(self) -> list[Record]:
        return [decode_event(data) for data in self.executed.known]


class Chain:
    """Every `run` is a block of its own, a second after the last."""

    def __init__(self, created: Sequence[CreatedMember]) -> None:
        self.members = [Member.of(one) for one in created]
        self.city, self.lakeside, self.maker, self.pharmacy = self.members
        self.founding = Home.load(created[0].home, {}).founding
        self.id = self.founding.chain
        self.now_ms = self.founding.genesis.created_ms + 1_000
        self.done: list[Done] = []
        self.people: dict[str, PersonKeys] = {}
        self.charters = EpochConfigs(self.founding)
        self._ledger, self._store = MemoryLedgerStore(self.id, self.founding.header.hash), MemoryStateStore()
        self._store.flush(genesis_flush(_RULES, self.founding))
        self._executor = Executor(self.charters, _RULES, self._ledger, self._store)
        self._writes: list[list[LedgerWrite]] = []
        self._nonces: dict[bytes, int] = {}

    @property
    def state(self) -> Any:
        return self._executor.state

    @property
    def height(self) -> int:
        return self._executor.executed

    @property
    def charter(self) -> EpochConfig:
        return self.charters.newest

    @property
    def validators(self) -> list[Member]:
        """The members that have a validator now."""
        return [one for one in self.members if one.card.validator in self.charter.validators]

    # Transactions

    def run(self, sender: SigningKey, *operations: Record, cosigners: Sequence[SigningKey] = ()) -> list[Any]:
        """Commit a transaction that must succeed, and return its events."""
        nonce = self._nonces[sender.public] = self._nonces.get(sender.public, 0) + 1
        version = self.charter.rules
        (executed,) = self._commit([sign(self.id, sender, nonce, self.now_ms + HOUR_MS, operations, cosigners)])
        assert executed.receipt.code == Code.OK, f"{operations} failed with {refusal_of(executed.receipt.code)}"
        self.done.append(Done(version, operations, executed))
        return self.done[-1].events

    def wait(self, passed_ms: int = 0) -> None:
        """Let time pass, and commit an empty block."""
        self.now_ms += passed_ms
        self._commit([])

    def adopt(self, proposal: Record) -> None:
        """Have all validators' members vote for a new epoch configuration, and go on until it is in force."""
        first, *others = self.validators
        (number,) = [one.number for one in self.run(first.account, proposal) if isinstance(one, ProposalMade)]
        for member in others:
            self.run(member.account, CastVote(number, True))
        self.wait(limits.PROPOSAL_NOTICE_MS)
        self.get_ready(number, self.validators)

    def get_ready(self, number: int, members: Sequence[Member]) -> None:
        """Have these members' nodes report ready for a proposal, and go on until it is in force."""
        for member in members:
            if self._executor.next_charter is None:
                self.run(member.node, Ready(number))
        assert self._executor.next_charter is not None, f"proposal {number} was not adopted"
        while self._executor.next_charter is not None:
            self.wait()
        self.wait()
        while self._executor.is_migrating:
            self.wait()

    # People

    def wallet(self, name: str) -> Wallet:
        return Wallet(hash32(f"wallet of {name}"))

    def register(self, name: str, kind: Any = "patient", at: Member | None = None) -> PersonKeys:
        """Register a person, by default as a patient of the first hospital."""
        employer = at or self.city
        person = self.people[name] = self.wallet(name).at(employer.id)
        self.run(person.signing, person.registration(kind, hash32(name)), cosigners=[employer.account])
        return person

    def employ(self, name: str, role: Any, at: Member | None = None, groups: Sequence[Group] = ()) -> PersonKeys:
        """Register a staff member with a credential."""
        person = self.register(name, "practitioner", at)
        self.run((at or self.city).account, CredentialIssue(person.did, role, hash32(name), 0, FOREVER_MS, (*groups,)))
        return person

    def ask(
        self, reader: PersonKeys, pid: bytes, cosigners: Sequence[SigningKey] = (), **changes: Any
    ) -> AccessDecided:
        """Request access to a patient's allergies for treatment, and return the decision."""
        terms = {"compartments": [id16("allergies")], "purpose": "TREAT", "not_after_ms": self.now_ms + HOUR_MS}
        request = request_access(reader, self.id, pid=pid, **terms | changes)
        return self.run(reader.signing, request, cosigners=cosigners)[0]

    # Blocks

    def _commit(self, transactions: Sequence[bytes]) -> list[Executed]:
        executor, charter = self._executor, self.charter
        writes, bodies, chosen = list[LedgerWrite](), [], Selection()
        if transactions:
            data = batches.seal(self.id, self.city.node, len(self.done) + 1, transactions)
            batch, batch_id = batches.parse_batch(data), batches.batch_id(data)
            bodies.append((batch, batches.check_batch(self.id, batch)))
            chosen.batches.append(SimpleNamespace(id=batch_id, transactions=bodies[0][1]))
            writes.append(PutBody(batch_id, data))
        header = build(executor.last, chosen, executor, charter, self.now_ms)
        effects = executor.apply(header, bodies)
        assert not effects.alarms, effects.alarms
        writes.append(AppendBlock(CommittedRecord(header, self._certificate(header))))
        if header.next_validators_hash is not None:
            following = executor.next_charter
            writes += entering(following, header)
            self.charters.add(following.after(header))
        self._ledger.apply(writes)
        self._writes.append(writes)
        self.now_ms += 1_000
        return effects.receipts

    def _certificate(self, header: Any) -> Certificate:
        place = (header.epoch, View(0), header.height)
        empty = Certificate("commit", *place, header.hash, ())
        keys = [one.consensus for one in self.validators]
        signatures = {key.public: key.sign(ballot_statement(self.id, empty, key.public)) for key in keys}
        return build_certificate("commit", place, header.hash, signatures, self.charter.validators)

    def write_into(self, folder: Path) -> None:
        """Give the blocks so far, and its key shares, to the node of a home directory that has never run."""
        home = Home.load(folder, {})
        member = next(one for one in self.members if one.card == home.card)
        with opened_stores(home) as stores:
            for epoch in _by_epoch(self._writes):
                stores.ledger.apply(epoch)
            for name, share in member.shares.items():
                stores.keys.shares.write(name, share)


def _by_epoch(blocks: Sequence[list[LedgerWrite]]) -> list[list[LedgerWrite]]:
    """Join the writes of each epoch's blocks, so that they take one sync."""
    epochs: list[list[LedgerWrite]] = [[]]
    for writes in blocks:
        epochs[-1] += writes
        if not isinstance(writes[-1], AppendBlock):
            epochs.append([])
    return epochs


def consent(name: str, pid: bytes, **changes: Any) -> ConsentGrant:
    """Return a consent that lets anybody read everything for treatment, for good."""
    terms = ConsentGrant(
        consent_id=id16(name),
        pid=pid,
        capacity="patient",
        base="permit",
        actor_commits=(),
        purposes=("TREAT",),
        compartments=None,
        months=None,
        valid_from_ms=0,
        valid_to_ms=FOREVER_MS,
        max_uses=0,
        exceptions=(),
        btg="policy",
        doc_commit=hash32("document"),
        evidence_commit=hash32("evidence"),
    )
    return replace(terms, **changes)
