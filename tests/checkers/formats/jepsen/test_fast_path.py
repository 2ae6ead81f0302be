"""The fast paths for Jepsen's formats give exactly what the general parsers give: events, types, lines and errors."""

from io import BytesIO
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.checkers import HistoryError, formats
from splitbrain.checkers.formats.batches import flatten
from splitbrain.checkers.formats.edn import fast_path
from splitbrain.checkers.formats.edn.fast_path import LazyEdnTable
from splitbrain.checkers.formats.edn.kernels.values import MAX_DEPTH
from splitbrain.checkers.formats.edn.parser import Reader, read_all
from splitbrain.checkers.formats.jepsen import edn
from splitbrain.checkers.formats.jepsen.fast_path import parse_batches, parse_each_line
from splitbrain.checkers.formats.jepsen.log import LogParser
from splitbrain.checkers.formats.jepsen.text import HistoryTxtParser
from splitbrain.checkers.formats.mapping.fields import FieldMapper
from splitbrain.checkers.history.columnar import columns
from splitbrain.checkers.history.columnar.values import ValueTable
from splitbrain.checkers.history.limits import DEFAULT_LIMITS, FileLimits
from splitbrain.checkers.history.values import freeze

in_both_forms = pytest.mark.usefixtures("both_kernels")
seeded = settings(derandomize=True, max_examples=200, deadline=None)
seeds = st.integers(0, 1 << 32)

COMMON = ["nil", "true", "false", "0", "1", "-7", "12", ":a", ":r", ":append", '"a"', '""', '"x 1 y"']
UNUSUAL_TOKENS = r"""
    -0 +1 010 0x1F 2r10 1N 1.0 -0.0 1. 1e3 1E+3 1e999 1.5M 1/2 4/2 ##Inf ##NaN 18446744073709551616
    null NaN Infinity -Infinity nill nilnil True a a:b :nil :null :a/b :a.b? :1 :a:b :a#b :a'b :é :< ٣
    ":a" "nil" "null" "a,b" "[" "}" ";" "#{" "\"" "\\" "a\\" "\n" "\u0041" "\ud800" "\101" "é" "😀"
    \a \] \" \space #"a" #<a> #<]> #:a{:b,1} #tag[1,2] #independent.Tuple[1,2] #_,1,2 ^:a,[1] {"keyword",":a"}
"""
UNUSUAL = [*UNUSUAL_TOKENS.split(), '"a\tb"', '"a\nb"', '"\0"', '#inst "2026"', '"} {:f :a}"', "1\u00a0", "9" * 2500]
MALFORMED_TOKENS = r'08 1a - 1-2 ::a : :a: "\/" "\x" " ; # #_ ^ [ ] ( ) { } \ 1/0'
MALFORMED = [*MALFORMED_TOKENS.split(), "9" * 2501, "", "\udcff"]
BRACKETS = ["[]", "[]", "[]", "()", "{}", ("#{", "}")]
NOISE = [*'"\\;#^[](){},: \t\r\n\x0b\x1c\u2028', "#_", "nil", "0", "\udcff"]


def pick(random, usual, *others, rate=0.03):
    return random.choice(others) if random.random() < rate else usual


def value(random, depth=0):
    """Return an EDN value, which is usually well-formed."""
    if random.random() < 0.5 + depth / 12:
        return random.choice(pick(random, pick(random, COMMON, UNUSUAL, rate=0.2), MALFORMED, rate=0.005))
    opening, closing = random.choice(BRACKETS)
    count = random.randrange(3) * 2 if opening == "{" else random.randrange(4)
    separator = pick(random, " ", ", ", ",", "  ", "\t", "\n", "", rate=0.2)
    items = separator.join(value(random, depth + 1) for _ in range(count))
    return f"{opening}{pick(random, '', ' ')}{items}{pick(random, '', ' ')}{pick(random, closing, *')]}', rate=0.01)}"


