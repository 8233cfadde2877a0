"""Run a scenario in virtual time, for sizes that no machine here can run: `python -m bench simulate`.

Every validator is the real engine, and the transactions are those of the real benchmark. Only time is modelled: the
network by `WanModel`, and each validator's CPU and disk by a `CostModel` that is fitted to a measured run.
`p2pledger.sim` has the other job of finding bugs, with random faults and a checker, and there work takes no time.
"""
