"""Turn FHIR files and documents into encrypted record batches, and commit them to the ledger."""
