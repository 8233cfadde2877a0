"""Run the tests in examples/ as part of this suite."""

import pytest

from examples.test_consent_story import *  # noqa: F403
from examples.test_stock_contract import *  # noqa: F403

pytestmark = pytest.mark.slow
