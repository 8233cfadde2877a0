"""The portal decodes records with TypeScript that is generated from their Python classes."""

from web.generate_wire import FOLDER, render


def test_the_generated_decoders_are_current() -> None:
    committed = {file.name: file.read_text("utf-8") for file in FOLDER.iterdir()}
    assert committed == render(), "a record has changed: run `python -m web.generate_wire`, and commit the result"
