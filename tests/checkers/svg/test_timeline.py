"""The labels in the drawing of a counterexample."""

from xml.etree import ElementTree

import pytest

from splitbrain.checkers import Operation, check
from splitbrain.checkers.svg.image import render_svg


@pytest.mark.parametrize("process", [1, "b", "host: b", "host:\n: b"])
def test_a_bar_is_labelled_without_its_process(process):
    history = [
        Operation(f="write", process=0, value="a: b", call_time=0, return_time=1),
        Operation(f="read", process=process, result=None, call_time=2, return_time=3),
    ]
    document = ElementTree.fromstring(render_svg(check(history, "register").violation))
    labels = [element.text for element in document.iter("{http://www.w3.org/2000/svg}text")]
    assert 'write "a: b" -> ok' in labels
    assert "read -> null" in labels
