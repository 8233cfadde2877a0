"""Probe the upstream server for `p2pledger gateway check`, and show its traits with the settings for them."""

import trio

from p2pledger.cli.common.output import say
from p2pledger.gateway.config import FILE, OverlaySection
from p2pledger.gateway.upstream_probe import ProbeReport, probe
from p2pledger.gateway.wiring import GatewaySetup
from p2pledger.service.http.errors import RequestError

_PROBE_S = 180.0


def probe_and_show(setup: GatewaySetup) -> None:
    """Say what the upstream server lacks. The other checks decide whether the gateway works in spite of that."""
    overlay = setup.config.overlay
    if overlay is None or setup.config.mode != "overlay":
        return
    say("Probing the upstream server with searches; nothing is written.")
    try:
        report = trio.run(_probe, setup, overlay)
    except RequestError as failure:
        say(f"warning: the upstream server was NOT probed: {failure.reason or failure.fault.text}")
        return
    except trio.TooSlowError:
        say(f"warning: the upstream server was NOT probed: it took more than {_PROBE_S:g} s")
        return
    for finding in report.findings:
        say(f"The upstream server {finding}.")
    if report.proposed is None:
        say("The settings in [overlay.server] cover what the probe has found.")
    else:
        say(
            f"warning: put this into {setup.folder / FILE}, in place of any [overlay.server]:\n\n{report.proposed_toml}"
        )


async def _probe(setup: GatewaySetup, overlay: OverlaySection) -> ProbeReport:
    with trio.fail_after(_PROBE_S):
        async with setup.http_client() as http, setup.upstream(http) as upstream:
            assert upstream is not None
            return await probe(upstream, overlay.server_settings(), overlay.test_patient)
