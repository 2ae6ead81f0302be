"""Which variables a process inherits."""

import pytest

from splitbrain.harness.agent.variables import remove_proxies, select_variables

PROXIES = ("http_proxy", "HTTPS_PROXY", "All_Proxy", "no_proxy", "grpc_proxy", "npm_config_https_proxy")


def test_a_node_inherits_only_the_basic_variables():
    basic = dict.fromkeys(("PATH", "HOME", "LC_ALL"), "1")
    others = dict.fromkeys(("ETCD_WAL_DIR", "PGDATA", "PYTHONOPTIMIZE", "JAVA_TOOL_OPTIONS", "MY_PATH", *PROXIES), "1")
    assert select_variables(basic | others) == basic


@pytest.mark.parametrize("name", PROXIES)
def test_an_image_or_a_client_loses_only_its_proxies(name):
    own = dict.fromkeys(("BACKUP_URL", "KC_PROXY", "ENABLE_HTTP_PROXY"), "1")
    assert remove_proxies({name: "1", **own}) == own


def test_the_options_of_java_lose_only_their_proxies():
    options = "-Dhttp.proxyHost=p -Xmx1g -DsocksProxyPort=1 -Dapp.http.proxyHost=q -Dhttp.nonProxyHosts=a|b"
    variables = remove_proxies({"JAVA_TOOL_OPTIONS": options})
    assert variables["JAVA_TOOL_OPTIONS"].split() == ["-Xmx1g", "-Dapp.http.proxyHost=q"]
