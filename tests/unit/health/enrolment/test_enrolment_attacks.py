"""What a hospital cannot do to the patients whom it enrols. Each attack works without its one check."""

import pytest
from msgspec.structs import replace

from p2pledger.chain.transaction import parse
from p2pledger.health import queries, state_keys
from p2pledger.health.enrolment import claims, contracts, decisions, merges, paper, status
from p2pledger.health.enrolment.claims import PatientClaim, decode_code
from p2pledger.health.enrolment.contracts import CUSTODIAL, PatientConvert
from p2pledger.health.enrolment.merges import PatientMerge, PatientSeparate
from p2pledger.health.enrolment.status import NO_KEY
from p2pledger.health.identity import directory, guardian_state
from p2pledger.health.identity.stolen_keys import KeyRevoke
from p2pledger.health.key_release.policy import ReleaseClock, foresee, judge_access
from p2pledger.primitives import limits, signatures
from p2pledger.primitives.errors import Code
from p2pledger.wallet.enrolment import custodial_persona, enrol_patients
from tests.support.attack import Without
from tests.support.health.enrolled import ANN, ANN_KEY, CLERK, CUSTODIAN, SHAM, TWIN, Enrolled
from tests.support.health.world import BERG, DAY_MS, DOCTOR, NURSE, PATIENT, PID, TAL, account
from tests.support.ledger.ledger import hash32, id16


@pytest.mark.attack("T117")
def test_a_hospital_cannot_sign_as_an_enrolled_patient(without: Without) -> None:
    def attack(world: Enrolled) -> Code:
        return world.submit(BERG, world.terms("forged"))

    with without(directory.require_owner, "raise Refused(Code.E_NOT_OWNER)"):
        assert attack(Enrolled()) == Code.OK
    assert attack(Enrolled()) == Code.E_NOT_OWNER


def test_no_signature_is_valid_for_a_patient_without_a_key() -> None:
    """For a small-order key, the identity point with S = 0 would satisfy the equation for every message."""
    forged = [(NO_KEY, bytes([number]), bytes([1]) + bytes(63)) for number in range(16)]
    assert not any(any(signatures.signature_rule_of(version)(forged)) for version in (1, 2, 3))


@pytest.mark.attack("T118")
def test_a_paper_consent_does_not_open_records_to_other_organisations(without: Without) -> None:
    def attack(world: Enrolled) -> list[Code]:
        world.paper()
        return [world.code(DOCTOR), world.code(DOCTOR, basis=id16("form"))]

    with without(decisions._decide_alone, "if decision.code == Code.OK and held.paper_only_for"):
        assert attack(Enrolled()) == [Code.OK] * 2
    assert attack(Enrolled()) == [Code.E_NO_CONSENT] * 2


@pytest.mark.attack("T119")
def test_a_clerk_is_named_only_with_their_signature(without: Without) -> None:
    def attack(world: Enrolled) -> Code:
        return world.submit(BERG, world.form())

    with without(status.require_clerk, "raise Refused(Code.E_COSIGNERS)"):
        assert attack(Enrolled()) == Code.OK
    assert attack(Enrolled()) == Code.E_COSIGNERS


@pytest.mark.attack("T119")
@pytest.mark.attack("T127")
def test_only_the_custodian_records_forms_and_merges(without: Without) -> None:
    def attack(world: Enrolled) -> list[Code]:
        return [world.submit(TAL, world.form(), cosigners=[CLERK]), world.submit(TAL, PatientMerge(ANN, PID))]

    with without(status.require_custodian, "raise Refused(Code.E_ROLE)"):
        assert attack(Enrolled()) == [Code.OK] * 2
    assert attack(Enrolled()) == [Code.E_ROLE] * 2


@pytest.mark.attack("T120")
def test_a_paper_form_cannot_forbid_breaking_the_glass(without: Without) -> None:
    with without(paper.record, "raise Refused(Code.E_BTG_FORBIDDEN)"):
        assert Enrolled().objects(btg="never") == Code.OK
    assert Enrolled().objects(btg="never") == Code.E_BTG_FORBIDDEN


