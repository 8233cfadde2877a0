"""A template: a hospital's physicians may read for some hours after their first access, and then not for 30 days."""

from p2pledger.contracts import Access, Id, Table, admits, holds, require

HOUR_MS = 60 * 60 * 1000
PAUSE_HOURS = 30 * 24

opened_ms = Table[tuple[Id, Id], int]()


@admits
def open_window(access: Access, hours: int) -> None:
    last_ms = opened_ms.get((access.consent, access.organisation), 0)
    if last_ms == 0 or access.time_ms >= last_ms + (hours + PAUSE_HOURS) * HOUR_MS:
        opened_ms[access.consent, access.organisation] = access.time_ms


@holds
def within_window(access: Access, hours: int) -> None:
    require("physician" in access.roles, "only physicians may read")
    require(access.time_ms < opened_ms[access.consent, access.organisation] + hours * HOUR_MS, "the time is up")
