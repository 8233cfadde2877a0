"""The network page's read-only JSON API: members, blocks, transactions by kind, proposals and health."""
