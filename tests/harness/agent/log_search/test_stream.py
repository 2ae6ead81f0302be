"""The fast search finds exactly what applying each pattern to each line finds, however the log arrives."""

import re
import string
import sys

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.agent.log_search import stream
from splitbrain.harness.agent.log_search.stream import LogSearch, Stream

LETTERS = "abAkKsé\u00c9\u212a\u017f\ufffd "
ATOMS = st.sampled_from([*LETTERS, "ab", "ka", ".", "[ab]", "[^a]", r"\b", r"\s", "^", "$", r"\r", r"\n", r"\Z"])
WRAPPERS = ["({})", "(?i:{})", "(?-i:{})", "(?a:{})", "(?={})", "(?!{})", "(?>{})", "(?:{}|)"]
WRAPPERS += ["(?:{})?", "(?:{})*", "(?:{})+", "(?:{})+?", "(?:{})++", "(?:{}){{0}}", "(?:{}){{2}}"]
EXPRESSIONS = st.recursive(
    ATOMS,
    lambda inner: st.one_of(
        st.lists(inner, min_size=2, max_size=3).map("".join),
        st.lists(inner, min_size=2, max_size=3).map("|".join),
        st.builds(str.format, st.sampled_from(WRAPPERS), inner),
    ),
    max_leaves=5,
)
PATTERNS = st.builds("{}{}".format, st.sampled_from(["", "(?i)", "(?s)", "(?m)"]), EXPRESSIONS)
PIECES = [*(letter.encode() for letter in LETTERS), b"ab", b"AB", b"KA", b"\n", b"\r\n", b"\xff", b"\xc3"]
LOGS = st.lists(st.sampled_from(PIECES), max_size=30).map(b"".join)


def search(patterns, chunks):
    log_search, position = LogSearch(patterns), Stream()
    for chunk in chunks:
        log_search.add_chunk(position, chunk)
    return log_search.report([position])


def search_each_line(pattern, log):
    lines = re.finditer(rb"[^\n]*\n|[^\n]+", log)
    texts = {line.start(): line[0].decode(errors="replace").rstrip("\r\n") for line in lines}
    return [(offset, text) for offset, text in texts.items() if re.search(pattern, text)]


@pytest.mark.integration
@settings(max_examples=500)
@given(PATTERNS, LOGS, st.integers(1, 40))
def test_it_agrees_with_a_search_of_each_line(pattern, log, size):
    found = search([pattern], [log[start : start + size] for start in range(0, len(log), size)])
    assert [(match.offset, match.text) for match in found.matches] == search_each_line(pattern, log)
    assert not found.omissions


@pytest.mark.integration
def test_every_character_that_stands_for_an_ascii_letter_is_found():
    characters = "".join(map(chr, range(128, sys.maxunicode + 1)))
    for lookalike in re.findall("(?i)[a-z]", characters):
        assert search([f"(?i){letter}" for letter in string.ascii_lowercase], [lookalike.encode()]).matches


def test_the_match_in_a_long_line_is_kept():
    [match] = search(["a.*panic$"], [b"x" * 100_000, b"a" + b"y" * 100_000, b"panic"]).matches
    assert match.text[match.column :].startswith("ay")


def test_an_endless_line_is_an_omission_and_its_pieces_have_no_ends(monkeypatch):
    monkeypatch.setattr(stream, "MAX_LINE_BYTES", 10)
    found = search(["^x", "x$", "panic"], [b"a" + b"x" * 10, b"x" * 10 + b"a\n", b"panic\n"])
    assert [(match.pattern, match.offset) for match in found.matches] == [("panic", 23)]
    assert found.omissions


def test_matches_that_are_not_kept_are_an_omission(monkeypatch):
    monkeypatch.setattr(stream, "MAX_MATCHES", 2)
    found = search(["panic", "fatal"], [b"panic\n" * 3, b"panic\nfatal\n"])
    assert [match.pattern for match in found.matches] == ["panic", "panic", "fatal"]
    assert found.omissions
