"""Tools for tests that build a private network from Linux namespaces. They need root."""

import ctypes
import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO


def sh(*words: object) -> None:
    done = subprocess.run([*map(str, words)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


@contextmanager
def entered(pid: int, *kinds: str) -> Iterator[None]:
    """Put this thread, and whatever it starts, into namespaces of a process that the test has started."""
    with ExitStack() as stack:
        for kind in kinds:
            stack.callback(_enter, stack.enter_context(open(f"/proc/thread-self/ns/{kind}")))
            with open(f"/proc/{pid}/ns/{kind}") as there:
                _enter(there)
        yield


def _enter(namespace: IO[str]) -> None:
    assert ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), 0) == 0, os.strerror(ctypes.get_errno())


def issue_certificate(authority: Path, pem: Path, *hosts: str) -> None:
    """Write a new authority's certificate, and a file with a key and that authority's certificate for the hosts."""
    new = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
    key, names = pem.with_name("authority.key"), ",".join(f"DNS:{host}" for host in hosts)
    sh(*new, "-subj", "/CN=authority", "-addext", "keyUsage=critical,keyCertSign", "-keyout", key, "-out", authority)
    extensions = ("-addext", f"subjectAltName={names}", "-addext", "basicConstraints=CA:FALSE")
    sh(*new, "-subj", "/CN=server", *extensions, "-CA", authority, "-CAkey", key, "-keyout", pem, "-out", pem)
