"""Contracts for organisations and people: registration, credentials, guardians and key recovery."""
