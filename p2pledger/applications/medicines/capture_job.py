"""Capture one EPCIS document: plan it, carry out its events in time order, and store each of them exactly once."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from p2pledger.applications.medicines.capture import (
    CaptureHistory,
    CaptureOptions,
    EventPlan,
    event_label,
    lot_number,
    plan_capture,
    possible_cases,
)
from p2pledger.applications.medicines.epcis.documents import demand_writable
from p2pledger.applications.medicines.epcis.events import Event, when
from p2pledger.applications.medicines.epcis.identifiers import place
from p2pledger.applications.medicines.event_store import CapturedEvents, EventProgress, HashedEvent
from p2pledger.applications.medicines.order_execution import OrderExecutor, OrderRefused
from p2pledger.health.medicines.contracts import UnitsCommission
from p2pledger.primitives.errors import Code, InvalidInput, Refused
from p2pledger.primitives.ids import U64


@dataclass(frozen=True, slots=True)
class CaptureOutcome:
    """The result of capturing one EPCIS event."""

    event: Event
    result: str | OrderRefused
    """One of `on the chain`, `kept` (only stored) and `known before`, or the refusal."""
    note: str | None = None


class CaptureJob:
    """The capture of one EPCIS document. Its methods block. Without `ledger`, the events are only stored."""

    def __init__(
        self,
        events: Sequence[Event],
        store: CapturedEvents,
        ledger: tuple[OrderExecutor, CaptureOptions] | None,
        now: Callable[[], str],
    ) -> None:
        """Raise InvalidInput if an event could not be stored."""
        for at, event in enumerate(events):
            try:
                demand_writable(event)
                if event.read_point is not None:
                    place(event.read_point.id)
            except InvalidInput as error:
                raise InvalidInput(f"{event_label(at, event)}: {error}") from error
        self._events, self._store, self._ledger, self._now = [*map(HashedEvent.of, events)], store, ledger, now

    def plan(self) -> list[EventPlan]:
        """Return the ledger actions for each EPCIS event. Raises InvalidInput if the ledger cannot record an event."""
        if self._ledger is None:
            return [EventPlan() for _ in self._events]
        (executor, unsaid), are_known = self._ledger, self._store.known(self._events)
        new = [one for one, is_known in zip(self._events, are_known, strict=True) if not is_known]
        originals = self._store.carried_out(one for one in new if one.event.error_declaration is not None)
        unsure = possible_cases([*(one.event for one in new), *originals])
        packs = executor.packs_among(unsure) if unsure else set()
        history = CaptureHistory(packs, self._store.declared_errors(new), originals)
        return plan_capture([one.event for one in self._events], are_known, executor.names, unsaid, history)

    def run(self) -> Iterator[CaptureOutcome]:
        """Plan the capture of the document, then lazily capture one event and yield its outcome on each iteration."""
        plans = self.plan()
        for at in sorted(range(len(plans)), key=lambda at: _turn(self._events[at].event, plans[at])):
            hashed, plan = self._events[at], plans[at]
            try:
                result = self._capture(hashed, plan)
            except Refused as error:
                detail = f": {error.detail}" if isinstance(error, OrderRefused) else ""
                yield CaptureOutcome(hashed.event, OrderRefused(error.code, event_label(at, hashed.event) + detail))
            else:
                yield CaptureOutcome(hashed.event, result, None if result == "known before" else plan.note)

    def _capture(self, hashed: HashedEvent, plan: EventPlan) -> str:
        stored = self._store.stored(hashed)  # Check again, because a document may repeat an event.
        if stored is not None:
            if _lot(stored) != _lot(hashed.event):  # The CBV hash treats the lots 007 and 7 as the same number.
                raise OrderRefused(Code.E_DUP, f"the same event was captured before with the lot {_lot(stored)}")
            return "known before"
        if plan.orders:
            self._carry_out(hashed.row, plan)
        if plan.orders or plan.is_on_ledger:
            self._store.note(hashed.row, EventProgress(U64(max(1, len(plan.orders))), False))
        self._store.keep(HashedEvent(replace(hashed.event, record_time=self._now()), hashed.id))
        for original in plan.retracts:
            self._store.note_undone(original)
        return "on the chain" if plan.orders or plan.is_on_ledger else "kept"

    def _carry_out(self, row: bytes, plan: EventPlan) -> None:
        """Carry out a plan, recording first that the ledger may have it, so that an interrupted capture can resume."""
        assert self._ledger is not None
        before, sent = self._store.begun(row), 0

        def on_send() -> None:
            nonlocal sent
            if not sent:
                self._store.note(row, EventProgress(before.orders, True))
            sent += 1

        try:
            self._ledger[0].carry_out(plan, before.may_be_on_ledger, on_send)
        except Refused as error:
            is_from_ledger = not isinstance(error, OrderRefused) or isinstance(error.__cause__, Refused)
            if sent == 1 and is_from_ledger:  # The only transaction failed, so this attempt has changed nothing.
                self._store.note(row, before)
            raise


def _turn(event: Event, plan: EventPlan) -> tuple[int, float, bool]:
    """Return a sort key: events are undone first, the latest first; then the rest follow in time order."""
    if plan.retracts:
        return 0, -when(event).timestamp(), False
    # Some systems give a whole document one time, and list its events in any order.
    return 1, when(event).timestamp(), not any(isinstance(order, UnitsCommission) for order in plan.orders)


def _lot(event: Event) -> str | None:
    try:
        return lot_number(event)
    except InvalidInput:  # An event that is only stored need not have a usable one.
        return None
