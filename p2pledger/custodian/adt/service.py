"""Run the ADT receiver, in the vault service's process or in one of its own."""

from functools import partial

from p2pledger.custodian.adt.listener import Listener
from p2pledger.custodian.adt.patients import record_systems
from p2pledger.custodian.adt.receiver import Receiver
from p2pledger.custodian.naming.naming import check_at_start, require_adt_systems
from p2pledger.custodian.node_client import OwnNode
from p2pledger.custodian.patients.enrolment import PatientRegistry
from p2pledger.custodian.service.database import custodian_of, open_tables
from p2pledger.service.runner import Service


async def serve_adt(node: OwnNode, service: Service) -> None:
    """Receive the messages that the settings under [adt] describe. Raises ConfigError."""
    home, custodian = node.home, custodian_of(node.home)
    tables = open_tables(home, custodian)
    # Waiting for a block after every message would slow the feed down. The vault service sends the changes in batches.
    patients = PatientRegistry(tables, lambda: node.ledger, custodian, wait_s=0)
    listener = Listener(home.config.adt, home.layout.root, Receiver(home.config.adt, patients, tables).answer)
    async with service.tasks() as nursery:
        systems = home.config.adt.systems
        await nursery.start(check_at_start, partial(require_adt_systems, tables, systems, record_systems(systems)))
        await nursery.start(listener.serve)
        await service.until_stopped()
