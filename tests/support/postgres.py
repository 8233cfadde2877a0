"""Throw-away PostgreSQL servers on loopback, with real roles and passwords. tests/processes/system/install installs
it.
"""

import os
import pwd
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from p2pledger.home.store_settings import Location, Server

_USER = "nobody"
"""PostgreSQL refuses to run as root."""
_SETTINGS = "listen_addresses = '127.0.0.1'\nfsync = off\nshared_buffers = 16MB\nautovacuum = off\n"


def wait_until(condition: Callable[[], object], what: str) -> None:
    """Poll for a condition that another process or thread brings about."""
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.02)


class PostgresServer:
    """One server. Its superuser needs no password on the Unix socket; everybody else signs in over TCP."""

    def __init__(self, port: int = 0) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="p2pledger-postgres-"))  # Only root can enter pytest's folders.
        self._data, self._process, self._as = self.folder / "data", None, {}
        if os.geteuid() == 0:
            user = pwd.getpwnam(_USER)
            self._as = {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}
            os.chown(self.folder, user.pw_uid, user.pw_gid)
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port = port or probe.getsockname()[1]

    @property
    def _address(self):
        return "-h", self.folder, "-p", self.port, "-U", "postgres"

    @staticmethod
    @contextmanager
    def create(port: int = 0) -> Iterator["PostgresServer"]:
        """Run a new, empty server."""
        with PostgresServer(port)._cleaned_up() as server:
            options = "--auth-local=trust --auth-host=scram-sha-256 --no-sync --no-locale -E UTF8 -U postgres"
            server._run("initdb", *options.split(), server._data)
            with (server._data / "postgresql.conf").open("a") as settings:
                settings.write(_SETTINGS)
            server.start()
            yield server

    @contextmanager
    def standby(self, port: int = 0) -> Iterator["PostgresServer"]:
        """Run a standby, which this server waits for before it confirms a commit."""
        with PostgresServer(port)._cleaned_up() as standby:
            standby._run("pg_basebackup", *self._address, "-R", "--no-sync", "--checkpoint=fast", "-D", standby._data)
            standby.start()
            self.configure(synchronous_standby_names="*")
            wait_until(lambda: self.sql("SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"), "the standby")
            yield standby

    @property
    def pid(self) -> int:
        """The server's main process."""
        return self._process.pid

    def start(self) -> None:
        """Start the server, also after `stop`, and wait until it answers."""
        import psycopg

        def answers() -> bool:
            assert self._process.poll() is None, (self.folder / "log").read_text()
            with suppress(psycopg.OperationalError):
                return bool(self.sql("SELECT 1"))
            return False

        command = [_program("postgres"), "-D", self._data, "-p", str(self.port), "-k", self.folder]
        with (self.folder / "log").open("ab") as log:
            self._process = subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log, **self._as)
        wait_until(answers, "PostgreSQL")

    def stop(self) -> None:
        """Stop the server at once, as in a crash."""
        if self._process is not None and self._process.poll() is None:
            self.thaw()
            self._process.send_signal(signal.SIGQUIT)
            self._process.wait(60)

    def open_to(self, network: str, pem: Path) -> None:
        """Accept TLS connections from a test's private network, with the certificate and key in `pem`."""
        self.put_file("tls.pem", pem.read_bytes())
        with (self._data / "pg_hba.conf").open("a") as rules, (self._data / "postgresql.conf").open("a") as settings:
            rules.write(f"hostssl all all {network} scram-sha-256\n")
            settings.write("listen_addresses = '*'\nssl = on\nssl_cert_file = 'tls.pem'\nssl_key_file = 'tls.pem'\n")
        self.stop()
        self.start()

    def put_file(self, name: str, data: bytes) -> None:
        """Write a private file into the data directory."""
        (file := self._data / name).write_bytes(data)
        file.chmod(0o600)
        os.chown(file, self._data.stat().st_uid, -1)

    def take_over(self, primary: "PostgresServer") -> None:
        """Stop the primary, and promote this stopped standby at its address, with whatever it has received."""
        primary.stop()
        self.port = primary.port
        self.start()
        self.configure(synchronous_standby_names="")
        self.promote()

    @contextmanager
    def full_disk(self, *schemas: str) -> Iterator[None]:
        """Fail every new row with the error of a full disk. A real one would need a mount."""
        failure = "RAISE disk_full USING MESSAGE = 'could not extend file: No space left on device'"
        self.sql(f"CREATE FUNCTION public.no_room() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {failure}; END $$")
        tables = [f"{schema}.{table}" for schema in schemas for table in ("entries", "items")]
        for table in tables:
            self.sql(f"CREATE TRIGGER no_room BEFORE INSERT ON {table} EXECUTE FUNCTION public.no_room()")
        try:
            yield
        finally:
            for table in tables:
                self.sql(f"DROP TRIGGER no_room ON {table}")
            self.sql("DROP FUNCTION public.no_room")

    @contextmanager
    def pooler(self, server: Server, **settings: object) -> Iterator[str]:
        """Run PgBouncer for one role, with several idle backends, and yield its URL."""
        import psycopg

        with socket.create_server(("127.0.0.1", 0)) as probe:
            port = probe.getsockname()[1]
        login = f"user={server.schema} password={server.password_file.read_text().strip()}"
        settings |= {"listen_addr": "127.0.0.1", "listen_port": port, "unix_socket_dir": "", "auth_type": "any"}
        lines = ["[databases]", f"postgres = host=127.0.0.1 port={self.port} {login}", "[pgbouncer]"]
        (file := self.folder / "pgbouncer.ini").write_text(
            "\n".join([*lines, *(f"{k} = {v}" for k, v in settings.items())])
        )
        command = [Path(sys.executable).with_name("pgbouncer"), *(["-u", _USER] if self._as else []), "-q", file]
        url, process = f"postgresql://{server.schema}@127.0.0.1:{port}/postgres", subprocess.Popen(command)

        def has_backends() -> bool:
            with suppress(psycopg.OperationalError), psycopg.connect(url) as one, psycopg.connect(url) as two:
                return bool(one.execute("SELECT 1") and two.execute("SELECT 1"))
            return False

        try:
            wait_until(has_backends, "PgBouncer")
            yield url
        finally:
            process.kill()
            process.wait()

    def freeze(self) -> None:
        """Stop all the server's processes. Its connections stay open, and the kernel accepts new ones."""
        self._signal_all(signal.SIGSTOP)

    def thaw(self) -> None:
        self._signal_all(signal.SIGCONT)

    def promote(self) -> None:
        """Make this standby a primary."""
        assert self.sql("SELECT pg_promote()") == [(True,)]

    def sql(self, text: str, *values: object) -> list[tuple]:
        """Run a statement as the superuser."""
        with self.connect() as connection:
            cursor = connection.execute(text, values or None)
            return cursor.fetchall() if cursor.description else []

    def dump(self, schema: str) -> Path:
        """Back up a schema with pg_dump."""
        file = self.folder / f"{secrets.token_hex(6)}.dump"
        self._run("pg_dump", *self._address, "--format=custom", "--schema", schema, "--file", file, "postgres")
        return file

    def restore(self, dump: Path) -> None:
        """Replace a schema with its dump."""
        self._run("pg_restore", *self._address, "--clean", "--exit-on-error", "--dbname=postgres", dump)

    def configure(self, **settings: str) -> None:
        """Change settings, and wait until new connections have them."""
        for name, value in settings.items():
            self.sql(f"ALTER SYSTEM SET {name} = '{value}'")
        self.sql("SELECT pg_reload_conf()")
        wait_until(lambda: all(self.sql(f"SHOW {name}") == [(settings[name],)] for name in settings), "the settings")

    def connect(self):
        """Open a connection of the superuser."""
        import psycopg

        return psycopg.connect(host=str(self.folder), port=self.port, user="postgres", autocommit=True)

    def new_schema(self, name: str = "") -> Server:
        """Create a role, and an empty schema of the same name that it owns, as an operator does."""
        name, password = name or f"test_{secrets.token_hex(6)}", secrets.token_hex(16)
        self.sql(f"CREATE ROLE {name} LOGIN PASSWORD '{password}'; CREATE SCHEMA {name} AUTHORIZATION {name}")
        (file := self.folder / f"{name}.password").write_text(f"{password}\n")
        return Server(f"postgresql://{name}@127.0.0.1:{self.port}/postgres", name, file, timeout_s=60)

    def new_store(self, name: str = "") -> Server:
        """Create a role and its schema, with the tables."""
        from p2pledger.service.database import admin

        server = self.new_schema(name)
        admin.upgrade(Location(Path("unused"), server))
        return server

    def _signal_all(self, number: int) -> None:
        self._process.send_signal(number)
        for status in Path("/proc").glob("[0-9]*/stat"):  # Each child has a process group of its own.
            with suppress(OSError):
                if int(status.read_text().rpartition(")")[2].split()[1]) == self._process.pid:
                    os.kill(int(status.parent.name), number)

    def _run(self, program: str, *arguments: object) -> None:
        command = [_program(program), *map(str, arguments)]
        done = subprocess.run(command, cwd=self.folder, capture_output=True, text=True, check=False, **self._as)
        assert done.returncode == 0, done.stderr

    @contextmanager
    def _cleaned_up(self) -> Iterator["PostgresServer"]:
        try:
            yield self
        finally:
            self.stop()
            shutil.rmtree(self.folder)


