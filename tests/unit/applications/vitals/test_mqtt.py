"""F-42: a broker's address; tests/processes/system/test_mqtt.py has a real one."""

import pytest

from p2pledger.applications.vitals.mqtt import broker_at
from p2pledger.primitives.errors import InvalidInput


def test_an_address_names_user_and_topic() -> None:
    broker = broker_at("mqtts://ward@broker.example/icu/+/#", "secret")
    assert (broker.host, broker.port, broker.user, broker.topic) == ("broker.example", 8883, "ward", "icu/+/#")
    assert broker.tls.check_hostname and "secret" not in repr(broker)


@pytest.mark.parametrize(
    "url", ["http://b/t", "mqtt://b", "mqtt://b:x/t", "mqtt://b/#/t", "mqtt://b/bed+", "mqtt://ward:secret@b/t"]
)
def test_a_wrong_address_is_refused_without_showing_a_password(url: str) -> None:
    with pytest.raises(InvalidInput) as refusal:
        broker_at(url)
    assert "secret" not in str(refusal.value)