@pytest.mark.attack("T120")
def test_paper_forms_leave_room_for_the_patients_own_consents(without: Without) -> None:
    def attack(world: Enrolled) -> Code:
        for first in range(0, limits.CONSENTS_PER_PATIENT_MAX, 64):
            world.submit(BERG, *(world.form(str(first + number)) for number in range(64)), cosigners=[CLERK])
        return world.claimed().submit(ANN_KEY, world.terms("own"))

    with without(paper.record, "raise Refused(Code.E_QUOTA)"):
        assert attack(Enrolled()) == Code.E_QUOTA
    assert attack(Enrolled()) == Code.OK


@pytest.mark.attack("T121")
def test_an_enrolment_never_replaces_an_identity(without: Without) -> None:
    def attack(world: Enrolled) -> tuple[Code, bytes | None]:
        return world.submit(TAL, enrol_patients(CUSTODIAN, [PID])), queries.custodian_of(PID, world.state)

    with without(contracts.enrol, "if state.get(state_keys.identity(pid)) is not None"):
        assert attack(Enrolled()) == (Code.OK, id16("Tal"))
    assert attack(Enrolled()) == (Code.E_DUP, id16("Berg"))


@pytest.mark.attack("T122")
def test_a_claim_needs_the_newest_code(without: Without) -> None:
    def attack(code: str) -> Code:
        world = Enrolled()
        assert (world.offer("lost letter"), world.offer()) == (Code.OK, Code.OK)
        return world.claim(code, sender=SHAM)

    with without(claims.claim, "raise Refused(Code.E_COSIGNERS)"):
        assert {attack("guess"), attack("lost letter")} == {Code.OK}
    assert {attack("guess"), attack("lost letter")} == {Code.E_COSIGNERS}


@pytest.mark.attack("T122")
def test_a_code_expires(without: Without) -> None:
    def attack(world: Enrolled) -> Code:
        world.offer()
        world.now_ms += DAY_MS
        return world.claim()

    with without(claims.claim, "raise Refused(Code.E_EXPIRED)"):
        assert attack(Enrolled()) == Code.OK
    assert attack(Enrolled()) == Code.E_EXPIRED


@pytest.mark.attack("T122")
def test_whoever_sees_a_claim_cannot_send_it_as_their_own(without: Without) -> None:
    def attack(world: Enrolled) -> Code:
        world.offer()
        claim = PatientClaim(ANN, hash32("own box"), hash32("rewrapped"))
        (seen,) = parse(world.signed(ANN_KEY, claim)).operations_by(world.application.decode)
        return world.submit(SHAM, replace(seen, box=hash32("the thief's box")))

    with without(claims.claim, "raise Refused(Code.E_COSIGNERS)"):
        assert attack(Enrolled()) == Code.OK
    assert attack(Enrolled()) == Code.E_COSIGNERS


@pytest.mark.attack("T123")
def test_no_code_is_issued_for_a_patient_who_has_a_key(without: Without) -> None:
    def attack(world: Enrolled) -> list[Code]:
        return [world.claimed().offer("second"), world.offer("third", PID)]

    with without(claims.offer, "raise Refused(Code.E_STATE)"):
        assert attack(Enrolled()) == [Code.OK] * 2
    assert attack(Enrolled()) == [Code.E_STATE] * 2


@pytest.mark.attack("T123")
def test_no_form_is_recorded_or_withdrawn_for_a_patient_who_has_a_key(without: Without) -> None:
    def attack(world: Enrolled) -> set[Code]:
        world.objects()
        world.merged().claimed()
        return {world.paper("a"), world.paper("b", TWIN), world.paper("c", PID), world.withdraw("objection")}

    with without(paper._require_form, "raise Refused(Code.E_NOT_OWNER)"):
        assert attack(Enrolled()) == {Code.OK}
    assert attack(Enrolled()) == {Code.E_NOT_OWNER}


