"""Take the pictures in the README and the manual from a running portal: `make screenshots`."""

import io
import tempfile
from pathlib import Path

from PIL import Image
from playwright.sync_api import expect, sync_playwright

from p2pledger.demo.participants import A, B
from tests.browser import browsers
from tests.browser.hospitals import Hospitals, two_hospitals
from tests.browser.visitor import Visitor

IMAGES = Path(__file__).parents[2] / "docs" / "images"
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


def of_doctor(hospitals: Hospitals) -> Image.Image:
    hospitals.permit(B, reader=A, is_sensitive=False)
    for hospital in (B, A):  # Both accesses appear in the patient's log.
        doctor = hospitals.doctor(hospital)
        doctor.type("Patient's number", hospitals.world.stage.patient[hospital].did.hex())
        doctor.press("Find the patient")
        expect(doctor.page.locator("canvas").first).to_be_visible()
    doctor.sees(f"Records from {A} and {B}.")
    image = picture(doctor, 1280, 800)
    for name in ("Allergies", "Medicines", "Problems"):
        expect(doctor.page.get_by_role("region", name=name, exact=True)).to_be_in_viewport()
    return image


def of_patient(hospitals: Hospitals) -> Image.Image:
    patient = hospitals.patient()
    patient.renews_until(f"Records at {B}")
    screens = [picture(patient, *PHONE)]
    patient.go("My medicines")
    patient.unlocks("Open my records")
    patient.sees("Apixaban")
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
        two_hospitals(browser, Path(folder), results=30, are_connected=True) as hospitals,
    ):
        save(of_doctor(hospitals), "doctor.png")
        save(of_patient(hospitals), "patient.png")


if __name__ == "__main__":
    main()
