"""Register a parent or legal guardian at the desk, and witness the registrations of other organisations.

`custodian/consents/proxy_changes.py` keeps a request until its witness answers. `patient_calls` checks who is asking.
"""

import datetime
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Literal, TypeVar

import msgspec
import trio
from msgspec import Meta

from p2pledger.client.drafts import Draft
from p2pledger.custodian.consents.proxy_changes import ChangeState, ProxyChanges, StoredChange, organisation_of
from p2pledger.custodian.staff.console_key import console_key
from p2pledger.health import state_keys
from p2pledger.health.consent.proxies import ProxyGrant, ProxyRevoke, decode_proxy
from p2pledger.health.consent.proxy_rules import rules_of
from p2pledger.portal.staff.desk import DeskConsole
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, P2PLedgerError, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32, Millis
from p2pledger.records.wire.connection import VaultAddress, open_vault
from p2pledger.records.wire.proxy_wire import (
    CosignProxyChange,
    DeclineProxyChange,
    ListProxyChanges,
    ProxyChange,
    ProxyChangesReply,
    ProxySignatureReply,
    WitnessRequest,
)
from p2pledger.records.wire.wire import MEMBER_FRAME_BYTES_MAX, Answer, Done

R = TypeVar("R", bound=Answer)
CHANGE_MS = 14 * 24 * 3600 * 1000
"""How long a witness has to answer."""
USUAL_MAJORITY, LATEST_MAJORITY = 18, 21
"""The age of majority that the desk suggests, and the latest that it accepts, unless the members have set one."""
_VAULT_S = 10.0
_Id = Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")]
_Hash = Annotated[str, Meta(pattern=r"^[0-9a-f]{64}\Z")]


class ProxyForm(msgspec.Struct, frozen=True):
    """What a clerk enters. `patient` and `proxy` are patient numbers."""

    patient: str
    proxy: str
    kind: Literal["parent", "guardian", "end"]
    until: datetime.date | None
    """The first day without the powers."""
    witness: _Id
    document: _Hash


class WitnessAnswer(msgspec.Struct, frozen=True):
    """A witness's decision. `document` is the hash of the scan that the clerk has looked at, or None to decline."""

    custodian: _Id
    digest: _Hash
    document: _Hash | None


class ShownChange(msgspec.Struct, frozen=True, rename="camel"):
    """A change as a clerk sees it. `organisation` is the other one: the witness, or for a witness the custodian."""

    id: str
    digest: str
    organisation: str
    hospital: str
    pid: str
    patient: str
    birth_date: str | None
    proxy: str
    clerk: str
    kind: str
    powers: Sequence[str]
    until_ms: int | None
    state: ChangeState


