"""A slow hospital uses up its own share of a request's time, and no more."""

from contextlib import suppress
from math import inf

import pytest
import trio

from p2pledger.gateway.sources.patience import Patience
from p2pledger.gateway.time_budgets import sharing_budgets, waiting_for
from p2pledger.gateway.time_limits import allow_time_for


async def search(answers, source, search_s, records=0):
    for _ in range(8):
        with suppress(trio.TooSlowError), waiting_for(source, 7):
            allow_time_for(records)
            await trio.sleep(search_s)
            answers.append(source)


@pytest.mark.parametrize(("search_s", "records", "expected"), [(inf, 0, (0, 7)), (2, 0, (3, 7)), (2, 2_000, (8, 16))])
async def test_the_searches_of_a_request_share_each_sources_limit(autojump_clock, search_s, records, expected):
    with sharing_budgets():
        await search(answers := [], "slow", search_s, records)
        await search(answers, "quick", 0)
    assert (answers.count("slow"), trio.current_time()) == expected and answers.count("quick") == 8


async def test_a_source_that_has_used_up_one_requests_time_gets_all_of_the_next(autojump_clock):
    patience = Patience()
    with sharing_budgets(), pytest.raises(trio.TooSlowError):
        for _ in range(8):
            with patience.waiting(7):
                await trio.sleep(3)
    with patience.waiting(7):
        await trio.sleep(3)


async def test_a_task_that_outlives_its_request_has_the_whole_limit_each_time(autojump_clock):
    async with trio.open_nursery() as nursery:
        with sharing_budgets():
            nursery.start_soon(search, answers := [], "slow", 6)
    assert len(answers) == 8
