"""Whether a gateway can serve, for load balancers and for `p2pledger gateway check`; and its metrics.

Without a quorum it stays ready: a balancer that took it out would end care.
"""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial

import httpx2
import trio
from prometheus_client import Gauge, generate_latest
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from p2pledger.gateway.federation.client import NO_HOUSE
from p2pledger.gateway.http.client import client, get
from p2pledger.gateway.http.errors import FHIR_JSON, Ended
from p2pledger.gateway.wiring import GatewaySetup, Running, office_of, opened
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.vault.custodian_wire import AllowedReply, ListAllowed
from p2pledger.vault.wire import AskStandIn

_CHECK_S = 3.0
Check = Callable[[], Awaitable[object]]


def checks(running: Running) -> Mapping[str, Check]:
    """By what is checked; each raises what is wrong."""
    found: dict[str, Check] = {
        "identity provider (tokens.issuer)": running.fhir.provider.described,
        "own node (ledger.nodes)": partial(running.ledger.status, running.ledger.nodes[0]),
        "office (ledger.office, and vault.gateways there)": partial(running.desk.pid, "nobody"),
        "journal": partial(trio.to_thread.run_sync, running.journal.check),
    }
    if running.upstream is not None:
        found["server behind (overlay.upstream)"] = partial(running.upstream.read, "metadata")
    return found


async def findings(running: Running, beside: Mapping[str, Check] | None = None) -> dict[str, str]:
    """What each check says: `ok`, or what is wrong."""
    found = {}
    for name, check in {**checks(running), **(beside or {})}.items():
        found[name] = "no answer in time"
        with trio.move_on_after(_CHECK_S):
            try:
                await check()
                found[name] = "ok"
            except (P2PLedgerError, Ended, OSError) as error:
                found[name] = str(error.__cause__ or error) or type(error).__name__
    return found


async def check_house(house: GatewaySetup) -> dict[str, str]:
    """The same of a gateway that does not run yet, and whether other houses answer it. Raises ConfigError."""
    async with opened(house) as running, office_of(house) as office, client(_CHECK_S) as http:
        others: dict[str, Check] = {
            f"another house (houses.{one.name})": partial(_answers, http, one.base) for one in house.houses
        }
        others["staff list (vault.staff there)"] = office.check_staff_list
        links, nothing = office.links, ListAllowed(house.card.organisation, bytes(16), "TREAT")
        for one in house.custodians:
            others[f"another vault (vault.custodians.{one.name})"] = partial(
                links.ask, one.office, nothing, AllowedReply
            )
        for whose, where in house.stand_ins.items():
            name = next((f"custodians.{one.name}." for one in house.custodians if one.organisation == whose), "")
            others[f"stand-in (vault.{name}stand_in)"] = partial(
                links.ask, where, AskStandIn(whose, nothing), AllowedReply
            )
        return await findings(running, others)


async def _answers(http: httpx2.AsyncClient, base: str) -> None:
    status, _ = await get(http, f"{base}/metadata", {"Accept": FHIR_JSON}, NO_HOUSE)
    if status != 200:
        raise Ended(NO_HOUSE)


def ops_app(running: Running) -> Starlette:
    """For this machine only: it asks nobody who they are."""
    registry = running.registry
    Gauge("p2pledger_gateway_degraded", "1 while the chain gives no decisions.", registry=registry).set_function(
        lambda: float(running.decisions.is_degraded)
    )
    Gauge("p2pledger_gateway_journal", "Journalled accesses not yet on the chain.", registry=registry).set_function(
        lambda: float(running.journal.shown)
    )
    Gauge(
        "p2pledger_gateway_contradicted", "Journalled accesses that the chain has denied.", registry=registry
    ).set_function(lambda: float(running.journal.contradicted))

    async def livez(request: Request) -> Response:
        return PlainTextResponse("ok\n")

    async def readyz(request: Request) -> Response:
        found = await findings(running)
        lines = "".join(f"{name}: {said}\n" for name, said in found.items())
        is_ready = all(said == "ok" for said in found.values())
        return PlainTextResponse(
            lines if "verbose" in request.query_params else "ok\n" if is_ready else "not ready\n",
            200 if is_ready else 503,
        )

    async def metrics(request: Request) -> Response:
        return PlainTextResponse(generate_latest(registry))

    return Starlette(routes=[Route("/livez", livez), Route("/readyz", readyz), Route("/metrics", metrics)])
