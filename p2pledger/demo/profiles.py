"""The demos of the smaller profiles: an access log on its own, a clinical trial, and a medicine supply chain."""

import json
import secrets
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from rich.console import Console
from rich.markup import escape

from p2pledger.demo.cluster import Cluster
from p2pledger.demo.command_runner import REFUSED, RULES, UNPROVEN, CommandRunner
from p2pledger.demo.narrator import Narrator
from p2pledger.node.genesis.profiles import BY_NAME, ProfileName
from p2pledger.primitives.errors import Code

MAKER, HOSPITAL, PHARMACY, AGENCY = (name for name, _ in BY_NAME["drug"].members)
GTIN, CASE, ORDER = "09504000054007", "106141412345678908", "006141411234567890"
PACKAGE = f"(01){GTIN}(17)491231(10)LOT7(21)S-{{}}"
PAIN = {
    "id": "pain",
    "role": "primary",
    "measure": "mean change of pain",
    "time": "12 weeks",
    "population": "all randomised",
}
SLEEP = {**PAIN, "id": "sleep", "role": "secondary", "measure": "hours of sleep"}
RESULTS = {"pain": {"difference": -11.2, "p": 0.03}, "sleep": {"difference": 0.4}}


async def tell_profile(console: Console, profile: ProfileName) -> None:
    """Start a consortium for a profile and run its demo. Raises DemoFailed."""
    narrator, started = Narrator(console), time.monotonic()
    with tempfile.TemporaryDirectory(prefix="p2pledger-demo-") as root:
        chosen = BY_NAME[profile]
        with Cluster.create(
            Path(root) / "consortium", chosen.members, params=RULES, has_records=chosen.has_records
        ) as cluster:
            narrator.step(1, f"Founding a consortium: {', '.join(cluster.names)}")
            try:
                await cluster.start()
                await cluster.wait_ready()
                await STORIES[profile](CommandRunner(narrator, cluster, Path(root) / "desks"))
            except Exception:
                narrator.say(escape(cluster.log_tail()))
                raise
    narrator.say(f"\nAll {narrator.checked} checks passed in {time.monotonic() - started:.0f} s.")


# Medicines


async def medicines(stage: CommandRunner) -> None:
    """Follow a package from the manufacturer to a patient, detect counterfeits, and recall the lot."""
    narrator, lot = stage.narrator, ("--gtin", GTIN, "--lot", "LOT7")
    files = stage.desk("files")
    narrator.step(2, "The trading partners share a secret key that hides serial numbers from everybody else")
    await stage.types(MAKER, "medicine", "names")
    for partner in (HOSPITAL, PHARMACY, AGENCY):
        await stage.types(MAKER, "medicine", "names", "--for", partner, files / partner)
        await stage.types(partner, "medicine", "names", "--take", files / partner)

    narrator.step(3, "The manufacturer registers 48 packages, packed in one case")
    serials = files / "serials.txt"
    serials.write_text("".join(f"S-{number}\n" for number in range(48)))
    await stage.types(MAKER, "medicine", "product", GTIN)
    await stage.types(MAKER, "medicine", "commission", serials, *lot, "--expires", "491231", "--pack", CASE)

    narrator.step(4, "The case goes to a hospital, and two packages go on to a pharmacy")
    hospital = (await stage.types(HOSPITAL, "medicine", "address"))["address"]
    await stage.types(MAKER, "medicine", "ship", CASE, "--to", hospital)
    await stage.types(HOSPITAL, "medicine", "receive", CASE, "--units", 47, fails_with=Code.E_QUANTITY)
    await stage.types(HOSPITAL, "medicine", "receive", CASE, "--units", 48)
    moved = [PACKAGE.format(1), PACKAGE.format(2)]
    await stage.types(HOSPITAL, "medicine", "move", *moved, "--from", CASE, "--into", ORDER)
    pharmacy = (await stage.types(PHARMACY, "medicine", "address"))["address"]
    await stage.types(HOSPITAL, "medicine", "ship", ORDER, "--to", pharmacy)
    await stage.types(PHARMACY, "medicine", "receive", ORDER, "--units", 2, "--tell", MAKER)

    narrator.step(5, "Each package can be dispensed only once")
    await stage.types(PHARMACY, "medicine", "check", PACKAGE.format(1))
    await stage.types(PHARMACY, "medicine", "dispense", PACKAGE.format(1))
    await stage.types(PHARMACY, "medicine", "dispense", PACKAGE.format(1), fails_with=Code.E_UNIT_GONE)
    narrator.check("a copy with the same serial number cannot be dispensed", True)
    forged = PACKAGE.format("forged")
    await stage.types(PHARMACY, "medicine", "check", forged, fails_with=Code.E_UNKNOWN_UNIT)
    await stage.types(PHARMACY, "medicine", "suspect", forged)
    alerts = await stage.types(PHARMACY, "medicine", "alerts")
    narrator.check("an invented serial number is refused, and the pharmacy's alert is on the ledger", len(alerts) == 1)

    narrator.step(6, "The manufacturer recalls the lot")
    await stage.types(MAKER, "medicine", "recall", *lot)
    await stage.types(PHARMACY, "medicine", "dispense", PACKAGE.format(2), fails_with=Code.E_RECALLED)
    held = {row["holder"]: row["units"] for row in await stage.types(MAKER, "medicine", "holders", *lot)}
    narrator.check(
        "the manufacturer sees at once where the remaining packages are",
        held == {PHARMACY: 1, hospital: 46},
        f"{PHARMACY}: 1, others: 46",
    )


