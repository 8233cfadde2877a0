"""Write enrolment.json: the bytes of each enrolment operation of protocol version 3, with its events and writes.

Run `python -m tests.releases.vectors.generate_enrolment`. Everything follows from fixed seeds.
"""

import json
from pathlib import Path
from typing import Any

from p2pledger.execution.keys import APPLICATION_FIRST
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.enrolment.claims import ClaimOffer, PatientClaim
from p2pledger.health.enrolment.contracts import CUSTODIAL, PatientConvert
from p2pledger.health.enrolment.desk_recovery import DeskRecoverySet, PatientReclaim, RecoveryOffer
from p2pledger.health.enrolment.merges import PatientMerge, PatientSeparate
from p2pledger.health.enrolment.paper import PaperWithdraw
from p2pledger.health.enrolment.policy import PaperConsentVote
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.wallet.enrolment import custodial_persona, enrol_patients
from tests.support.health.enrolled import ANN, ANN_KEY, CLERK, CUSTODIAN, TWIN, Enrolled
from tests.support.health.world import BERG, DAY_MS, NURSE, TAL, account
from tests.support.ledger.ledger import hash32, id16, key

PATH = Path(__file__).with_name("enrolment.json")


def _step(world: Enrolled, sender: SigningKey, operation: Record, *cosigners: SigningKey) -> dict[str, Any]:
    effects = world.run(world.signed(sender, operation, cosigners=cosigners))
    writes = {where: value for where, value in effects.writes.items() if where[0] >= APPLICATION_FIRST}
    return {
        "kind": type(operation).__name__,
        "operation": encode(operation).hex(),
        "code": effects.receipts[0].receipt.code,
        "events": [event.hex() for event in effects.receipts[0].events],
        "writes": {where.hex(): None if value is None else value.hex() for where, value in sorted(writes.items())},
    }


def vectors() -> list[dict[str, Any]]:
    world, early = Enrolled("basic-normal"), custodial_persona(CUSTODIAN, id16("early"))
    request = world.request("access", NURSE, pid=ANN, organisation=id16("Berg"), basis=None, actor_opening=None)
    steps = [
        (BERG, enrol_patients(CUSTODIAN, [ANN, id16("new")])),
        (early.signing, early.registration("patient", CUSTODIAL), BERG),
        (BERG, PatientConvert(early.did), early.signing),
        (BERG, world.form("objection", TWIN, base="deny"), CLERK),
        (BERG, PatientMerge(ANN, TWIN)),
        (NURSE, request),
        (BERG, PaperWithdraw(id16("objection"), "withdrawn", id16("clerk"), hash32("note")), CLERK),
        (TAL, PaperConsentVote(opens=True)),
    ]
    for pid in (ANN, TWIN):
        steps.append((BERG, ClaimOffer(pid, account(pid.hex()), world.now_ms + DAY_MS, hash32("wrapped"))))
        steps.append((ANN_KEY, PatientClaim(pid, hash32("own box"), hash32("rewrapped")), key(pid.hex())))
    steps += [
        (ANN_KEY, PatientSeparate(ANN, TWIN)),
        (ANN_KEY, ReaderBlock(id16("block"), ANN, "patient", "person", id16("doctor"), 2**50)),
        (ANN_KEY, DeskRecoverySet(ANN, is_allowed=True)),
        (BERG, RecoveryOffer(ANN, account("recovery"), id16("clerk")), CLERK),
    ]
    recorded = [_step(world, *step) for step in steps]
    world.now_ms += DAY_MS
    return [*recorded, _step(world, key("new phone"), PatientReclaim(ANN, hash32("new box")), key("recovery"))]


if __name__ == "__main__":
    PATH.write_text(json.dumps(vectors(), indent=1) + "\n")
