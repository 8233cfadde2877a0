"""Proof of possession: a holder shows that it has an object by hashing it with a fresh nonce.

The hash key also includes the holder's id, so one holder cannot reuse another's answer. A holder could still fetch the
object from elsewhere when challenged. The proof shows that it can produce the object now, which is what a replica is
for.
"""

from hashlib import blake2b

from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import NodeId
from p2pledger.records.objects.objects import ObjectStore


def answer(nonce: bytes, holder: NodeId, name: bytes, data: bytes) -> bytes:
    """Compute the keyed hash by which a replica holder proves, when challenged, that it has this object."""
    key = blake2b(encode((nonce, holder, name)), digest_size=32, person=b"p2pl/possess/1").digest()
    return blake2b(data, key=key, digest_size=32, person=b"p2pl/possess/1").digest()


def answer_from(store: ObjectStore, nonce: bytes, holder: NodeId, name: bytes) -> bytes | None:
    """Compute the proof of possession for an object in a store. Return None if it is missing or corrupted."""
    try:
        return answer(nonce, holder, name, store.get(name))
    except Rejected:
        return None
