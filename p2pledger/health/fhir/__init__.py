"""Read FHIR R4 resources as they were received: their exact bytes, dates, patients, classes and sensitivity labels."""
