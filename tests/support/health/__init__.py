"""Hospitals, patients, consents, keys and sample records on a chain in memory."""
