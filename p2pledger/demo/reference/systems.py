"""Stand-ins for what a hospital has before it installs p2pledger: FHIR server, identity provider and mail server."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial

import trio
from anyio.from_thread import start_blocking_portal

from p2pledger.demo.gateway import served
from p2pledger.demo.r4_server import R4Server
from p2pledger.demo.sign_in import PasswordlessProvider


@dataclass
class Systems:
    """One hospital's systems. They run in a thread of this process, so that a test can look into them."""

    provider: PasswordlessProvider
    server: R4Server = field(default_factory=R4Server)
    mails: list[bytes] = field(default_factory=list)

    @contextmanager
    def running(self, provider_port: int, fhir_port: int, smtp_port: int) -> Iterator[None]:
        """Serve on these loopback ports for the duration of the block."""

        async def serve(task_status: trio.TaskStatus[None]) -> None:
            async with trio.open_nursery() as nursery:
                await served(nursery, self.provider.app(), provider_port)
                await served(nursery, self.server.app(), fhir_port)
                await nursery.start(
                    partial(trio.serve_tcp, partial(receive_mail, self.mails), smtp_port, host="127.0.0.1")
                )
                task_status.started()

        with start_blocking_portal("trio") as thread:
            task, _ = thread.start_task(serve)
            yield
            task.cancel()


async def receive_mail(mails: list[bytes], stream: trio.abc.Stream) -> None:
    """Accept every SMTP command, and keep the messages."""
    received, is_message = b"", False
    with suppress(trio.BrokenResourceError):
        await stream.send_all(b"220 ready\r\n")
        async for data in stream:
            received += data
            if received.endswith(b"\r\n.\r\n" if is_message else b"\r\n"):
                mails += [received] if is_message else []
                received, is_message = b"", received.upper() == b"DATA\r\n"
                await stream.send_all(b"354 go on\r\n" if is_message else b"250 ok\r\n")