# A trial


async def trial(stage: CommandRunner) -> None:
    """Register a study, leave out a participant who withdraws, and verify the report."""
    narrator, (hospital, *_) = stage.narrator, stage.cluster.names
    study, cards = stage.desk("study"), stage.desk("cards")
    for name in ("protocol.pdf", "plan.pdf", "packages.lock"):
        (study / name).write_text(name)
    (study / "results.json").write_text(json.dumps(RESULTS))
    design = {"title": "Walking", "protocol": "protocol.pdf", "plan": "plan.pdf", "outcomes": [PAIN, SLEEP]}
    (study / "study.json").write_text(json.dumps(design))
    narrator.step(2, "A study registers what it will measure, before it enrols anybody")
    registered = await stage.types(hospital, "trial", "register", study)

    narrator.step(3, "Two people consent to this study, and one changes her mind")
    for name in ("Ann", "Bea"):
        await stage.enrols(name, hospital)
        terms = ["--actor", f"group:{registered['study']}", "--purpose", "CLINTRCH", "--everything", "--for", "1y"]
        await stage.person(name, hospital, "consent", "grant", *terms, "--to", cards / f"{name}.json")
    consent = json.loads((cards / "Bea.json").read_text())["consent"]
    await stage.person("Bea", hospital, "consent", "revoke", consent)

    narrator.step(4, "The study records a hash of each data row on the ledger, leaving out hers")
    data = study / "export.csv"
    data.write_text("record_id,pain\nAnn,40\nBea,20\n")
    await stage.types(hospital, "trial", "advance", study, "enrolling")
    made = await stage.types(hospital, "trial", "cut", study, data, "--consents", cards)
    narrator.check(
        "the participant who withdrew is left out, and listed as withdrawn", made["withdrawn"] == ["Bea"], "Bea"
    )
    await stage.types(hospital, "trial", "advance", study, "locked")
    await stage.types(hospital, "trial", "advance", study, "unblinded")
    used = ("--code", study / "plan.pdf", "--environment", study / "packages.lock")
    await stage.types(hospital, "trial", "analyse", study, "--cut", 1, *used, "--results", study / "results.json")
    await stage.types(hospital, "trial", "advance", study, "reported")
    await stage.types(hospital, "trial", "prove", study)

    narrator.step(5, "Anybody can check the report, offline")
    report, chain = study / "report.json", stage.cluster.founding.chain.hex()
    _write_report(report, PAIN, SLEEP)
    found = await stage.types(hospital, "trial", "verify", report, "--chain", chain)
    narrator.check("the report has the outcomes that the study registered", found == [])
    _write_report(report, {**PAIN, "time": "6 weeks"}, SLEEP)
    (switch,) = await stage.types(hospital, "trial", "verify", report, "--chain", chain, fails_with=UNPROVEN)
    narrator.check("a report that switches an outcome is detected", switch["finding"] == "other time", switch["detail"])


def _write_report(path: Path, *outcomes: dict[str, str]) -> None:
    rows = [{**one, "analysis": 1, "result": RESULTS[one["id"]]} for one in outcomes]
    path.write_text(json.dumps({"outcomes": rows}))


# An access log on its own


async def audit(stage: CommandRunner) -> None:
    """Log who asks for a patient's records, while the records stay in the hospitals' own systems."""
    narrator, (hospital, other, *_) = stage.narrator, stage.cluster.names
    narrator.step(2, "A patient and a doctor register at their hospitals")
    patient = await stage.enrols("Ann", hospital)
    physician = await stage.enrols("Dr Keller", other, "practitioner")
    await stage.types(other, "identity", "credential", "--subject", physician, "--role", "physician")

    narrator.step(3, "The patient consents; the doctor asks for treatment, and then for research")
    card = stage.desk("Ann") / "consent.json"
    part = f"{secrets.token_hex(16)}=allergies"
    terms = ["--actor", f"person:{physician}", "--purpose", "treatment", "--compartment", part, "--for", "24h"]
    await stage.person("Ann", hospital, "consent", "grant", *terms, "--to", card)
    ask = ["access", "request", "--card", card, "--purpose"]
    await stage.person("Dr Keller", other, *ask, "treatment")
    await stage.person("Dr Keller", other, *ask, "research", fails_with=REFUSED)

    narrator.step(4, "The patient sees every request, allowed or denied, and can prove that the list is complete")
    export = stage.desk("Ann") / "log.json"
    lines = await stage.person("Ann", hospital, "wallet", "log")
    narrator.check("the log has both requests", len(lines) == 2, f"{len(lines)} requests about {patient[:8]}…")
    await stage.types(hospital, "audit", "export", export, "--pid", patient)
    await stage.types(hospital, "verify", export)
    narrator.check("anybody can verify the exported log offline", True)


STORIES: dict[ProfileName, Callable[[CommandRunner], Awaitable[None]]] = {
    "audit": audit,
    "trial": trial,
    "drug": medicines,
}
