"""A member whose node has a spare: two homes with one node key, and a third one whose process signs for both."""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from p2pledger.demo.cluster import Cluster, Member
from p2pledger.home.config import Address
from p2pledger.node.genesis.ceremony import free_ports, render_config
from tests.processes.node.ports import reserved

SPARE = "the spare"


@contextmanager
def spared(cluster: Cluster, name: str) -> Iterator[subprocess.Popen[bytes]]:
    """Take the key out of a stopped member's home, give the member a `SPARE`, and run their signer meanwhile."""
    first = cluster.member(name)
    signing, second = first.home.with_name("signer"), first.home.with_name("spare")
    its_own = shutil.ignore_patterns("data", "sign_floor*", "shares")  # as in docs/operate/two-machines.md
    shutil.copytree(first.home, signing, ignore=its_own)
    first.layout.key("consensus").unlink()
    shutil.copytree(first.home, second, ignore=its_own)
    socket = f"unix:{signing}/socket"
    friends = [other for other in cluster.names if other != name]
    p2p, client, ops, *served = (Address("127.0.0.1", port) for port in free_ports(3 + len(friends)))
    own = replace(first.created, home=second, p2p=p2p, client=client, ops=ops)
    cluster.members[SPARE] = Member(SPARE, second, own)
    others = {other: cluster.member(other).created.p2p for other in friends}
    sources = "".join(f'{json.dumps(other)} = "{at}"\n' for other, at in zip(friends, served, strict=True))
    for member in (first, cluster.members[SPARE]):
        made = member.created
        text = render_config((made.p2p, made.client, made.ops), others)
        text = text.replace("[p2p]\n", f"[p2p]\nadvertise = {json.dumps(str(made.p2p))}\n")
        member.layout.config.write_text(f'{text}\n[signer]\nat = "{socket}"\n[observers.sources]\n{sources}')
    for other, at in zip(friends, served, strict=True):
        with cluster.member(other).layout.config.open("a") as config:
            config.write(f'[observers]\nlisten = "{at}"\n')
    (signing / "config.toml").write_text(f'[signer]\nlisten = "{socket}"\n')
    with (signing / "signer.log").open("ab") as log:
        command = [sys.executable, "-m", "p2pledger", "signer", "--home", str(signing)]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        with reserved([p2p, client, ops, *served]):
            yield process
    finally:
        process.kill()
        process.wait()
        print((signing / "signer.log").read_text())  # pytest shows it where the test has failed
