"""Mocks of other vendors' FHIR servers. Each is a thin layer over a test server, and names its sources."""
