"""Receive samples from an MQTT 5 broker. Each message holds the same lines that a monitor would send over TCP.

A message is acknowledged once it is on disk, and the broker keeps our session while we are away, so messages published
with QoS 1 survive a restart. Paho's calls block, so they run in a worker thread, one at a time.
"""

import re
import ssl
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

import trio
from paho.mqtt.client import Client, MQTTMessage, MQTTv5, error_string, topic_matches_sub
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from paho.mqtt.subscribeoptions import SubscribeOptions

from p2pledger.client.plurals import counted
from p2pledger.network.authorities import verifying_context
from p2pledger.primitives.errors import ConfigError, InvalidInput, Unavailable

FORM = "mqtt[s]://[USER@]HOST[:PORT]/TOPIC"
SESSION_S = 7 * 24 * 3_600
MESSAGES_MAX = 500
"""The most messages that are written to disk together. The broker sends no more until they are acknowledged."""
MESSAGE_BYTES_MAX = 64 * 1024 * 1024
"""The largest MQTT message, enough for about 600,000 samples. A larger message is refused and logged."""
RETRY_S = 2.0
_SHARED = re.compile(r"^(\$share/[^/]+|\$queue)/")
"""The prefix of a shared subscription, which is not part of the topics that it matches."""
_INDENTED = re.compile(rb"\s*\{[ \t]*\r?\n")
_PORTS = {"mqtt": 1883, "mqtts": 8883}
_IDLE_S, _GATHER_S, _ROUND_S = 0.5, 0.01, 1.0


@dataclass(frozen=True, slots=True)
class Broker:
    """A broker's address, the topic to subscribe to, and our credentials."""

    host: str
    port: int
    topic: str
    user: str | None
    password: str | None = field(repr=False)
    tls: ssl.SSLContext | None


def broker_at(url: str, password: str | None = None, authority: Path | None = None) -> Broker:
    """Parse a broker's URL. Raises InvalidInput or ConfigError.

    `authority` is the certificate of the CA that signed the broker's. Without it, this machine's trusted CAs are used.
    """
    try:
        parts = urlsplit(url, allow_fragments=False)  # In a topic, "#" is a wildcard.
        port = parts.port
    except ValueError as error:
        raise InvalidInput(f"a broker's address must have the form {FORM}") from error
    topic = unquote(parts.path[1:])
    if parts.scheme not in _PORTS or not parts.hostname or not topic or parts.query:
        raise InvalidInput(f"a broker's address must have the form {FORM}")
    if "#" in topic[:-1] or any(len(level) > 1 and {"#", "+"} & set(level) for level in topic.split("/")):
        raise InvalidInput(f"topic {topic!r}: + and # must each be a whole level, and # must come last")
    if parts.password is not None:
        raise InvalidInput(
            "do not put the password in the address, where other users can see it: use --mqtt-password FILE"
        )
    if password is not None and not parts.username:
        raise InvalidInput(f"a password needs a user: {FORM}")
    if authority is not None and parts.scheme != "mqtts":
        raise InvalidInput("--mqtt-ca needs an address that begins with mqtts://")
    try:
        tls = verifying_context(authority) if parts.scheme == "mqtts" else None
    except OSError as error:
        raise ConfigError(f"{authority} is not a certificate in PEM format: {error}") from error
    user = unquote(parts.username) if parts.username else None
    return Broker(parts.hostname, port or _PORTS[parts.scheme], topic, user, password, tls)


