"""Check that every node stores every patient's logs whole, and proves them to clients (I14).

A node may lack lines only after state sync or damage to its disk. It must never lose one that it has had otherwise,
even if it could fetch it again, and must never hold or serve a wrong one.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from hashlib import sha256
from typing import Any, TypeAlias

from p2pledger.sim.checker.encoding import array, listed, proven_root, tagged_hash, unpack
from p2pledger.sim.checker.ledgers import CheckedNode
from p2pledger.sim.checker.violations import InvariantBroken

HEAD, ACCESS_LOG, RELEASE_LOG = b"\x50", b"\x51", b"\x52"
_PURPOSES = {ACCESS_LOG: b"p2pl/log-line/1", RELEASE_LOG: b"p2pl/release-line/1"}

ReadLine: TypeAlias = Callable[[bytes], bytes | None]
"""A function that returns the line with a key from a node's disk, or None if the node lacks it."""


class Lines:
    """The lines that the logs' heads vouch for, as far as any honest node has stored them."""

    def __init__(self, check_contents: Callable[[bytes, int, bytes], None]) -> None:
        """`check_contents` is called once for each line of an access log, with the patient and the line's number."""
        self._lines: dict[bytes, bytes] = {}
        self._check_contents = check_contents

    def check_stored(self, life: CheckedNode, read: ReadLine, *, may_have_lost: bool) -> None:
        """Check a node's lines against the heads in its stored state. Raises InvariantBroken."""
        lacking = set()
        for log, count, last_hash in _logs(life.state):
            held = [read(_key(log, number)) for number in range(1, count + 1)]
            self._learn(life, log, held, last_hash)
            lacking |= {_key(log, number) for number, line in enumerate(held, 1) if line is None}
        if not may_have_lost and (lost := lacking - life.lacking):
            raise InvariantBroken(f"I14: node {life.index} lacks {_named(min(lost))}, and {len(lost) - 1} more lines")
        life.lacking = frozenset(lacking)

    def _learn(self, life: CheckedNode, log: bytes, held: Sequence[bytes | None], last_hash: bytes) -> None:
        """Follow a log back from its head, as far as its lines are known, and remember the new ones."""
        following, new = None, []
        for number in range(len(held), 0, -1):
            key, line = _key(log, number), held[number - 1]
            known = self._lines.get(key)
            if line is not None and known is None and (following is not None or number == len(held)):
                if _hash(log, line) == (last_hash if following is None else unpack(following)[2]):
                    known = self._lines[key] = line
                    new.append((number, line))
                else:
                    known = b""
            if line is not None and known not in (None, line):
                raise InvariantBroken(f"I14: node {life.index} has a wrong {_named(key)}")
            following = known
        for number, line in reversed(new) if log[:1] == ACCESS_LOG else ():
            self._check_contents(log[1:], number, line)

    def check_served(self, life: CheckedNode, reply: bytes, roots: Mapping[int, bytes]) -> None:
        """Check a node's reply with the first page of a log. `roots` are the state roots that headers list."""
        _, _, pid, height, lines, head, proof, _, newer, releases, *_ = listed(unpack(reply))
        leaves, path = array(proof, 2)
        key_hash = tagged_hash(b"p2pl/state-key/1", HEAD + pid)
        listed_hash = dict(leaves).get(key_hash)
        is_listed = listed_hash == (None if head is None else sha256(head).digest())
        if not is_listed or proven_root(key_hash, leaves, path) != roots.get(height):
            raise InvariantBroken(f"I14: node {life.index} served log {pid.hex()} with an invalid proof of its head")
        for log, served in ((ACCESS_LOG + pid, (*lines, *newer)), (RELEASE_LOG + pid, releases)):
            self._check_page(life, log, served)

    def _check_page(self, life: CheckedNode, log: bytes, served: Sequence[bytes]) -> None:
        before: tuple[int, bytes] | None = None
        for line in served:
            fields: Sequence[Any] = unpack(line)
            key = _key(log, fields[1])
            if before not in (None, (fields[1] - 1, fields[2])) or self._lines.get(key, line) != line:
                raise InvariantBroken(f"I14: node {life.index} served a wrong {_named(key)}")
            before = fields[1], _hash(log, line)


def demand_all(life: CheckedNode) -> None:
    """Raise InvariantBroken if a node still lacks lines after it has had time to fetch them."""
    if life.lacking:
        raise InvariantBroken(
            f"I14: node {life.index} has not fetched {_named(min(life.lacking))}, and {len(life.lacking) - 1} more"
        )


def _logs(state: Mapping[bytes, bytes]) -> Iterator[tuple[bytes, int, bytes]]:
    """Yield the name of each log, with its number of lines and the hash of the last one."""
    for key, value in state.items():
        if key[:1] == HEAD:
            count, last_hash, releases, releases_hash, *_ = unpack(value)
            yield ACCESS_LOG + key[1:], count, last_hash
            yield RELEASE_LOG + key[1:], releases, releases_hash


def _key(log: bytes, number: int) -> bytes:
    return log + number.to_bytes(8, "big")


def _hash(log: bytes, line: bytes) -> bytes:
    return tagged_hash(_PURPOSES[log[:1]], line)


def _named(key: bytes) -> str:
    kind = "log" if key[:1] == ACCESS_LOG else "release log"
    return f"line {int.from_bytes(key[-8:], 'big')} of {kind} {key[1:-8].hex()}"
