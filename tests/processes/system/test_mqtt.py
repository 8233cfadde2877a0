"""F-42 with a real broker, Mosquitto: a sample is acknowledged only when it is on disk."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio
from paho.mqtt import publish

from p2pledger.applications.vitals.mqtt import BrokerFeed, broker_at
from p2pledger.applications.vitals.server import VitalsService
from p2pledger.node.genesis.ceremony import free_ports
from tests.unit.applications.vitals.test_collector import START
from tests.unit.applications.vitals.test_minutes import folder_in
from tests.unit.applications.vitals.test_server import LINE

pytestmark = pytest.mark.system
PROGRAMS = Path(__file__).parents[3] / ".venv" / "bin"


@pytest.fixture
def port(tmp_path: Path) -> Iterator[int]:
    """Of a broker that lets `ward` in."""
    (number,) = free_ports(1)  # not an ephemeral port, which an outgoing connection could take first
    users, settings = tmp_path / "users", tmp_path / "mosquitto.conf"
    subprocess.run([PROGRAMS / "mosquitto_passwd", "-c", "-b", users, "ward", "secret"], check=True)
    settings.write_text(f"user root\nlistener {number} 127.0.0.1\npassword_file {users}\n")
    with subprocess.Popen([PROGRAMS / "mosquitto", "-c", settings], stderr=subprocess.PIPE) as broker:
        try:
            assert any(line.endswith(b" running\n") for line in broker.stderr)
            yield number
        finally:
            broker.kill()


def feed(port: int, tell=print, password: str = "secret") -> BrokerFeed:
    return BrokerFeed(broker_at(f"mqtt://ward@127.0.0.1:{port}/icu/#", password), bytes(16), tell)


async def first_word(port: int, password: str) -> str:
    """What a gateway says when it has tried to subscribe; then it stops."""
    said = []
    with trio.CancelScope() as running:
        await feed(port, lambda text: (said.append(text), running.cancel()), password).run(print)
    return said[0]


async def test_no_sample_is_lost_while_the_gateway_is_away_or_its_disk_is_full(port: int, tmp_path: Path) -> None:
    """The broker has them until they are acknowledged."""
    assert "subscribed to icu/#" in await first_word(port, "secret")
    payloads = [b"\xff no sample", *(LINE % (1, second) + LINE % (2, second) for second in range(30))]
    messages = [("icu/bed", payload, 1, False) for payload in payloads]
    publish.multiple(messages, "127.0.0.1", port, auth={"username": "ward", "password": "secret"})

    def full(lines: list[bytes]) -> None:
        raise OSError("the disk is full")

    with pytest.raises(OSError, match="full"):
        await feed(port).run(full)
    folder = folder_in(tmp_path)
    with folder.taking() as collector, trio.CancelScope() as running:
        service = VitalsService(folder, lambda: START, trio.lowlevel.checkpoint, print, collector)

        def keep(lines: list[bytes]) -> None:
            service.keep(lines)
            if len({one for samples in folder.noted() for one in samples}) == 60:
                running.cancel()

        await feed(port).run(keep)
    assert [len(one.values) for one in collector.close(START)] == [30, 30]


async def test_a_large_message_arrives_and_an_earlier_topic_does_not(port: int) -> None:
    """A broker silently drops what exceeds a subscriber's Maximum Packet Size, and keeps old subscriptions."""
    await first_word(port, "secret")
    large = b"".join(LINE % (bed, 0) for bed in range(30_000))
    said, kept = [], []

    def send(*messages: tuple[str, bytes]) -> None:
        auth = {"username": "ward", "password": "secret"}
        publish.multiple([(*one, 1, False) for one in messages], "127.0.0.1", port, auth=auth)

    def tell(text: str) -> None:
        said.append(text)
        if "subscribed" in text:
            send(("icu/bed", LINE % (2, 0)), ("ward/bed", large))

    send(("icu/bed", LINE % (1, 0)))
    broker = broker_at(f"mqtt://ward@127.0.0.1:{port}/ward/#", "secret")
    with trio.CancelScope() as running:
        await BrokerFeed(broker, bytes(16), tell, ["icu/#"]).run(lambda lines: (kept.extend(lines), running.cancel()))
    assert b"\n".join(kept) == large
    assert [text for text in said if "refused" in text] == [
        "broker 127.0.0.1: refused 1 message from an earlier subscription, outside ward/#"
    ]


async def test_a_wrong_password_is_named(port: int) -> None:
    assert "refused the connection: Not authorized" in await first_word(port, "wrong")
