"""Generate a whole case: settings, charts, and rounds of requests with a change between each two.

Requests are repeated after changes and restarts, because that is when a cache or a forgotten check shows.
"""

from collections.abc import Iterator
from dataclasses import replace
from random import Random

from tests.privacy.generators import readers, rounds
from tests.privacy.generators.changes import Changes
from tests.privacy.generators.charts import ChartBuilder
from tests.privacy.generators.documents import add_documents
from tests.privacy.generators.label_changes import add_label_changes
from tests.privacy.generators.lists import add_lists
from tests.privacy.generators.operations import add_operations
from tests.privacy.generators.scenes import (
    backlog,
    bad_files,
    blackout,
    broken_lookups,
    cohorts,
    contracts,
    crowd,
    damaged_vault,
    desks,
    emergency_notes,
    failing_server,
    feed,
    first_sight,
    half_answers,
    hung,
    interfaces,
    interruptions,
    last_minute,
    letters,
    logbook,
    long_chart,
    long_partner,
    lost_links,
    night_shift,
    partners,
    protection,
    read_only,
    relapse,
    retries,
    review,
    sequels,
    short_pages,
    stays,
    strays,
    transfers,
    unsettled,
    vault_feed,
    vault_ways,
)
from tests.privacy.generators.script import Script
from tests.privacy.generators.ward import WARD_MODES, generate_ward
from tests.privacy.oracle.records import OURS, THEIRS, Chart
from tests.privacy.oracle.state import MODES, Settings, State
from tests.privacy.oracle.steps import Ask, Case, Restart

SCENES = {"blackout": blackout, "crowd": crowd, "feed": feed, "stays": stays, "long-chart": long_chart}
SCENES |= {"protection": protection, "vault-feed": vault_feed, "vault-ways": vault_ways, "night-shift": night_shift}
SCENES |= {"emergency-notes": emergency_notes, "contracts": contracts, "first-sight": first_sight}
SCENES |= {"logbook": logbook, "unsettled": unsettled}
SCENES |= {"partners": partners, "damaged-vault": damaged_vault, "long-partner": long_partner}
SCENES |= {"backlog": backlog, "review": review, "read-only": read_only, "relapse": relapse}
SCENES |= {"failing-server": failing_server, "bad-files": bad_files, "hung": hung}
SCENES |= {"letters": letters, "retries": retries, "transfers": transfers, "desks": desks}
SCENES |= {"interfaces": interfaces, "interruptions": interruptions}
SCENES |= {"half-answers": half_answers, "strays": strays, "cohorts": cohorts, "short-pages": short_pages}
SCENES |= {"sequels": sequels, "broken-lookups": broken_lookups, "last-minute": last_minute, "lost-links": lost_links}


def generate(mode: str, seed: int) -> Case:
    if mode in WARD_MODES:
        return generate_ward(mode, seed)
    random = Random(f"{mode} {seed}")
    if mode in SCENES:
        stage = SCENES[mode].generate(random, seed)
        return Case(stage.start, tuple(stage.script.steps), seed, mode)
    settings, charts = _settings(random, mode), dict(_charts(random, mode))
    settings = replace(settings, is_narrow=seed % 10 in (6, 8, 9))
    builder = ChartBuilder(random, settings)
    for chart, groups in charts.items():
        builder.fill(chart, groups)
    if MODES[mode].get(OURS) == "upstream":
        builder.add_shared([one for one in charts if one.site == OURS and one.person != "twin"])
    start = State(settings, tuple(charts), tuple(builder.records))
    main = readers.main_caller(random, start)
    script = Script(random, builder, start, main, [readers.other_caller(random, start, main) for _ in range(3)])
    changes = Changes(script)
    changes.prepare()
    rounds.ask(script, new=8, repeated=0)
    for _ in range(random.randint(2, 4) if mode != "wallet" else 1):
        about = changes.make_one()
        rounds.ask(script, new=2, repeated=4, about=about)
    last = [one for one in script.steps[-7:] if isinstance(one, Ask) and rounds.is_repeatable(one.query)]
    script.change(Restart(is_kill=random.random() < 0.8))
    script.steps += random.sample(last, min(4, len(last)))
    if "upstream" in MODES[mode].values() and random.random() < 0.5:
        changes.add_dependent_record()
    if mode not in ("at", "wallet") and random.random() < 0.35:
        changes.narrow_before_sequels()
    if mode != "wallet" and seed % 6 == 5:
        rounds.take_rare_routes(script)
    if seed % 4 == 0:
        add_documents(script, changes)
    if seed % 3 == 2:
        add_lists(script)
    if mode != "at" and seed % 6 == 1:
        add_operations(script)
    if settings.leases == "trusting":
        add_label_changes(script)
    return Case(start, tuple(script.steps), seed)


def _settings(random: Random, mode: str) -> Settings:
    has_upstream = MODES[mode].get(OURS) == "upstream"
    other_is_old = mode in ("at", "merged") and random.random() < 0.12
    return Settings(
        mode,
        random.choice(["deny"] * 4 + ["basic-normal"] * 3 + ["all-normal", "break-glass-only"]),
        random.choice(["none", "asking", "trusting", "trusting"]) if has_upstream else "none",
        readers.role_limits(random) if mode != "wallet" else (),
        is_newest_protocol=random.random() < 0.6,
        finds_by_identifier=mode == "merged" and not other_is_old and random.random() < 0.5,
        other_is_old=other_is_old,
        is_enrolled=not has_upstream or random.random() < 0.6,
        lists_types=random.random() < 0.95,
        is_chart_long=random.random() < 0.25,
    )


def _charts(random: Random, mode: str) -> Iterator[tuple[Chart, int]]:
    """Yield each chart with its number of groups of records. Ann is the main patient, and Twin may be her duplicate."""
    sites = [*MODES[mode]]
    twin_site = random.choice([None, *sites, *sites]) if mode != "wallet" else None
    for site in sites:
        for person, groups in (("ann", random.randint(4, 6) - len(sites)), ("bob", 1), ("twin", 1)):
            name, has_wallet = person if site == OURS else f"{person}-at-{THEIRS}", random.random() < 0.65
            has_summary = name == "ann" and has_wallet and mode != "wallet" and random.random() < 0.3
            if person != "twin" or site == twin_site:
                yield Chart(name, site, person, has_wallet or mode == "wallet", has_summary), groups
