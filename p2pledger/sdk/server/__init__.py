"""The HTTP API: a member's own sidecar, through which programs in any language use deployed contracts.

It holds one key, verifies every proof through `p2pledger.sdk`, and answers in JSON. Its callers trust it.
"""
