"""Run the tests in examples/test_stock_contract.py as part of this suite."""

import pytest

from examples.test_stock_contract import *  # noqa: F403

pytestmark = pytest.mark.slow
