"""Parameters: numbers with units are read, written and read back."""

from __future__ import annotations

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.units import Parameter, factor, rate_kbit, share, size_megabytes, time_ms

PARAMETERS = [parameter for fault in FAULTS.values() for parameter in fault.parameters.values()]


def values_of(parameter: Parameter) -> st.SearchStrategy[float]:
    return st.floats(max(parameter.minimum, -1e12), min(parameter.maximum, 1e12), allow_nan=False)


@given(st.sampled_from(PARAMETERS), st.data())
def test_a_number_is_read_back_exactly(parameter, data):
    value = data.draw(values_of(parameter))
    assert parameter.parse(parameter.format(value)) == value


@given(st.sampled_from(PARAMETERS))
def test_every_example_is_valid(parameter):
    assert parameter.minimum <= parameter.parse(parameter.example) <= parameter.maximum


@pytest.mark.parametrize(
    ("parameter", "text", "value"),
    [
        (time_ms("2s"), "2s", 2000),
        (time_ms("2s"), "50ms", 50),
        (time_ms("2s"), "0.5", 500),
        (time_ms("2s", minimum=-math.inf), "-3s", -3000),
        (share("20%"), "20%", 0.2),
        (share("20%"), "0.2", 0.2),
        (rate_kbit("1mbit"), "1.5mbit", 1500),
        (rate_kbit("1mbit"), "9kbit", 9),
        (size_megabytes("256M"), "2G", 2048),
        (factor("1.5", 0.01, 100), "2x", 2),
        (factor("1.5", 0.01, 100), "0.5", 0.5),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_units_are_converted(parameter, text, value):
    assert parameter.parse(text) == value


@pytest.mark.parametrize(
    ("parameter", "text"),
    [
        *((time_ms("2s"), text) for text in ("", "s", "2m", "2 s", "1e3", "nan", "inf", "-1s", "two", "2s2s", "20%")),
        *((share("20%"), text) for text in ("101%", "1.1", "-1%", "20ms")),
        *((rate_kbit("1mbit"), text) for text in ("0kbit", "5", "1MBIT")),
        *((size_megabytes("256M"), text) for text in ("0M", "256", "256m")),
        *((factor("1.5", 0.01, 100), text) for text in ("0", "101", "-1")),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_error_is_one_line_with_an_example(parameter, text):
    with pytest.raises(ValueError, match=r"such as|a typical value is") as error:
        parameter.parse(text)
    assert parameter.example in str(error.value)
    assert "\n" not in str(error.value)


def test_numbers_are_written_in_the_smallest_unit():
    written = [(time_ms("2s"), "2000ms"), (share("20%"), "20%"), (rate_kbit("1mbit"), "1000kbit")]
    assert [parameter.format(parameter.parse(text)) for parameter, text in written] == [text for _, text in written]
