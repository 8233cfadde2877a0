"""The EPCIS 2.0 capture and query interfaces over HTTP, for an organisation's own systems."""
