"""The patient's own window: pages that a browser checks the ledger with. Their sources are in `web/`."""
