"""The process of `p2pledger medicine serve`."""

from functools import partial
from pathlib import Path

import trio

from p2pledger.applications.medicines import capture_setup
from p2pledger.applications.medicines.capture import CaptureOptions
from p2pledger.applications.medicines.server.app import epcis_app
from p2pledger.applications.medicines.server.capture import EpcisCaptureHandler
from p2pledger.applications.medicines.server.query import EpcisQueryHandler
from p2pledger.sdk.connector import Connector
from p2pledger.service.http.service import port_config, serve_http
from p2pledger.service.runner import Runner, Service, prepare_process


def run_epcis_server(
    connection: Connector, unsaid: CaptureOptions, token: bytes, listen: str, certificate: Path | None
) -> None:
    """Serve until SIGTERM or SIGINT. `unsaid` supplies the details that captured events leave out."""

    def now() -> str:
        return capture_setup.document_time(connection.session.now_ms())

    tables = capture_setup.tables(connection)
    capture = EpcisCaptureHandler(partial(capture_setup.plan, connection, unsaid), now, tables)
    app = epcis_app(capture, EpcisQueryHandler(tables, now), token)

    async def main(service: Service) -> None:
        async with service.tasks() as nursery:
            connection.session.say(f"listening on {await serve_http(service, app, port)}")
            nursery.start_soon(capture.run)
            await service.until_stopped()

    port = port_config(listen, certificate)
    prepare_process()
    trio.run(Runner().run, main)
