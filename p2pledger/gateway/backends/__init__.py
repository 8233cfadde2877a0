"""Where the gateway reads and writes records: an upstream FHIR server, vaults, or the ledger itself."""
