"""Run the FHIR gateway with the rest of a hospital's systems as separate processes, for benchmarks and fault tests."""
