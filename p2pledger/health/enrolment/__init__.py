"""Patients whom a hospital enrols without a key of theirs: paper consents, claims and merges (protocol version 3).

docs/threats.md says what a hospital can and cannot do with these operations.
"""
