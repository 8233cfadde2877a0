"""The capture and query interfaces of EPCIS 2.0 over HTTP, for the systems of one house."""
