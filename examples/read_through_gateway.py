"""Print a patient's allergies from the FHIR gateway. To a client it is an ordinary FHIR server.

Usage: python read_through_gateway.py TOKEN_FILE BASE_URL PATIENT_ID

TOKEN_FILE has an access token from the hospital's identity provider, alone or as `Authorization: Bearer TOKEN`.
"""

import sys
from pathlib import Path

import httpx2


def main(token_file: str, base_url: str, patient: str) -> int:
    token = Path(token_file).read_text().split()[-1]
    headers = {"Authorization": f"Bearer {token}", "Purpose-Of-Use": "TREAT"}
    url: str | None = f"{base_url}/AllergyIntolerance?patient={patient}"
    with httpx2.Client(headers=headers, timeout=30) as client:
        while url is not None:
            response = client.get(url)  # The gateway logs the request on the ledger before it answers.
            if response.status_code == 403:
                print("refused: you are not allowed to read this chart for treatment", file=sys.stderr)
                return 1
            bundle = response.raise_for_status().json()
            for entry in bundle.get("entry", []):
                if entry["resource"]["resourceType"] == "AllergyIntolerance":
                    print(entry["resource"]["code"]["text"])
            url = next((link["url"] for link in bundle["link"] if link["relation"] == "next"), None)
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
