"""The script that Alembic runs for a migration. `formats.migrate` supplies the connection and its transaction."""

from alembic import context

from p2pledger.service.database.sql.schema import FORMAT_TABLE

context.configure(connection=context.config.attributes["connection"], version_table=FORMAT_TABLE)
context.run_migrations()
