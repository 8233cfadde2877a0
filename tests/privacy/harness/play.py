"""Play the steps of a case, and return the transcript."""

import traceback
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import structlog
import trio

from tests.privacy.harness import machine
from tests.privacy.harness.calls import Calls
from tests.privacy.harness.chain import scratch_folder
from tests.privacy.harness.client import Client
from tests.privacy.harness.conversations import Bookmarks, Conversation
from tests.privacy.harness.gateway import watching_routes
from tests.privacy.harness.installation import Installation
from tests.privacy.oracle import steps
from tests.privacy.oracle.calls import Call
from tests.privacy.oracle.consents import EXPIRY_S
from tests.privacy.oracle.queries import Download, Message, NextPage, Plain, Query
from tests.privacy.oracle.readers import CARER, STAFF, Caller, Scope
from tests.privacy.oracle.records import OURS, Chart, Record
from tests.privacy.oracle.state import State
from tests.privacy.oracle.transcript import Exchange, Transcript

_PAUSE_S = 0.02
"""Between steps, so that the time of a log entry says which step it belongs to."""
_DELIVERY_S = 3.0
"""Gateways deliver their journals every second."""
_WARNING = 30


def play(case: steps.Case, without: Collection[str] = (), every: Sequence[Record] = ()) -> Transcript:
    """Run a case on a new installation, in a world that lacks these records.

    The upstream servers have the types of `every`, which are by default the case's own records.
    """
    start = case.start.without(without)
    transcript = Transcript([(0.0, start)])
    used = set[str]()

    async def main(on: machine.Machine) -> None:
        async with trio.open_nursery() as nursery:
            installation = Installation(on, nursery, Path(folder), start, every or case.records)
            await installation.start()
            player = Player(installation, transcript)
            nursery.start_soon(player.expire_consents)
            for number, step in enumerate(case.steps):
                used.clear()
                await player.take(number, _without(step, without))
                transcript.routes[number] = set(used)
            if not without:
                await player.collect_logs()
            nursery.cancel_scope.cancel()

    with (
        scratch_folder() as folder,
        _logging_to(transcript.log),
        watching_routes(transcript.offered_routes.add, used.add),
    ):
        machine.run(case.seed, main)
    return transcript


def _without(step: steps.Step, names: Collection[str]) -> steps.Step:
    if isinstance(step, steps.Store) and names:
        return steps.Store(tuple(one for one in step.records if one.name not in names))
    if names and isinstance(step, steps.Ask) and isinstance(step.query, Message):
        return steps.Wait(0)  # It is neither compared nor kept.
    return step


