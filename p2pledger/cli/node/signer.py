"""`p2pledger node signer`: the process that signs a validator's votes for several copies of its node."""

import click

from p2pledger.cli.common.output import CommandContext, with_session


@click.command()
@click.option("--accept-resign-risk", is_flag=True, help="As for `start`: what the key has signed was lost.")
@with_session
def signer(session: CommandContext, accept_resign_risk: bool) -> None:
    """Sign the votes of this home's validator, for one copy of its node at a time. SIGTERM stops it."""
    import trio

    from p2pledger.node.monitoring.logs import configure_logs
    from p2pledger.node.process import become_daemon
    from p2pledger.node.standby.signer_daemon import opened_register, serve_signer

    become_daemon()
    home = session.load_home()
    configure_logs(home.config.node.log_level, home.config.node.log_format)
    with opened_register(home, accept_resign_risk) as register:
        trio.run(serve_signer, home, register)
