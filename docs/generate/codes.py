"""The reference of exit statuses and refusal codes, from the tables that `p2pledger explain` prints."""

from docs.generate.markdown import one_line, table
from p2pledger.cli.explain import codes, statuses


def page() -> list[str]:
    """List every status and code with its advice."""
    return [
        "# Codes and exit statuses",
        "`p2pledger explain E_SCOPE` or `p2pledger explain 75` prints the same advice in the terminal.",
        "## Exit statuses",
        table(
            ["Status", "What it means, and what to do"], [[row["name"], one_line(row["advice"])] for row in statuses()]
        ),
        "## Refusal codes",
        "The ledger, a node or a vault refuses a request with one of these codes.",
        table(
            ["Code", "Number", "Exit status", "What it means, and what to do"],
            [[f"`{row['name']}`", str(row["number"]), str(row["status"]), one_line(row["advice"])] for row in codes()],
        ),
    ]
