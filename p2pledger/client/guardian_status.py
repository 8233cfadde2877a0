"""A patient's guardian status as nodes report it: required approvals, pending changes and any freeze."""

from dataclasses import dataclass

from p2pledger.health.identity.guardian_state import Guardianship, PatientRecovery, decode_recovery
from p2pledger.health.wire.api import GuardiansReply
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode


@dataclass(frozen=True, slots=True)
class GuardianStatus:
    """A patient's guardians and wallet recovery, as last stored on the chain.

    Use `Guardianship.at` to apply the delayed changes that have become due since then.
    """

    guardianship: Guardianship
    recovery: PatientRecovery | None
    """The wallet recovery that the request asked about, if any."""


def decode_guardian_status(reply: GuardiansReply) -> GuardianStatus:
    """Decode a node's reply about a patient's guardians. Raises InvalidInput if it is malformed."""
    recovery = None if reply.recovery is None else decode_recovery(reply.recovery)
    return GuardianStatus(decode(Guardianship, reply.guardianship, limits.STATE_VALUE_BYTES_MAX), recovery)
