"""A small CDA document, with places for the codes that a test is about."""

SNOMED, LOINC, RXNORM = "2.16.840.1.113883.6.96", "2.16.840.1.113883.6.1", "2.16.840.1.113883.6.88"
ICD_10_CM, ACT_CODE = "2.16.840.1.113883.6.90", "2.16.840.1.113883.5.4"
PATIENT = "urn:oid:2.999.7|12345"
SCHIZOPHRENIA = f'<value code="F20.0" codeSystem="{ICD_10_CM}"/>'
HIV_TEST = f'<code code="75622-1" codeSystem="{LOINC}"/>'


def confidential(code="R"):
    return f'<confidentialityCode code="{code}" codeSystem="2.16.840.1.113883.5.25"/>'


def cda(entry="", *, section="", header="", narrative="", body=None):
    """Return a letter about diabetes, with further XML in its entry, its section, its header or its narrative."""
    structured = f"""<structuredBody><component><section>
      <code code="11450-4" codeSystem="{LOINC}"/><title>Problems</title>
      <text><table><thead><tr><th>Problem</th><th>Since</th></tr></thead>
        <tbody><tr><td>Type 2 diabetes</td><td>2019</td></tr></tbody></table>{narrative}</text>{section}
      <entry><observation><value code="44054006" codeSystem="{SNOMED}"/></observation></entry>
      <entry><observation>{entry}</observation></entry>
    </section></component></structuredBody>"""
    return f"""<?xml version="1.0"?>
    <ClinicalDocument xmlns="urn:hl7-org:v3" xmlns:sdtc="urn:hl7-org:sdtc">
      <id root="2.999.8" extension="1"/><code code="18761-7" codeSystem="{LOINC}" displayName="Transfer summary note"/>
      <title>Transfer summary</title><effectiveTime value="20220305101500+0100"/>{header or confidential("N")}
      <recordTarget><patientRole><id root="2.999.7" extension="12345"/><id root="2.999.9" extension="A7"/>
      </patientRole></recordTarget>
      <author><assignedAuthor><id root="2.999.6" extension="7"/>
        <code code="2084P0800X" codeSystem="2.16.840.1.113883.6.101" displayName="Psychiatry"/>
      </assignedAuthor></author>
      <component>{structured if body is None else body}</component>
    </ClinicalDocument>""".encode()
