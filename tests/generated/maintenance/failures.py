"""What befalls a custodian on PostgreSQL. Each failure is judged while it lasts, and is then repaired."""

import signal
import time

from tests.generated.maintenance import checks
from tests.generated.maintenance.gateway import FOLDER
from tests.generated.maintenance.processes import Failure, until
from tests.generated.maintenance.shared_stores import SCHEMAS


def standby_dies(world, _):
    world.stores.standby.stop()
    checks.check_outage(world, time.monotonic(), "standby")
    world.stores.standby.start()
    _wait_for_recovery(world)


def disk_fills(world, _):
    with world.stores.primary.full_disk(*SCHEMAS):
        checks.check_outage(world, time.monotonic(), "No space left")
    _wait_for_recovery(world)


def certificate_expires(world, _):
    """Open connections outlive a certificate, so they are ended too, as by a restart."""
    world.stores.install_certificate(days=-1)
    world.stores.primary.sql(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = ANY (%s)", [*SCHEMAS]
    )
    checks.check_outage(world, time.monotonic(), "certificate")
    world.stores.install_certificate(days=90)
    _wait_for_recovery(world)


def promote_lagging(world, fate):
    """Fail over to a standby that has missed some reads. The gateway `lives`, or `dies` with the primary."""
    checks.read_charts(world)
    world.stores.primary.configure(synchronous_standby_names="")
    world.stores.standby.stop()
    checks.read_charts(world)
    if fate == "dies":
        world.gateway.stop(signal.SIGKILL)
    world.stores.fail_over()
    if fate == "lives":
        checks.check_emergency(world, time.monotonic())
        _wait_for_recovery(world)
    _close_leases(world)
    _wait_for_recovery(world)


def load_dump(world, _):
    checks.read_charts(world)
    dumps = [world.stores.primary.dump(schema) for schema in SCHEMAS]
    checks.read_charts(world)
    world.gateway.stop(signal.SIGKILL)
    world.consortium.custodian.kill_vault()
    for dump in dumps:
        world.stores.primary.restore(dump)
    world.consortium.custodian.start_vault()
    _close_leases(world)


def service_dies(world, service):
    custodian = world.consortium.custodian
    world.gateway.stop(signal.SIGKILL) if service == "gateway" else custodian.kill_vault()
    findings = custodian.run("doctor", "--gateway", FOLDER).json["findings"]
    if not any(f"its {service}" in one["reason"] for one in findings):
        raise Failure(f"the {service} is dead, and doctor says only: {findings}")
    world.gateway.restart() if service == "gateway" else custodian.start_vault()


def _close_leases(world):
    """Restart the gateway instead of waiting for the leases' end. It closes its own, and then a dead process's."""
    world.gateway.stop(signal.SIGTERM)
    held = f"SELECT 1 FROM {SCHEMAS[1]}.locks WHERE until_ms > 1000 * extract(epoch FROM now())"
    until(lambda: not world.stores.primary.sql(held), "the gateway's locks end", 1)
    world.gateway.restart()


def _wait_for_recovery(world):
    custodian = world.consortium.custodian
    until(lambda: custodian.has_database() and world.gateway.has_database(), "the services use the database again", 1)


FAILURES = {
    "standby-dies": standby_dies,
    "disk-fills": disk_fills,
    "certificate-expires": certificate_expires,
    "promote-lagging": promote_lagging,
    "load-dump": load_dump,
    "service-dies": service_dies,
}
POSSIBLE_FAILURES = {name: ["database"] for name in FAILURES} | {
    "promote-lagging": ["lives", "dies"],
    "service-dies": ["vault", "gateway"],
}
