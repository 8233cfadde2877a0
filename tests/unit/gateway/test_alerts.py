"""The gateway's metrics show the faults that its alerts are about. tests/processes/system/test_alerts.py fires the
rules.
"""

import re
from contextlib import suppress
from pathlib import Path

import pytest
import trio
from prometheus_client import CollectorRegistry, generate_latest
from starlette.requests import Request

from p2pledger.cli.common.output import CommandContext
from p2pledger.cli.services.gateway_contradicted import list_or_remove
from p2pledger.gateway.api.middleware import Middleware
from p2pledger.gateway.api.responses.reply import HttpReply
from p2pledger.gateway.config import LimitsSection
from p2pledger.gateway.disclosure.journal import contradictions
from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.health import ops_app
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.service.http.errors import RequestError
from tests.support.alerts import RULES, shows
from tests.unit.gateway.disclosure.test_late_reports import SEARCH, outage, send_journal
from tests.unit.gateway.place import HOUR_MS, Place, observation, place_in


@pytest.mark.slow
async def test_every_metric_in_the_alerts_and_the_dashboard_exists(place: Place) -> None:
    ops_app(place.running)
    await place.get(".well-known/smart-configuration")
    exported = set(re.findall(r"^\w+", generate_latest(place.running.registry).decode(), re.MULTILINE))
    in_rules = set(re.findall(r"\bp2pledger_gateway_\w+", RULES.read_text()))
    in_panels = set(re.findall(r"\bp2pledger_\w+", (RULES.parents[1] / "dashboards" / "gateway.json").read_text()))
    assert in_rules and in_rules <= in_panels <= exported


@pytest.mark.slow
@pytest.mark.usefixtures("without_leases")
async def test_an_outage_shows_in_the_metrics(place: Place) -> None:
    ops_app(place.running)
    metrics = place.running.registry
    assert not shows(metrics, "GatewayDegraded") and not shows(metrics, "GatewayDetailsWaiting")
    place.revoke("ann", await outage(place))
    assert shows(metrics, "GatewayDegraded") and shows(metrics, "GatewayJournalWaiting")
    assert shows(metrics, "GatewayDetailsWaiting") and not shows(metrics, "GatewayAccessContradicted")
    place.node.is_stuck = False
    await send_journal(place)
    assert shows(metrics, "GatewayAccessContradicted") and not shows(metrics, "GatewayJournalWaiting")
    reviewed = [one.access_id.hex() for one in contradictions.load_all(place.running.store)]
    list_or_remove(CommandContext(None, "json"), place.running.stores, reviewed)
    assert not shows(metrics, "GatewayAccessContradicted")


@pytest.mark.slow
async def test_a_lease_that_cannot_be_closed_shows_in_the_metrics(tmp_path: Path) -> None:
    async with place_in(tmp_path, rules=3) as place:
        ops_app(place.running)
        place.patient("ann", observation("pulse"))
        place.consent("ann")
        await place.get(SEARCH)
        place.chain.now_ms += HOUR_MS
        place.node.is_stuck = True
        with suppress(P2PLedgerError, trio.TooSlowError):
            await place.running.lease_closer.close_ended()
        assert shows(place.running.registry, "GatewayLeasesUnclosed")


async def test_failed_and_slow_requests_show_in_the_metrics(autojump_clock: trio.testing.MockClock) -> None:
    metrics, seconds = CollectorRegistry(), iter([*[0] * 8, 3, 3])

    async def handler(request: Request) -> HttpReply:
        if (wait_s := next(seconds, None)) is None:
            raise RequestError(NO_UPSTREAM)
        await trio.sleep(wait_s)
        return HttpReply(b"{}")

    endpoint = Middleware(LimitsSection(), metrics).wrap(handler, "/{type}")
    for _ in range(11):
        await endpoint(
            Request({"type": "http", "method": "GET", "path": "/", "headers": [], "query_string": b"", "client": None})
        )
    assert shows(metrics, "GatewayErrors") and shows(metrics, "GatewaySlow")
