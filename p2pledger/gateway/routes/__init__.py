"""The gateway's FHIR routes, one module for each interaction or operation."""
