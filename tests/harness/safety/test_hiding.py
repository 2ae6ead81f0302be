"""Secrets are replaced at any depth of a record, and a text with placeholders still matches its original."""

import re
import shlex

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.failures.signature import Identity
from splitbrain.harness.safety.hiding import Secrets, find_given_secrets, hide_options_in_json, select_secrets
from splitbrain.harness.safety.matching import Matcher, Value
from splitbrain.harness.safety.placeholders import could_stand_for
from splitbrain.harness.safety.secrecy import Secrecy
from support.samples.made_up_secrets import ESCAPINGS, assert_absent, one_line_secrets


def know(secret):
    return Secrets([Value("PW", secret, Secrecy.CERTAIN)])


@given(one_line_secrets, st.text("ab $:", max_size=6), st.text("ab :", max_size=6))
def test_a_hidden_text_stands_for_its_original_and_stays_as_it_is(secret, before, after):
    text = f"{before} {secret} {after}"
    hidden = know(secret).hide(text)
    assert hidden == f"{before} $PW {after}" == know(secret).hide(hidden)
    assert could_stand_for(hidden, text)
    assert not could_stand_for(hidden, f"{text}!")


@given(one_line_secrets)
def test_a_record_keeps_its_types(secret):
    record = {"a": [Identity(f"no {secret}"), (1, None, secret)]}
    hidden = know(secret).hide_in(record)
    assert hidden["a"] == [Identity("no " + re.sub(r"\S+", "$PW", secret)), (1, None, "$PW")]


@given(one_line_secrets)
def test_a_command_stays_quoted(secret):
    command = shlex.join(["run", "--client", shlex.join(["kv", secret]), "--seed", "1"])
    hidden = know(secret).hide_command(command)
    assert_absent(secret, hidden)
    assert shlex.join(shlex.split(hidden)) == hidden
    assert shlex.split(hidden)[-2:] == ["--seed", "1"]


@given(st.lists(one_line_secrets, min_size=2, max_size=6, unique=True), st.sampled_from(sorted(ESCAPINGS)), st.data())
def test_a_value_is_found_among_others_that_begin_alike_as_it_is_alone(texts, spelling, data):
    values = [Value("PW", text, Secrecy.CERTAIN) for text in texts]
    padding = "." * data.draw(st.sampled_from([1, 4090, 20_000]))  # which puts it across the end of a block
    text = f"{padding} {ESCAPINGS[spelling](texts[0])} end"
    alone = [match for match in Matcher(values[:1]).find_all(text) if match.is_complete]
    assert alone
    assert {*alone} <= {*Matcher(values).find_all(text)}


def test_one_of_very_many_values_is_found():
    values = [Value(f"PW_{number}", f"{number * 7919:06x}-made-up", Secrecy.CERTAIN) for number in range(600)]
    assert Secrets(values).hide(f"got {values[321].text}!") == "got $PW_321!"


@pytest.mark.parametrize(
    ("text", "is_hidden"), [("Zx81Kq0pLm", True), ("python3.11", False), ("03aeb5174c77fe09", False)]
)
def test_a_possible_secret_is_hidden_if_it_looks_random_and_is_not_public(text, is_hidden):
    secrets = select_secrets([Value("X", text, Secrecy.POSSIBLE)], ["kv 1.2+03aeb5174c77fe09"])
    assert secrets.hide(text) == ("$X" if is_hidden else text)


def test_json_loses_the_secrets_of_options_only():
    cell = {"client": "kv --password 'made \"up'", "tuning": "a=1,token=Made-up-7391", "nodes": 3}
    document = {"rows": [cell], "client": 7, "reason": '"tuning":"kept"'}
    hidden = msgspec.json.decode(hide_options_in_json(msgspec.json.encode(document)))
    assert hidden == document | {"rows": [cell | {"client": "kv --password '$PASSWORD'", "tuning": "a=1,token=$TOKEN"}]}


def test_a_password_in_a_setting_is_hidden_though_it_is_a_word():
    assert find_given_secrets(tuning="a=1,db-password=madeup").hide("got madeup") == "got $PASSWORD"


def test_a_variable_in_lower_case_gets_a_placeholder_too():
    hidden = Secrets([Value("db_password", "madeup", Secrecy.CERTAIN)]).hide("got madeup")
    assert could_stand_for(hidden, "got madeup")
    assert "madeup" not in hidden


def test_an_error_and_its_causes_lose_their_secrets():
    error = RuntimeError("outer Made-up-7391")
    error.__cause__ = ValueError("inner Made-up-7391", 7)
    error.__cause__.__context__ = error
    know("Made-up-7391").hide_in_error(error)
    assert (error.args, error.__cause__.args) == (("outer $PW",), ("inner $PW", 7))
