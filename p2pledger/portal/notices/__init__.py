"""E-mail notices that tell patients when somebody has requested their records, and nothing more.

The notice service is one process with the organisation's keys. It handles patients' `preferences`, stores their
`addresses` and runs the `sender`. The portal server has no keys, and only acts as a `relay` to it.
"""
