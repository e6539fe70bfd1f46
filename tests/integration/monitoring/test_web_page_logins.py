"""The web page with access control: logins that end, limited rights, and certificates."""

import ssl
from functools import partial

import pytest

from paxos_rsm import Client
from tests.integration.clients import DEADLINE_S
from tests.integration.monitoring.page_stage import BROWSER_MARKS
from tests.integration.monitoring.page_users import (
    PASSWORD,
    enable_access_control,
    encoded,
    log_in,
    post,
    signing_option,
    submit_login,
)
from tests.integration.monitoring.reverse_proxy import reverse_proxy
from tests.integration.monitoring.tls_tunnel import tls_tunnel
from tests.integration.waiting import eventually, status_of
from tests.support.certificates import Authority

pytestmark = BROWSER_MARKS


def as_root(stage, method, **request):
    token = post(stage.asked.endpoint, "auth/authenticate", name="root", password=PASSWORD)["token"]
    return post(stage.asked.endpoint, method, token, **request)


def end_login(stage, name):
    as_root(stage, "auth/user/changepw", name=name, password=PASSWORD)
    stage.shows("Log in", "#login")


def everything(stage):
    """Returns all that the page holds, also in hidden views, fields and its address."""
    return stage.browser.run("""const fields = [...document.querySelectorAll('input, textarea')];
        return [document.documentElement.outerHTML, location.href, ...fields.map((each) => each.value)].join()""")


def title(stage):
    return stage.browser.run("return document.title")


@pytest.fixture(scope="module", autouse=True)
def _access_control(shared_stage):
    enable_access_control(partial(post, shared_stage.asked.endpoint))


def test_there_is_no_verdict_after_the_login_has_ended(stage):
    stage.open()
    log_in(stage, "ann")
    stage.shows("may fail without an interruption", "#verdict")
    end_login(stage, "ann")
    stage.browser.press("Escape")
    eventually(lambda: not stage.browser.text("#login"), "closed dialog")
    other = next(server for server in stage.cluster if server is not stage.asked)
    other.kill()
    assert stage.browser.text("#overview") == title(stage) == "Log in to see the cluster"
    stage.click("Log in", "header")
    log_in(stage, "ann")
    stage.shows(f"{other.name} does not answer", "h1")
    stage.cluster.start()


def test_there_is_no_verdict_in_a_hidden_tab_or_while_the_server_hangs(stage):
    show = """Object.defineProperty(document, 'hidden', { value: $0, configurable: true });
        document.dispatchEvent(new Event('visibilitychange'));
        return document.title;"""
    stage.open()
    log_in(stage, "ann")
    stage.shows("leads", "#verdict")
    assert stage.browser.run(show, True) == "paxos_rsm"
    assert stage.browser.run(show, False) == "Waiting for the server"
    stage.shows("leads", "#verdict")
    stage.hold("overview")
    stage.wait_until_held()
    eventually(lambda: title(stage) == "Waiting for the server", "title without a verdict")
    stage.release()
    stage.shows("leads", "#verdict")


def test_a_draft_survives_a_new_login(stage):
    stage.open("keys?key=ann/diary")
    log_in(stage, "ann")
    stage.edit("my draft")
    end_login(stage, "ann")
    stage.browser.press("Escape")
    stage.save()
    stage.shows("Nothing was changed. Log in", "#key")
    stage.click("Log in", "header")
    log_in(stage, "ann")
    assert stage.draft() == "my draft"
    stage.click("Log out ann", "header")
    stage.shows("Discard your unsaved edit", "#confirm")
    stage.click("Cancel", "#confirm")
    stage.save()
    stage.shows("my draft", "#key pre")


