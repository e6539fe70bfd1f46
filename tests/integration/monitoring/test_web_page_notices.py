"""The web page shows one current notice where the user looks, and warns of what a change costs."""

import pytest

from tests.integration.monitoring.page_stage import BROWSER_MARKS
from tests.integration.waiting import eventually

pytestmark = BROWSER_MARKS

TXN = "v3/kv/txn"
BREAK = "throw new TypeError('the connection broke')"
GO_OFFLINE = f"window.fetch = async () => {{ {BREAK} }}"
NOTICE = "#key [data-notice]:not(:empty)"


def notices(stage):
    return stage.browser.run(
        "return [...document.querySelectorAll($0)].map((each) => each.innerText)", NOTICE
    )


def lines(name):
    return "\n".join(f"{name} {number}" for number in range(30))


@pytest.fixture(params=[1_280, 375])
def screen(stage, request):
    stage.browser.use_screen(request.param, dark=False)
    yield stage
    stage.browser.call("Emulation.clearDeviceMetricsOverride")


def restore_oldest(stage):
    stage.click("Show earlier values")
    stage.shows("first value", "#key")
    stage.browser.run("""const button = document.querySelector('#key ol li:last-child button');
        button.scrollIntoView({ block: 'end' });
        button.click();""")


# ---- where the notice is -----------------------------------------------------------------------------------


@pytest.mark.parametrize("action", ["restore", "save", "delete"])
def test_a_refusal_is_on_the_screen(screen, action):
    key = f"tall/{action}"
    for name in "abcd":
        screen.kv.put(key, lines(name))
    screen.open(f"keys?key={key}")
    screen.shows("d 29", "#key pre")
    screen.kv.put(key, lines("theirs"))
    if action == "restore":
        restore_oldest(screen)
        screen.click("Write", "#confirm")
    elif action == "save":
        screen.edit("mine")
        screen.browser.run("document.querySelector('#key textarea').rows = 40")
        screen.save()
    else:
        screen.click("Delete")
        screen.click("Delete", "#confirm")
    screen.shows("Somebody else has changed", NOTICE)
    assert screen.is_on_screen(NOTICE)


# ---- one notice --------------------------------------------------------------------------------------------


def test_a_failure_replaces_the_notice_of_an_earlier_success(stage):
    stage.kv.put("one/twice", "old")
    stage.open("keys?key=one/twice")
    stage.edit("first")
    stage.intercept(TXN, f"await send(); {BREAK}")
    stage.save()
    stage.shows("your value was written", "#key")
    stage.edit("second")
    stage.browser.run(GO_OFFLINE)
    stage.save()
    stage.shows("Nothing was changed", "#key")
    assert "was written" not in stage.browser.text("#key")


def test_a_refusal_replaces_that_of_another_button(stage):
    stage.kv.put("one/buttons", "1")
    stage.kv.put("one/buttons", "2")
    stage.open("keys?key=one/buttons")
    stage.click("Delete")
    stage.kv.put("one/buttons", "3")
    stage.click("Delete", "#confirm")
    stage.shows("not deleted", "#key")
    restore_oldest(stage)
    stage.click("Write", "#confirm")
    stage.shows("not written", "#key")
    assert "not deleted" not in stage.browser.text("#key")


def test_a_failed_read_after_a_save_does_not_look_like_a_failed_save(stage):
    stage.kv.put("one/unread", "old")
    stage.open("keys?key=one/unread")
    stage.edit("new")
    stage.intercept(TXN, f"const response = await send(); {GO_OFFLINE}; return response")
    stage.save()
    stage.shows("does not answer", "#key")
    (notice,) = notices(stage)
    assert notice.startswith("Your change was made")


# ---- locks and expiry --------------------------------------------------------------------------------------


