"""A timer or lease whose command fails stays pending, and takes effect once the cause has gone."""

import asyncio

import pytest

from paxos_rsm import Replicated, command, query
from paxos_rsm.server.bootstrap.machine_loading import load_store
from tests.stage import simulated, staged

pytestmark = pytest.mark.slow


class RefundShop(Replicated):
    cents: dict[str, int]

    @command
    def refund_later(self, how: str) -> int:
        if how == "at":
            return self.at(self.now, self.refund)
        if how == "lease":
            return self.lease(1, self.refund).id
        return self.after(1, self.decline if how == "declared" else self.refund)

    @command
    def refund(self) -> None:
        self.cents["ann"] += 100

    @command(raises=KeyError)
    def decline(self) -> None:
        self.cents["ann"] += 100

    @command
    def open(self) -> None:
        self.cents["ann"] = 0

    @command
    def stop(self, timer: int) -> bool:
        return self.cancel(timer)

    @query
    def balance(self) -> int:
        return self.cents["ann"]


def failures(caplog):
    return caplog.text.count("a timer failed")


@pytest.mark.parametrize("name", ["shop", "shops/1"])
@pytest.mark.parametrize("how", ["after", "at", "lease"])
@simulated
async def test_a_failed_timer_backs_off_and_then_takes_effect_once(caplog, how, name):
    async with (
        staged(load_store({"shop": RefundShop, "shops/": RefundShop})) as stage,
        stage.client() as client,
    ):
        shop = client.object(RefundShop, name)
        timer = await shop.refund_later(how)
        await asyncio.sleep(30)
        assert failures(caplog) == 2
        await shop.open()
        await asyncio.sleep(45)
        assert await shop.balance() == 100
        assert not await shop.stop(timer)


@simulated
async def test_cancel_and_a_declared_exception_end_a_timer(caplog):
    async with staged(load_store({"shop": RefundShop})) as stage, stage.client() as client:
        shop = client.object(RefundShop, "shop")
        failing, declining = await shop.refund_later("after"), await shop.refund_later("declared")
        await asyncio.sleep(3)
        assert failures(caplog) == 2
        assert [await shop.stop(failing), await shop.stop(declining)] == [True, False]
        await shop.open()
        await asyncio.sleep(10)
        assert await shop.balance() == 0
