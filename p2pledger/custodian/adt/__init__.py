"""Receive a hospital's HL7 v2 ADT feed: admissions, updates, merges and deaths."""