def transaction(random):
    def element():
        return pick(
            random, str(random.randrange(9)), ":x", '"x"', '":x"', ":nil", '"nil"', "010", " 1", value(random), rate=0.2
        )

    def read():
        opening, closing = random.choice(["[]", "()"])
        return pick(
            random, f"{opening}{' '.join(element() for _ in range(random.randrange(3)))}{closing}", "nil", rate=0.3
        )

    steps = (random.choice([f"[:append {element()} {element()}]", f"[:r {element()} {read()}]"]) for _ in range(2))
    return f"[{pick(random, ' ', '', ', ', rate=0.1).join(steps)}{pick(random, '', ' ')}]"


def operation_map(random):
    fields = [
        (":type", pick(random, random.choice([":invoke", ":ok", ":fail", ":info"]), '"ok"', ":okay", rate=0.01)),
        (":f", pick(random, ":read", '"read"', "read", ":a/b", ":nil", "1")),
        (":process", pick(random, str(random.randrange(3)), ":nemesis", ":p", '"1"', "-1", "01", "1.0", rate=0.1)),
        *((name, pick(random, "5", "-1", "nil", "1.5", "9" * 20, "05")) for name in (":time", ":index")),
        (":value", value(random)),
        *(
            (name, value(random))
            for name in (":key", ":error", ":node", ":values", ":version")
            if random.random() < 0.1
        ),
    ]
    fields = [field for field in fields if random.random() > (0.002 if field in fields[:3] else 0.2)]
    fields += pick(random, [], fields[:1], fields[-1:], [('"node"', "1")], rate=0.02)
    random.shuffle(fields)
    body = pick(random, ", ", " ", ",", "  ", ",\n ", rate=0.3).join(map(" ".join, fields))
    return f"{pick(random, '', '#jepsen.history.Op', '#Op ', '#_', '#:a', '^:a ', '; ', rate=0.2)}{{{body}}}"


def operation_line(random):
    separator = pick(random, "\t", " ", "   ", rate=0.4)
    fields = [
        pick(random, str(random.randrange(3)), ":nemesis", ":p", "01", "٣", rate=0.1),
        kind := random.choice([":invoke", ":ok", ":fail", ":info"]),
        pick(random, random.choice([":read", ":cas"]), "read", '"read"'),
        value(random),
    ]
    if random.random() < (0.5 if kind in (":fail", ":info") else 0.01):
        fields.append(random.choice([":timeout", "mismatch", "no: é", "a\tb", " a ", "", "[:a\n 1]", value(random)]))
    return "".join(field + pick(random, separator, "\t", " ", rate=0.01) for field in fields[:-1]) + fields[-1]


def log_line(random):
    logger = pick(random, "jepsen.util", "jepsen.print", "jepsen.core", rate=0.1)
    prefix = random.choice(
        [
            f"INFO  {logger} - ",
            f"INFO [2017-03-30 22:38:51,892] jepsen worker 0 - {logger} ",
            f"INFO [2017-03-30 22:38:51,892] a - b.c d - {logger} ",
            f"2022-07-28 07:52:55,480{{GMT}}\tINFO\t[jepsen worker 0] {logger}: ",
        ]
    )
    return pick(random, prefix, "", rate=0.01) + pick(
        random, operation_line(random), "Running test", "other", rate=0.05
    )


def to_file(random, text):
    """Return the text as bytes, sometimes with a few characters changed or the end cut off."""
    while random.random() < 0.2:
        position = random.randrange(len(text) + 1)
        text = text[:position] + random.choice(["", *NOISE]) + text[position + random.randrange(2) :]
    return pick(random, text, text[: -random.randint(1, 5)], rate=0.1).encode(errors="surrogateescape")


def to_blocks(random, content):
    blocks = [b""]
    for line in BytesIO(content):
        blocks[-1] += line
        blocks += pick(random, [], [b""], rate=0.1)
    return blocks


def typed(form):
    """Return something that is equal only for values with the same types and spelling, at every depth."""
    if isinstance(form, dict):
        return type(form), [(typed(key), typed(item)) for key, item in form.items()]
    if isinstance(form, list | tuple):
        return type(form), [*map(typed, form)]
    return type(form), repr(form)


