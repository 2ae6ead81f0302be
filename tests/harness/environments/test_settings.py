"""The settings of clocks and disks, which harness and service each define, since neither may import the other."""

from __future__ import annotations

import msgspec
import pytest

from splitbrain.harness.environments import base
from splitbrain.raft_impl.fault_files import ClockSetting
from splitbrain.raft_impl.storage.faulty import DiskSetting


@pytest.mark.parametrize(("ours", "theirs"), [(base.ClockSetting, ClockSetting), (base.DiskSetting, DiskSetting)])
def test_every_field_of_a_setting_means_the_same_to_harness_and_service(ours, theirs):
    """The service may have more fields, which the harness leaves at their defaults. It never gets unset ones."""
    fields = [field for field in msgspec.structs.fields(ours) if field.default is not msgspec.UNSET]
    harness = [(field.name, field.type, field.default) for field in fields]
    service = [(field.name, field.type, field.default) for field in msgspec.structs.fields(theirs)]
    assert harness == service[: len(harness)]
