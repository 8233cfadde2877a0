"""Authenticate callers of the gateway: tokens, SMART scopes, role limits and staff keys."""
