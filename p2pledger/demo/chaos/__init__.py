"""Chaos runs: real nodes on failing machines and networks, with clients that check that nothing is lost.

`p2pledger chaos` is the command. `plan` draws the faults, `machines` injects them, and `checks` judges the result.
"""
