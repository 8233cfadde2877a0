"""These tests log errors as the gateway's do."""

from tests.unit.gateway.conftest import plain_tracebacks

__all__ = ["plain_tracebacks"]
