"""The library for applications, the HTTP API and their guide, against real nodes."""
