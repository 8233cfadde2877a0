"""What the portal's demo and the browser tests need besides the hospitals: an operator, and access for the library."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import httpx2

from p2pledger.demo.cluster import Cluster, Member
from p2pledger.demo.reference.hospital import Hospital
from p2pledger.demo.reference.region import Region
from p2pledger.demo.staff import NURSE, OPERATOR, ROLES
from p2pledger.home.config import Address
from p2pledger.home.home import load_founding
from p2pledger.home.layout import Layout
from p2pledger.node.genesis.ceremony import CreatedMember


@contextmanager
def approving_devices(hospital: Hospital) -> Iterator[dict[str, str]]:
    """Play an operator who approves every browser but the nurse's at once. Yield a sign-in URL for each role."""
    operator, is_over = hospital.console(OPERATOR), threading.Event()

    def approve() -> None:
        while not is_over.wait(0.5):
            with suppress(httpx2.HTTPError):  # A visitor may have stopped the nodes. The next round tries again.
                if (answer := operator.post("devices")).status_code == 401:
                    operator.sign_in()
                for device in answer.raise_for_status().json():
                    if device["state"] == "waiting" and device["subject"] != NURSE:
                        operator.post("approve", **device)

    thread = threading.Thread(target=approve, daemon=True)
    thread.start()
    try:
        yield {role: hospital.sign_in_url(subject) for role, subject in ROLES.items()}
    finally:
        is_over.set()
        thread.join(5)


def cluster_of(region: Region) -> Cluster:
    """Return the members' addresses and keys, for code that uses the library. Only the region controls the nodes."""
    members = []
    for name, one in region.members.items():
        p2p, client, ops = (Address.parse(one.settings[section]["listen"]) for section in ("p2p", "client", "ops"))
        members.append(Member(name, one.home, CreatedMember(name, one.home, p2p, client, ops)))
    return Cluster(members, load_founding(Layout(region.city.home)))
