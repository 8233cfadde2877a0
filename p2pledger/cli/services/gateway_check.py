"""Run the checks of `p2pledger gateway check`, and show their results with the values in the staff list."""

import os
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import click
import trio
from msgspec.structs import asdict

from p2pledger.cli.common.output import CommandContext, say
from p2pledger.cli.services.gateway_probe import probe_and_show
from p2pledger.custodian.ingest.label_files import LabelFiles
from p2pledger.custodian.ingest.label_findings import damaged_tables
from p2pledger.custodian.service.database import custodian_of, open_tables
from p2pledger.custodian.staff.list_file import StaffFiles
from p2pledger.custodian.staff.list_report import report_on
from p2pledger.custodian.staff.list_scim import SEVERAL_ROLES
from p2pledger.gateway.code_sample import code_report
from p2pledger.gateway.health import STAFF_CHECK, check_gateway, may_miss_merges, staff_report
from p2pledger.gateway.store import gateway_stores
from p2pledger.gateway.wiring import GatewaySetup
from p2pledger.home.home import Home
from p2pledger.home.paths import exists
from p2pledger.hospital.derived import own_gateway
from p2pledger.primitives.errors import ConfigError
from p2pledger.records.wire.staff_wire import StaffReport, StaffValue
from p2pledger.service.database.checks import examine


def check_and_show(session: CommandContext, setup: GatewaySetup | None, staff: Path | None) -> bool:
    """Check a gateway, a staff list, or both. Return whether all is well."""
    results, report = dict[str, str](), None
    if setup is not None:
        results = trio.run(check_gateway, setup) | _check_store(setup) | _check_tables(setup)
        if staff is None and (report := trio.run(staff_report, setup)) is None:
            staff = _list_in_home(session, setup)
    name = STAFF_CHECK if staff is None else f"staff list ({staff})"
    if staff is not None:
        report = _report_on_file(staff)
        results[name] = report.problem or "ok"
    _show(session, results, name, report)
    if setup is not None:
        _show_routes(setup)
    if setup is not None and trio.run(may_miss_merges, setup):
        say(
            "warning: the upstream server cannot search Patients by _lastUpdated, so a merge whose link is only on the "
            "retired Patient may be missed. Send your merges over ADT too, or run 'p2pledger gateway enrol' nightly."
        )
    if setup is not None:
        probe_and_show(setup)
        for line in trio.run(code_report, setup, _labels_in_home(session, setup)):
            say(line)
    return all(said == "ok" for said in results.values())


def _check_store(setup: GatewaySetup) -> dict[str, str]:
    """Return the result of the check of the gateway's database, with advice, and print its warnings."""
    findings = examine(gateway_stores(setup.folder, setup.config.store)).findings
    for one in findings:
        if not one.is_fault:
            say(f"warning: {one.reason}. To do: {one.remedy}.")
    if setup.config.store.url and not setup.config.exports.store:
        say("warning: bulk exports are refused, because with store.url they need exports.store.")
    faults = [f"{one.reason}. To do: {one.remedy}." for one in findings if one.is_fault]
    return {"database setup (store.url)": " ".join(faults) or "ok"} if setup.config.store.url or faults else {}


def _check_tables(setup: GatewaySetup) -> dict[str, str]:
    """Return a failed check if a label table is damaged or incomplete."""
    faults = [f"{one.reason}. To do: {one.remedy}." for one in damaged_tables(setup.labelling_policy())]
    return {"label tables (labels/)": " ".join(faults)} if faults else {}


def _show_routes(setup: GatewaySetup) -> None:
    """Say which servers are reached through the proxy or with the client certificate, and what may surprise."""
    config, outgoing = setup.config, setup.outgoing()
    for warning in outgoing.warnings(os.environ, setup.now_s()):
        say(f"warning: {warning}")
    if outgoing.proxy is None and outgoing.certificate is None:
        return
    urls = [config.tokens.issuer, *(one.base for one in config.houses.values()), *config.subscriptions]
    if (overlay := config.overlay) is not None:
        urls += [overlay.upstream, *([] if overlay.oauth is None else [overlay.oauth.token_url])]
    for url in dict.fromkeys(urls):
        say(f"{url} is reached {outgoing.describe(url)}")


def _report_on_file(path: Path) -> StaffReport:
    return report_on(lambda: StaffFiles.read(path).examine(path), int(time.time() * 1000))


def _labels_in_home(session: CommandContext, setup: GatewaySetup) -> LabelFiles | None:
    """Return the home's label files, if this is the gateway that its config.toml describes."""
    with suppress(ConfigError):
        home = session.load_home()
        if (own := own_gateway(home)) is not None and own.samefile(setup.folder):
            tables = open_tables(home, custodian_of(home))
            return LabelFiles(home.layout.labels, tables, tables.local)
    return None


def _list_in_home(session: CommandContext, setup: GatewaySetup) -> Path | None:
    """Return the staff list of the gateway's member, if its home directory is at hand."""
    try:
        home = Home.load(session.home, os.environ)
    except ConfigError:
        return None
    path = home.layout.root / home.config.vault.staff
    return path if home.card.organisation == setup.card.organisation and exists(path) else None


def _show(session: CommandContext, results: Mapping[str, str], staff_check: str, report: StaffReport | None) -> None:
    rows: dict[str, dict[str, Any]] = {name: {"checked": name, "says": said} for name, said in results.items()}
    if report is not None:
        rows[staff_check]["values"] = [asdict(one) for one in report.values]
    session.show_all([*rows.values()], ["checked", "says"])
    if report is None:
        say(
            "warning: the vault service is down or runs an earlier release, so the values in the staff list were NOT "
            "checked. To see what this release will grant, run 'p2pledger gateway check --staff FILE'."
        )
    elif report.values and session.form == "table":
        click.echo()
        session.show_all([*map(_cells, report.values)], ["column", "value", "people", "allowed", "meaning"])
    if report is not None and any(one.column == SEVERAL_ROLES for one in report.values):
        say(
            f"warning: the people under {SEVERAL_ROLES} may have kept a role that was taken away. In Entra ID, use "
            "groups or the mapping AssertiveAppRoleAssignmentsComplex, and provision these people again."
        )


def _cells(found: StaffValue) -> dict[str, Any]:
    return asdict(found) | {"value": "(any)" if found.value is None else found.value or "(empty)"}