class Player:
    def __init__(self, installation: Installation, transcript: Transcript) -> None:
        self._installation, self._transcript = installation, transcript
        self._bookmarks, self._tokens = Bookmarks(), dict[object, str]()
        self._origins: dict[Query, Exchange] = {}
        self._bookmarks.calls = Calls(installation)

    @property
    def state(self) -> State:
        return self._installation.state

    async def take(self, number: int, step: steps.Step) -> None:
        await trio.sleep(_PAUSE_S)
        match step:
            case steps.Ask():
                await self._ask(number, step)
            case steps.Together(asks):
                async with trio.open_nursery() as nursery:
                    for ask in asks:
                        nursery.start_soon(self._ask, number, ask)
            case steps.Interrupted():
                await self._interrupted(number, step)
            case _:
                await self._change(step)

    async def expire_consents(self) -> None:
        await trio.sleep_until(EXPIRY_S)
        self._installation.expire()
        self._note_state()

    async def collect_logs(self) -> None:
        installation, transcript = self._installation, self._transcript
        await self._change(steps.Fail(None))
        await trio.sleep(_DELIVERY_S)
        transcript.contradicted = await installation.settle_journals()
        await installation.custodians[OURS].service.summaries.anchor()
        readers = {did: name for name, did in installation.custodians[OURS].staff_ids().items()}
        readers |= {installation.keys_of(one).did: one for one in STAFF}  # An outage may have kept some off the chain.
        readers |= {installation.keys_of(CARER).did: CARER} if installation.state.carers else {}
        transcript.details, transcript.lines, transcript.notifications = {}, {}, installation.notifications
        written = {one.query.record.chart for one in transcript.exchanges if isinstance(one.query, Message)}
        written |= {x.chart for one in transcript.exchanges if isinstance(one.query, Call) for x in one.query.stores}
        admitted = [Chart(one, OURS, one) for one in sorted(written - {None}) if not installation.state.chart(one)]
        for chart in (*installation.state.charts, *admitted):
            custodian = installation.custodians[chart.site]
            pid = custodian.pid(chart.id)
            transcript.details[chart.id] = custodian.details(pid, readers, installation.vault_ids) if pid else []
            transcript.lines[chart.id] = custodian.lines(pid, readers) if pid else []

    async def _change(self, change: steps.Change) -> None:
        if isinstance(change, steps.Grant):
            consent = change.consent
            for name in (consent.reader, consent.psychiatrist, consent.excludes and consent.excludes.value):
                await self._sign_in(name)
        began_s = trio.current_time()
        await self._installation.apply(change)
        self._note_state(trio.current_time() if change == steps.Fail(None) else began_s)

    async def _sign_in(self, subject: str | None) -> None:
        """Make sure that a member of staff is on the chain, so that a consent can name them."""
        if subject in STAFF and subject not in self._installation.custodians[OURS].staff_ids():
            ask = steps.Ask(Caller(subject, (Scope("user"), Scope("system"))), Plain("GET", "Patient/nobody"))
            await Client(self._installation, ask, self._tokens).send("GET", "Patient/nobody")

    def _note_state(self, since_s: float | None = None) -> None:
        states = self._transcript.states
        if self._installation.state is not states[-1][1]:
            states.append(
                (max(states[-1][0], trio.current_time() if since_s is None else since_s), self._installation.state)
            )

    async def _ask(self, number: int, ask: steps.Ask) -> None:
        installation, query, start_s = self._installation, ask.query, trio.current_time()
        is_sequel = isinstance(query, NextPage | Download)
        if is_sequel and query.of not in self._bookmarks.of_queries:
            return
        bookmark = self._bookmarks.of_queries.get(query)
        client = Client(installation, ask, self._tokens)
        conversation = Conversation(installation, client, ask, self._bookmarks)
        await conversation.hold()
        self._note_state()
        times, origin = (start_s, trio.current_time()), self._origins[query.of] if is_sequel else None
        exchange = Exchange(
            number,
            ask,
            *times,
            client.replies(),
            installation.state,
            installation.started_s,
            origin,
            conversation.written,
            effects=conversation.effects,
        )
        self._transcript.exchanges += [
            replace(exchange, ask=replace(ask, query=write), written=written, state=state, is_entry=True)
            for write, written, state in conversation.entries
        ] or [exchange]
        if self._bookmarks.of_queries.get(query) != bookmark:
            self._origins[query] = exchange

    async def _interrupted(self, number: int, step: steps.Interrupted) -> None:
        servers, exchanges = self._installation.servers.values(), self._transcript.exchanges
        count, held = len(exchanges), trio.Event()
        for server in servers:
            server.held, server.held_type = held, step.waits_for
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._ask, number, step.ask)
            await trio.sleep(0.5)
            is_waiting = len(exchanges) == count
            await self._change(step.change)
            changed_s = trio.current_time()
            await trio.sleep(1.2)
            if step.then is not None:
                await self._change(step.then)
            held.set()
        if is_waiting:
            exchanges[-1] = replace(exchanges[-1], changed_s=changed_s)
        for server in servers:
            server.held = None


@contextmanager
def _logging_to(lines: list[str]) -> Iterator[None]:
    def keep(_logger: object, _level: str, event: dict) -> None:
        error = event.pop("exc_info", None)
        trace = "".join(traceback.format_exception(error)[-3:]) if isinstance(error, BaseException) else ""
        when = f"{trio.current_time():.2f} s" if trio.lowlevel.in_trio_run() else "in a thread"
        lines.append(f"{when}: {event} {trace}".strip())
        raise structlog.DropEvent

    before = structlog.get_config()
    warnings_only = structlog.make_filtering_bound_logger(_WARNING)
    # A cached logger would go on sending the events of later tests here.
    structlog.configure(processors=[keep], wrapper_class=warnings_only, cache_logger_on_first_use=False)
    try:
        yield
    finally:
        structlog.configure(**before)
