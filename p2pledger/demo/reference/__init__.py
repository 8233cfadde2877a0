"""The reference hospital, for `demo --pages` and for tests. It is built with the manual's commands and settings only.

City Hospital has a gateway in front of its FHIR server, and its partner Lakeside Hospital has a vault:

    with open_region(folder) as region:
        region.city.keep(charts.plain("4711"))
        assert region.city.results("4711") == ["4711-result-0-0"]

`region.py` starts them, `hospital.py` operates one, and `patients.py` adds the standard patients.
"""
