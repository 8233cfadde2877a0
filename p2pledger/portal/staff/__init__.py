"""The server for one organisation's staff consoles.

It holds the organisation's keys, so it runs separately from the patient portal.
"""
