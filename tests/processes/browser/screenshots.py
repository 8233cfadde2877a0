"""Take the pictures in the README and the manual from the portal's demo: `make screenshots`."""

import io
import tempfile
from pathlib import Path

from PIL import Image
from playwright.sync_api import expect, sync_playwright

from p2pledger.demo.front_door import PASSWORD, PATIENT_NUMBERS
from p2pledger.demo.participants import A, B
from p2pledger.demo.staff import PEOPLE, PRACTITIONER
from tests.processes.browser import browsers
from tests.processes.browser.demo import Demo, running_demo
from tests.processes.browser.test_chart import breaks_the_glass
from tests.processes.browser.visitor import Visitor

IMAGES = Path(__file__).parents[3] / "docs" / "images"
PHONE, GAP = (390, 844), 24


def picture(visitor: Visitor, width: int, height: int) -> Image.Image:
    visitor.page.set_viewport_size({"width": width, "height": height})
    visitor.misses("Loading…")
    visitor.misses("Checking…")
    visitor.page.mouse.move(0, 0)
    return Image.open(io.BytesIO(visitor.page.screenshot())).convert("RGB")


def save(image: Image.Image, name: str) -> None:
    """Save a picture with a palette, which keeps it small."""
    IMAGES.mkdir(exist_ok=True)
    image.quantize(256, Image.Quantize.MAXCOVERAGE, kmeans=2).save(IMAGES / name, optimize=True)
    print(IMAGES / name)


def of_doctor(demo: Demo) -> Image.Image:
    doctor = demo.staff("Doctor", A)
    doctor.sees("Patient's number")
    breaks_the_glass(doctor, PATIENT_NUMBERS[A])
    doctor.sees(f"Records from {A} and {B}.")
    image = picture(doctor, 1280, 800)
    for name in ("Allergies", "Medicines", "Problems"):
        expect(doctor.page.get_by_role("region", name=name, exact=True)).to_be_in_viewport(ratio=1)
    return image


def of_patient(demo: Demo) -> Image.Image:
    patient = demo.patient()
    patient.renews_until(PEOPLE[PRACTITIONER])
    patient.page.evaluate("scrollTo(0, 0)")
    screens = [picture(patient, *PHONE)]
    patient.go("My medicines")
    patient.type("Your password", PASSWORD)
    patient.press("Open my records")
    patient.sees("Lisinopril")
    screens.append(picture(patient, *PHONE))
    patient.page.emulate_media(color_scheme="dark")
    patient.go("Who looked")
    patient.sees("Kinds of records")
    screens.append(picture(patient, *PHONE))
    together = Image.new("RGB", (len(screens) * (PHONE[0] + GAP) + GAP, PHONE[1] + 2 * GAP), "#d5ddda")
    for at, screen in enumerate(screens):
        together.paste(screen, (GAP + at * (PHONE[0] + GAP), GAP))
    return together


def main() -> None:
    expect.set_options(timeout=browsers.PATIENCE_MS)
    with (
        tempfile.TemporaryDirectory() as folder,
        sync_playwright() as playwright,
        browsers.launch(playwright, Path(folder)) as browser,
        running_demo(browser, Path(folder, "demo")) as demo,
    ):
        save(of_doctor(demo), "doctor.png")
        save(of_patient(demo), "patient.png")


if __name__ == "__main__":
    main()
