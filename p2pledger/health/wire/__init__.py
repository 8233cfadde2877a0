"""The health application's requests and replies on a node's client port. `api` has the whole protocol.

The messages that every node answers, whichever application it runs, are in `network/ledger_api.py`.
"""