@dataclass(frozen=True, slots=True)
class ProxyDesk:
    """The desk's operations on proxies. They may raise InvalidInput, Rejected, Refused, Unavailable or StoreError."""

    desk: DeskConsole
    vaults: Mapping[bytes, VaultAddress]

    # At the patient's hospital

    async def overview(self, number: str) -> dict[str, object]:
        """Return a patient's recent requests, the possible witnesses, and the day on which she comes of age."""
        pid, names = await self.desk.require(number), await self._other_members()
        majority = _birthday((await self.desk.describe(number)).birth_date, await self._majority() or USUAL_MAJORITY)
        found = await self._changes().of_patient(pid)
        return {
            "changes": [_shown(one.change, one.witness, names, state) for one, state in found],
            "witnesses": {organisation.hex(): name for organisation, name in names.items()},
            "comesOfAge": majority,
        }

    async def ask(self, form: ProxyForm, clerk: str) -> None:
        """Store a request for the witness."""
        ledger, witness = self.desk.employer.ledger(), Bytes16(bytes.fromhex(form.witness))
        if witness not in await self._other_members():
            raise InvalidInput("the witness must be another member of the consortium")
        pid, did = Bytes16(await self.desk.require(form.patient)), Bytes16(await self.desk.require(form.proxy))
        if pid == did:
            raise InvalidInput("both numbers belong to the same person")
        await self.desk.send_enrolment(pid)
        patient, proxy = await self.desk.describe(form.patient), await self.desk.describe(form.proxy)
        before = await ledger.current(state_keys.proxy(pid, did))
        self._require_change(form, before)
        document, now_ms = Bytes32(bytes.fromhex(form.document)), ledger.time.now_ms()
        operation: ProxyGrant | ProxyRevoke = ProxyRevoke(pid, did)
        if form.kind != "end":
            if not await self.desk.has_own_key(did):  # Whoever claimed that record later would get the powers.
                raise InvalidInput("this person has not joined the portal yet; give them their own code first")
            period = Millis(now_ms - ledger.founding.parameters.drift_ms), await self._end_ms(form, patient.birth_date)
            operation = ProxyGrant(pid, did, form.kind, ("consent", "read"), *period, document)
        change = ProxyChange(
            Bytes16(secrets.token_bytes(16)),
            operation,
            document,
            next(iter(patient.addressee), patient.number or form.patient),
            patient.birth_date,
            next(iter(proxy.addressee), form.proxy),
            clerk,
            Millis(now_ms + CHANGE_MS),
        )
        await self._changes().add(StoredChange(change, witness, before))

    async def withdraw(self, change_id: bytes) -> None:
        """Take back a request that the witness has not signed."""
        await self._changes().withdraw(change_id)

    def _require_change(self, form: ProxyForm, before: bytes | None) -> None:
        """Refuse now what the chain would refuse when the witness signs."""
        proxy, now_ms = None if before is None else decode_proxy(before), self.desk.employer.ledger().time.now_ms()
        if proxy is None or proxy.ended is not None or proxy.terms.valid_to_ms <= now_ms:
            if form.kind == "end":
                raise InvalidInput("this person does not act for the patient")
        elif form.kind != "end":
            raise InvalidInput("this person already acts for the patient")
        elif proxy.is_by_patient:
            raise InvalidInput("the patient chose this person, so only one of the two can end it")

    async def _end_ms(self, form: ProxyForm, birth_date: str | None) -> Millis:
        if form.until is None:
            raise InvalidInput("enter the day on which the powers end")
        end_ms = 1000 * int(datetime.datetime.combine(form.until, datetime.time(), datetime.UTC).timestamp())
        if end_ms <= self.desk.employer.ledger().time.now_ms():
            raise InvalidInput("the day on which the powers end must be in the future")
        latest = _birthday(birth_date, await self._majority() or LATEST_MAJORITY)
        if form.kind == "parent" and latest is not None and form.until > latest:
            raise InvalidInput(f"a parent's powers end when the child comes of age, by {latest.isoformat()}")
        return Millis(end_ms)

    async def _majority(self) -> int | None:
        rules = await self.desk.employer.ledger().current(state_keys.PROXY_RULES)
        age = rules_of({state_keys.PROXY_RULES: rules}).age
        return None if age is None else age.majority

    def _changes(self) -> ProxyChanges:
        employer = self.desk.employer
        return ProxyChanges(employer.tables, employer.ledger, employer.wallet)

    # At the witness

    async def to_witness(self) -> tuple[list[ShownChange], list[str]]:
        """Return the requests of other organisations that await us, and the names of those that did not answer."""
        names, shown, silent = await self._other_members(), list[ShownChange](), list[str]()

        async def look(custodian: bytes) -> None:
            try:
                shown.extend(_shown(one, custodian, names, "waiting") for one in await self._waiting_at(custodian))
            except P2PLedgerError:
                silent.append(names[custodian])

        async with trio.open_nursery() as nursery:
            for custodian in names.keys() & self.vaults.keys():
                nursery.start_soon(look, custodian)
        return sorted(shown, key=lambda one: one.hospital), sorted(silent)

    async def witness(self, answer: WitnessAnswer) -> bytes:
        """Sign and send, or decline, exactly the change that the clerk was shown. Return its patient's pid."""
        custodian = bytes.fromhex(answer.custodian)
        change = next((one for one in await self._waiting_at(custodian) if _digest(one) == answer.digest), None)
        if change is None:
            raise InvalidInput("this request has been answered or withdrawn, or has expired")
        if answer.document is None:
            await self._ask(custodian, DeclineProxyChange(change.id), Done)
            return change.operation.pid
        named = change.operation.evidence_commit if isinstance(change.operation, ProxyGrant) else change.document
        if bytes.fromhex(answer.document) != named:
            raise InvalidInput("this is not the file that the other hospital named; ask them for that one")
        await self._send(custodian, change)
        return change.operation.pid

    async def _send(self, custodian: bytes, change: ProxyChange) -> None:
        ledger, account = self.desk.employer.ledger(), self.desk.employer.wallet().account
        cosigner = (await organisation_of(ledger, custodian)).account
        ledger.collided()  # The vault service shares the account, so the nonce that we remember may be used up.
        sender, nonce = AccountKey(account.public), await ledger.next_nonce()
        draft = Draft.new(ledger.founding.chain, sender, nonce, ledger.expiry(), [change.operation], [cosigner])
        draft = draft.signed(account)
        reply = await self._ask(custodian, CosignProxyChange(change.id, draft.dump()), ProxySignatureReply)
        try:
            receipt = await ledger.send(draft.joined({cosigner: reply.signature}).transaction().data)
        except Rejected as error:
            if error.code is not Code.E_NONCE:
                raise
            ledger.collided()
            raise Unavailable("nothing has changed, because the organisation's account was busy; try again") from error
        if receipt.code != Code.OK:
            raise Refused(Code(receipt.code))

    async def _waiting_at(self, custodian: bytes) -> tuple[ProxyChange, ...]:
        wallet = self.desk.employer.wallet()
        reply = await self._ask(custodian, ListProxyChanges(Bytes16(wallet.organisation)), ProxyChangesReply)
        return decode(tuple[ProxyChange, ...], wallet.custodian.box.open(reply.sealed), MEMBER_FRAME_BYTES_MAX)

    async def _ask(self, custodian: bytes, request: WitnessRequest, kind: type[R]) -> R:
        if custodian not in self.vaults:
            raise Unavailable("this server knows no vault of that hospital; your operator names it in --vault")
        employer = self.desk.employer
        key, chain = console_key(employer.wallet().custodian), employer.ledger().founding.chain
        with trio.move_on_after(_VAULT_S):
            async with open_vault(self.vaults[custodian], key, chain) as vault:
                return await vault.ask(request, kind)
        raise Unavailable("the other hospital's vault service does not answer; try again later")

    async def _other_members(self) -> dict[bytes, str]:
        own, members = self.desk.employer.wallet().organisation, await self.desk.employer.ledger().organisations()
        return {organisation: name for organisation, (name, _) in members.items() if organisation != own}


def _birthday(birth_date: str | None, age: int) -> datetime.date | None:
    """Return the day on which somebody reaches an age, or None without a full date of birth."""
    try:
        born = datetime.date.fromisoformat((birth_date or "")[:10])
        return datetime.date(born.year + age, born.month, 1) + datetime.timedelta(born.day - 1)
    except ValueError:
        return None


def _digest(change: ProxyChange) -> str:
    return sha256(encode(change)).hex()


def _shown(change: ProxyChange, other: bytes, names: Mapping[bytes, str], state: ChangeState) -> ShownChange:
    grant = change.operation if isinstance(change.operation, ProxyGrant) else None
    return ShownChange(
        id=change.id.hex(),
        digest=_digest(change),
        organisation=other.hex(),
        hospital=names.get(other, other.hex()),
        pid=change.operation.pid.hex(),
        patient=change.patient,
        birth_date=change.birth_date,
        proxy=change.proxy,
        clerk=change.clerk,
        kind="end" if grant is None else grant.kind,
        powers=() if grant is None else grant.powers,
        until_ms=None if grant is None else grant.valid_to_ms,
        state=state,
    )
