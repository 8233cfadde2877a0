"""Samples from an MQTT 5 broker: each message has lines, as monitors would send them by TCP.

A message is acknowledged once it is on disk, and the broker keeps our session while we are away: so what is published
with QoS 1 survives a restart. Paho's calls block, and run in a worker thread, one at a time.
"""

import ssl
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

import trio
from paho.mqtt.client import Client, MQTTMessage, MQTTv5, error_string
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from paho.mqtt.subscribeoptions import SubscribeOptions

from p2pledger.primitives.errors import ConfigError, InvalidInput, Unavailable
from p2pledger.vitals.samples import LINE_BYTES_MAX

FORM = "mqtt[s]://[USER@]HOST[:PORT]/TOPIC"
SESSION_S = 7 * 24 * 3_600
MESSAGES_MAX = 500
"""Written down together; the broker sends no more until they are acknowledged."""
RETRY_S = 2.0
_PORTS = {"mqtt": 1883, "mqtts": 8883}
_IDLE_S, _GATHER_S, _ROUND_S = 0.5, 0.01, 1.0


@dataclass(frozen=True, slots=True)
class Broker:
    """Where samples are published, and who we are there."""

    host: str
    port: int
    topic: str
    user: str | None
    password: str | None = field(repr=False)
    tls: ssl.SSLContext | None


def broker_at(url: str, password: str | None = None, authority: Path | None = None) -> Broker:
    """`authority` has signed its certificate; None: one that this machine trusts. Raises InvalidInput, ConfigError."""
    try:
        parts = urlsplit(url, allow_fragments=False)  # "#" is a wildcard of topics
        port = parts.port
    except ValueError as error:
        raise InvalidInput(f"a broker's address is {FORM}") from error
    topic = unquote(parts.path[1:])
    if parts.scheme not in _PORTS or not parts.hostname or not topic or parts.query:
        raise InvalidInput(f"a broker's address is {FORM}")
    if "#" in topic[:-1] or any(len(level) > 1 and {"#", "+"} & set(level) for level in topic.split("/")):
        raise InvalidInput(f"topic {topic!r}: + stands for a whole level, and # for all at the end")
    if parts.password is not None:
        raise InvalidInput("other users of this machine can read a command line: use --mqtt-password FILE")
    if password is not None and not parts.username:
        raise InvalidInput(f"a password needs a user: {FORM}")
    if authority is not None and parts.scheme != "mqtts":
        raise InvalidInput("a certificate is checked only with mqtts://")
    try:
        tls = ssl.create_default_context(cafile=authority) if parts.scheme == "mqtts" else None
    except OSError as error:
        raise ConfigError(f"{authority} is no certificate in PEM: {error}") from error
    user = unquote(parts.username) if parts.username else None
    return Broker(parts.hostname, port or _PORTS[parts.scheme], topic, user, password, tls)


class BrokerFeed:
    """One gateway's subscription."""

    def __init__(self, broker: Broker, gateway: bytes, tell: Callable[[str], None]) -> None:
        self._broker, self._tell = broker, tell
        self._name = f"p2pledger{gateway[:7].hex()}"  # every broker takes 23 letters and digits
        self._told = ""

    async def run(self, keep: Callable[[list[bytes]], None]) -> None:
        """Until cancelled, whatever becomes of the broker. `keep` returns when its lines are durable."""
        while True:
            link = _Link(self._broker, self._name)
            try:
                await trio.to_thread.run_sync(link.open)
                await self._follow(link, keep)
            except Unavailable as error:
                self._say(f"{error}; trying again")
            finally:
                link.close()
            await trio.sleep(RETRY_S)

    async def _follow(self, link: "_Link", keep: Callable[[list[bytes]], None]) -> None:
        messages: list[MQTTMessage] = []
        while True:
            messages = await trio.to_thread.run_sync(link.exchange, messages)
            if link.is_subscribed:
                self._say(f"subscribed to {self._broker.topic}")
            if messages:
                keep([line for message in messages for line in bytes(message.payload).split(b"\n")])

    def _say(self, text: str) -> None:
        if text != self._told:
            self._told = text
            self._tell(f"broker {self._broker.host}: {text}")


class _Link:
    """One connection. Its calls block, and raise Unavailable."""

    def __init__(self, broker: Broker, name: str) -> None:
        self._broker = broker
        self._client = client = Client(CallbackAPIVersion.VERSION2, name, protocol=MQTTv5, manual_ack=True)
        self._messages: list[MQTTMessage] = []
        self.is_subscribed = False
        client.on_connect, client.on_subscribe = self._connected, self._subscribed
        client.on_message = lambda _client, _data, message: self._messages.append(message)
        client.username_pw_set(broker.user, broker.password)
        if broker.tls is not None:
            client.tls_set_context(broker.tls)

    def open(self) -> None:
        terms = Properties(PacketTypes.CONNECT)  # type: ignore[no-untyped-call]
        terms.SessionExpiryInterval, terms.ReceiveMaximum = SESSION_S, MESSAGES_MAX
        terms.MaximumPacketSize = 2 * LINE_BYTES_MAX
        try:
            self._client.connect(self._broker.host, self._broker.port, clean_start=False, properties=terms)
        except (OSError, ValueError) as error:
            raise Unavailable(str(error)) from error

    def exchange(self, kept: Sequence[MQTTMessage]) -> list[MQTTMessage]:
        """Acknowledge these, and take what comes until the broker pauses."""
        for message in kept:
            self._client.ack(message.mid, message.qos)
        self._messages, seen, until_s = [], 0, time.monotonic() + _ROUND_S
        self._turn(_IDLE_S)
        while seen < len(self._messages) < MESSAGES_MAX and time.monotonic() < until_s:
            seen = len(self._messages)
            try:
                self._turn(_GATHER_S)
            except Unavailable:  # those with QoS 0 do not come again; the next round finds the link closed
                self.close()
        return self._messages

    def close(self) -> None:
        self._client.disconnect()

    def _turn(self, wait_s: float) -> None:
        try:
            failure = self._client.loop(wait_s)
        except Exception as error:  # paho raises whatever a malformed packet leads to; monitors on TCP must go on
            raise Unavailable(str(error)) from error
        if failure:
            raise Unavailable(error_string(failure).rstrip(".").lower())

    def _connected(self, client: Client, _data: Any, _flags: Any, reason: ReasonCode, _terms: Any) -> None:
        if reason.is_failure:
            raise Unavailable(f"it refuses the connection: {reason}")
        options = SubscribeOptions(qos=1, retainHandling=SubscribeOptions.RETAIN_DO_NOT_SEND)
        client.subscribe(self._broker.topic, options=options)

    def _subscribed(self, _client: Client, _data: Any, _number: int, reasons: list[ReasonCode], _terms: Any) -> None:
        if reasons[0].is_failure:
            raise Unavailable(f"it refuses the topic: {reasons[0]}")
        self.is_subscribed = True
