"""Policies and templates in access decisions (docs/guides/policies.md). `health/deployed` puts them on the chain."""
