"""Check and store the records that a gateway writes into a vault. `ingest/` labels and encrypts them."""
