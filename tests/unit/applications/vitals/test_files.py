"""Exports of monitors, as people, Windows and spreadsheets save them."""

import gzip
from io import BytesIO

import pytest

from p2pledger.applications.vitals.samples import Sample, read_file
from p2pledger.primitives.errors import InvalidInput

TIME = "1970-01-01T00:00:01Z"
FORMS = [
    f"device,code,time,value\nbed-1,8310-5,{TIME},36.6\n",
    f"sep=;\r\nWard 4\r\nDevice;Code;Time;Value;\r\nbed-1;8310-5;{TIME};36,6;\r\n;;;;\r\n",
    f"value\tdevice\tcode\ttime\r36.6\tbed-1\t8310-5\t{TIME}",
    f'\r\n{{"device": "bed-1", "code": "8310-5", "time": "{TIME}", "value": 36.6}}\r\n',
]


@pytest.mark.parametrize("text", FORMS)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_every_form_gives_the_same_sample(text, encoding):
    for data in (text.encode(encoding), gzip.compress(text.encode(encoding))):
        assert list(read_file(BytesIO(data), "ward")) == [[Sample("bed-1", "8310-5", "", 1_000, 36.6, None)]]


@pytest.mark.parametrize("value", ["36,6", '"1,200"'])
def test_a_value_with_two_readings_is_refused_by_its_line(value):
    with pytest.raises(InvalidInput, match="ward, line 2"):
        list(read_file(BytesIO(FORMS[0].replace("36.6", value).encode()), "ward"))
