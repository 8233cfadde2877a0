"""E-mail notices that tell patients when somebody has requested their records, and nothing more.

The notice service has the organisation's keys. Any number of its processes handle patients' `preferences` and store
their `addresses`, and one of them runs the `sender`. The portal server has no keys, and only acts as a `relay`.
"""