@pytest.mark.attack("T123")
def test_a_patients_own_key_is_never_converted(without: Without) -> None:
    """Not even if the patient is tricked into signing, or if the registration claims that the key is custodial."""

    def tricked(world: Enrolled) -> Code:
        return world.submit(BERG, PatientConvert(PID), cosigners=[PATIENT])

    def unsigned(world: Enrolled) -> Code:
        held = custodial_persona(CUSTODIAN, id16("early"))
        world.submit(held.signing, held.registration("patient", CUSTODIAL), cosigners=[BERG])
        return world.submit(BERG, PatientConvert(held.did))

    with without(contracts.convert, "raise Refused(Code.E_NOT_OWNER)"):
        assert tricked(Enrolled()) == Code.OK
    with without(contracts.convert, "raise Refused(Code.E_COSIGNERS)"):
        assert unsigned(Enrolled()) == Code.OK
    assert (tricked(Enrolled()), unsigned(Enrolled())) == (Code.E_NOT_OWNER, Code.E_COSIGNERS)


@pytest.mark.attack("T124")
def test_a_hospital_that_claims_a_record_itself_cannot_hide_it(without: Without) -> None:
    """To keep the patient from noticing, it would have to give her a code afterwards."""

    def attack(world: Enrolled) -> Code:
        world.offer("her letter")
        return world.claimed(sender=SHAM).offer("a new letter")

    with without(claims.offer, "raise Refused(Code.E_STATE)"):
        assert attack(Enrolled()) == Code.OK
    world = Enrolled()
    assert attack(world) == Code.E_STATE
    assert decode_code(world.state.get(state_keys.claim_code(account("her letter")))).replaced_ms is not None
    told = [(entry.kind, entry.author) for entry in world.history()]
    assert told == [("code-issued", BERG.public), ("code-issued", BERG.public), ("claimed", SHAM.public)]


@pytest.mark.attack("T124")
@pytest.mark.parametrize("has_sham_identity", [False, True])
def test_a_hospital_cannot_claim_the_duplicate_of_a_patient_who_has_a_key(
    without: Without, has_sham_identity: bool
) -> None:
    """Its consent would override her objection, and the claim would not be in any history that she can see."""

    def attack() -> tuple[Code, Code]:
        world = Enrolled().claimed().merged()
        assert world.submit(ANN_KEY, world.terms("her objection", base="deny", purposes=())) == Code.OK
        if has_sham_identity:
            assert world.submit(BERG, enrol_patients(CUSTODIAN, [id16("sham")])) == Code.OK
            world.claimed(id16("sham"), SHAM).merged(TWIN, id16("sham"))
        world.offer("own code", TWIN)
        claimed = world.claim("own code", TWIN, SHAM)
        if claimed == Code.OK:
            world.submit(SHAM, world.terms("forged", TWIN, capacity="proxy" if has_sham_identity else "patient"))
        return claimed, world.code(pid=TWIN, basis=id16("forged"))

    with without(claims.claim, "raise Refused(Code.E_NOT_OWNER)"):
        assert attack() == (Code.OK, Code.OK)
    assert attack() == (Code.E_NOT_OWNER, Code.E_NO_CONSENT)


def test_separating_a_duplicate_in_order_to_claim_it_shows_in_the_patients_history() -> None:
    world = Enrolled().claimed().merged()
    assert world.submit(BERG, PatientSeparate(ANN, TWIN)) == Code.OK
    world.claimed(TWIN, SHAM).merged()
    told = [(entry.kind, entry.other, entry.is_by_patient) for entry in world.history()[-2:]]
    assert told == [("separated", TWIN, False), ("merged", TWIN, False)]


