"""The checker's own canonical MessagePack, hashes, Merkle trees and quorum sizes, written from the documentation."""

from collections.abc import Sequence
from hashlib import sha256
from typing import Any

import msgpack
from nacl.bindings import crypto_sign_open
from nacl.exceptions import BadSignatureError

NOTHING = sha256(b"").digest()
"""The root of an empty Merkle tree."""


class Unreadable(ValueError):
    """The checker's error for bytes that do not have the documented format."""


_packer = msgpack.Packer()


def pack(value: Any) -> bytes:
    """Return the canonical encoding of a value."""
    packed: bytes = _packer.pack(value)
    return packed


def unpack(data: bytes) -> Any:
    """Decode canonical bytes, with arrays as tuples. Raises Unreadable."""
    try:
        value = msgpack.unpackb(data, use_list=False, object_hook=_refuse_map)
        again = pack(value)
    except (ValueError, TypeError, OverflowError, RecursionError, msgpack.UnpackException) as error:
        raise Unreadable(f"{len(data)} bytes are not valid MessagePack: {error}") from error
    if again != data:
        raise Unreadable(f"{len(data)} bytes are not canonically encoded")
    return value


def _refuse_map(entries: Any) -> Any:
    raise Unreadable(f"found a map with {len(entries)} entries, but every `Record` struct must be encoded as an array")


def unframed(stream: bytes) -> list[tuple[int, bytes]]:
    """Split a stream of complete frames into (tag, body) pairs."""
    frames = []
    at = 0
    while at < len(stream):
        length = int.from_bytes(stream[at : at + 4], "big")
        frame = stream[at + 4 : at + 4 + length]
        if length < 1 or len(frame) != length:
            raise Unreadable(f"empty or truncated frame: its prefix announces {length} bytes, and {len(frame)} follow")
        frames.append((frame[0], frame[1:]))
        at += 4 + length
    return frames


def array(value: Any, size: int) -> tuple[Any, ...]:
    """Return `value` if it is an array of this size. Raises Unreadable otherwise."""
    if type(value) is not tuple or len(value) != size:
        raise Unreadable(f"not an array of {size} items: {value!r:.80}")
    return value


def listed(value: Any) -> tuple[Any, ...]:
    """Return `value` if it is an array. Raises Unreadable otherwise."""
    if type(value) is not tuple:
        raise Unreadable(f"not an array: {value!r:.80}")
    return value


def number(value: Any) -> int:
    """Return `value` if it is an unsigned 63-bit integer. Raises Unreadable otherwise."""
    if type(value) is not int or not 0 <= value < 2**63:
        raise Unreadable(f"not an unsigned 63-bit integer: {value!r:.80}")
    return value


def sized(value: Any, size: int = 32) -> bytes:
    """Return `value` if it is a byte string of this size. Raises Unreadable otherwise."""
    if type(value) is not bytes or len(value) != size:
        raise Unreadable(f"not a string of {size} bytes: {value!r:.80}")
    return value


# Hashes, signatures, quorums


def tagged_hash(purpose: bytes, data: bytes) -> bytes:
    """Return SHA-256(length of purpose ‖ purpose ‖ data)."""
    return sha256(bytes([len(purpose)]) + purpose + data).digest()


def holds(key: bytes, message: bytes, signature: bytes) -> bool:
    """Return whether `signature` is a valid Ed25519 signature of `message` by `key`."""
    try:
        crypto_sign_open(signature + message, key)
    except BadSignatureError, ValueError:
        return False
    return True


def merkle_root(leaves: Sequence[bytes]) -> bytes:
    """Return the Merkle root of these leaf hashes, as in RFC 9162, section 2.1.1."""
    if not leaves:
        return NOTHING
    if len(leaves) == 1:
        return leaves[0]
    split = 1 << (len(leaves) - 1).bit_length() - 1
    return sha256(b"\x01" + merkle_root(leaves[:split]) + merkle_root(leaves[split:])).digest()


def leaf(entry: bytes) -> bytes:
    """Return the Merkle leaf hash of an entry: SHA-256(0x00 ‖ entry)."""
    return sha256(b"\x00" + entry).digest()


def _levels() -> list[bytes]:
    """Return the hashes of subtrees of empty buckets, by height."""
    empty = [NOTHING]
    for _ in range(6):
        empty.append(sha256(b"\x01" + 8 * empty[-1]).digest())
    return empty


_EMPTY = _levels()


def _subtree(pairs: list[bytes], depth: int, leaf_depth: int) -> bytes:
    """Hash the (key hash ‖ value hash) pairs that share their first `depth` octal digits."""
    if not pairs:
        return NOTHING
    if depth == leaf_depth:
        return leaf(b"".join(sorted(pairs)))
    children: list[list[bytes]] = [[] for _ in range(8)]
    for pair in pairs:
        children[int(f"{int.from_bytes(pair[:6], 'big'):016o}"[depth])].append(pair)
    return sha256(b"\x01" + b"".join([_subtree(child, depth + 1, leaf_depth) for child in children])).digest()


def state_root(state: dict[bytes, bytes]) -> bytes:
    """Compute the Merkle root of a whole state from scratch (docs/reference/formats.md)."""
    buckets: dict[int, list[bytes]] = {}
    for key, value in state.items():
        key_hash = tagged_hash(b"p2pl/state-key/1", key)
        buckets.setdefault(int.from_bytes(key_hash[:3], "big") >> 6, []).append(key_hash + sha256(value).digest())
    shape = state.get(b"\x00tree", b"\x06\x06")
    done = int.from_bytes(shape[2:], "big")
    level = {at: _subtree(pairs, 6, shape[1] if at < done else shape[0]) for at, pairs in buckets.items()}
    for height in range(6):
        empty = _EMPTY[height]
        level = {
            at: sha256(b"\x01" + b"".join([level.get(8 * at + child, empty) for child in range(8)])).digest()
            for at in {child // 8 for child in level}
        }
    return level.get(0, _EMPTY[6])


def proven_root(key_hash: bytes, leaves: Sequence[Sequence[bytes]], path: Sequence[bytes]) -> bytes:
    """Compute the root to which the proof of a state key leads (docs/reference/formats.md)."""
    depth = len(path) // 7
    node = leaf(b"".join(b"".join(pair) for pair in leaves)) if leaves else NOTHING
    position = int.from_bytes(key_hash[:6], "big") >> (48 - 3 * depth)
    for level in range(depth):
        position, child = divmod(position, 8)
        siblings = path[7 * level : 7 * level + 7]
        node = sha256(b"\x01" + b"".join([*siblings[:child], node, *siblings[child:]])).digest()
    return node


def faults(n: int) -> int:
    """Return f, the number of faulty validators that n validators tolerate: the largest number below n / 3."""
    return max(0, -(-n // 3) - 1)


def quorum(n: int) -> int:
    """Return the quorum size: the smallest q such that any two sets of q out of n validators share more than f."""
    return next(q for q in range(1, n + 1) if 2 * q - n > faults(n))
