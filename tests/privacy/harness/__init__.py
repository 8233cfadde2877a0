"""Run a case against real gateways and custodian services, in one process and on virtual time."""
