"""Inject a point's scheduled faults into the validators, and record when each one happened."""

import time
from collections.abc import Collection, Sequence

import trio

from bench.scenario import Fault
from bench.summary import FaultNote
from bench.validators import Validators
from p2pledger.primitives.errors import InvalidInput

ENDINGS = ("restart", "resume", "heal")
"""The actions that end a fault. They apply to all affected validators, unless one is named by its index."""


def fault_targets(fault: Fault, n: int, primary: int, disturbed: Collection[int]) -> list[int]:
    """Return the indexes of the validators that a fault hits. `disturbed` are those with an earlier fault."""
    if fault.do in ENDINGS and not fault.who.isdigit():
        return sorted(disturbed)
    match fault.who:
        case "primary":
            return [primary]
        case "all":
            return list(range(n))
        case "backup" | "f":
            backups = [index for index in range(n) if index != primary and index not in disturbed]
            return backups[: 1 if fault.who == "backup" else (n - 1) // 3]
        case index:
            if int(index) >= n:
                raise InvalidInput(f"a fault names validator {index}, but the indexes are 0 to {n - 1}")
            return [int(index)]


def fault_text(fault: Fault, targets: Sequence[int]) -> str:
    """Describe a fault that was injected, as in `crash primary: validator 2`."""
    what = fault.do if fault.do in ENDINGS else f"{fault.do} {fault.who}"
    return f"{what}: {', '.join(f'validator {index}' for index in targets)}"


class FaultSchedule:
    """The fault schedule of one point. `notes` records when each fault was actually injected."""

    def __init__(self, validators: Validators, faults: Sequence[Fault], window_start_s: float) -> None:
        self._validators = validators
        self._faults = sorted(faults, key=lambda fault: fault.at_s)
        self._window_start_s = window_start_s
        self._hurt: set[int] = set()
        self.notes: list[FaultNote] = []

    async def run(self, start: float) -> None:
        """Inject all faults. `start` is the start of the load, on the machine's monotonic clock."""
        async with trio.open_nursery() as nursery:
            for fault in self._faults:
                await trio.sleep(max(0.0, start + self._window_start_s + fault.at_s - time.monotonic()))
                seats = await self._seats(fault)
                at_s = time.monotonic() - start - self._window_start_s
                await self._perform(fault, seats, nursery)
                self.notes.append(FaultNote(round(at_s, 3), fault_text(fault, seats)))

    async def _seats(self, fault: Fault) -> list[int]:
        needs_primary = fault.do not in ENDINGS and fault.who in ("primary", "backup", "f")
        primary = await self._validators.primary() if needs_primary else 0
        return fault_targets(fault, self._validators.n, primary, self._hurt)

    async def _perform(self, fault: Fault, seats: Sequence[int], nursery: trio.Nursery) -> None:
        validators = self._validators
        match fault.do:
            case "crash":
                await validators.crash(seats)
            case "restart":
                nursery.start_soon(validators.start_some, list(seats))
            case "pause":
                for seat in seats:
                    await validators.pause(seat)
            case "slow":
                for seat in seats:
                    nursery.start_soon(validators.slow, seat)
            case "resume":
                for seat in seats:
                    await validators.resume(seat)
            case "cut":
                for seat in seats:
                    await validators.cut(seat)
            case "heal":
                await validators.heal()
        if fault.do in ENDINGS:
            self._hurt -= set(seats)
        else:
            self._hurt |= set(seats)

    async def repair(self) -> None:
        """Restart all validators and restore all links, ready for the next point."""
        validators = self._validators
        for seat in range(validators.n):
            await validators.resume(seat)
        if any(fault.do == "cut" for fault in self._faults):
            await validators.heal()
        gone = await validators.stopped()
        if gone:
            await validators.start_some(gone)
