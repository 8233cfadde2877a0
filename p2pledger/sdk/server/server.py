"""Run the HTTP API with its ops port."""

from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import structlog
import trio
from prometheus_client import Gauge

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.requests import FAULTS, reason
from p2pledger.health.wire.api import AccountReply, GetAccount
from p2pledger.home.config import Address
from p2pledger.primitives.errors import ConfigError
from p2pledger.sdk.journal import CallJournal
from p2pledger.sdk.server.app import api_app
from p2pledger.sdk.server.handlers import Handlers
from p2pledger.sdk.server.tokens import TokenFile
from p2pledger.sdk.session import open_session
from p2pledger.sdk.target import Target
from p2pledger.service.http.service import port_config, serve_http
from p2pledger.service.runner import OpsPort, Runner, Service

_CHECK_S = 5.0
_GRACE_S = 20.0
"""How long calls in progress may take after SIGTERM. One that is cut off can be repeated with its idempotency key."""
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class ApiSettings:
    """Where the API keeps its files, and where it listens."""

    folder: Path
    listen: Address
    ops_listen: Address
    certificate: Path | None = None


async def serve_api(target: Target, settings: ApiSettings) -> None:
    """Serve until SIGTERM or SIGINT, and then finish the requests in progress. Raises ConfigError."""
    await Runner(OpsPort(settings.ops_listen)).run(partial(_serve, target, settings))


async def _serve(target: Target, settings: ApiSettings, service: Service) -> None:
    runner, tokens = service.runner, TokenFile(settings.folder)
    port = port_config(str(settings.listen), settings.certificate)
    port.graceful_timeout = _GRACE_S
    ready = Gauge("p2pledger_api_ready", "1 if the API can serve requests, as /readyz says.", registry=runner.registry)
    ready.set_function(lambda: runner.board.read()[0].is_ready)
    service.readiness = lambda: {name: not trouble for name, trouble in runner.troubles.items()}
    with closing(CallJournal(settings.folder / "calls.db", target.chains, target.journal_days)) as journal:
        async with open_session(target, journal) as session, service.tasks() as nursery:
            nursery.start_soon(_watch, session.client, tokens, runner)
            url = await serve_http(service, api_app(Handlers(session, service.stopping), tokens, runner.registry), port)
            _log.info("api_started", listen=url, ops=runner.ports["ops"])
            await service.until_stopped()


async def _watch(client: LedgerClient, tokens: TokenFile, runner: Runner) -> None:
    while True:
        troubles = {"tokens": _token_trouble(tokens), "ledger": "no node answers in time"}
        with trio.move_on_after(4 * _CHECK_S):
            troubles["ledger"] = await _ledger_trouble(client)
        runner.troubles.update(troubles)
        await trio.sleep(1.0 if any(troubles.values()) else _CHECK_S)


def _token_trouble(tokens: TokenFile) -> str:
    try:
        tokens.find("")
    except ConfigError as error:
        return str(error)
    return ""


async def _ledger_trouble(client: LedgerClient) -> str:
    """Return why calls would fail, or "" if a node is ready and the chain knows our key."""
    trouble = ""
    async for node in client.in_turn():
        try:
            if not (await client.status(node)).is_ready:
                trouble = f"{node} is not ready; run 'p2pledger doctor' there"
            elif (await client.ask_one(node, GetAccount(0), AccountReply)).identity is None:
                trouble = "the API's key is not registered; check --wallet and --at"
            else:
                return ""
        except FAULTS as error:
            trouble = reason(node, error)
    return trouble