def test_a_limited_user_learns_what_is_allowed_and_gets_no_buttons_that_must_fail(stage):
    rights = "The user ann may read ann/… and shared/…, and may write ann/… and drop/…"
    stage.open("keys?key=private/plan")
    log_in(stage, "ann")
    stage.shows(f"You may not read this key. {rights}", "#key")
    assert stage.buttons() == ["Refresh"]
    stage.go("keys?key=shared/menu")
    stage.click("Show earlier values")
    stage.shows("first value", "#key")
    stage.shows(f"You may not change this key. {rights}", "#key")
    assert stage.buttons() == ["Refresh"]

    stage.go("keys?prefix=shared/&new")
    stage.shows(f"You may not create this key. {rights}", "#key")
    assert stage.buttons() == []
    stage.browser.type("#key input", "ann/new")
    stage.click("Create")
    stage.shows("version 1", "#key")

    stage.browser.click("Log")
    stage.shows(f"role root may read the log. {rights}", "#log")
    assert stage.buttons("#log") == []
    assert "etcdserver" not in everything(stage)

    stage.open("keys?prefix=shared/")
    log_in(stage, "bob")
    stage.shows("1 key", "#key-list")
    assert stage.buttons("#key-list") == ["Deleted keys"]


def test_a_right_that_is_revoked_during_an_edit_is_explained(stage):
    key = encoded(b"private/plan")
    as_root(stage, "auth/role/grant", name="bob", perm={"key": key, "permType": "READWRITE"})
    stage.open("keys?key=private/plan")
    log_in(stage, "bob")
    stage.edit("mine")
    as_root(stage, "auth/role/revoke", role="bob", key=key)
    stage.save()
    stage.shows("The user bob may read shared/…, and may write no key.", "#key")
    assert stage.draft() == "mine"


def test_a_second_user_sees_nothing_of_the_first(stage):
    as_root(stage, "kv/put", key=encoded(b"private/plan"), value=encoded(b"private text"))
    stage.open("log")
    log_in(stage, "root")
    stage.shows("private/plan", "#log")
    stage.hold("log", "return response", before="const response = await send()")
    stage.click("Refresh", "#log")
    stage.wait_until_held()
    stage.go("keys?prefix=private/&key=private/plan")
    stage.edit("private draft")
    stage.click("Save")
    end_login(stage, "root")

    submit_login(stage, "bob")
    stage.shows("has an unsaved edit", "#login")
    assert stage.draft() == "private draft"
    stage.click("Discard the edit and log in", "#login")
    stage.shows("Log out bob", "header")
    assert "private" not in everything(stage)
    stage.release()
    stage.shows("You may read:", "#key-list")
    stage.shows("Seen by", "header")
    assert "private" not in everything(stage)
    assert not stage.browser.text("#confirm")


def test_a_second_user_does_not_continue_the_save_of_the_first(stage):
    key = encoded(b"ann/pending")
    as_root(stage, "kv/put", key=key, value=encoded(b"old"))
    stage.open("keys?key=ann/pending")
    log_in(stage, "ann")
    stage.edit("new")
    stage.hold("v3/kv/txn", "try { return await send(); } finally { window.hasEnded = true; }")
    stage.save()
    stage.wait_until_held()
    end_login(stage, "ann")
    submit_login(stage, "root")
    stage.click("Discard the edit and log in", "#login")
    stage.shows("Log out root", "header")
    stage.release()
    eventually(lambda: stage.browser.run("return window.hasEnded"), "end of the request")
    stage.go("keys?key=ann/pending")
    stage.shows("version 1", "#key")
    assert as_root(stage, "kv/range", key=key)["kvs"][0]["value"] == encoded(b"old")


def test_without_a_quorum_the_login_gives_advice(stage):
    stage.open()
    for server in stage.cluster:
        if server is not stage.asked:
            server.kill()
    eventually(lambda: (status := status_of(stage.asked)) and not status.leader, "loss of the leader")
    submit_login(stage, "ann")
    stage.shows("A login needs a quorum", "#login")
    stage.cluster.start()
    log_in(stage, "ann")


