"""Tell `doctor` what is wrong at a running gateway, on the ops port's route /checks."""

from collections.abc import Iterator, Mapping
from contextlib import suppress

import trio
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from p2pledger.client.discovery import fetch_address_book
from p2pledger.client.requests import FAULTS
from p2pledger.client.validator_addresses import with_published_validators
from p2pledger.gateway.code_sample import LabelCheck, inheritance_remarks
from p2pledger.gateway.config import LimitsSection
from p2pledger.gateway.health import TOO_SLOW, UPSTREAM_CHECK, check_main_types, check_running
from p2pledger.gateway.store import gateway_stores
from p2pledger.gateway.wiring import GatewaySetup, RunningGateway
from p2pledger.service.database.checks import StoreFinding, StoreReport, examine


def checks_route(setup: GatewaySetup, running: RunningGateway) -> Route:
    """Return the route. It makes the checks of `gateway check`, but only for a chart's main types."""
    labels = None
    if running.upstream is not None and setup.config.mode == "overlay":
        labels = LabelCheck(running.upstream, running.test_patient)

    async def answer(_: Request) -> Response:
        report = await trio.to_thread.run_sync(examine_store, setup, abandon_on_cancel=True)
        results = await check_running(setup, running)
        found = [*findings_of(setup, report, results), *await _unused_nodes(setup, running)]
        if running.upstream is not None and setup.config.mode == "overlay" and results[UPSTREAM_CHECK] == "ok":
            found += _search_findings(setup, await check_main_types(running.upstream, running.test_patient))
        if labels is not None and not any(one.is_fault for one in found):  # An outage must be reported in time.
            found += await labels.findings(running.rules.labels)
            found += inheritance_remarks(running.rules.labels)
        found += await running.fhir.feeds.findings(running.rules.undeclared_programs())
        return JSONResponse([one._asdict() for one in found])

    return Route("/checks", answer)


def examine_store(setup: GatewaySetup) -> StoreReport:
    """Examine the gateway's database. Blocks."""
    return examine(gateway_stores(setup.folder, setup.config.store))


def findings_of(setup: GatewaySetup, report: StoreReport, results: Mapping[str, str]) -> Iterator[StoreFinding]:
    """Put the state of a gateway's database, and the results of its checks, into `doctor`'s words."""
    folder = setup.folder
    for one in report.findings:
        yield one._replace(reason=f"its gateway in {folder}: {one.reason}")
    if setup.config.store.url and not setup.config.exports.store:
        remedy = 'set its exports.store to a place that all gateways share, or to "exports" if there is only one'
        yield StoreFinding("its gateway refuses bulk exports, because it uses a database", remedy, is_fault=False)
    yield from (_failed_check(setup, name, result) for name, result in results.items() if result != "ok")


def _failed_check(setup: GatewaySetup, name: str, result: str) -> StoreFinding:
    remedy = f"correct that service or the gateway's settings, and run 'p2pledger gateway check {setup.folder}'"
    return StoreFinding(f"its gateway fails the check '{name}': {result}", remedy)


def _search_findings(setup: GatewaySetup, failures: Mapping[str, str]) -> Iterator[StoreFinding]:
    """Report failed searches. A slow one is only a note if readers' requests may take longer than `doctor` can wait."""
    allows_slow = setup.config.limits.request_s > LimitsSection().request_s
    for name, result in failures.items():
        yield _failed_check(setup, name, result)._replace(is_fault=not (allows_slow and result == TOO_SLOW))


async def _unused_nodes(setup: GatewaySetup, running: RunningGateway) -> list[StoreFinding]:
    if setup.config.ledger.published:
        with trio.move_on_after(running.check_s), suppress(*FAULTS):
            book, charters = await fetch_address_book(running.ledger), running.ledger.epochs.charters
            if unused := with_published_validators(setup.nodes, book, charters)[len(setup.nodes) :]:
                names = ", ".join(node.name for node in unused)
                reason = f"its gateway started before {names} published a node, and cannot fall back on those"
                return [StoreFinding(reason, "restart the gateway", is_fault=False)]
    return []
