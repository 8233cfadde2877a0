"""The limits of the HTTP API. docs/reference/http-api.md states them."""

BODY_BYTES_MAX = 64 * 1024
"""Arguments take at most 4 KiB on the chain, which is well below this as JSON."""
BODY_S_MAX = 10.0
REQUESTS_MAX = 256
"""One application's requests in progress, including its event streams. The server has 1,000 connections in all."""
EVENTS_MAX = 1_000
PAGE_DEFAULT = 100
WAIT_S_MAX = 30
"""The longest that a page of events waits for the first one. Proxies commonly give up after 60 s."""
KEEP_ALIVE_S = 5.0
"""How often a quiet event stream sends its cursor, and checks that its token is still valid."""
