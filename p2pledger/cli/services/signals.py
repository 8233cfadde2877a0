"""Stop a server when its service manager asks."""

import signal

import trio


async def cancel_on_sigterm(scope: trio.CancelScope) -> None:
    """Stop on SIGTERM, which the first process of a container would ignore without a handler."""
    with trio.open_signal_receiver(signal.SIGTERM) as signals:
        await anext(signals)
    scope.cancel()