def test_only_the_key_of_a_lock_has_a_warning_about_its_holder(stage):
    with stage.kv.lock("held") as lock, stage.kv.lease(600) as lease:
        (entry,) = stage.kv.range(prefix="held/")
        stage.open(f"keys?key={entry.key.decode()}")
        stage.click("Delete")
        stage.shows("its holder loses the lock", "#confirm .warning-box")
        assert stage.browser.run("return document.activeElement.innerText") == "Cancel"
        stage.click("Cancel", "#confirm")
        stage.edit("another owner")
        stage.click("Save")
        stage.shows("locks", "#confirm .warning-box")
        assert not lock.lost.is_set()

        stage.kv.put("leased/1", "", lease=lease)
        stage.open("keys?key=leased/1")
        stage.click("Delete")
        stage.shows("Delete leased/1?", "#confirm")
        assert "lock" not in stage.browser.text("#confirm")


@pytest.mark.parametrize("action", ["save", "restore", "delete"])
@pytest.mark.parametrize(
    ("before", "after", "words"),
    [
        ("short", None, "no longer expires"),
        (None, "long", "a lease now, and expires in 2 h"),
        ("short", "long", "another lease now, and expires in 2 h"),
        ("short", "short", None),
    ],
)
def test_a_conflict_names_a_changed_expiry(stage, action, before, after, words):
    key = f"expiry/{action}-{before}-{after}"
    with stage.kv.lease(600) as short, stage.kv.lease(9_000) as long:
        leases = {"short": short, "long": long, None: None}
        stage.kv.put(key, "first")
        stage.kv.put(key, "same", lease=leases[before])
        stage.open(f"keys?key={key}")
        stage.shows("version 2", "#key")
        stage.kv.put(key, "same", lease=leases[after])
        if action == "save":
            stage.edit("mine")
            stage.save()
        elif action == "restore":
            restore_oldest(stage)
            stage.click("Write", "#confirm")
        else:
            stage.click("Delete")
            stage.click("Delete", "#confirm")
        stage.shows("Somebody else has changed", NOTICE)
        (notice,) = notices(stage)
        assert words in notice if words else "expire" not in notice


def test_the_same_value_with_another_expiry_is_not_taken_for_the_own_write(stage):
    stage.kv.put("expiry/race", "old")
    stage.open("keys?key=expiry/race")
    stage.edit("new")
    stage.hold(TXN)
    stage.save()
    stage.wait_until_held()
    with stage.kv.lease(600) as lease:
        stage.kv.put("expiry/race", "new", lease=lease)
        stage.release()
        stage.shows("not written. It has a lease now", "#key")


def test_restoring_a_version_that_had_a_lease_says_that_the_key_stays_permanent(stage):
    with stage.kv.lease(600) as lease:
        stage.kv.put("expiry/detached", "1", lease=lease)
        stage.kv.put("expiry/detached", "2")
        stage.open("keys?key=expiry/detached")
        restore_oldest(stage)
        stage.shows("stays permanent", "#confirm")


# ---- out of date -------------------------------------------------------------------------------------------


def test_the_keys_and_the_log_say_when_they_may_be_out_of_date(stage):
    for number in range(50):
        stage.kv.put(f"outage/{number}", "1")
    stage.open("keys?prefix=outage/&key=outage/1")
    stage.shows("Seen by", "header")
    stage.shows("50 keys", "#key-list")
    for server in stage.cluster:
        if server is not stage.asked:
            server.kill()
    stage.shows("has no leader, so this page may be out of date", "#outdated")
    stage.asked.kill()
    stage.shows("does not answer, so this page may be out of date", "#outdated")
    stage.browser.run("scrollTo(0, document.body.scrollHeight)")
    assert stage.is_on_screen("#outdated")
    stage.browser.click("Log")
    stage.shows("does not answer", "#log")
    assert stage.is_on_screen("#outdated")
    stage.cluster.start()
    eventually(lambda: not stage.browser.text("#outdated"), "the end of the notice")


def test_a_server_that_hangs_makes_the_keys_out_of_date(stage):
    stage.open("keys")
    stage.shows("Seen by", "header")
    stage.hold("overview")
    stage.shows("slow to answer", "#outdated")
    stage.release()
    eventually(lambda: not stage.browser.text("#outdated"), "the end of the notice")
