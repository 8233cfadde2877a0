"""Print the state of the whole consortium, for `status --all` and `node top`."""

from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection
from p2pledger.moved import names_of

if TYPE_CHECKING:
    from p2pledger.client.doctor import ConsortiumDiagnosis


def show_members(connection: Connection, found: "ConsortiumDiagnosis") -> None:
    """Show a row for each member, followed by a line for each problem."""
    from dataclasses import asdict

    from p2pledger.hospital.diagnosis import chain_status_phrase, member_rows

    session, rows = connection.session, list(member_rows(found))
    if session.form != "table":
        findings = [asdict(one) for one in found.findings]
        session.show({"chain": chain_status_phrase(found), "members": rows, "findings": findings})
        return
    session.show_all(rows, list(rows[0]) if rows else ["member"])
    click.echo()
    session.show({"chain": chain_status_phrase(found)})
    for one in found.findings:
        session.show({"wrong": f"{one.member or 'everybody'}: {one.reason}"})


__getattr__ = names_of(__name__)
