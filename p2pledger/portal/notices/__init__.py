"""E-mail for patients who want it, from their own organisation. It says that somebody has asked, and nothing else.

One process with the organisation's keys takes the patients' `wishes`, keeps their `addresses` and is the `sender`. The
server of the pages, which needs no keys, only does the `forwarding`.
"""
