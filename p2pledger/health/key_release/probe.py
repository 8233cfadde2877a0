"""Probes: capsules that protect nothing, for testing the release of key shares without reading a patient's record.

Validators release their shares of a probe to any member, without an access. This is safe because a capsule opens only
under the label that it was made for (I-4), and no record has a probe's label.
"""

from p2pledger.health.threshold.capsule import Label
from p2pledger.health.threshold.key_release import AccessContext
from p2pledger.primitives.ids import Bytes16, Bytes32, ChainId

_NOBODY = Bytes16(bytes(16))


def probe_label(chain: ChainId, key_epoch: int) -> Label:
    """Return the label of a probe for a threshold key, or for one-time secrets if `key_epoch` is 0."""
    return Label("probe", chain, _NOBODY, _NOBODY, _NOBODY, 0, key_epoch)


def probe_access(reader: bytes) -> AccessContext:
    """Return the context in which the shares of a probe are encrypted to the ephemeral key `reader`."""
    return AccessContext(_NOBODY, Bytes32(reader))
