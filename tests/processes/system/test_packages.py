"""The Debian package, as an operator installs it: into a root of its own, whose node then runs under its account."""

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from p2pledger.node.genesis.ceremony import create_consortium
from tests.processes.system.consortium import sh

pytestmark = [pytest.mark.system, pytest.mark.extended("package"), pytest.mark.timeout(900)]

ROOT = Path(__file__).parents[3]
UNITS = ("p2pledger.service", "p2pledger-signer.service", "p2pledger-vault.service", "p2pledger-adt.service")
UNITS += ("p2pledger-gateway.service", "p2pledger-portal.service", "p2pledger-provisioning.service", "p2pledger.target")
UNITS += ("p2pledger-staff.service", "p2pledger-notices.service")
_ADD_TO_OPT = 'mount -t overlay -o "lowerdir=$0/opt:/opt" overlay /opt'
"""The machine's own /opt stays visible, because its Python may be there."""
_AS_INSTALLED = f'{_ADD_TO_OPT} && mount --rbind "$0/var/lib" /var/lib && exec setpriv --clear-groups "$@"'


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Where the package is installed."""
    root = tmp_path_factory.mktemp("root")
    root.chmod(0o755)
    for folder in ("etc", "var/lib/dpkg/updates", "var/lib/dpkg/info"):
        (root / folder).mkdir(parents=True)
    for name in ("etc/passwd", "etc/group", "etc/shadow", "etc/gshadow", "var/lib/dpkg/status"):
        (root / name).touch()
    subprocess.run(["make", "packages"], cwd=ROOT, check=True, timeout=800, stdout=subprocess.DEVNULL)
    (package,) = (ROOT / "dist").glob("p2pledger_*.deb")
    sh("dpkg", f"--root={root}", "--force-depends", "--force-script-chrootless", "--install", str(package))
    yield root


def test_the_package_has_the_portal_and_the_native_code(root: Path) -> None:
    (libraries,) = root.glob("opt/p2pledger/lib/*/site-packages")
    assert (libraries / "p2pledger/portal/assets/SHA256SUMS").is_file()
    version = ["unshare", "--mount", "sh", "-c", _AS_INSTALLED, str(root), "/opt/p2pledger/bin/p2pledger", "version"]
    assert json.loads(sh(*version, "--output", "json").stdout)["native"]
    licences = (root / "usr/share/doc/p2pledger/THIRD-PARTY-LICENSES.txt").read_text()
    assert all(name in licences for name in ("- trio ", "## svelte ", "## curve25519-dalek "))


def test_the_package_refuses_a_machine_without_its_python(root: Path) -> None:
    python = (root / "opt/p2pledger/bin/python").readlink()
    hidden = f'mount --bind /dev/null {python} && exec "$0" upgrade 0.4.0'
    command = ["unshare", "--mount", "sh", "-c", hidden, root / "var/lib/dpkg/info/p2pledger.preinst"]
    refused = subprocess.run(command, capture_output=True, text=True, check=False)
    assert refused.returncode == 1 and f"p2pledger needs {python}." in refused.stderr


@pytest.mark.parametrize(
    "linking",
    [
        'mount --bind "$prefix" /home/user/python && ln -s "/home/user/python/$program" /mnt/python',
        'ln -s "$prefix" /home/user/python/link && ln -s "/home/user/python/link/$program" /mnt/python',
        'mount --bind "$prefix" /home/user/python && ln -s /home/user/python /mnt/link'
        ' && ln -s "/mnt/link/$program" /mnt/python',
        'ln -s "$prefix/$program" /home/user/python/python && ln -s /home/user/python/python /mnt/python',
    ],
    ids=["installed there", "through a link there", "through a link to there", "through a link to the program"],
)
def test_the_package_refuses_a_python_that_its_units_would_hide(root: Path, linking: str) -> None:
    python = (root / "opt/p2pledger/bin/python").readlink()
    preinst = (root / "var/lib/dpkg/info/p2pledger.preinst").read_text().replace(str(python), "/mnt/python")
    program = python.resolve()
    places = {"prefix": str(program.parents[1]), "program": f"bin/{program.name}"}
    empty = "mount -t tmpfs tmpfs /home && mount -t tmpfs tmpfs /mnt && mkdir -p /home/user/python"
    command = ["unshare", "--mount", "sh", "-c", f'{empty} && {linking} && exec sh -c "$0" preinst install', preinst]
    refused = subprocess.run(command, env=os.environ | places, capture_output=True, text=True, check=False)
    assert refused.returncode == 1 and "/mnt/python leads to /home/user/python" in refused.stderr


def test_systemd_takes_the_units(root: Path) -> None:
    """Without a warning, and `systemctl enable` has them start with the machine."""
    for unit in UNITS:
        sh("systemctl", f"--root={root}", "enable", unit)
        assert (root / "etc/systemd/system/multi-user.target.wants" / unit).is_symlink()
    units = [
        str(root / "lib/systemd/system" / unit)
        for unit in (*UNITS, "p2pledger-backup.service", "p2pledger-backup.timer")
    ]
    said = sh(
        "unshare",
        "--mount",
        "sh",
        "-c",
        f'{_ADD_TO_OPT} && exec systemd-analyze verify "$@"',
        str(root),
        *units,
    )
    assert "p2pledger" not in said.stderr


def test_the_installed_node_runs_under_its_own_account(root: Path) -> None:
    """With the system's Python and nothing of this checkout; it tells systemd when it serves."""
    home = root / "var/lib/p2pledger"
    account = home.stat()
    assert account.st_uid and account.st_mode & 0o777 == 0o700
    (made,) = create_consortium(
        root / "made", [("Alone", "hospital")], name="Alone", created_ms=1, parameters={}, base_port=0
    )
    home.rmdir()
    made.home.rename(home)
    sh("chown", "-R", f"{account.st_uid}:{account.st_gid}", str(home))
    start = ["/opt/p2pledger/bin/p2pledger", "start"]
    assert f"ExecStart={' '.join(start)}\n" in (root / "lib/systemd/system/p2pledger.service").read_text()
    user = (f"--reuid={account.st_uid}", f"--regid={account.st_gid}")
    told = {"P2PLEDGER_HOME": "/var/lib/p2pledger", "NOTIFY_SOCKET": "@p2pledger-test", "PATH": os.environ["PATH"]}
    command = ["unshare", "--mount", "sh", "-c", _AS_INSTALLED, str(root), *user, *start]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("\0p2pledger-test")
        systemd.settimeout(60)
        with subprocess.Popen(command, env=told, cwd="/", stderr=sys.stderr) as node:
            try:
                assert systemd.recv(100) == b"READY=1"
            finally:
                node.terminate()
        assert node.returncode == 0
