"""The services that the sections of config.toml switch on: check their settings, and run those that share a process."""

from functools import partial

import structlog
import trio
from msgspec.structs import replace

from p2pledger.custodian.adt.settings import load_guards
from p2pledger.custodian.daemon import failover_replicas_of, gateways_of, partner_keys
from p2pledger.custodian.node_client import OwnNode
from p2pledger.extras import require_adt_library, require_gateway_libraries, require_scim_libraries
from p2pledger.home.config import Address, Config
from p2pledger.home.home import Home
from p2pledger.hospital import derived
from p2pledger.hospital.findings import watch_findings
from p2pledger.hospital.naming import require_same_naming
from p2pledger.hospital.staff_server import staff_server
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.records.vault import Vault
from p2pledger.sdk.connector import Connector
from p2pledger.service.register import with_listing
from p2pledger.service.role_limits import RoleLimitTable
from p2pledger.service.runner import Serve, Service

_log = structlog.get_logger()


def check_sections(connection: Connector) -> None:
    """Raise ConfigError for settings with which a service would refuse to start."""
    try:
        _check_sections(connection)
        require_same_naming(connection.home())
    except InvalidInput as error:
        raise ConfigError(str(error)) from error


def _check_sections(connection: Connector) -> None:
    home = connection.home()
    config = home.config
    if config.adt != Config().adt:
        load_guards(config.adt, home.layout.root)
    failover_replicas_of(home)
    gateways_of("vault.gateways", config.vault.gateways)
    partner_keys(config)
    derived.record_numbers(config)
    if config.roles or config.services:
        require_gateway_libraries()
        from p2pledger.gateway.config import check_role_limits

        check_role_limits(RoleLimitTable.of_home(config))
    if host := config.hospital.host:
        try:
            Address.parse(str(Address(host.strip("[]"), 1)))
        except ConfigError as error:
            raise ConfigError(
                f"hospital.host = {host!r} must be a DNS name or an IP address, without a port"
            ) from error
    if config.is_hospital and config.adt.systems:
        require_adt_library()
    if config.gateway or config.portal.base:
        require_gateway_libraries()
    if config.gateway:
        from p2pledger.gateway.config import validate_config

        validate_config(derived.gateway_settings(home), f"[gateway] in {home.layout.config}")
    if config.portal.base:
        _check_portal(home)
    if config.staff.base:
        staff_server(connection, derived.staff_options(home))
    if config.notices.smtp:
        from p2pledger.portal.notices.service import NoticeService

        NoticeService(home, config.notices, derived.portal_url(config)).mail_server()
    if config.scim.base:
        require_scim_libraries()
        from p2pledger.custodian.scim.server import scim_port

        scim_port(config.scim, home.layout.root)


def _check_portal(home: Home) -> None:
    from p2pledger.portal.gateway_client import PortalGateway
    from p2pledger.portal.servers import origin_of
    from p2pledger.portal.staff.sign_in import is_secure_url

    options, base = derived.portal_options(home), home.config.portal.base
    if not is_secure_url(base):
        raise ConfigError(f"portal.base = {base!r} must be an https URL; http is allowed only for localhost")
    for text in options.servers:
        origin_of(text.partition("=")[2])
    for text in options.gateways:
        PortalGateway(text.partition("=")[2])


def further_services(connection: Connector, node: OwnNode, vault: Vault) -> dict[str, Serve]:
    """Return the services that run in the vault service's process. All of them need the organisation's keys."""
    home, config = node.home, node.home.config

    async def adt(service: Service) -> None:
        require_adt_library()
        from p2pledger.custodian.adt.service import serve_adt

        await serve_adt(node, service)

    async def staff(service: Service) -> None:
        server = await trio.to_thread.run_sync(staff_server, connection, derived.staff_options(home))
        await server.serve(node, vault, lambda url: _log.info("staff_started", listen=url), service)

    async def notices(service: Service) -> None:
        require_gateway_libraries()
        from p2pledger.portal.notices.service import NoticeService

        server = NoticeService(home, config.notices, derived.portal_url(config))
        await server.serve(
            lambda: node.ledger, lambda: node.account, lambda url: _log.info("notices_started", listen=url), service
        )

    async def scim(service: Service) -> None:
        require_scim_libraries()
        from p2pledger.custodian.scim.server import serve_scim

        await serve_scim(home, config.scim, service)

    known: dict[str, Serve] = {"adt": adt, "staff": staff, "notices": notices, "scim": scim}
    is_apart = {"adt": not config.is_hospital, "staff": config.staff.own_process}
    found = {
        one.kind: with_listing(known[one.kind], home.layout.root, replace(one, is_configured=True))
        for one in derived.configured_services(config)
        if one.kind in known and not is_apart.get(one.kind)
    }
    return found | ({"doctor": partial(watch_findings, home)} if config.ops.doctor_every_s else {})
