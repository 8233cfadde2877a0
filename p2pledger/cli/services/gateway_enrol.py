"""`p2pledger gateway enrol`: enrol all patients of the hospital's FHIR server."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.output import CommandContext, progress_bar, say, with_session
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import ConfigError, Unavailable

if TYPE_CHECKING:
    from p2pledger.gateway.bulk_enrolment import Finding, Position


@click.command("enrol")
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.option("--restart", is_flag=True, help="Start from the first patient instead of continuing an interrupted run.")
@with_session
def enrol(session: CommandContext, folder: Path, restart: bool) -> None:
    """Enrol all patients of the upstream server, and follow their links.

    After an interruption, run the command again to continue. It lists the records that need attention, and exits with
    status 1 if any could not be enrolled. The gateway may run meanwhile.

    \b
    Example:
      p2pledger gateway enrol gw
    """
    import trio

    from p2pledger.cli.services.gateway import load_gateway_setup
    from p2pledger.gateway.bulk_enrolment import POSITION, BulkEnrolment
    from p2pledger.gateway.wiring import upstream_patients
    from p2pledger.storage.home_lock import exclusive_lock

    setup = load_gateway_setup(session, folder)

    def report(finding: "Finding") -> None:
        result = "enrolled" if finding.is_enrolled else "not enrolled"
        row = {"record": finding.record, "result": result, "problem": finding.problem}
        session.show_line(row, [*row])

    async def work() -> "Position":
        with progress_bar("Enrolling patients") as progress:
            async with upstream_patients(setup) as patients:
                if patients is None:
                    raise ConfigError(f"{folder} enrols no patients: it needs overlay mode and overlay.enrol = true")
                return await BulkEnrolment(patients, folder, progress, report).run()

    with exclusive_lock(folder / "enrolment.lock", "another 'gateway enrol' is running for this gateway"):
        if restart:
            (folder / POSITION).unlink(missing_ok=True)
        try:
            done = trio.run(work)
        except Unavailable as error:
            raise Unavailable(f"{error}. Run this command again to continue") from error
    say(
        f"{counted(done.seen, 'record', 'records')} read: {done.new} newly enrolled, {done.failed} not enrolled, "
        f"{done.noted} to look into"
    )
    if done.failed:
        raise click.exceptions.Exit(1)
