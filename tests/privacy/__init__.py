"""The generated privacy test of the FHIR gateway.

A seed gives a *case*: charts, settings, and a sequence of requests, changes, restarts and outages. The case runs
through real gateways and custodian services in one process, on virtual time, and the oracle judges every answer.

    generators/     turn a seed into a case
    harness/        runs a case against the product; the only part that imports it
    oracle/         says what must and must not happen, and lists the faults that are known
    runner.py       runs a case in two worlds, and separates new findings from known ones
    coverage.py     counts how often each route met a hidden record
    pairs.py        counts which features have met

`python -m tests.privacy --help` runs chosen seeds.
"""
