"""A simulation of whole nodes leaves no trace in the loggers, even if the program has turned on their cache."""

import structlog

from p2pledger.sim.whole.nodes import _counted_logs


def test_a_logger_that_was_first_used_in_a_run_logs_as_before_afterwards():
    before, capture, log = structlog.get_config(), structlog.testing.LogCapture(), structlog.get_logger()
    structlog.configure(processors=[capture], cache_logger_on_first_use=True)
    try:
        with _counted_logs(None):
            log.error("during")
        log.error("after")
    finally:
        structlog.configure(**before)
    assert [one["event"] for one in capture.entries] == ["after"]
