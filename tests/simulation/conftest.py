"""Free each test's simulated worlds.

A world is cyclic garbage, and each of its engines holds a Merkle tree of 10 MB that the collector cannot see. Full
collections are rare in a process with as many objects as pytest's, so a worker could grow by many gigabytes.
"""

import gc

import pytest


@pytest.fixture(scope="session")
def _frozen_heap():
    """Leave out what was loaded before the first simulation, so that a full collection is quick and comes often."""
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True)
def _collected(_frozen_heap):
    gc.collect()
