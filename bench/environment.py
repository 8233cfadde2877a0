"""Describe the machine and software of a run, which are needed to interpret its figures. Omit host names and paths."""

import os
import platform
import re
import ssl
import subprocess
import sys
from collections.abc import Mapping
from importlib.metadata import PackageNotFoundError, distributions, version
from pathlib import Path
from typing import Any

import lmdb

from p2pledger import USES_NATIVE, __version__
from p2pledger.chain.block import PROTOCOL_VERSION

PACKAGES = ("pynacl", "lmdb", "trio", "msgspec", "cryptography", "pysyncobj", "grpcio", "asyncpg", "matplotlib")
"""The libraries whose versions matter most. environment.json lists all installed packages."""
COMPARED = ("commit", "rules", "native_code", "python", "cpu", "cores_usable", "kernel", "filesystem")


def describe(folder: Path, seed: int) -> dict[str, Any]:
    """Return the contents of environment.json: the machine, the software versions and the git commit."""
    return {
        "cpu": _cpu_model(),
        "cores": os.cpu_count(),
        "cores_usable": len(os.sched_getaffinity(0)),
        "memory_bytes": os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"),
        "load_before": [round(load, 2) for load in os.getloadavg()],
        "kernel": f"{platform.system()} {platform.release()} {platform.machine()}",
        "filesystem": _filesystem(folder),
        "python": f"{platform.python_implementation()} {sys.version.split()[0]}",
        "openssl": ssl.OPENSSL_VERSION,
        "libsodium": f"bundled with PyNaCl {_version('pynacl')}, which does not expose its version",
        "lmdb": ".".join(map(str, lmdb.version())),
        "rules": PROTOCOL_VERSION,
        "native_code": has_native_code(),
        "packages": dict(sorted({one.name.lower(): one.version for one in distributions() if one.name}.items())),
        "version": __version__,
        "commit": _git("rev-parse", "HEAD"),
        "commit_is_clean": _git("status", "--porcelain") == "",
        "seed": seed,
    }


def differences(recorded: Mapping[str, Any], present: Mapping[str, Any]) -> list[str]:
    """Describe how two environments differ in the things that affect the figures."""
    old, new = ({key: one.get(key) for key in COMPARED} | one.get("packages", {}) for one in (recorded, present))
    keys = [key for key in (*COMPARED, *PACKAGES) if None not in (old.get(key), new.get(key))]
    return [f"{key} {old[key]} -> {new[key]}" for key in keys if old[key] != new[key]]


def uncommitted_changes() -> bytes:
    """Return the checkout's changes to tracked files as a patch, or b"" if there are none or git is missing."""
    return _git_output("diff", "--binary", "HEAD") or b""


def has_native_code() -> bool:
    """Tell whether validators started by this process use the Rust extension."""
    return USES_NATIVE and _version("p2pledger-native") is not None


def _cpu_model() -> str:
    text = Path("/proc/cpuinfo").read_text() if Path("/proc/cpuinfo").exists() else ""
    found = re.search(r"^model name\s*:\s*(.+)$", text, re.MULTILINE)
    return found[1] if found else platform.processor() or "unknown"


def _filesystem(folder: Path) -> str:
    """Return the type of the file system that holds the stores. It matters because an fsync on tmpfs is free."""
    best = ("", "unknown")
    mounts = Path("/proc/mounts")
    for line in mounts.read_text().splitlines() if mounts.exists() else ():
        _, mount, kind, *_ = line.split()
        root = mount.rstrip("/") + "/"
        if f"{folder.resolve()}/".startswith(root) and len(root) > len(best[0]):
            best = (root, kind)
    return best[1]


def _version(package: str) -> str | None:
    try:
        return version(package)
    except PackageNotFoundError:
        return None


def _git(*arguments: str) -> str | None:
    output = _git_output(*arguments)
    return None if output is None else output.decode(errors="replace").strip()


def _git_output(*arguments: str) -> bytes | None:
    try:
        done = subprocess.run(
            ["git", "-C", str(Path(__file__).parents[1]), *arguments], capture_output=True, check=False
        )
    except FileNotFoundError:
        return None
    return done.stdout if done.returncode == 0 else None
