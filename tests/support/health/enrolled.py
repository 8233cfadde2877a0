"""A chain of protocol version 3 on which Berg has enrolled Ann and her duplicate, and employs a clerk and a nurse."""

from typing import Any

from p2pledger.chain.genesis import Parameters
from p2pledger.health import state_keys
from p2pledger.health.access import log
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.consent.contracts import ConsentGrant
from p2pledger.health.consent.evaluator import DefaultPolicy
from p2pledger.health.enrolment.claims import ClaimOffer, PatientClaim
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.health.enrolment.paper import PaperConsent, PaperWithdraw
from p2pledger.health.enrolment.status import HistoryEntry, decode_entry, status_of
from p2pledger.health.vocabulary import RevokeReason
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from p2pledger.wallet.enrolment import enrol_patients
from p2pledger.wallet.keyring import Custodian
from tests.support.health.world import BERG, DAY_MS, DOCTOR, EMERGENCY, FOREVER_MS, NURSE, TAL, World, account
from tests.support.ledger.ledger import hash32, id16, key

ANN, TWIN = id16("Ann"), id16("Ann's duplicate")
ANN_KEY, CLERK, SHAM = key("Ann"), key("clerk"), key("sham")
CUSTODIAN = Custodian.of_box_seed(id16("Berg"), hash32("Berg's box"))


class Enrolled(World):
    """The nurse works at Berg, the custodian. The doctor works at Tal, and may break the glass."""

    def __init__(self, policy: DefaultPolicy = "deny") -> None:
        super().__init__(Parameters(default_policy=policy), rules=3)
        for name, role in (("clerk", "clerk"), ("nurse", "nurse")):
            self.register(name, "practitioner", BERG, "Berg")
            assert self.credential(name, BERG, role=role) == Code.OK
        assert self.credential("doctor", TAL, role="paramedic", groups=(EMERGENCY,)) == Code.OK
        assert self.submit(BERG, enrol_patients(CUSTODIAN, [ANN, TWIN])) == Code.OK

    def terms(self, name: str, pid: bytes = ANN, **changes: Any) -> ConsentGrant:
        """Return a consent that lets anybody read everything for treatment, for good."""
        wide = {"actor_commits": (), "compartments": None, "valid_to_ms": FOREVER_MS}
        return self.consent(consent_id=id16(name), pid=pid, **(wide | changes))

    def form(self, name: str = "form", pid: bytes = ANN, **changes: Any) -> PaperConsent:
        return PaperConsent(self.terms(name, pid, **changes), id16("clerk"), hash32(f"scan of {name}"))

    def paper(self, name: str = "form", pid: bytes = ANN, **changes: Any) -> Code:
        return self.submit(BERG, self.form(name, pid, **changes), cosigners=[CLERK])

    def objects(self, name: str = "objection", pid: bytes = ANN, **changes: Any) -> Code:
        return self.paper(name, pid, **({"base": "deny", "purposes": ()} | changes))

    def withdraw(self, name: str, reason: RevokeReason = "withdrawn") -> Code:
        return self.submit(BERG, PaperWithdraw(id16(name), reason, id16("clerk"), hash32("note")), cosigners=[CLERK])

    def offer(self, code: str = "code", pid: bytes = ANN, lasts_ms: int = DAY_MS) -> Code:
        return self.submit(BERG, ClaimOffer(pid, account(code), self.now_ms + lasts_ms, hash32("wrapped")))

    def claim(self, code: str = "code", pid: bytes = ANN, sender: SigningKey = ANN_KEY) -> Code:
        return self.submit(sender, PatientClaim(pid, hash32("own box"), hash32("rewrapped")), cosigners=[key(code)])

    def claimed(self, pid: bytes = ANN, sender: SigningKey = ANN_KEY) -> "Enrolled":
        code = f"code for {pid.hex()}"
        assert (self.offer(code, pid), self.claim(code, pid, sender)) == (Code.OK, Code.OK)
        return self

    def merged(self, pid: bytes = ANN, other: bytes = TWIN) -> "Enrolled":
        assert self.submit(BERG, PatientMerge(pid, other)) == Code.OK
        return self

    def read(self, reader: SigningKey = NURSE, pid: bytes = ANN, **changes: Any) -> AccessDecided:
        """Ask for the allergies without naming a consent, and return the decision."""
        organisation = id16("Tal" if reader is DOCTOR else "Berg")
        asked = {"pid": pid, "organisation": organisation, "basis": None, "actor_opening": None} | changes
        cosigners = [TAL] if changes.get("purpose") == "BTG" else []
        return self.decided(self.request(f"access {self.height}", reader, **asked), reader, cosigners)

    def code(self, reader: SigningKey = NURSE, pid: bytes = ANN, **changes: Any) -> Code:
        return Code(self.read(reader, pid, **changes).decision)

    def break_glass(self, pid: bytes = ANN) -> Code:
        return self.code(DOCTOR, pid, purpose="BTG", reason_commit=hash32("reason"))

    def lines(self, pid: bytes = ANN) -> list[log.LogLine]:
        return log.check_lines(pid, log.lines(pid, self.state), log.head(pid, self.state))

    def history(self, pid: bytes = ANN) -> list[HistoryEntry]:
        numbers = range(1, status_of(pid, self.state).history + 1)
        return [decode_entry(self.state.get(state_keys.patient_history(pid, number))) for number in numbers]