class BrokerFeed:
    """A vitals gateway's subscription to an MQTT topic."""

    def __init__(
        self, broker: Broker, gateway: bytes, tell: Callable[[str], None], earlier: Sequence[str] = ()
    ) -> None:
        """Prepare the subscription. `earlier` lists topics that the gateway used before and now unsubscribes from."""
        self._broker, self._tell, self._earlier = broker, tell, earlier
        self._name = f"p2pledger{gateway[:7].hex()}"  # Every broker must accept 23 letters and digits.
        self._told = ""

    async def run(self, keep: Callable[[list[bytes]], None]) -> None:
        """Pass incoming lines to `keep` until cancelled, reconnecting as needed.

        `keep` must not return before the lines are durable.
        """
        while True:
            link = _Link(self._broker, self._name, self._earlier)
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
                risk = "" if link.is_reliable else ", but only with QoS 0: messages may be lost"
                self._say(f"subscribed to {self._broker.topic}{risk}")
            if accepted := self._accepted(messages):
                keep([line for message in accepted for line in _lines(bytes(message.payload))])

    def _accepted(self, messages: Sequence[MQTTMessage]) -> list[MQTTMessage]:
        """Return the messages to keep, and report the others. The session may still have an earlier subscription."""
        topic, accepted, refused = _SHARED.sub("", self._broker.topic), [], Counter[str]()
        for message in messages:
            if not topic_matches_sub(topic, message.topic):
                refused[f"from an earlier subscription, outside {topic}"] += 1
            elif len(message.payload) > MESSAGE_BYTES_MAX:
                refused[f"above the limit of {MESSAGE_BYTES_MAX} bytes; publish smaller messages"] += 1
            else:
                accepted.append(message)
        for reason, number in refused.items():
            self._tell(f"broker {self._broker.host}: refused {counted(number, 'message')} {reason}")
        return accepted

    def _say(self, text: str) -> None:
        if text != self._told:
            self._told = text
            self._tell(f"broker {self._broker.host}: {text}")


def _lines(payload: bytes) -> list[bytes]:
    """Split a message into lines, unless it is one indented JSON object."""
    return [payload] if _INDENTED.match(payload) else payload.split(b"\n")


class _Link:
    """One connection to the broker. Its methods block, and raise Unavailable."""

    def __init__(self, broker: Broker, name: str, earlier: Sequence[str]) -> None:
        self._broker, self._earlier = broker, earlier
        self._client = client = Client(CallbackAPIVersion.VERSION2, name, protocol=MQTTv5, manual_ack=True)
        self._messages: list[MQTTMessage] = []
        self.is_subscribed = self.is_reliable = False
        client.on_connect, client.on_subscribe = self._connected, self._subscribed
        client.on_message = lambda _client, _data, message: self._messages.append(message)
        client.username_pw_set(broker.user, broker.password)
        if broker.tls is not None:
            client.tls_set_context(broker.tls)

    def open(self) -> None:
        terms = Properties(PacketTypes.CONNECT)  # type: ignore[no-untyped-call]
        terms.SessionExpiryInterval, terms.ReceiveMaximum = SESSION_S, MESSAGES_MAX
        # No Maximum Packet Size: the broker would discard larger messages without telling anybody [MQTT-3.1.2-25].
        try:
            self._client.connect(self._broker.host, self._broker.port, clean_start=False, properties=terms)
        except (OSError, ValueError) as error:
            raise Unavailable(str(error)) from error

    def exchange(self, kept: Sequence[MQTTMessage]) -> list[MQTTMessage]:
        """Acknowledge the messages in `kept`, then receive new ones until the broker pauses."""
        for message in kept:
            self._client.ack(message.mid, message.qos)
        self._messages, seen, until_s = [], 0, time.monotonic() + _ROUND_S
        self._turn(_IDLE_S)
        while seen < len(self._messages) < MESSAGES_MAX and time.monotonic() < until_s:
            seen = len(self._messages)
            if sum(len(message.payload) for message in self._messages) > MESSAGE_BYTES_MAX:
                break
            try:
                self._turn(_GATHER_S)
            except Unavailable:  # Keep what has arrived, as QoS 0 is not resent. The next call fails.
                self.close()
        return self._messages

    def close(self) -> None:
        self._client.disconnect()

    def _turn(self, wait_s: float) -> None:
        try:
            failure = self._client.loop(wait_s)
        except Exception as error:  # A malformed packet can make Paho raise anything, and TCP must carry on.
            raise Unavailable(str(error)) from error
        if failure:
            raise Unavailable(error_string(failure).rstrip(".").lower())

    def _connected(self, client: Client, _data: Any, _flags: Any, reason: ReasonCode, _terms: Any) -> None:
        if reason.is_failure:
            raise Unavailable(f"it refused the connection: {reason}")
        if self._earlier:
            client.unsubscribe(list(self._earlier))
        options = SubscribeOptions(qos=1, retainHandling=SubscribeOptions.RETAIN_DO_NOT_SEND)
        client.subscribe(self._broker.topic, options=options)

    def _subscribed(self, _client: Client, _data: Any, _number: int, reasons: list[ReasonCode], _terms: Any) -> None:
        if reasons[0].is_failure:
            raise Unavailable(f"it refused the subscription: {reasons[0]}")
        self.is_subscribed, self.is_reliable = True, reasons[0].value > 0
