"""`p2pledger node signer`: run the process that signs votes for several copies of a validator's node."""

import click

from p2pledger.cli.common.output import CommandContext, with_session


@click.command()
@click.option(
    "--accept-resign-risk",
    is_flag=True,
    help="Start even though the record of what this key has signed was lost; see 'start --help'.",
)
@with_session
def signer(session: CommandContext, accept_resign_risk: bool) -> None:
    """Run a remote signer for this home's validator.

    It signs votes for only one copy of the node at a time, so that a standby node can take over without double signing.
    SIGTERM stops it.
    """
    import trio

    from p2pledger.node.standby.signer_daemon import opened_signer_store, serve_signer
    from p2pledger.service.logs import configure_logs
    from p2pledger.service.process import become_daemon

    become_daemon()
    home = session.load_home()
    configure_logs(home.config.node.log_level, home.config.node.log_format)
    with opened_signer_store(home, accept_resign_risk) as register:
        trio.run(serve_signer, home, register)
