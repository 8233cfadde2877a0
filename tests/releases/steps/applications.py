"""Medicines, vital signs and trials."""

import random

from p2pledger.health import trials
from p2pledger.health.medicines import contracts as medicines
from p2pledger.health.medicines.holders import TradeKeyTakeOver
from p2pledger.health.medicines.trade_keys import PERIOD_MS, TradeKeyStop, TradeKeyTerms, sign_terms
from p2pledger.health.vitals import VitalsAnchor
from tests.releases.chain import FOREVER_MS, Chain
from tests.support.health.medicines import short, units
from tests.support.ledger.ledger import hash32, id16, key


def trade_medicines(chain: Chain) -> None:
    maker, pharmacy = chain.maker.account, chain.pharmacy.account
    product, lot, case, box = id16("product"), short("lot"), short("case"), short("box")
    for operation in (
        medicines.ProductRegister(product),
        medicines.UnitsCommission(product, lot, FOREVER_MS, case, units(1, 2, 3, 4)),
        medicines.UnitsMove(case, box, units(1)),
        medicines.PackPut(box, case),
        medicines.PackShip(case, chain.city.account.public, False),
        medicines.PackShipVoid(case),
        medicines.PackShip(case, pharmacy.public, False),
    ):
        chain.run(maker, operation)
    for operation in (
        medicines.PackReceive(case, 4, ()),
        medicines.UnitsDispense(units(2), None),
        medicines.UnitsEnd(units(3), "destroyed"),
        medicines.UnitsHold(units(4), True),
        medicines.UnitSuspect(id16("forged")),
    ):
        chain.run(pharmacy, operation)
    chain.run(maker, medicines.LotRecall(lot, True))


def trade_anonymously(chain: Chain) -> None:
    ring, till = sorted((chain.city, chain.lakeside), key=lambda one: one.id), key("till")
    terms = TradeKeyTerms(tuple(one.id for one in ring), False, chain.now_ms // PERIOD_MS, 0)
    accounts = tuple(one.account.public for one in ring)
    chain.run(till, sign_terms(chain.city.account, accounts, terms, chain.id, till.public, random.Random(1).randbytes))
    for operation in (TradeKeyStop(till.public), TradeKeyTakeOver(till.public)):
        chain.run(chain.city.account, operation, cosigners=[one.account for one in chain.members[1:]])


def anchor_vital_signs(chain: Chain) -> None:
    minute = (chain.now_ms - 60_000, chain.now_ms)
    chain.run(chain.city.account, VitalsAnchor(id16("collector"), 1, bytes(32), hash32("samples"), 1, 60, 0, *minute))


def run_a_trial(chain: Chain) -> None:
    study, endpoints = id16("study"), (trials.Endpoint(id16("pain"), "primary", hash32("pain")),)
    first, second = (trials.Design(hash32("protocol"), hash32(plan), endpoints) for plan in ("plan", "new plan"))
    for operation in (
        trials.StudyRegister(study, first),
        trials.StudyAmend(study, second, hash32("reason"), hash32("approval")),
        trials.StudyAdvance(study, "enrolling"),
        trials.DataCut(study, hash32("rows"), 120, 40, 0),
        trials.AnalysisRun(study, 1, hash32("code"), hash32("environment"), hash32("output")),
    ):
        chain.run(chain.lakeside.account, operation)
