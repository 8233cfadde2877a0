"""Permissions and restrictions."""

from p2pledger.health.consent.restrictions import DefaultRestore, PermissionGrant, Restrict
from p2pledger.primitives.errors import Code
from tests.releases.chain import FOREVER_MS, Chain, consent
from tests.support.ledger.ledger import id16


def restrict_and_set_aside(chain: Chain) -> None:
    patient, doctor = chain.register("restricting"), chain.people["doctor"]
    restriction = Restrict(id16("restriction"), patient.did, "patient", 0, FOREVER_MS)
    chain.run(patient.signing, restriction, PermissionGrant(consent("permission", patient.did)))
    assert chain.ask(doctor, patient.did).decision == Code.E_OBJECTION
    chain.run(patient.signing, PermissionGrant(consent("exemption", patient.did), (restriction.consent_id,)))
    assert chain.ask(doctor, patient.did).is_allowed


def restore_the_default(chain: Chain) -> None:
    chain.run(chain.people["ann"].signing, DefaultRestore(id16("Ann's consent"), "patient"))
