from paxos_rsm.net.addresses import host_and_port, is_loopback, is_secure, parse_address
from tests.support.raised import raised


def test_addresses_are_normalized_and_get_the_default_port():
    for text, address in (
        ("127.0.0.1:2379", "127.0.0.1:2379"),
        ("http://127.0.0.1:2379", "127.0.0.1:2379"),
        ("HTTP://127.0.0.1:2379/", "127.0.0.1:2379"),
        ("https://db1.example:2379", "db1.example:2379"),
        ("Node_1.example:65535", "node_1.example:65535"),
        ("bücher.example:1", "bücher.example:1"),
        ("localhost", "localhost:2380"),
        ("[::1]:2379", "[::1]:2379"),
        ("http://[::1]", "[::1]:2380"),
        ("http://[::1%lo]:2379", "[::1%lo]:2379"),
    ):
        assert parse_address(text, 2380) == address


def test_invalid_addresses_are_refused_with_the_reason():
    without_port = ["localhost", "localhost:", "localhost:0"]
    for text in (
        *without_port,
        *("", "localhost:65536", "localhost:http", ":2379", "::1:2379", "[::1:2379", "[127.0.0.1]:1"),
        *("ftp://a:1", "a:1/path", "a:1?x=1", "a:1#x", "a b:1", "-a:1", "a\n:1"),
        "http://",
    ):
        reason = "has no port" if text in without_port else "is not an address of a server"
        assert raised(ValueError, parse_address, text).startswith(f"{text!r} {reason}"), text


def test_https_asks_for_tls():
    urls = "https://a:1", "HTTPS://a:1", "http://a:1", "a:1"
    assert list(map(is_secure, urls)) == [True, True, False, False]


def test_unix_sockets_as_etcdctl_spells_them():
    for text, path, host in (
        ("unix:///run/Etcd.sock", "/run/Etcd.sock", "Etcd.sock"),
        ("UNIX:/run/a b", "/run/a b", "a b"),
        ("unix://localhost:2379/", "localhost:2379", "localhost"),
        ("unixs:run/db1:2379", "run/db1:2379", "db1"),
    ):
        assert parse_address(text) == f"unix://{path}"
        assert host_and_port(parse_address(text)) == (host, 0)
        assert is_secure(text) == text.startswith("unixs")
        assert is_loopback(text)
    for text in ("unix://", "unix:///", "unix://a\0b"):
        assert "is not the path of a socket" in raised(ValueError, parse_address, text)


def test_a_host_may_be_called_unix():
    assert host_and_port(parse_address("unix:2379")) == ("unix", 2379)
    assert not is_secure("unixs:2379")


def test_the_refusal_of_a_login_does_not_repeat_its_password():
    message = raised(ValueError, parse_address, "http://ann:secret@127.0.0.1:2379")
    assert "login" in message
    assert "secret" not in message
