"""Policies and templates in access decisions (docs/develop/policies.md). `health/deployed` puts them on the chain."""
