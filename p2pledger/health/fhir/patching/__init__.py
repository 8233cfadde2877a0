"""JSON Patch, FHIRPath Patch, and the R4 structures that they need. Gateways and vault services share this."""
