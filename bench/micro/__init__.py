"""Microbenchmarks, which measure one component at a time: `python -m bench.micro NAME`, each with its own options.

`minimal`, `ten` and `health` measure a validator's work on blocks of such transactions. Every other benchmark is named
after its module.
"""
