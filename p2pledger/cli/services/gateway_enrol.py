"""`p2pledger gateway enrol`: enrol all patients of the hospital's FHIR server."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE
from p2pledger.cli.common.output import CommandContext, progress_bar, say, with_session
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput, Unavailable

if TYPE_CHECKING:
    from p2pledger.gateway.bulk_enrolment import Finding


@click.command("enrol")
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.option("--restart", is_flag=True, help="Start from the first patient instead of continuing an interrupted run.")
@click.option(
    "--ids",
    type=FILE,
    help="Enrol the patients in this file. Each line has a FHIR id, or a Patient in JSON as in a bulk export.",
)
@click.option("--group", metavar="ID", help="Enrol the members of this Group on the upstream server.")
@with_session
def enrol(session: CommandContext, folder: Path, restart: bool, ids: Path | None, group: str | None) -> None:
    """Enrol all patients of the upstream server, and follow their links.

    If the server refuses to list its patients, as Epic and Oracle Health do, name them with --ids or --group.

    After an interruption, run the command again to continue. It lists the records that need attention, and exits with
    status 1 if any could not be enrolled. The gateway may run meanwhile.

    \b
    Examples:
      p2pledger gateway enrol gw
      p2pledger gateway enrol gw --group inpatients
    """
    import trio

    from p2pledger.gateway.enrolment_run import EnrolmentRun
    from p2pledger.gateway.setup_loader import load_gateway_setup

    if ids is not None and group is not None:
        raise click.UsageError("give either --ids or --group")
    named, setup = None if ids is None else _read_ids(ids), load_gateway_setup(session, folder)

    def report(finding: "Finding") -> None:
        result = "enrolled" if finding.is_enrolled else "not enrolled"
        row = {"record": finding.record, "result": result, "problem": finding.problem}
        session.show_line(row, [*row])

    try:
        with progress_bar("Enrolling patients") as progress:
            done = trio.run(EnrolmentRun(setup, folder, named, group, may_resume=not restart).run, progress, report)
    except Unavailable as error:
        raise Unavailable(f"{error}. Run this command again to continue") from error
    say(
        f"{counted(done.seen, 'record', 'records')} read: {done.new} newly enrolled, {done.failed} not enrolled, "
        f"{done.noted} to look into"
    )
    if done.failed:
        raise click.exceptions.Exit(1)


def _read_ids(path: Path) -> list[str]:
    from p2pledger.gateway.people.patient_lists import parse_ids

    with path.open(encoding="utf-8-sig", errors="replace") as lines:
        try:
            return parse_ids(lines)
        except InvalidInput as error:
            raise InvalidInput(f"{path}: {error}") from error
