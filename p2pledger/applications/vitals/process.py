"""Run the vitals gateway as a process: listen to monitors and a broker, and anchor, until it is told to stop."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

import trio

from p2pledger.applications.vitals.anchors import anchor_all
from p2pledger.applications.vitals.collector import Collector
from p2pledger.applications.vitals.minutes import GatewayFolder
from p2pledger.applications.vitals.senders import AllowedSenders
from p2pledger.applications.vitals.server import VitalsService
from p2pledger.client.ledger import LedgerClient
from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.service.runner import Runner, Service, prepare_process

if TYPE_CHECKING:
    from p2pledger.applications.vitals.mqtt import BrokerFeed  # It needs an optional library.


@dataclass(frozen=True, slots=True)
class MonitorInputs:
    """Where samples come from."""

    address: Address
    allowed: AllowedSenders
    feed: "BrokerFeed | None"


@dataclass(frozen=True, slots=True)
class VitalsProcess:
    """The vitals gateway of one home."""

    home: Home
    folder: GatewayFolder
    connect: Callable[[], AbstractAsyncContextManager[LedgerClient]]
    now_ms: Callable[[], int]
    say: Callable[[str], None]

    def run(self, inputs: MonitorInputs) -> None:
        """Lock the folder, and serve until a signal stops the process."""
        with self.folder.taking() as collector:
            prepare_process()
            trio.run(Runner().run, partial(self._serve, inputs, collector))

    async def _serve(self, inputs: MonitorInputs, collector: Collector, service: Service) -> None:
        listeners = await trio.open_tcp_listeners(inputs.address.port, host=inputs.address.host)
        host, port = listeners[0].socket.getsockname()[:2]
        self.say(f"listening on {host}:{port}")
        server = VitalsService(self.folder, self.now_ms, self._anchor, self.say, collector, allowed=inputs.allowed)
        if inputs.allowed.note_port(inputs.address, self.home.layout.vitals):
            self.say("warning: anybody who reaches this port can add samples to a patient's chart; set --senders")
        async with service.tasks() as nursery:
            if inputs.feed is not None:
                nursery.start_soon(inputs.feed.run, server.keep)
            nursery.start_soon(server.run, listeners)
            await service.until_stopped()

    async def _anchor(self) -> None:
        async with self.connect() as ledger:
            await anchor_all(ledger, self.folder)
