"""Spans, days, months and purposes as people type them, and nothing guessed."""

import time
from datetime import UTC, datetime

import click
import pytest

from p2pledger.cli.common.values import DurationValue, Instant, MonthsValue
from p2pledger.cli.consents.consent_options import purpose_of
from p2pledger.primitives.errors import InvalidInput

HOUR_MS, DAY_MS = 3_600_000, 86_400_000


@pytest.mark.parametrize(
    ("typed", "milliseconds"),
    [
        ("90s", 90_000),
        ("30m", HOUR_MS // 2),
        ("90 min", HOUR_MS * 3 // 2),
        ("24h", DAY_MS),
        ("1 day", DAY_MS),
        ("1d 12 hours", DAY_MS * 3 // 2),
        ("2 weeks", 14 * DAY_MS),
        ("6 Months", 180 * DAY_MS),
        ("1y", 365 * DAY_MS),
    ],
)
def test_a_span_of_time(typed: str, milliseconds: int) -> None:
    assert DurationValue().convert(typed, None, None) == milliseconds


@pytest.mark.parametrize("typed", ["", "5", "h", "0d", "-1d", "1.5h", "1 fortnight", "300y", "1d later", "500ms"])
def test_what_is_no_span_is_refused(typed: str) -> None:
    with pytest.raises(click.BadParameter, match="is not a duration"):
        DurationValue().convert(typed, None, None)


@pytest.fixture
def in_zurich(monkeypatch: pytest.MonkeyPatch):
    """The machine's clock is that of Central Europe."""
    with monkeypatch.context() as patched:
        patched.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


def test_a_day_is_one_of_the_machines_clock(in_zurich: None) -> None:
    """The last day of a consent counts as a whole, also one that has 25 hours."""

    def at(*moment: int) -> int:
        return int(datetime(*moment, tzinfo=UTC).timestamp() * 1000)  # type: ignore[misc]

    assert Instant().convert("2027-01-31", None, None) == at(2027, 1, 30, 23)
    assert Instant(is_end=True).convert("2027-01-31", None, None) == at(2027, 1, 31, 23)
    assert Instant(is_end=True).convert("2027-10-31", None, None) == at(2027, 10, 31, 23)
    assert Instant(is_end=True).convert("2027-01-31T08:00:00Z", None, None) == at(2027, 1, 31, 8)


@pytest.mark.parametrize("typed", ["01/02/2027", "31.1.2027", "2027-02-30", "2027-01-31 08:00", "9999-12-31"])
def test_a_day_that_could_be_another_is_refused(typed: str) -> None:
    with pytest.raises(click.BadParameter, match=r"is not a date such as 2027-01-31|has no time zone"):
        Instant(is_end=True).convert(typed, None, None)


def test_months_and_years() -> None:
    assert MonthsValue().convert("2022", None, None) == (202201, 202212)
    assert MonthsValue().convert("2022-03..2023", None, None) == (202203, 202312)
    with pytest.raises(click.BadParameter, match="ends before it begins"):
        MonthsValue().convert("2022-03..2021", None, None)


def test_a_purpose_in_words_or_as_its_code() -> None:
    assert [purpose_of(text) for text in ("treatment", "Payment", "treat", "HRESCH")] == [
        "TREAT", "HPAYMT", "TREAT", "HRESCH",
    ]  # fmt: skip
    with pytest.raises(
        InvalidInput, match="'fun' is neither a PurposeOfUse code, such as TREAT, nor one of treatment,"
    ):
        purpose_of("fun")