def settings_of(server: Server) -> dict[str, str]:
    """Return the values for `[store]` in a home's or a gateway's settings."""
    return {"url": server.url, "schema": server.schema, "password_file": str(server.password_file)}


def environment_of(server: Server) -> dict[str, str]:
    """Return the variables that put a home's stores on a server."""
    return {f"P2PLEDGER_STORE__{name.upper()}": value for name, value in settings_of(server).items()}


def gateway_environment_of(server: Server) -> dict[str, str]:
    """Return the variables that put a gateway's store on a server, with the password itself."""
    values = {"URL": server.url, "SCHEMA": server.schema, "PASSWORD": server.password_file.read_text().strip()}
    return {f"P2PLEDGER_GATEWAY_STORE_{name}": value for name, value in values.items()}


def redirect_stores(postgres: PostgresServer, monkeypatch: pytest.MonkeyPatch) -> None:
    """Put every store that this process would open as a file on the server, with one schema for each folder."""
    from p2pledger.service.database.store import Store

    schemas, open_store = {}, Store.__init__

    def open_on_server(self, location, *arguments, **options):
        if location.server is None:
            folder = location.file.absolute().parent
            schemas[folder] = schemas.get(folder) or postgres.new_store()
            location = replace(location, server=schemas[folder])
        open_store(self, location, *arguments, **options)

    monkeypatch.setattr(Store, "__init__", open_on_server)


def _program(name: str) -> Path:
    found = sorted(Path("/usr/lib/postgresql").glob(f"*/bin/{name}"), key=lambda path: float(path.parts[-3]))
    assert found, "PostgreSQL is not installed; run tests/processes/system/install as root"
    return found[-1]
