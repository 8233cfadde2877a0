"""Check that patients' keys are replaced and frozen only as their guardians are entitled to.

This module tracks guardians, recoveries, vetoes and freezes independently from blocks and receipts, verifies every
approval that counted, and knows which key was valid at each height. Ask it only about heights up to which it has seen
all blocks. Its violations are numbered F-23 (approvals and delay), F-24 (veto) and F-25 (freezes, and overriding
vetoes).
"""

from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from p2pledger.sim.checker.blocks import Receipt, Transaction
from p2pledger.sim.checker.encoding import holds, pack, tagged_hash
from p2pledger.sim.checker.violations import InvariantBroken

NAME, START, VETO, FINAL, FREEZE, THAW = range(50, 56)
"""The tags of the operations that are tracked."""
REFUSALS = {START: "RecoveryStart", VETO: "RecoveryVeto", FINAL: "RecoveryFinalize", FREEZE: "Freeze"}
"""The operations whose refusals are counted for coverage."""
COMMIT = b"p2pl/guardian/1"
APPROVAL = b"\x18p2pl/guardian-approval/1"
"""The length-prefixed purpose tag of a guardian's approval."""

Place = tuple[int, int]
"""A transaction's position in the chain: (height, index in the block)."""


@dataclass(frozen=True, slots=True)
class _Guardians:
    place: Place
    threshold: int
    commits: tuple[bytes, ...]
    delay_ms: int
    capsule: bytes | None


@dataclass(frozen=True, slots=True)
class _Recovery:
    place: Place
    pid: bytes
    key: bytes
    box: bytes
    approvers: frozenset[bytes]
    """The commitments to the guardians whose signatures are valid."""
    is_beyond_veto: bool


@dataclass(slots=True)
class _Patient:
    named: list[_Guardians] = field(default_factory=list)
    keys: list[tuple[Place, bytes]] = field(default_factory=list)
    freezes: list[tuple[Place, int]] = field(default_factory=list)
    """(position, end time) of each freeze. An end time of 0 lifts the freeze."""


