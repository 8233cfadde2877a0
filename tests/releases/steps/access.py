"""Consents, proxies, emergencies and leases."""

from msgspec.structs import replace

from p2pledger.health.access.break_glass import BtgReview
from p2pledger.health.access.emergency import EmergencyAnchor, OfflineOpening, sign_opening
from p2pledger.health.access.emergency_sequences import EmergencySequenceAnchor, sequence_start
from p2pledger.health.access.leases import LEASE, NO_SCOPE, LeaseClose
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import ConsentRevoke, sign_pop
from p2pledger.health.consent.proxies import DeceasedMark, ProxyGrant, ProxyRevoke
from p2pledger.primitives.errors import Code
from p2pledger.wallet.consents import request_access
from tests.releases.chain import FOREVER_MS, Chain, consent
from tests.support.ledger.ledger import hash32, id16


def consent_and_block(chain: Chain) -> None:
    bob, doctor = chain.register("bob"), chain.people["doctor"]
    chain.run(bob.signing, consent("Bob's first", bob.did))
    chain.run(bob.signing, ConsentRevoke(id16("Bob's first"), "withdrawn"), consent("Bob's second", bob.did))
    chain.run(bob.signing, ReaderBlock(id16("block"), bob.did, "patient", "person", doctor.did, FOREVER_MS))
    assert chain.ask(doctor, bob.did).decision == Code.E_OBJECTION


def block_a_hospital(chain: Chain) -> None:
    dora = chain.register("dora")
    chain.run(
        dora.signing, ReaderBlock(id16("Dora's"), dora.did, "patient", "organisation", chain.lakeside.id, FOREVER_MS)
    )


def proxy_and_death(chain: Chain) -> None:
    patient, son = chain.register("grandmother"), chain.register("son")
    chain.run(patient.signing, ProxyGrant(patient.did, son.did, "attorney", ("read",), 0, FOREVER_MS, hash32("deed")))
    chain.run(patient.signing, ProxyRevoke(patient.did, son.did))
    chain.run(chain.city.account, DeceasedMark(patient.did, True, hash32("death")), cosigners=[chain.lakeside.account])


def break_the_glass_until_the_alarm(chain: Chain) -> None:
    doctor, ann = chain.people["doctor"], chain.people["ann"]
    for _ in range(chain.charter.parameters.break_glass_alarm_uses):
        decided = chain.ask(doctor, ann.did, [chain.people["clerk"].signing], purpose="BTG", reason=b"unconscious")
        assert decided.is_allowed
    chain.run(chain.city.account, BtgReview(decided.access_id, "justified", hash32("note")))


def open_offline(chain: Chain) -> None:
    doctor = chain.people["doctor"]
    opening = OfflineOpening(
        organisation=chain.city.id,
        number=1,
        previous=bytes(32),
        access_id=id16("offline"),
        pid=chain.people["ann"].did,
        capsule=hash32("capsule"),
        opened_ms=chain.now_ms,
        reader=doctor.account,
        reason_commit=hash32("reason"),
    )
    chain.run(chain.city.account, EmergencyAnchor(opening, sign_opening(doctor.signing, chain.id, opening)))
    machine = id16("machine")
    own = replace(opening, previous=sequence_start(machine), access_id=id16("without the database"))
    chain.run(chain.city.account, EmergencySequenceAnchor(machine, own, sign_opening(doctor.signing, chain.id, own)))


def read_under_a_lease(chain: Chain) -> None:
    doctor, gateway = chain.people["doctor"], chain.register("gateway", "practitioner")
    lease_id, pid = LEASE + bytes(12), chain.people["ann"].did
    request = request_access(
        doctor, chain.id, pid=pid, compartments=[id16("notes")], purpose="TREAT", not_after_ms=chain.now_ms + 60_000
    )
    pop = sign_pop(doctor.signing, chain.id, gateway.account, lease_id, NO_SCOPE)
    lease = replace(request, access_id=lease_id, scope_commit=NO_SCOPE, reader_eph_x25519=gateway.account, pop=pop)
    assert chain.run(doctor.signing, lease)[0].is_allowed
    chain.run(gateway.signing, LeaseClose(lease_id, 2, 3, hash32("records")))
