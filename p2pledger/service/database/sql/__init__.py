"""The SQL behind a store: its schema and migrations, its statements, and the connections to SQLite and PostgreSQL."""
