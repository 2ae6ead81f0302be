"""A run keeps the subnet of the file if it can, so that the addresses inside images work."""

from __future__ import annotations

import asyncio
import json
import secrets
import sys
from ipaddress import IPv4Network
from pathlib import Path
from unittest.mock import Mock

import pytest

from splitbrain.harness.compose.model import network
from splitbrain.harness.compose.running import subnet
from splitbrain.harness.environments.docker import resources
from splitbrain.harness.gaps import derive_warnings
from splitbrain.harness.nodes.warnings import Warnings
from support.machines.compose import find_shell_image, run, write_project


def describe(pools, **addresses):
    services = {name: {"networks": {"0": fixed and {"ipv4_address": fixed}}} for name, fixed in addresses.items()}
    networks = {str(index): {"ipam": {"config": [pool]}} for index, pool in enumerate(pools)}
    return {"services": services, "networks": networks}


@pytest.mark.parametrize(
    ("pool", "expected"),
    [
        ({"subnet": "10.5.0.0/29", "gateway": "10.5.0.6"}, ["10.5.0.1", "10.5.0.3", "10.5.0.2", "10.5.0.5"]),
        ({"subnet": "10.5.7.0/16"}, ["10.5.7.1", "10.5.0.2", "10.5.255.254", "10.5.255.253"]),
    ],
)
def test_fixed_addresses_stay_and_the_other_services_avoid_them(pool, expected):
    others = [{"subnet": "fd00::/64"}, {"subnet": "10.9.0.0/24"}]
    model = describe([*others, pool], a=expected[0], b=None, fixed=expected[2], helper=None)
    chosen = network.choose_pool(model, ["a", "b"])
    addresses = network.add_helper_addresses(model, chosen.subnet, network.place_nodes(model, chosen, ["a", "b"]))
    assert list(addresses.values()) == expected
    assert list(network.map_addresses(model, chosen.subnet, addresses)) == ["10.9.0.0/24"]


@pytest.mark.parametrize(
    ("chunks", "found"),
    [
        ([b"10.5.0.11"], "10.5.0.11"),
        ([b"\0peer=10.5", b".0.11:7000"], "10.5.0.11"),
        ([b"join 10.5.0.1$N"], "10.5.0.1$"),
        ([b"110.5.0.11 10.5.0.11", b"2"], None),
    ],
)
def test_an_address_is_found_in_a_stream(chunks, found):
    assert subnet.find_address(chunks, ["10.5.0.11"]) == found


@pytest.mark.parametrize("is_in_image", [True, False])
@pytest.mark.parametrize("holder", ["run", "route"])
def test_a_run_waits_only_for_another_run_and_only_if_its_image_needs_that(monkeypatch, holder, is_in_image):
    client = Mock()
    client.images.get().attrs = {"Config": {}}
    client.api.export.return_value = [b"10.5.0.11" * is_in_image]
    other = {"Labels": resources.run_labels("other"), "IPAM": {"Config": [{"Subnet": "10.5.0.0/24"}]}}
    client.api.networks.return_value = [other] * (holder == "run")
    client.networks.list.return_value = []
    routes = iter([[IPv4Network("10.0.0.0/8")]] * 20)  # after that many looks, the subnet is free
    monkeypatch.setattr(resources, "_read_routed_networks", lambda: next(routes, []))
    monkeypatch.setattr(subnet, "_POLL_S", 0)

    async def call(description, work, *_, **__):
        return work(client)

    model = describe([{"subnet": "10.5.0.0/24"}], a="10.5.0.11")
    claim = subnet.FileSubnet(Mock(call=call), "run", model, {"a": "image"}, Warnings())
    is_kept = asyncio.run(claim.create_network(network.choose_pool(model, ["a"]), True, False))
    assert is_kept == client.networks.create.called == (holder == "run" and is_in_image)
    if not is_kept:
        doubt = asyncio.run(claim.check_moved(["10.5.0.11"], False))
        assert bool(doubt) == is_in_image
        assert "--subnet" in derive_warnings(claim.warnings.gaps)["subnet"]


@pytest.mark.docker
@pytest.mark.leftovers
@pytest.mark.rotated
@pytest.mark.usefixtures("nothing_is_left")
def test_parallel_runs_both_get_the_address_that_is_in_their_image(tmp_path):
    prefix = f"10.{secrets.choice(range(220, 250))}.{secrets.randbelow(256)}"
    store = Path(__file__).with_name("projects") / "store.py"
    (tmp_path / "Dockerfile").write_text(f"FROM {find_shell_image()}\nRUN echo {prefix}.1 >/address\n")
    model = describe([{"subnet": f"{prefix}.0/29", "gateway": f"{prefix}.6"}], a=f"{prefix}.1")
    command = ["sh", "-c", "BIND=$$(cat /address) exec python3 /store.py"]
    model["services"]["a"] |= {"build": ".", "command": command, "volumes": [f"{store}:/store.py:ro"]}
    section = {"nodes": ["a"], "port": 7000, "client": [sys.executable, str(store), "client"]}
    write_project(tmp_path, section=section, **model)
    options = "--compose compose.yml --nemesis none --time-limit 2 --seeds 1..2 --jobs 2 --store store"
    done = run(tmp_path, "campaign", *options.split())
    verdicts = [json.loads(path.read_text())["verdict"] for path in tmp_path.rglob("results.json")]
    assert verdicts == ["valid", "valid"], done.stdout + done.stderr
