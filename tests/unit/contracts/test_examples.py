"""The tests of the example contracts for claims, credentialing and organs run here."""

from examples.contracts.test_claims import *  # noqa: F403
from examples.contracts.test_organs import *  # noqa: F403
