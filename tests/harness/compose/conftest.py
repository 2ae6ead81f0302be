import pytest

from support.machines.compose import list_leftovers, require_compose


@pytest.fixture
def nothing_is_left():
    require_compose()
    before = list_leftovers()
    yield
    assert {*list_leftovers()} <= {*before}
