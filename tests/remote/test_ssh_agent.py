"""A key with a passphrase logs in through the SSH agent, as it does with ssh."""

import asyncio
import socket
import subprocess

import pytest

from bench.remote.hosts import Host
from bench.remote.ssh import SshSession
from tests.remote.lab import until

pytestmark = pytest.mark.extended("remote")


async def logins_with(identity, known_hosts):
    import asyncssh

    host_key, logins = asyncssh.generate_private_key("ssh-ed25519"), []
    options = {"authorized_client_keys": f"{identity}.pub", "process_factory": lambda process: process.exit(0)}
    async with asyncssh.listen(
        "127.0.0.1", 0, server_host_keys=[host_key], acceptor=logins.append, **options
    ) as server:
        known_hosts.write_text(f"[127.0.0.1]:{server.get_port()} {host_key.export_public_key().decode()}")
        host = Host(ssh=f"bench@127.0.0.1:{server.get_port()}", identity=str(identity), known_hosts=str(known_hosts))
        ours, theirs = socket.socketpair()
        theirs.close()
        await asyncio.to_thread(SshSession(host, b"", ours).run)
    return len(logins)


def test_an_identity_with_a_passphrase_is_taken_from_the_agent(tmp_path, monkeypatch):
    identity, address = tmp_path / "identity", tmp_path / "agent"
    monkeypatch.setenv("SSH_AUTH_SOCK", str(address))
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", identity], check=True)
    with subprocess.Popen(["ssh-agent", "-D", "-a", address], stdout=subprocess.DEVNULL) as agent:
        try:
            until(address.exists, "the agent")
            subprocess.run(["ssh-add", "-q", identity], check=True)
            subprocess.run(["ssh-keygen", "-q", "-p", "-P", "", "-N", "a passphrase", "-f", identity], check=True)
            assert asyncio.run(logins_with(identity, tmp_path / "known_hosts")) == 1
        finally:
            agent.terminate()
