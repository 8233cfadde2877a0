"""F-42, F-50, F-60: an auditor's extract says what the chain says, and nothing can be changed or left out."""

from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from p2pledger.applications.extracts import ExtractProofs, ask_extract, extract_of, is_extract, verify_extract
from p2pledger.applications.trials import history
from p2pledger.health import state_keys
from p2pledger.health.identity.directory import organisation_by_key
from p2pledger.health.medicines.contracts import PackPut, UnitsCommission, UnitsDispense
from p2pledger.health.vitals import VitalsAnchor
from p2pledger.primitives.errors import Code, ProofError
from tests.support.client.chain import Chain
from tests.support.health.medicines import short, units
from tests.support.health.sponsor import PAIN, STUDY, Sponsor
from tests.support.health.world import BERG
from tests.support.ledger.ledger import id16


async def asked(chain: Chain, *what) -> ExtractProofs:
    async def proven(key: bytes):
        return chain.state_reply(key)

    chain.tick()
    epochs = SimpleNamespace(passages_to=lambda _: ())
    return await ask_extract(SimpleNamespace(proven=proven, founding=chain.founding, epochs=epochs), *what)


def said(chain: Chain, proofs: ExtractProofs) -> dict:
    file = extract_of(proofs, chain.chain).file
    assert is_extract(file)
    return {line["what"]: line["detail"] for line in verify_extract(file, chain.chain).lines}


async def test_a_study_has_all_of_its_steps_in_order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history, "fresh_proof", lambda ledger, key: ledger.proven(key))  # These proofs are of the tip.
    sponsor = Sponsor(tmp_path)
    sponsor.enter("enrolling")
    sponsor.collect()
    sponsor.amend(PAIN)
    sponsor.analyse()
    chain, proofs = sponsor.chain, await asked(sponsor.chain, "study", STUDY)
    assert list(said(chain, proofs)) == ["design 1", "data cut 1", "design 2", "analysis 1", "study"]
    file = extract_of(proofs, chain.chain).file
    for changed in (file.replace(b"2 rows", b"3 rows"), file[:-10], b"[]"):
        with pytest.raises(ProofError, match="text"):
            verify_extract(changed, chain.chain)
    with pytest.raises(ProofError, match="genesis"):
        verify_extract(file, bytes(32))
    with pytest.raises(ProofError, match="state proof"):
        said(chain, replace(proofs, values=proofs.values[:-1]))


async def test_a_package_is_shown_as_of_one_checkpoint() -> None:
    chain = Chain(rules=2)
    chain.state.apply({state_keys.product(id16("product")): organisation_by_key(BERG.public, chain.state).id})
    made = (UnitsCommission(id16("product"), short("lot"), 2**60, short(one), units(one)) for one in "ab")
    assert chain.submit(BERG, *made, PackPut(short("a"), short("b"))) == Code.OK
    before = await asked(chain, "package", *units("a"))
    assert said(chain, before)["holder"] == BERG.public.hex()
    assert chain.submit(BERG, UnitsDispense(units("a"), None)) == Code.OK
    after = await asked(chain, "package", *units("a"))
    assert said(chain, after)["package"].startswith("dispensed") and "holder" not in said(chain, after)
    assert "no maker" in said(chain, await asked(chain, "package", *units("c")))["package"]
    for values in ((), before.values[:-1], before.values[:1] + after.values[1:]):
        with pytest.raises(ProofError, match="state proof"):
            said(chain, replace(before, values=values))


async def test_a_gateway_can_hide_no_anchor() -> None:
    chain, receipts = Chain(rules=2), []
    for number in (1, 3, 5):
        anchor = VitalsAnchor(id16("gateway"), number, bytes(32), bytes(32), 1, 1, 0, 0, 0)
        (executed,) = chain.run(chain.signed(BERG, anchor)).receipts
        chain.tick()
        receipts.append(chain.evidence(executed))
    proofs = await asked(chain, "vitals", id16("gateway"), receipts)
    assert "1 before it were never anchored" in said(chain, proofs)["anchor 3"]
    assert "5, which is not in this file" in said(chain, replace(proofs, receipts=proofs.receipts[:2]))["gateway"]
    with pytest.raises(ProofError, match="after number 1 is left out"):
        said(chain, replace(proofs, receipts=proofs.receipts[::2]))
    with pytest.raises(ProofError, match="no anchor of this gateway"):
        said(chain, await asked(chain, "vitals", id16("another"), receipts))
