"""The part of the demo in which the members vote for a policy, and the policy denies what a consent allows."""

import secrets
from contextlib import AsyncExitStack

from p2pledger.client.policies import refusal_of
from p2pledger.contracts.parser import translate
from p2pledger.demo.participants import AGENCY, INSURER, A, B, DemoStage, client_of, now_ms
from p2pledger.execution.governance import CastVote, ProposalMade
from p2pledger.health.deployed.changes import ContractChanged, Deploy
from p2pledger.health.deployed.proposals import ContractPropose
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code
from p2pledger.records.audit import words
from p2pledger.wallet.consents import decision_of, events_of, grant_consent, request_access

IMPORTS = "from p2pledger.contracts import Access, holds, require\n"
POLICY = """\
@holds
def small_samples(access: Access) -> None:
    if access.purpose == "HRESCH":
        require(access.records <= 50, "too many records")
"""


async def vote_and_deny(stage: DemoStage) -> None:
    """Ask for the same records before and after the vote."""
    narrator, patient, researcher = stage.narrator, stage.patient[B], stage.researcher
    assert researcher is not None
    async with AsyncExitStack() as stack:
        grant, card = grant_consent(patient, researcher.did, (), ("HRESCH",), now_ms(), now_ms() + DAY_MS)
        await stage.submit(await client_of(stack, stage, patient.signing, B), grant)
        client = await client_of(stack, stage, researcher.signing, AGENCY)

        async def ask(records: int, expected: Code) -> None:
            request = request_access(
                researcher,
                stage.cluster.founding.chain,
                pid=patient.did,
                compartments=[secrets.token_bytes(16)],
                purpose="HRESCH",
                not_after_ms=now_ms() + DAY_MS,
                card=card,
                n_records=records,
            )
            code = decision_of((await stage.submit(client, request)).executed).decision
            answer = words.decision(code, await refusal_of(client, request.access_id) if code else ())
            narrator.check(f"the researcher asks for {records} records: {answer}", code == expected)

        narrator.say(f"  At {B}, the patient consents to research.")
        await ask(500, Code.OK)
        await _vote(stage)
        await ask(500, Code.E_POLICY)
        await ask(50, Code.OK)


async def _vote(stage: DemoStage) -> None:
    stage.narrator.say(f"  {A} proposes a policy for the whole consortium. A policy can only narrow a consent:")
    for line in POLICY.splitlines():
        stage.narrator.say(f"      {line}")
    proposal = ContractPropose("small-samples", Deploy("policy", translate(IMPORTS + POLICY), 2**20, "journal"))
    receipt = await stage.submit(stage.clients[A], proposal)
    number = next(event.number for event in events_of(receipt.executed) if isinstance(event, ProposalMade))
    for name in (B, INSURER, AGENCY):
        receipt = await stage.submit(stage.clients[name], CastVote(number, True))
    is_adopted = any(isinstance(event, ContractChanged) for event in events_of(receipt.executed))
    stage.narrator.check("all four members vote for it, and it is in force without any restart", is_adopted)
