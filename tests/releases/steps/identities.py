"""Staff, their keys and credentials, and patients' guardians."""

from msgspec.structs import replace

from p2pledger.health.identity import guardian_state as guardians
from p2pledger.health.identity.credentials import CredentialRevoke
from p2pledger.health.identity.directory import IdentityResume, IdentitySuspend, KeyRotate
from p2pledger.health.identity.stolen_keys import IdentityRekey, KeyRevoke
from tests.releases.chain import DAY_MS, FOREVER_MS, Chain
from tests.support.health.guarded import approvals, salt
from tests.support.ledger.ledger import hash32, id16, key

_GUARDIANS = ("aunt", "brother")


def change_a_nurses_standing_and_keys(chain: Chain) -> None:
    nurse, city = chain.employ("nurse", "nurse"), chain.city.account
    rotated, new = key("the nurse's second key"), key("the nurse's third key")
    chain.run(city, IdentitySuspend(nurse.did))
    chain.run(city, IdentityResume(nurse.did))
    chain.run(nurse.signing, KeyRotate(nurse.did, rotated.public, hash32("second box")), cosigners=[rotated])
    chain.run(city, KeyRevoke(nurse.did, rotated.public))
    chain.run(new, IdentityRekey(nurse.did, new.public, hash32("third box")), cosigners=[city, chain.lakeside.account])
    chain.run(city, CredentialRevoke(nurse.did, "nurse"))


def freeze_and_recover_with_guardians(chain: Chain) -> None:
    patient, city, delay_ms = chain.register("guarded"), chain.city.account, 3 * DAY_MS
    pid = patient.did
    commits = [guardians.guardian_commit(pid, salt(name), key(name).public) for name in _GUARDIANS]
    chain.run(patient.signing, guardians.GuardianSet(pid, 2, guardians.sorted_commits(commits), delay_ms, None, 0))
    until_ms = chain.now_ms + DAY_MS
    for kind, signed in ((guardians.Freeze, guardians.freeze_bytes), (guardians.Unfreeze, guardians.unfreeze_bytes)):
        chain.run(city, kind(pid, until_ms, approvals(_GUARDIANS, signed(chain.id, pid, until_ms))))
    chain.run(patient.signing, guardians.RecoveryVeto(pid, _start_recovery(chain, pid, "a thief")))
    recovery = _start_recovery(chain, pid, "the patient's new wallet")
    chain.wait(delay_ms)
    chain.run(city, guardians.RecoveryFinalize(pid, recovery))


def _start_recovery(chain: Chain, pid: bytes, name: str) -> bytes:
    start = guardians.RecoveryStart(pid, id16(name), key(name).public, hash32(name), FOREVER_MS, (), False)
    chain.run(key(name), replace(start, approvals=approvals(_GUARDIANS, guardians.start_bytes(start, chain.id))))
    return start.recovery
