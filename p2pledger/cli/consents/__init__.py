"""Commands that grant, import, list and revoke consents, and appoint proxies."""
