"""Storage for encrypted records: object stores, the vault service's protocol, and replication between organisations."""
