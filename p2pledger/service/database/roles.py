"""The SQL with which a database's administrator gives a home and its gateways separate roles and schemas."""

OWNERS = ("custodian", "gateway")
_ROLE = """\
CREATE ROLE {name} LOGIN;
GRANT {name} TO CURRENT_USER;  -- needed for the next line, unless you are a superuser
CREATE SCHEMA {name} AUTHORIZATION {name};
REVOKE ALL ON SCHEMA {name} FROM PUBLIC;
"""


def roles_sql(prefix: str) -> str:
    """Return one transaction that creates the roles `PREFIX_custodian` and `PREFIX_gateway`, each with its schema."""
    return "\n".join(["BEGIN;\n", *(_ROLE.format(name=f"{prefix}_{owner}") for owner in OWNERS), "COMMIT;\n"])
