"""Options that commands of several topics have."""

import click

CERTIFICATES = click.option(
    "--certificate",
    "certificates",
    multiple=True,
    metavar="FILE|URL",
    help="Also check when this TLS certificate expires: a PEM file, or https://HOST. Can be repeated.",
)
ROLES = ("physician", "nurse", "pharmacist", "paramedic", "therapist", "clerk", "claims", "researcher", "auditor")
vault_option = click.option(
    "--vault", metavar="HOST:PORT=NAME", help="For a patient: the custodian's vault service, which has the details."
)


def require(value: str, flag: str, setting: str) -> None:
    """Raise UsageError if neither a flag nor its setting has supplied a value."""
    if not value:
        raise click.UsageError(f"Missing option '{flag}'. Give it, or set {setting} in config.toml.")
