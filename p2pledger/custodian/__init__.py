"""What a hospital runs as the custodian of its records: ingest, backup, repair, erasure and the vault service."""