@pytest.mark.attack("T123")
def test_a_hospital_cannot_replace_a_patients_key_as_it_can_an_employees(without: Without) -> None:
    def attack() -> Code:
        return Enrolled().claimed().submit(BERG, KeyRevoke(ANN, ANN_KEY.public))

    with without(directory.require_employer, "raise Refused(Code.E_ROLE)"):
        assert attack() == Code.OK
    assert attack() == Code.E_ROLE


@pytest.mark.attack("T125")
def test_a_merge_with_a_sham_gives_no_power_over_a_claimed_record(without: Without) -> None:
    def merged_with_sham() -> Enrolled:
        world = Enrolled().claimed().claimed(TWIN, SHAM).merged()
        assert world.submit(SHAM, world.terms("sham's", TWIN)) == Code.OK
        return world

    with without(directory.require_owner, "raise Refused(Code.E_NOT_OWNER)"):
        world = merged_with_sham()
        assert world.submit(SHAM, world.terms("forged")) == Code.OK
    world = merged_with_sham()
    assert world.submit(SHAM, world.terms("forged")) == Code.E_NOT_OWNER
    assert world.submit(SHAM, world.terms("forged", capacity="proxy")) == Code.E_CAPACITY
    assert {world.code(DOCTOR), world.code(DOCTOR, basis=id16("sham's"))} == {Code.E_NO_CONSENT}
    assert not queries.may_see_patient(account("sham"), ANN, world.state)


@pytest.mark.attack("T126")
def test_an_objection_is_not_evaded_under_the_other_identity_or_an_older_consent(without: Without) -> None:
    """The contract, a dry run and the release of keys for an earlier access all give the same answer."""

    def attack(pid: bytes) -> set[Code]:
        world = Enrolled().merged()
        world.paper()
        earlier = world.read(basis=id16("form"))
        world.objects(pid=pid)
        now = ReleaseClock(world.now_ms, world.now_ms, 0, 0)
        asked = world.request("dry run", NURSE, pid=ANN, organisation=id16("Berg"), basis=id16("form"))
        foreseen = foresee(world.state, asked, account("nurse"), now).code
        return {world.code(basis=id16("form")), foreseen, judge_access(world.state, earlier.access_id, now)}

    with without(decisions.decide, "if objections"):
        assert attack(ANN) == attack(TWIN) == {Code.OK}
    assert attack(ANN) == attack(TWIN) == {Code.E_OBJECTION}


@pytest.mark.attack("T127")
def test_a_hospital_cannot_separate_what_one_patient_has_claimed(without: Without) -> None:
    def claimed_twice() -> Enrolled:
        return Enrolled().merged().claimed().claimed(TWIN)

    with without(merges.separate, "raise Refused(Code.E_NOT_OWNER)"):
        assert claimed_twice().submit(BERG, PatientSeparate(ANN, TWIN)) == Code.OK
    assert claimed_twice().submit(BERG, PatientSeparate(ANN, TWIN)) == Code.E_NOT_OWNER
    assert claimed_twice().submit(ANN_KEY, PatientSeparate(ANN, TWIN)) == Code.OK


@pytest.mark.attack("T128")
def test_a_frozen_key_cannot_act_for_its_duplicate(without: Without, monkeypatch: pytest.MonkeyPatch) -> None:
    def attack() -> tuple[Code, Code]:
        world = Enrolled().merged().claimed().claimed(TWIN)
        with monkeypatch.context() as patch:
            patch.setattr(guardian_state, "is_frozen", lambda pid, *_: pid == ANN)
            granted = world.submit(ANN_KEY, world.terms("thief's", TWIN, capacity="proxy"))
            return granted, world.code(ANN_KEY, TWIN, purpose="PWATRNY")

    with without(claims.grant, "raise Refused(Code.E_FROZEN)"), without(decisions.evaluate, "if plain.basis =="):
        assert attack() == (Code.OK, Code.OK)
    assert attack() == (Code.E_FROZEN, Code.E_FROZEN)