class Recoveries:
    """The checker for all wallet recoveries and freezes in one run."""

    def __init__(self, chain: bytes, reached: Counter[str]) -> None:
        self._chain = chain
        self._reached = reached
        self._patients: dict[bytes, _Patient] = defaultdict(_Patient)
        self._recoveries: dict[bytes, _Recovery] = {}
        self._vetoes: dict[bytes, Place] = {}
        self._finals: dict[bytes, Place] = {}

    # From the chain

    def take(self, operation: tuple[Any, ...], transaction: Transaction, receipt: Receipt) -> None:
        """Record an operation and its result. Heights may arrive out of order."""
        place = (receipt.height, receipt.index)
        if receipt.code:
            if operation[0] in REFUSALS:
                self._reached[f"{REFUSALS[operation[0]]} is refused: {receipt.code}"] += 1
            return
        match operation:
            case (tag, pid, threshold, commits, delay_ms, capsule, _) if tag == NAME:
                self._patients[pid].named.append(_Guardians(place, threshold, commits, delay_ms, capsule))
            case (tag, pid, recovery, key, box, until_ms, approvals, is_beyond) if tag == START:
                said = pack(("recover", pid, recovery, key, box, until_ms))
                self._recoveries[recovery] = _Recovery(
                    place, pid, key, box, self._approvers(pid, said, approvals), is_beyond
                )
            case (tag, _, recovery) if tag == VETO:
                self._vetoes[recovery] = place
            case (tag, _, recovery) if tag == FINAL:
                self._finals[recovery] = place
            case (tag, pid, until_ms, approvals) if tag == FREEZE:
                self._check_approved(pid, place, self._approvers(pid, pack(("freeze", pid, until_ms)), approvals))
                self._patients[pid].freezes.append((place, until_ms))
            case (tag, pid, _, _) if tag == THAW:
                self._patients[pid].freezes.append((place, 0))
            case _:
                pass

    def registered(self, did: bytes, key: bytes, receipt: Receipt) -> None:
        """Record that an identity was registered with this key."""
        self._patients[did].keys.append(((receipt.height, receipt.index), key))

    def _approvers(self, pid: bytes, said: bytes, approvals: tuple[Any, ...]) -> frozenset[bytes]:
        data = APPROVAL + self._chain + said
        return frozenset(
            tagged_hash(COMMIT, pack((pid, salt, guardian)))
            for salt, guardian, signature in approvals
            if holds(guardian, data, signature)
        )

    def _check_approved(self, pid: bytes, place: Place, approvers: frozenset[bytes]) -> None:
        for named in self._patients[pid].named:
            if named.place <= place and len(approvers & set(named.commits)) < named.threshold:
                raise InvariantBroken(
                    f"F-25: a patient was frozen at {place} with {len(approvers)} approvals; {named.threshold} of "
                    "the named guardians must approve"
                )

    # The state at a height

    def began(self, recovery: bytes) -> int | None:
        """Return the height at which a wallet recovery started, or None if the recovery is unknown."""
        found = self._recoveries.get(recovery)
        return None if found is None else found.place[0]

    def is_known(self, pid: bytes, key: bytes) -> bool:
        """Return whether this is the patient's current key, a former key, or a key that a wallet recovery
        has proposed.
        """
        return any(key == other for _, other in self._patients[pid].keys) or any(
            each.pid == pid and each.key == key for each in self._recoveries.values()
        )

    def key_at(self, pid: bytes, height: int) -> bytes | None:
        """Return the patient's valid key at a height."""
        keys = [*self._patients[pid].keys]
        for recovery, place in self._finals.items():
            started = self._recoveries[recovery]
            if started.pid == pid:
                keys.append((place, started.key))
        counted = [key for place, key in sorted(keys) if place[0] <= height]
        return counted[-1] if counted else None

    def is_frozen(self, pid: bytes, height: int, time_ms: int) -> bool:
        """Return whether guardians have frozen the patient's key. A completed recovery lifts the freeze."""
        thaws = [(place, 0) for recovery, place in self._finals.items() if self._recoveries[recovery].pid == pid]
        before = [until for place, until in sorted([*self._patients[pid].freezes, *thaws]) if place[0] <= height]
        return bool(before) and time_ms < before[-1]

    # Checks

    def judge_owner(self, who: str, pid: bytes, key: bytes, height: int, time_ms: int) -> None:
        """Check a share released to a patient who is reading their own records. Raises InvariantBroken (F-23, F-25)."""
        if self.key_at(pid, height) != key:
            raise InvariantBroken(f"F-23: {who}, but the patient's key had been replaced")
        if self.is_frozen(pid, height, time_ms):
            raise InvariantBroken(f"F-25: {who}, but the patient's key was frozen")

    def judge_recovered(self, who: str, recovery: bytes, height: int, times: Mapping[int, int]) -> tuple[bytes, bytes]:
        """Check a key share released for a wallet recovery. Raises InvariantBroken.

        Return the patient's new box key, and the hash of the capsule that holds their old keys.
        """
        found, final = self._recoveries[recovery], self._finals.get(recovery)
        if final is None or final[0] > height:
            raise InvariantBroken(f"F-24: {who}, but the recovery was not final")
        capsule = self._judge_final(recovery, times)
        self.judge_owner(who, found.pid, found.key, height, times[height])
        return found.box, capsule

    def _judge_final(self, recovery: bytes, times: Mapping[int, int]) -> bytes:
        """Check that a recovery had enough approvals, waited for the delay, and was neither vetoed nor superseded."""
        found, final = self._recoveries[recovery], self._finals[recovery]
        who = f"recovery {recovery.hex()[:8]} became final at height {final[0]}"
        patient = self._patients[found.pid]
        named = min((each for each in patient.named), key=lambda each: each.place, default=None)
        if named is None or named.place > found.place:
            raise InvariantBroken(f"F-23: {who}, but the patient had no guardians")
        needed = min(named.threshold + found.is_beyond_veto, len(named.commits))
        if len(found.approvers & set(named.commits)) < needed:
            raise InvariantBroken(
                f"F-23: {who} with {len(found.approvers)} approvals; {needed} named guardians must approve"
            )
        if times[final[0]] < times[found.place[0]] + named.delay_ms:
            raise InvariantBroken(
                f"F-23: {who} after only {times[final[0]] - times[found.place[0]]} ms of its {named.delay_ms} ms delay"
            )
        others = [each for each in self._recoveries.values() if each.pid == found.pid]
        if any(found.place < each.place < final for each in others):
            raise InvariantBroken(f"F-23: {who}, although a later recovery had superseded it")
        vetoed = self._vetoes.get(recovery)
        if vetoed is not None and vetoed < final:
            raise InvariantBroken(f"F-24: {who}, although it was vetoed at height {vetoed[0]}")
        if found.is_beyond_veto:
            mine = {each: place for each, place in self._vetoes.items() if self._recoveries[each].pid == found.pid}
            vetoes = sum(place < found.place for place in mine.values())
            if vetoes < 2:
                raise InvariantBroken(f"F-25: {who} with the veto overridden after only {vetoes} vetoes; that takes 2")
        return named.capsule or b""

    def concluded(self, times: Mapping[int, int]) -> None:
        """Check, at the end of the run, that every completed recovery was legitimate."""
        for recovery, final in self._finals.items():
            if final[0] in times and self._recoveries[recovery].place[0] in times:
                self._judge_final(recovery, times)
                self._reached["recovery final"] += 1
                self._reached["recovery beyond veto is final"] += self._recoveries[recovery].is_beyond_veto
        self._reached["recovery vetoed"] += len(self._vetoes)
        self._reached["patient frozen"] += sum(
            until > 0 for patient in self._patients.values() for _, until in patient.freezes
        )
