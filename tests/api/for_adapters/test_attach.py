"""A process that attaches uses the shared member of its host, and never runs it."""

import asyncio

import pytest

import dynamokv
from dynamokv import NodeConfig, limits
from tests.support.ports import free_addresses


def test_the_directory_is_the_only_setting_that_it_needs(tmp_path):
    settings = {"cluster": "shop", "n": 1, "secret": dynamokv.new_secret()}
    with dynamokv.join(shared=True, data_dir=tmp_path, **settings) as service:
        with dynamokv.join(shared="attach", data_dir=tmp_path) as shell:
            shell.put("key", 1)
            assert shell.atomic("hits").incr("all") == 1
            assert (service.get("key"), shell.node_id) == (1, service.node_id)
        with pytest.raises(dynamokv.ClusterMismatch, match="cluster is 'shop'"):
            dynamokv.join(shared="attach", data_dir=tmp_path, cluster="blog")


@pytest.mark.parametrize("name", ["ring", "long" * 30])
@pytest.mark.slow
def test_its_calls_wait_for_the_next_member_and_name_the_cure(tmp_path, name):
    folder = tmp_path / name

    async def restarted():
        service = await dynamokv.join_async(shared=True, data_dir=folder)
        async with dynamokv.AsyncNode(shared="attach", data_dir=folder) as shell:
            await shell.put("key", 1)
            await service.aclose()
            with pytest.raises(dynamokv.Unavailable, match=f"{name}: start .* shared=True"):
                await shell.put("key", 2, timeout=0.3)
            waiting = asyncio.ensure_future(shell.get("key", timeout=30))
            async with dynamokv.AsyncNode(shared=True, data_dir=folder):
                return await waiting

    assert asyncio.run(restarted()) == 1


def test_without_a_member_it_says_what_to_start_and_creates_nothing(tmp_path):
    for folder in (tmp_path, tmp_path / "missing"):
        with pytest.raises(dynamokv.JoinTimeout, match=f"{folder}.*start .* shared=True"):
            dynamokv.join(shared="attach", data_dir=folder, timeout=0.1)
    assert not list(tmp_path.iterdir())


def test_a_member_in_memory_is_found_by_its_address():
    [address] = free_addresses(1)
    with dynamokv.join(address, shared=True) as service:
        with dynamokv.join(address, shared="attach") as shell:
            shell.put("key", 1)
        assert service.get("key") == 1


def test_the_setting_comes_from_environment_and_file(tmp_path, monkeypatch):
    file = tmp_path / "ring.toml"
    file.write_text('shared = "attach"')
    assert NodeConfig.load(file).shared == "attach"
    monkeypatch.setenv("DYNAMOKV_SHARED", " Attach\n")
    assert NodeConfig.load().shared == "attach"
    with pytest.raises(dynamokv.ConfigError, match="true, false or 'attach', not 'atach'"):
        NodeConfig(shared="atach")


@pytest.mark.parametrize("resolver", ["latest", "keep_all"])
def test_a_batch_may_be_larger_than_a_frame(tmp_path, monkeypatch, resolver):
    """The member sent one answer, which the worker dropped."""
    values = {f"{n}": bytes([n]) * 20_000 for n in range(20)}
    with (
        dynamokv.join(shared=True, data_dir=tmp_path, read_lease=0) as service,
        dynamokv.join(shared="attach", data_dir=tmp_path) as worker,
    ):
        service.bucket("tiles").batch_put(values).raise_for_errors()
        monkeypatch.setattr(limits, "ANSWER_BYTES_MAX", 70_000)
        monkeypatch.setattr(limits, "FRAME_BYTES_MAX", 300_000)
        assert worker.bucket("tiles", resolver=resolver).batch_get(values) == values


@pytest.mark.slow
@pytest.mark.parametrize("by_member", [False, True])
def test_its_create_index_leaves_the_other_indexes_ready(tmp_path, by_member):
    """It had not heard of their fence yet, and so sent them back to building for good."""
    with (
        dynamokv.join(shared=True, data_dir=tmp_path) as service,
        dynamokv.join(shared="attach", data_dir=tmp_path) as shell,
    ):
        for name in "abc":
            first = service if by_member and name != "c" else shell
            first.atomic("users").create_index(dynamokv.Index(name, field=name))
        assert [it.state for it in shell.atomic("users").indexes()] == ["ready"] * 3
