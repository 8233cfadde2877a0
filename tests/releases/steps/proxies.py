"""Confidential care for adolescents."""

from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.health.consent.proxy_limits import ProxyLimit
from p2pledger.health.consent.proxy_rules import ConfidentialAge, ProxyRuleVote, rules_of
from p2pledger.primitives.errors import Code
from tests.releases.chain import FOREVER_MS, Chain
from tests.support.ledger.ledger import hash32, id16


def vote_on_the_confidential_age(chain: Chain) -> None:
    for member in chain.members[:3]:
        chain.run(member.account, ProxyRuleVote(ConfidentialAge(14, 18)))
    assert rules_of(chain.state).age == ConfidentialAge(14, 18)


def withhold_sensitive_records(chain: Chain) -> None:
    child, father = chain.register("adolescent"), chain.register("father")
    parent = ProxyGrant(child.did, father.did, "parent", ("consent", "read"), 0, FOREVER_MS, hash32("birth"))
    withheld = ProxyLimit(child.did, father.did, "withheld")
    chain.run(chain.city.account, parent, withheld, cosigners=[chain.lakeside.account])
    assert chain.ask(father, child.did, purpose="FAMRQT").is_allowed
    assert chain.ask(father, child.did, purpose="FAMRQT", labels=[id16("psy")]).decision == Code.E_LABEL