def outcome(events):
    """Return the numbered events, followed by the error that ended them, if any."""
    seen = []
    try:
        for line, event in events:
            seen.append((line, *(typed(getattr(event, name)) for name in event.__struct_fields__)))
    except HistoryError as error:
        seen.append(str(error))
    return seen


def write_maps(texts):
    """Return a history with these values. Its first map tells the `FieldMapper` that the records are events."""
    maps = (f"{{:type :invoke, :process 0, :f :txn, :value {text}}}\n" for text in ("nil", *texts))
    return "".join(maps).encode(errors="surrogateescape")


def assert_same_values(texts):
    content = write_maps(texts)
    expected = outcome(edn.parse_events(BytesIO(content), "h"))
    assert outcome(flatten(fast_path.parse_batches([content], FieldMapper("h"), DEFAULT_LIMITS))) == expected
    return expected


@pytest.mark.integration
@pytest.mark.parametrize(
    "template", ["%s", "[%s]", "(1 %s)", "#{%s 1}", "{%s 1}", "{1 %s, 1.0 2}", "[%s:a]", '["a"%s]']
)
@in_both_forms
def test_every_unusual_token(template):
    for token in COMMON + UNUSUAL + MALFORMED:
        assert_same_values([template % token])


@pytest.mark.parametrize(
    "text", ["(1 2}", "{1 2)", "[1 2)", "#{1]", "#{1 1}", "{1 1 1 2}", "{1}", "#(1)", "#[1]", '[(1] "end":[2}]']
)
def test_malformed_collections_are_rejected(text):
    assert assert_same_values([text])[-1].startswith("h:2: malformed EDN")


def test_short_tokens_that_differ_only_outside_ascii_stay_distinct():
    assert_same_values([":é", ":?", ":ü", ":?", ":é"])


@pytest.mark.parametrize("depth", [MAX_DEPTH, MAX_DEPTH + 1, 100_000])
def test_deep_values(depth):
    assert_same_values(["[" * depth + "]" * depth])


@pytest.mark.integration
@seeded
@given(seeds, st.text('[](){}#:" ,\\nilu01.-e', max_size=10))
def test_values(seed, noise):
    random = Random(seed)
    assert_same_values([value(random) for _ in range(5)])
    assert_same_values([f"[{noise}]"])


@pytest.mark.integration
@in_both_forms
@seeded
@given(seeds)
def test_maps(seed):
    random = Random(seed)
    opening, closing = random.choice([("", ""), ("", ""), "[]", "()"])
    maps = [
        operation_map(random) + pick(random, "\n", "\r\n", "\n ", ",\n", " ", "", "\n\n", rate=0.4)
        for _ in range(random.randint(2, 12))
    ]
    content = to_file(random, opening + "".join(maps[:-1]) + closing + pick(random, "", maps[-1], rate=0.1))
    limits = pick(random, DEFAULT_LIMITS, FileLimits(nesting=MAX_DEPTH, line_bytes=150), rate=0.1)
    general, fast = FieldMapper("h"), FieldMapper("h")
    expected = outcome(edn.parse_events(BytesIO(content), "h", limits, general))
    assert outcome(flatten(fast_path.parse_batches(to_blocks(random, content), fast, limits))) == expected
    helpers = dict.fromkeys(["paths", "calls", "value_counts", "_failures"])
    assert vars(fast) | helpers == vars(general) | helpers


@pytest.mark.integration
@pytest.mark.parametrize(("parser", "line"), [(HistoryTxtParser, operation_line), (LogParser, log_line)])
@in_both_forms
@seeded
@given(seeds)
def test_lines(parser, line, seed):
    random = Random(seed)
    content = to_file(
        random,
        "".join(
            line(random) + pick(random, "\n", "\r\n", "\n\n", " \n", rate=0.1) for _ in range(random.randint(2, 12))
        ),
    )
    arguments = "h", random.choice(["error", "drop"]), FileLimits(nesting=random.choice([MAX_DEPTH, 1000]))
    expected = outcome(parse_each_line(BytesIO(content), parser(*arguments)))
    batches = parse_batches(to_blocks(random, content), parser(*arguments), FieldMapper("h"))
    assert outcome(flatten(batches)) == expected


