"""The process of `p2pledger vault serve`: the vault service, and the services that run beside it."""

import gc

import trio

from p2pledger.custodian.daemon import INDEXING_PATIENCE_S, ServiceInstance, own_vault, serve_vault
from p2pledger.custodian.node_client import OwnNode
from p2pledger.custodian.patients.link_lookups import FoundLinks
from p2pledger.custodian.service.database import open_tables
from p2pledger.hospital.merge_links import follow_links
from p2pledger.hospital.services import further_services
from p2pledger.sdk.connector import Connector
from p2pledger.sdk.node_locator import own_node
from p2pledger.service.runner import prepare_process


def run_vault_service(connection: Connector, instance: ServiceInstance) -> None:
    """Serve until SIGTERM or SIGINT. Only the instance without a name runs the further services."""

    async def follow(pid: bytes, wait_s: float) -> FoundLinks:
        return await follow_links(home, tables, node.account, pid, node.now_ms(), wait_s)

    home, wallet = connection.home(), connection.organisation()
    prepare_process(home.config.node.log_level, home.config.node.log_format)
    node = OwnNode(home, lambda: own_node(home), wallet.account)
    ours = own_vault(home, wallet.custodian, patience_s=INDEXING_PATIENCE_S)
    tables = open_tables(home, wallet.custodian)
    further = {} if instance.name else further_services(connection, node, ours)
    gc.freeze()  # Listing a long chart makes many objects without cycles, and each collection would scan all modules.
    gc.set_threshold(10_000)
    trio.run(serve_vault, home, ours, node, instance, further, follow)
