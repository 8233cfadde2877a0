"""The codes and words that the clinical rules recognise.

`python -m tests.unit.health.fhir.clinical.export_codes` copies `CODES` and `PATTERNS` to `web/src/clinical/codes.json`
for the browser.
"""

from collections.abc import Mapping

LOINC, SNOMED = "http://loinc.org", "http://snomed.info/sct"

_WORDS = {
    # Statuses. With any other status, a record stays in the summary.
    "invalid": "entered-in-error refuted cancelled not-done not-taken superseded revoked declined rejected",
    "ended": "inactive resolved stopped",
    "endedWhenCompleted": "MedicationRequest MedicationStatement DeviceUseStatement",
    "halted": "stopped not-taken on-hold",
    "provisionalResult": "registered preliminary",
    "revisedResult": "amended corrected",
    "criticalFlag": "HH LL AA",
    # SNOMED CT's "no known allergy", by what it denies, and the codes of the International Patient Summary.
    "noAllergy": "716186003 160244002 no-known-allergies",
    "noDrugAllergy": "409137002 no-known-medication-allergies",
    "noFoodAllergy": "429625007 no-known-food-allergies",
    "noEnvironmentAllergy": "428607008 428197003 no-known-environmental-allergies",
    "noLatexAllergy": "716184000 1003774007",
    "noAllergyInformation": "no-allergy-info",
    # HL7's scope and categories of a Consent that is about treatment, and not about access to records.
    "directiveConsent": "adr acd dnr hcd polst",
    "directiveLoinc": "42348-3 64298-3 75320-2 81334-5 81351-9 84095-9 86533-7 92664-2 93037-0",
    "directiveSnomed": "304251008 304252001 304253006 450476008",
    "pregnancyStatusLoinc": "82810-3 11449-6",
    "pregnancyTestLoinc": "2106-3 2118-8 80384-1",
    "deliveryDateLoinc": "11778-8 11779-6 11780-4",
    "pregnantSnomed": "77386006 72892002 47200007 102874004",
    "notPregnant": "60001007 LA26683-5 261665006 UNK",
    "positive": "10828004 260373001 LA6576-8 POS DET",
    "implantSnomed": "441509002 443325000",
    "warningSnomed": "718447001 405501007",  # Difficult intubation, and malignant hyperthermia.
    # LOINC's types of document that summarise a patient's care, and the sections that a summary quotes from documents.
    "summaryLoinc": "34133-9 60591-5 18842-5 11490-0 34105-7 18761-7 57133-1",
    "noInformation": "no-allergy-info no-medication-info no-problem-info",
    "allergySection": "48765-2 10155-0",
    "medicineSection": "10160-0 10183-2 75311-1",
    "problemSection": "11450-4 11535-2 78375-3",
    # Codes that name no particular drug.
    "anyDrug": "410942007 763158003 373873005 261665006 UNK OTH NI unknown",
    # Words that do not tell one drug from another. A salt does if it is the drug, as in "potassium citrate".
    "salts": """acetate besilate besylate bromide calcium citrate dihydrate etexilate fumarate hcl hydrobromide
        hydrochloride magnesium maleate mesilate mesylate monohydrate natrium phosphate potassium sodium succinate
        sulfate sulphate tartrate trihydrate""",
    "formWords": """actuat and auto cap caps capsula capsule capsules chewable coated comprime comprimes comprimido
        comprimidos compressa compresse containing cream day delayed dose drop drops dry er extended eye film
        filmtablette filmtabletten for g gastro gel h hr in infusion inhalation inhaler injectable injection injector
        iu iv kapsel kapseln l mcg medicinal meq metered mg ml mmol modified mr of ointment only oral patch pen po
        powder precisely prefilled product prolonged release resistant retard solution spray sr substance suspension
        syringe tab tablet tablets tablette tabletten tabs topical transdermal ug unit units unt xl xr""",
}
CODES: Mapping[str, frozenset[str]] = {name: frozenset(words.split()) for name, words in _WORDS.items()}

PATTERNS: Mapping[str, str] = {
    # The beginnings of ICD-10 codes.
    "directiveIcd": r"^Z66",
    "pregnantIcd": r"^(Z32\.?1|Z32\.?01|Z33\.?1|Z33!?$|Z34|Z35|Z3A|O00|O09|O[1-3][0-9]|O4[0-8])",
    "implantIcd": r"^Z95\.?[0-58]",
    "warningIcd": r"^(T88\.?[346]|T78\.?[02]|T80\.?5|Z88|Z91\.?0)",  # Also anaphylaxis and allergies.
    # Names, for records without a known code.
    "directiveText": r"\b(dnr|dnar|dnacpr|do not (attempt )?resuscitat|not for (cpr|resuscitation)|code status"
    r"|advance directive|living will|patientenverfügung|directives anticipées)",
    "pregnantText": r"(^|\s|zwillings|risiko)(pregnant|pregnancy|schwanger(schaft)?|enceinte|grossesse|gravidanza"
    r"|embarazo|embarazada)($|[\s,(])",
    "implantText": r"pace-?maker|schrittmacher|marcapasos|stimulateur cardiaque|d[eé]s?fibrill?a[td]|stimulator"
    r"|(mechanical|prosthetic) (\w+ )?valve",
    "warningText": r"difficult (airway|intubation)|schwierige[r ]+(atemweg|intubation)|intubation difficile"
    r"|malign\w* hyperthermi|hyperthermie maligne|allerg(y|ies?|ia)\b|alergia|allergic to|anaphyla|anafila",
    # The parts of a name that deny something, or that put a pregnancy into the past or the future.
    "deniedText": r"\b((no|not|non|kein\w*|nicht|pas de|aucune?|nessuna?|sin) |pas d')"
    r"((known|bekannten?|currently|drug|food|history of) ){0,3}(?!\S+ (except|but|außer|sauf)\b)[^\s,;]+"
    r"|(^|[,;(])[^,;(]*\b(ruled out|excluded)\b",
    "pastText": r"(pregnancy|gravidanza) (history|test(?! positive)|planning|prevention|termination|loss|pregressa)\b"
    r"|(\b(history|previous|prior|past|after|post(?![ -]term)|test(?! positive)|planning|prevention|termination|loss"
    r"|nach|pregressa)\b|ant[eé]c[eé]dent|z\. ?n\.)[^,;]*",
    "noInformationText": "^(no (information|data)( available)?|not (on file|available)|unknown)[.]?$",
    "summaryText": r"summary|continuity of care|\b(ccd|c-?cda|ips)\b",
    "pregnancyStatusText": r"^pregnancy status$",
    "criticalText": r"^(critical|panic|kritisch|critique|cr[ií]tic[oa])",
    "notPregnantText": r"^((not?|non|nicht|pas|unknown)\b|negativ)",
    "positiveText": r"^(positi|detected)",
    "noAllergyText": r"^(nka|no known allerg(y|ies)|keine (bekannten )?allergien( bekannt)?|aucune allergie connue"
    r"|nessuna allergia nota|sin alergias conocidas)\.?$",
    "noDrugAllergyText": r"^(nkda|no known (drug|medication) allerg(y|ies))\.?$",
}
"""Regular expressions that mean the same in Python and JavaScript. Both ignore case."""
