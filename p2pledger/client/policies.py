"""List the templates that patients can choose, and find out which conditions and policies have applied."""

from collections.abc import Mapping
from dataclasses import dataclass

from p2pledger.client.contracts import fetch_deployment
from p2pledger.client.ledger import LedgerClient
from p2pledger.health import protocol_versions as rules
from p2pledger.health import state_keys
from p2pledger.health.access.policy_notes import PolicyVerdict
from p2pledger.health.deployed import catalogue, keys
from p2pledger.health.deployed.catalogue import Deployment
from p2pledger.health.policies.conditions import SETTING_MAX, Condition, ConsentGrantIf, decode_conditions
from p2pledger.health.policies.hooks import decode_result
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, Unavailable


@dataclass(frozen=True, slots=True)
class ChosenTemplate:
    """A condition, with its proven template."""

    condition: Condition
    template: Deployment

    def sentence(self, language: str) -> str:
        """Return the template's sentence with the patient's settings filled in."""
        text = sentence_of(self.template, language)
        for name, value in zip(self.template.settings, self.condition.settings, strict=False):
            text = text.replace(f"{{{name}}}", str(value))
        return text


def sentence_of(template: Deployment, language: str) -> str:
    """Return the sentence that the members voted for, in English if they gave none in this language."""
    sentences = dict(template.sentences)
    return sentences.get(language, sentences["en"])


async def offered_templates(ledger: LedgerClient) -> dict[str, Deployment]:
    """Return the templates that a new consent can choose, as proven at the last checkpoint."""
    if not await ledger.can(ConsentGrantIf):
        return {}
    names = catalogue.decode_names((await ledger.state(keys.TEMPLATES))[1])
    found = {name: await fetch_deployment(ledger, name) for name in names}
    return {name: one for name, one in found.items() if one is not None and one.status == "active"}


async def choose_template(ledger: LedgerClient, name: str, settings: Mapping[str, int]) -> ChosenTemplate:
    """Build the condition for a `ConsentGrantIf`. Raise InvalidInput if the template or the settings do not fit."""
    offered = await offered_templates(ledger)
    if name not in offered:
        raise InvalidInput(f"the template {name!r} is not offered; the choices are: {', '.join(offered) or 'none'}")
    wanted = offered[name].settings
    if settings.keys() != set(wanted) or not all(0 <= value <= SETTING_MAX for value in settings.values()):
        needs = f"a number from 0 to {SETTING_MAX} for {' and '.join(wanted)}" if wanted else "no settings"
        raise InvalidInput(f"the template {name} takes {needs}")
    return ChosenTemplate(Condition(name, tuple(settings[one] for one in wanted)), offered[name])


async def chosen_templates(ledger: LedgerClient, pid: bytes) -> dict[bytes, ChosenTemplate]:
    """Return the conditions of a patient's consents by consent id. Like the consents, they are not proven."""
    try:
        data = await ledger.current(state_keys.conditions(pid))
    except Rejected as error:  # Nodes of earlier releases let only members read a key that they do not know.
        if error.code is not Code.E_ROLE or rules.have(ledger.epochs.charters.newest.rules, ConsentGrantIf):
            raise
        return {}
    chosen = {}
    for consent_id, condition in decode_conditions(data).items():
        template = await fetch_deployment(ledger, condition.template)
        if template is None or template.use != "template":
            raise Unavailable(f"the template {condition.template} cannot be proven before the next checkpoint")
        chosen[consent_id] = ChosenTemplate(condition, template)
    return chosen


async def refusal_of(ledger: LedgerClient, access_id: bytes) -> tuple[PolicyVerdict, ...]:
    """Return the verdict of the policy that refused an access, if any, without a proof. For its reader and members."""
    refusal = decode_result(await ledger.current(state_keys.policy_result(access_id))).refusal
    return () if refusal is None else (refusal,)
