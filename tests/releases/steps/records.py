"""The threshold key, record batches, key releases and erasure."""

from p2pledger.health.key_release import deposits
from p2pledger.health.key_release.release_receipts import Released, ReleaseReceipt
from p2pledger.health.records import erasure
from p2pledger.health.records.commitments import RecordRef, scope_commit
from p2pledger.health.records.integrity import IntegrityAlert
from p2pledger.health.records.versions import RecordSupersede, Revision
from p2pledger.health.threshold.dkg import CeremonyId
from p2pledger.health.threshold.encryption import BoxSecret
from p2pledger.health.threshold.long_term import LongTerm, LongTermHolder
from p2pledger.health.threshold.participant import Participant, seeded
from p2pledger.health.threshold_key import key_duties
from p2pledger.health.threshold_key.contracts import LtsComplaint, active_key, ceremony_of
from p2pledger.health.threshold_key.key_keeper import SecretName
from p2pledger.health.threshold_key.share_reports import HeldShare, ShareReport, proof_context
from tests.releases.chain import Chain, Member
from tests.support.health.world import batch
from tests.support.ledger.ledger import hash32, id16

RELEASED_ACCESS = id16("access with released shares")
_CEREMONY = CeremonyId(1, 0, 0)
_FIRST, _SECOND = id16("first batch"), id16("second batch")


def generate_the_threshold_key_despite_a_false_complaint(chain: Chain) -> None:
    participants = [(one, Participant(chain.id, _CEREMONY, hash32(one.card.name), None)) for one in chain.validators]
    for _ in range(5):  # join, deal, report, justify, confirm
        for member, participant in participants:
            _speak(chain, member, participant)
    assert active_key(1, chain.state) is not None
    for member, participant in participants:
        share = key_duties.late_share(_CEREMONY, participant, member.card.validator, chain.state)
        member.shares[SecretName("share", _CEREMONY)] = share


def _speak(chain: Chain, member: Member, participant: Participant) -> None:
    operations = key_duties.answer(_CEREMONY, participant, member.card.validator, chain.state, chain.now_ms).operations
    if operations and isinstance(operations[0], LtsComplaint) and member is chain.city:
        operations = (
            LtsComplaint(_CEREMONY, (ceremony_of(_CEREMONY, chain.state).dealer(chain.maker.card.validator),)),
        )
    if operations:
        chain.run(member.node, *operations)


def report_shares(chain: Chain) -> None:
    active = active_key(1, chain.state)
    for member in chain.validators:
        index, share = active.index_of(member.card.validator), member.shares[SecretName("share", _CEREMONY)]
        context = proof_context(chain.id, member.card.node, active.key)
        proof = LongTermHolder(LongTerm(active.key), index, share).prove_possession(context, seeded(context))
        chain.run(member.node, ShareReport(1, 0, HeldShare(index, proof)))


def commit_and_revise_records(chain: Chain) -> None:
    for member in chain.validators:
        chain.run(member.node, deposits.DepositKey(BoxSecret(hash32(member.card.name)).public))
    city = chain.city
    terms = {"pid": chain.people["ann"].did, "custodian": city.id, "author_org": city.id}
    chain.run(city.account, batch(batch_id=_FIRST, **terms))
    table = deposits.newest_table(chain.state).number
    for member in chain.validators:
        chain.run(member.node, deposits.DepositAck(_FIRST, table, deposits.bits_of(range(7))))
    revision = RecordSupersede(_SECOND, "revised", (Revision(_FIRST, 0, 0),), ())
    chain.run(city.account, batch(batch_id=_SECOND, **terms), revision)


def release_shares_for_an_altered_record(chain: Chain) -> None:
    doctor = chain.people["doctor"]
    assert chain.ask(doctor, chain.people["ann"].did, access_id=RELEASED_ACCESS).is_allowed
    chain.run(chain.city.node, ReleaseReceipt((Released(RELEASED_ACCESS, 1),)))
    chain.run(doctor.signing, IntegrityAlert(_FIRST, 1, RELEASED_ACCESS, hash32("expected"), hash32("found")))


def erase_a_record(chain: Chain) -> None:
    city, ann, erase_id, salt = chain.city, chain.people["ann"], id16("erasure"), hash32("letter")
    chain.run(city.account, erasure.HolderRegister(city.id, chain.lakeside.id, True))
    scope = scope_commit(salt, [RecordRef(_FIRST, 2)])
    chain.run(ann.signing, erasure.EraseRequest(erase_id, ann.did, "patient", scope, 1))
    chain.run(city.account, erasure.EraseDecision(erase_id, "accept", None, (erasure.ErasedPart(_FIRST, (2,)),), salt))
    for member in (city, chain.lakeside):
        chain.run(member.account, erasure.EraseCertificate(erase_id, hash32("report"), chain.now_ms - 1_000))
