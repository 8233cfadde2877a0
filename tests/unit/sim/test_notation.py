"""Reports have words and hex where Python would write raw bytes."""

from hypothesis import given
from hypothesis import strategies as st

from p2pledger.health import state_keys
from p2pledger.sim.health_notation import HealthNotation
from p2pledger.sim.notation import without_raw_bytes


@given(st.binary(max_size=40))
def test_binary_values_become_hex_and_text_stays(data):
    data = b"\xff" + data
    short = f"0x{data.hex()}" if len(data) <= 16 else f"0x{data[:16].hex()}…"
    assert without_raw_bytes(f"Bob's Put({b'ward 1'!r}, {data!r})") == f"Bob's Put(b'ward 1', {short})"


def test_a_row_of_the_health_application_is_named_by_its_table():
    said = HealthNotation().change(state_keys.log_head(b"\xab" * 16), None, b"\x94\x02")
    assert said == "it added a row of the table 'log head', for 0xabababababababab…"