def test_regular_lines_count_as_operations_if_the_last_is_dropped(tmp_path):
    path = tmp_path / "jepsen.log"
    path.write_text("INFO  jepsen.util - 0\t:invoke\t:write\t12\nINFO  jepsen.util - 0\t:ok\t:write\t1")
    assert [op.status for op in formats.read(path, form="jepsen-log", truncated_tail="drop")] == ["info"]


@pytest.mark.integration
@in_both_forms
@seeded
@given(seeds)
def test_transactions_stored_as_text(seed):
    random = Random(seed)
    texts = [pick(random, transaction(random), value(random), rate=0.2) for _ in range(4)]
    assert_same_stored_values(texts)


@pytest.mark.parametrize("template", ["[%s]", "[[:r %s(%s)]]", "[[[[%s]]]]", "[:a[]%s[]:a]"])
def test_every_unusual_token_in_a_transaction(template):
    for token in [*COMMON, *UNUSUAL, *MALFORMED, "nol", "nix", "ni", '"a b"', "1" * 18, "1" * 19]:
        assert_same_stored_values([template.replace("%s", token)])


def assert_same_stored_values(texts):
    content, fields = write_maps(texts), FieldMapper("h")
    fields.raw_values = True
    events = flatten(fast_path.parse_batches([content], fields, DEFAULT_LIMITS))
    if isinstance(error := outcome(edn.parse_events(BytesIO(content), "h"))[-1], str):
        assert outcome(events)[-1] == error
        return
    forms = [event.value for _, event in edn.parse_events(BytesIO(content), "h")]
    eager, lazy = ValueTable(), LazyEdnTable("h", DEFAULT_LIMITS)
    expected = typed(eager.values(eager.codes(forms)))
    assert typed(lazy.values(lazy.codes([event.value for _, event in events]))) == expected
    assert typed(lazy.values(lazy.codes(forms))) == expected


FILES = {
    "maps": ("", "{{:process {}, :type :{}, :f :txn, :value {}, :time 5}}\n", ""),
    "records": ("", '#jepsen.history.Op{{:index -1 :process {} :type :{} :node "n1" :f :txn :value {}}}\r\n', ""),
    "vector on one line": ("[", "{{:process {}, :type :{}, :f :txn, :value {}}} ", "]"),
    "history.txt": ("", "{}\t:{}\t:txn\t{}\n", ""),
    "jepsen.log": ("", "INFO [2017-03-30 22:38:51,892] jepsen worker 0 - jepsen.util {}\t:{}\t:txn\t{}\n", ""),
}


@pytest.mark.integration
@pytest.mark.parametrize("name", FILES)
def test_long_list_append_history_takes_the_fast_path(name, tmp_path, monkeypatch):
    monkeypatch.setattr(columns, "MAX_CACHED_OPERATIONS", 0)
    opening, template, closing = FILES[name]
    values = [f"[[:append :x {number}] [:r 1 [2 3]]]" for number in range(3000)] + ['[[:append ":x" 1.0]]']
    lines = [template.format(0, kind, steps) for steps in values for kind in ("invoke", "ok")]
    path = tmp_path / "history"
    path.write_text(opening + "".join(lines) + closing)
    fed = []
    feed = Reader.feed
    monkeypatch.setattr(Reader, "feed", lambda *arguments: fed.append(1) or feed(*arguments))
    fast = formats.read(path)
    assert len(fed) < len(lines) / 50
    assert isinstance(fast.operations.recording.table, LazyEdnTable)
    assert b'[[":append",":x",2999],[":r",1,[2,3]]]{}{}' in fast.operations.recording.table.text  # for `json_scan`
    general = formats.read(path, limits=FileLimits(nesting=MAX_DEPTH - 1))
    assert list(fast) == list(general)
    assert [typed(op.result) for op in fast] == [typed(freeze(*read_all(v))) for v in values]
