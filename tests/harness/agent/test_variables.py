"""Which variables a node's process inherits."""

import pytest

from splitbrain.harness.agent.variables import merge_variables

PROXIES = ("http_proxy", "HTTPS_PROXY", "All_Proxy", "no_proxy", "grpc_proxy", "npm_config_https_proxy")
SETTINGS = ("PYTHONOPTIMIZE", "PYTHONSAFEPATH", "FORCE_COLOR", "NOTIFY_SOCKET")


@pytest.mark.parametrize("name", [*PROXIES, *SETTINGS])
def test_a_setting_of_the_user_stays_only_if_it_is_chosen(name):
    assert merge_variables({name: "1"}, {}) == {}
    assert merge_variables({name: "1"}, {name: "2"}) == {name: "2"}


def test_all_other_variables_are_inherited():
    inherited = dict.fromkeys(("PATH", "PYTHONPATH", "BACKUP_URL", "KC_PROXY", "ENABLE_HTTP_PROXY"), "1")
    assert merge_variables(inherited, {}) == inherited


def test_an_image_loses_only_its_proxies():
    inherited = dict.fromkeys((*PROXIES, *SETTINGS), "1")
    assert merge_variables(inherited, {}, is_image=True) == dict.fromkeys(SETTINGS, "1")


def test_the_options_of_java_lose_only_their_proxies():
    options = "-Dhttp.proxyHost=p -Xmx1g -DsocksProxyPort=1 -Dapp.http.proxyHost=q -Dhttp.nonProxyHosts=a|b"
    variables = merge_variables({"JAVA_TOOL_OPTIONS": options}, {})
    assert variables["JAVA_TOOL_OPTIONS"].split() == ["-Xmx1g", "-Dapp.http.proxyHost=q"]
