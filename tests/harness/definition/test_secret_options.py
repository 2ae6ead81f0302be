"""An option holds the name of a secret, and its program still gets the value."""

import getpass
import json
import os
import shlex
import sys
from pathlib import Path
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain import System
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.campaign.plan.secrets import conceal_plan, could_conceal, is_same_client
from splitbrain.harness.definition.builder import define, format_command
from splitbrain.harness.definition.options import Options, hide_option
from splitbrain.harness.definition.secret_options import conceal_client, conceal_tuning
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.references import expand
from splitbrain.harness.systems.support import find_client_command
from support.samples.made_up_secrets import MARK, SPELLINGS, assert_absent, one_line_secrets
from support.toys import talkative_store

ADAPTER = """
import splitbrain

class Kv(splitbrain.System):
    settings = {"token": ["none", "Zq7first7391", "Zq7second7391"], "sync": ["yes", "no"]}
    stress_settings = {"sync": ["no"]}

    def command(self, node, nodes):
        return ["true"]

    def client(self, node, nodes):
        return None
"""
printable_secrets = one_line_secrets.filter(lambda secret: secret.isprintable() and len(secret) >= 10)


@pytest.fixture(autouse=True)
def shell():
    with mock.patch.dict(os.environ):
        yield


@pytest.fixture
def adapter(tmp_path):
    (tmp_path / "kv.py").write_text(ADAPTER)
    return str(tmp_path / "kv.py")


@given(
    secret=printable_secrets,
    is_in_shell=st.booleans(),
    place=st.sampled_from([["--password", "{}"], ["--db-password={}"], ["--password", "{}", "--again", "<{}>"]]),
    spelling=st.sampled_from(["plain", "percent", "base64"]),
)
def test_a_client_gets_exactly_its_words_though_its_option_has_no_secret(secret, is_in_shell, place, spelling):
    words = ["client", *(word.format(secret) for word in place), "--other", SPELLINGS[spelling](secret)]
    with mock.patch.dict(os.environ, {"DB_PASSWORD": secret} if is_in_shell else {}):
        concealed = conceal_client(shlex.join(words))
        assert_absent(secret, concealed)
        assert ("{env:DB_PASSWORD}" in concealed) == is_in_shell
        assert list(find_client_command(System, concealed).words) == words
        assert conceal_client(concealed) == hide_option("client", concealed) == concealed


@pytest.mark.parametrize(
    "client",
    ["sh -c 'client $SPLITBRAIN_PORT \"$TOKEN\"'", "client -u {env:LOGIN} --password={env:PW} pg://app:{env:PW}@db"],
)
def test_a_command_that_only_names_its_secrets_stays_as_it_is(client):
    assert conceal_client(client) == hide_option("client", client) == client


def test_an_exploring_test_keeps_the_reference_of_a_setting(adapter):
    test = define(Options(system=adapter, env="local", tuning="token=Zq7first7391", nemesis="explore:points"), seed=1)
    assert test.settings() == {"token": "Zq7first7391", "sync": "no"}
    assert MARK not in repr(test) + format_command(test)


def test_a_setting_of_a_built_in_system_is_no_secret():
    os.environ["DOOR_PIN"] = "1000"
    assert define(Options(env="sim", tuning="snapshot-entries=1000"), seed=1).tuning == "snapshot-entries=1000"


def test_a_missing_variable_is_named(adapter):
    with pytest.raises(UsageError, match="KV_TOKEN"):
        define(Options(system=adapter, env="local", tuning="token={env:KV_TOKEN}"), seed=1)


def test_a_terminal_is_asked_once_for_a_missing_variable(monkeypatch):
    answers = iter(["typed"])
    monkeypatch.setattr(getpass, "getpass", lambda prompt: next(answers))
    for stream in ("stdin", "stderr"):
        monkeypatch.setattr(sys, stream, mock.Mock(isatty=lambda: True))
    assert [expand("a={env:KV_TOKEN}"), expand("b={env:KV_TOKEN}")] == ["a=typed", "b=typed"]


def test_the_secret_of_a_client_is_not_taken_for_the_missing_secret_of_a_setting():
    with mock.patch.dict(os.environ):
        recorded = conceal_tuning("token=Zq7first7391")
    conceal_client("client --password Zq7second7391")
    with pytest.raises(UsageError):
        expand(recorded)


def test_a_plan_is_recorded_without_secrets_and_still_recognized_in_another_shell(adapter):
    axes = {"system": adapter, "tuning": ["token=Zq7first7391", "token=Zq7second7391"]}
    axes["nemesis"] = ["kill:at=PUT .Zq7third7391"]
    table = {
        "seeds": {"count": 1},
        "axes": axes,
        "client": "client --password 'Zq7 x'",
        "look_for": "log: Zq7third7391",
    }
    plan = load_plan(None, table)
    with mock.patch.dict(os.environ, TENANT_TOKEN="Zq7third7391"):
        recorded = conceal_plan(plan)
    assert MARK not in json.dumps(recorded.to_record())
    assert len(set(recorded.axes.tuning)) == 2
    assert could_conceal("client", recorded.client, plan.client)
    assert could_conceal("look_for", recorded.look_for, plan.look_for)
    assert could_conceal("axes.tuning", recorded.axes.tuning, plan.axes.tuning)
    assert could_conceal("axes.nemesis", recorded.axes.nemesis, plan.axes.nemesis)
    assert not could_conceal("client", recorded.client, "other --password 'Zq7 x'")
    assert not could_conceal("axes.tuning", recorded.axes.tuning, ["sync=no", "sync=yes"])


def test_a_reference_does_not_let_a_record_choose_the_client():
    os.environ["PROGRAM"] = "other"
    assert is_same_client("{env:PROGRAM} -v", "other -v")
    assert not is_same_client("{env:PROGRAM} -v", "client -v")


@pytest.mark.integration
def test_a_replay_takes_the_value_from_the_environment(splitbrain):
    for name in ("talkative_store.py", "talkative_server.py"):
        Path(name).write_text(Path(talkative_store.__file__).with_name(name).read_text())
    Path("kv.conf").write_text("password: Zq7-file-7391")
    os.environ |= {"SETTING": "Zq7-setting-7391", "BACKUP_URL": "https://a:Zq7-url@b.invalid", "LICENCE": "none"}
    os.environ |= {"DB_PASSWORD": "zqseven", "SPLITBRAIN_PASS_ENV": "BACKUP_URL DB_PASSWORD LICENCE"}
    system = ("--system", "talkative_store.py")
    options = ("--env", "sim", "--nodes", 1, "--nemesis", "none", "--time-limit", 1, "--rate", 10, "--directory", "run")
    assert splitbrain("run", *system, *options, "--tuning", "token=Zq7-setting-7391")[0] == 1
    assert json.loads(Path("run/artefact.json").read_text())["definition"]["tuning"] == "token={env:SETTING}"
    assert splitbrain("replay", "run", *system)[0] == 1
    assert splitbrain("export", "run", *system, "--pytest", "test_kv.py")[0] == 0
    assert MARK not in Path("test_kv.py").read_text()
    del os.environ["SETTING"]
    code, _, error = splitbrain("replay", "run", *system)
    assert (code, "SETTING" in error) == (254, True)
