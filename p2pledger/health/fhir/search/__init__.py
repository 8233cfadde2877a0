"""FHIR R4's search parameters, and their evaluation on records. Gateways and vault services share this."""
