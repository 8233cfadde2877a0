"""Simulate gateways' outage journals beside whole nodes: `p2pledger sim run --layer gateway`.

The code that asks the chain, journals, sends and signs late reports is the gateway's own, with its store and
spool. HTTP, the precheck and the custodian service are left out. This package needs the extra `gateway`.
"""

from p2pledger.sim.gateway.outages import run_seed

__all__ = ["run_seed"]