def test_a_certificate_logs_its_user_in(stage, new_cluster):
    cluster = new_cluster(1, tls=True)
    authority = Authority(cluster.certificates)
    (server,) = cluster
    server.flags += ["--client-cert-auth", "--trusted-ca-file", str(authority.file)]
    server.start()

    def tunnel_of(name):
        return tls_tunnel(server.client_port, authority, name)

    with Client([server.endpoint], tls=authority.client("root"), timeout_s=DEADLINE_S) as kv:
        kv.put("started", "")
    root = authority.client("root")
    context = ssl.create_default_context(cafile=authority.file)
    context.load_cert_chain(root.cert_file, root.key_file)
    enable_access_control(partial(post, f"127.0.0.1:{server.client_port}", tls=context))
    stage.browser.call("Security.setIgnoreCertificateErrors", ignore=True)  # it does not know the test's CA
    with tunnel_of("ann") as port:
        stage.browser.open(f"https://127.0.0.1:{port}/#/keys?key=ann/diary")
        stage.edit("certified")
        stage.save()
        stage.shows("version 2", "#key")
        stage.go("keys?key=shared/menu")
        stage.shows("The user ann may read", "#key")
        assert stage.buttons("header") == []
        assert not stage.browser.text("#login")

    # A certificate that names no user leaves the password.
    with tunnel_of("stranger") as port:
        stage.browser.open(f"https://127.0.0.1:{port}/#/keys?key=shared/menu")
        log_in(stage, "bob")
        stage.shows("The user bob may read", "#key")


def test_a_signed_token_logs_in_and_a_draft_survives_its_end(stage, new_cluster, tmp_path):
    cluster = new_cluster(1, options={"auth-token": signing_option(tmp_path)})
    cluster.start()
    (address,) = cluster.endpoints
    enable_access_control(partial(post, address))
    stage.browser.open(f"http://{address}/#/keys?key=ann/diary")
    log_in(stage, "ann")
    stage.edit("signed")

    # Any change of the users ends all signed tokens.
    token = post(address, "auth/authenticate", name="root", password=PASSWORD)["token"]
    post(address, "auth/role/add", token, name="new")
    stage.shows("You are not logged in, so this page may be out of date", "#outdated")
    log_in(stage, "ann")
    assert (stage.draft(), stage.browser.text("#outdated")) == ("signed", "")
    stage.save()
    stage.shows("version 2", "#key")


def test_a_server_that_cannot_sign_tokens_says_where_to_log_in(stage, new_cluster, tmp_path):
    cluster = new_cluster(1, options={"auth-token": signing_option(tmp_path, only_verifies=True)})
    cluster.start()
    (address,) = cluster.endpoints
    enable_access_control(partial(post, address))
    stage.browser.open(f"http://{address}/")
    submit_login(stage, "ann")
    stage.shows("a server that has the private key", "#login")


def test_the_page_works_in_a_folder_of_a_reverse_proxy_and_notices_when_the_server_stops(stage, new_cluster):
    cluster = new_cluster(1)
    cluster.start()
    (server,) = cluster
    enable_access_control(partial(post, server.endpoint))
    with reverse_proxy(server.endpoint, "/paxos/") as address:
        stage.browser.open(f"http://{address}/paxos/#/keys?key=ann/diary")
        log_in(stage, "ann")
        stage.click("Delete")
        stage.click("Delete", "#confirm")
        stage.click("Restore")  # the page finds the deletion with a watch
        stage.click("Write", "#confirm")
        stage.shows("version 1", "#key")
        stage.shows("Seen by n1", "header")
        server.kill()
        stage.shows("n1 does not answer", "#outdated")
        stage.click("Refresh")
        stage.shows("The server does not answer", "#key")
        stage.leave()


def test_behind_a_proxy_that_replaces_the_host_the_page_says_what_it_needs(stage):
    with reverse_proxy(stage.asked.endpoint, "/", keeps_host=False) as address:
        stage.browser.open(f"http://{address}/")
        stage.shows("A proxy must pass on the Host header")
        stage.open()
    stage.shows("Log in", "#login")
    assert "proxy" not in everything(stage)
