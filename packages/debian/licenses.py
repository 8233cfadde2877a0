"""Print the licences of everything that is installed in the given site-packages folder."""

import sys
from importlib.metadata import distributions
from pathlib import Path

if __name__ == "__main__":
    libraries = Path(sys.argv[1])
    print("# Python packages\n\nTheir licence texts are in the .dist-info folders under /opt/p2pledger/lib.\n")
    for one in sorted(distributions(path=[str(libraries)]), key=lambda one: one.name.lower()):
        fields = one.metadata
        classifiers = [
            text.split(" :: ")[-1] for text in fields.get_all("Classifier", []) if text.startswith("License")
        ]
        licence = fields.get("License-Expression") or ", ".join(classifiers) or fields.get("License", "see its folder")
        print(f"- {one.name} {one.version}: {licence.splitlines()[0]}")
    print("\n# The portal and the native code\n")
    print((libraries / "p2pledger" / "THIRD-PARTY-LICENSES.txt").read_text("utf-8"))
