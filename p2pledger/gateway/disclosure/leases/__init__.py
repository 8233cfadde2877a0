"""Answer many requests under one decision of the chain (docs/leases.md)."""
