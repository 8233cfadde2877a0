"""Log in to a host with AsyncSSH, start the agent there through `bootstrap.py`, and connect it to a local socket.

AsyncSSH needs asyncio, so each host's session runs in its own thread. The host's key must be in the `known_hosts` file;
there is no way to turn that check off. The user's ~/.ssh/config and SSH agent apply, but the agent is never forwarded.
"""

import asyncio
import json
import shlex
import socket
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from bench.remote.hosts import Host
from p2pledger.primitives.errors import ConfigError

CONNECT_S_MAX = 30.0
CLEAN_UP_S_MAX = 120.0
_ERROR_CHARS_MAX = 2_000


def require_library() -> None:
    """Raise ConfigError unless AsyncSSH is installed."""
    try:
        import asyncssh  # noqa: F401
    except ImportError as error:
        raise ConfigError("SSH hosts need the package asyncssh; run `make remote`") from error


def _public_key(identity: str) -> bytes | None:
    """Return the public key of a private key's file, or None if it cannot be read without the passphrase."""
    import asyncssh

    for path in (identity, f"{identity}.pub"):
        with suppress(OSError, asyncssh.KeyImportError):
            return bytes(asyncssh.read_public_key(path).public_data)
    return None


class SshSession:
    """One login, which lasts until the other end of `local` is closed or the agent exits."""

    def __init__(self, host: Host, archive: bytes, local: socket.socket) -> None:
        self._host = host
        self._archive = archive
        self._local = local
        self._errors = ""
        """The end of what the host has written to stderr."""
        self.hostname = host.login[1]
        """The host's name or address, after the SSH configuration has been applied."""
        self.failure = ""
        """Why the session ended, unless it ended because it was closed and the host has cleaned up."""

    def run(self) -> None:
        """Run the session in the calling thread."""
        import asyncssh

        try:
            asyncio.run(self._run())
        except asyncssh.HostKeyNotVerifiable:
            self.failure = (
                f"its host key is not in {self._host.known_hosts}, or differs from the key there. Check the key's "
                "fingerprint with the machine's owner, and add it, for example by logging in once with ssh"
            )
        except asyncssh.PermissionDenied:
            self.failure = (
                "the login was refused; check `user` and `identity` in the hosts file. A key with a passphrase must be "
                "in your SSH agent: add it with ssh-add"
            )
        except TimeoutError:
            self.failure = self.failure or f"it cannot be reached: there was no SSH login within {CONNECT_S_MAX:g} s"
        except OSError as error:
            self.failure = (
                f"it cannot be reached: {error}. Check `ssh` in the hosts file, and that the host's SSH server runs"
            )
        except (asyncssh.Error, ValueError) as error:
            self.failure = f"the SSH connection failed: {error}"
        finally:
            self._local.close()

    async def _connect(self) -> Any:
        """Log in with the host's `identity`, or else with any key in the SSH agent.

        AsyncSSH offers all of the agent's keys first, and a server hangs up after a few wrong ones.
        """
        import asyncssh

        user, name, port = self._host.login
        given: dict[str, Any] = {"username": user, "port": port}
        if self._host.identity:
            given["client_keys"] = [self._host.identity]
            given["ignore_encrypted"] = True  # If the key has a passphrase, the SSH agent signs with it.
        connect = partial(
            asyncssh.connect,
            name,
            known_hosts=self._host.known_hosts,
            agent_forwarding=False,
            request_pty=False,
            connect_timeout=CONNECT_S_MAX,
            keepalive_interval=15,
            keepalive_count_max=4,
            **{key: value for key, value in given.items() if value},
        )
        if self._host.identity and (public := _public_key(self._host.identity)):
            with suppress(asyncssh.PermissionDenied):
                return await connect(agent_identities=[public])
        return await connect()

    async def _run(self) -> None:
        async with await self._connect() as connection:
            self.hostname = connection.get_extra_info("host") or self.hostname
            source = Path(__file__).with_name("bootstrap.py").read_bytes()
            loader = f"import sys; exec(sys.stdin.buffer.read({len(source)}))"
            command = shlex.join([self._host.python, "-c", loader])
            process = await connection.create_process(command, encoding=None)
            with suppress(BrokenPipeError):  # The command has already exited; its status and stderr say why.
                process.stdin.write(source + self._settings() + self._archive)
            await self._carry(process)

    def _settings(self) -> bytes:
        host = self._host
        settings = {"folder": host.folder, "install": host.install, "packages": host.packages}
        return json.dumps({**settings, "environment": host.environment, "bytes": len(self._archive)}).encode() + b"\n"

    async def _carry(self, process: Any) -> None:
        """Forward both directions until the remote command exits, and record a failure unless its status is 0."""
        reader, writer = await asyncio.open_connection(sock=self._local.dup())
        self._local.close()
        async with asyncio.timeout(None) as patience:

            async def send() -> None:
                with suppress(OSError):
                    while data := await reader.read(1 << 20):
                        process.stdin.write(data)
                        await process.stdin.drain()
                with suppress(OSError):
                    process.stdin.write_eof()
                self.failure = f"it did not confirm within {CLEAN_UP_S_MAX:g} s that it has cleaned up"
                patience.reschedule(asyncio.get_running_loop().time() + CLEAN_UP_S_MAX)

            sending = asyncio.create_task(send())
            try:
                await asyncio.gather(self._receive(process, writer), self._keep_errors(process))
                await process.wait_closed()
            finally:
                sending.cancel()
                writer.close()
        status = process.returncode
        ending = "the SSH connection was lost" if status is None else f"the agent exited with status {status}"
        self.failure = "" if status == 0 else f"{ending}\n{self._errors}".strip()

    @staticmethod
    async def _receive(process: Any, writer: asyncio.StreamWriter) -> None:
        while data := await process.stdout.read(1 << 20):
            if not writer.is_closing():
                writer.write(data)

    async def _keep_errors(self, process: Any) -> None:
        while data := await process.stderr.read(1 << 16):
            self._errors = (self._errors + data.decode(errors="replace"))[-_ERROR_CHARS_MAX:]
