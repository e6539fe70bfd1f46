"""Hashed passwords, and what happens without the package that hashes them."""

import asyncio
import sys
from unittest.mock import AsyncMock

import bcrypt
import pytest

from paxos_rsm.net.builtin.codes import StatusError
from paxos_rsm.server.etcd import passwords
from tests.stage import settle, simulated


async def test_a_hash_matches_only_its_password_and_long_passwords_are_refused():
    hashed = (await passwords.hashed("secret", 4)).encode()  # 4 is bcrypt's lowest cost
    assert b"secret" not in hashed
    assert await passwords.matches("secret", hashed)
    for password in ("Secret", "", "x" * 100):
        assert not await passwords.matches(password, hashed)
    assert not await passwords.matches("", b"")
    with pytest.raises(StatusError, match="password length exceeds 72 bytes"):
        await passwords.hashed("x" * 73, 4)


async def test_a_login_compares_only_the_first_72_bytes():
    password = "x" * 71 + "é and more"  # the limit falls within a character
    check = passwords.PasswordCheck(bcrypt.hashpw(password.encode()[:72], bcrypt.gensalt(4)))
    assert await check.matches(password)
    assert not await check.matches("x" * 71)
    assert not await check.matches(password.replace("é", "e"))


async def test_the_missing_package_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "bcrypt", None)
    with pytest.raises(StatusError, match=r"paxos_rsm\[auth\]"):
        await passwords.hashed("secret", 4)


@pytest.fixture
def compare(monkeypatch):
    """Replaces bcrypt with a comparison that takes a second. A password is its own hash."""

    async def slowly(password, password_hash):
        return await asyncio.sleep(1, password.encode() == password_hash)

    monkeypatch.setattr(passwords, "matches", AsyncMock(side_effect=slowly))
    return passwords.matches


@simulated
async def test_concurrent_logins_cost_one_comparison_for_each_password(compare):
    check = passwords.PasswordCheck(b"right")
    assert await asyncio.gather(*map(check.matches, ["old", "right"] * 20)) == [False, True] * 20
    assert compare.call_count == 2


@simulated
async def test_wrong_passwords_evict_only_each_other(compare):
    check = passwords.PasswordCheck(b"right")
    for password in ("right", *map(str, range(passwords.WRONG_MAX + 1))):
        await check.matches(password)
    compare.reset_mock()
    assert [await check.matches(each) for each in ("right", "1", "0")] == [True, False, False]
    compare.assert_called_once_with("0", b"right")


@simulated
async def test_an_exception_is_not_remembered(compare):
    compare.side_effect = [MemoryError, True]
    check = passwords.PasswordCheck(b"right")
    with pytest.raises(MemoryError):
        await check.matches("right")
    assert await check.matches("right")


@simulated
async def test_a_remembered_result_waits_for_a_comparison_whose_caller_has_left(compare):
    check = passwords.PasswordCheck(b"right")
    await check.matches("right")
    running, queued, login = (asyncio.create_task(check.matches(each)) for each in ("a", "b", "right"))
    await settle()
    running.cancel()
    queued.cancel()
    await asyncio.sleep(0.5)
    assert not login.done()
    assert await login
    assert [each.args[0] for each in compare.call_args_list] == ["right", "a"]
