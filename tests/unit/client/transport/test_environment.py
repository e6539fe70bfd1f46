"""A client without endpoints reads the variables of the command line. No test here connects."""

import os

import pytest
from click.testing import CliRunner

from paxos_rsm import AsyncClient, Client, InvalidArgument, Tls
from paxos_rsm.cli.options import GlobalOptions, global_options
from paxos_rsm.cli.usage import SectionCommand


@pytest.fixture
def export(monkeypatch):
    """Clears all PAXOS_RSM_ variables. Returns a function that sets them by the rest of their names."""
    for name in [name for name in os.environ if name.startswith("PAXOS_RSM_")]:
        monkeypatch.delenv(name)

    def export(**variables):
        for name, value in variables.items():
            monkeypatch.setenv(f"PAXOS_RSM_{name}", value)

    return export


@pytest.fixture
def tls_files(monkeypatch):
    """Records the CA, certificate and key file of each TLS context, without opening the files."""
    made, for_client = [], Tls.for_client

    def record(tls):
        made.append((tls.ca_file, tls.cert_file, tls.key_file))
        return for_client(Tls(insecure_skip_verify=True))

    monkeypatch.setattr(Tls, "for_client", record)
    return made


def described(endpoints):
    """Returns the endpoints as strings, and the set of their (user, password) pairs. None means no login."""
    logins = [getattr(each, "credentials", None) for each in endpoints]
    return list(map(str, endpoints)), {login and (login.user, login._password) for login in logins}


def of_command_line():
    """Returns the endpoints that the command line derives from the environment."""
    settings = GlobalOptions()
    command = SectionCommand(
        "any", params=list(global_options(root=True)), callback=settings.prepare_endpoints
    )
    assert CliRunner().invoke(command, obj=settings).exit_code == 0
    return settings.endpoints


@pytest.mark.parametrize("kind", [AsyncClient, Client])
@pytest.mark.parametrize(
    ("variables", "endpoints", "login"),
    [
        ({}, ["127.0.0.1:2379"], None),
        ({"ENDPOINTS": "", "USER": "", "CACERT": '""', "KEY": " \r"}, ["127.0.0.1:2379"], None),
        ({"ENDPOINTS": '"a:1, http://B:2/,"\r\n'}, ["a:1", "b:2"], None),
        ({"ENDPOINTS": "'a', '[::1]',a"}, ["a:2379", "[::1]:2379"], None),
        ({"USER": "ann:a:b\r"}, ["127.0.0.1:2379"], ("ann", "a:b")),
        ({"USER": "a:n", "PASSWORD": '" x "\r'}, ["127.0.0.1:2379"], ("a:n", " x ")),
        ({"USER": "ann:", "PASSWORD": ""}, ["127.0.0.1:2379"], ("ann", "")),
        ({"PASSWORD": "unused"}, ["127.0.0.1:2379"], None),
        ({"ENDPOINTS": "a:1,http://b:2", "CACERT": "ca.crt"}, ["https://a:1", "b:2"], None),
    ],
)
def test_the_client_and_the_command_line_read_the_same_endpoints_and_login(
    export, tls_files, kind, variables, endpoints, login
):
    export(**variables)
    assert described(kind().endpoints) == described(of_command_line()) == (endpoints, {login})


def test_files_may_have_quotes_and_a_tilde(export, tls_files):
    export(CACERT='"~/my ca.crt"\r', CERT=" a.crt ", KEY="'a.key'")
    assert Client().endpoints == of_command_line() == ("https://127.0.0.1:2379",)
    assert tls_files == 2 * [(os.path.expanduser("~/my ca.crt"), "a.crt", "a.key")]


def test_a_client_with_endpoints_ignores_the_variables(export):
    export(ENDPOINTS="not an address", CACERT="missing.crt", USER="ann")
    assert described(Client("a:1").endpoints) == (["a:1"], {None})
    for empty in ("", []):
        with pytest.raises(InvalidArgument, match="no endpoint"):
            Client(empty)


def test_arguments_override_variables(export, tls_files):
    export(CACERT="ca.crt", USER="ann", PASSWORD="x")
    assert described(Client(user="bob", tls=Tls("own.crt")).endpoints)[1] == {("bob", "x")}
    assert tls_files == [("own.crt", "", "")]
    assert described(Client(password="y").endpoints)[1] == {("ann", "y")}


@pytest.mark.parametrize(
    ("name", "value", "named"),
    [
        ("ENDPOINTS", "a b", "ENDPOINTS"),
        ("ENDPOINTS", ",", "ENDPOINTS"),
        ("CACERT", "missing", "CACERT"),
        ("USER", "ann", "PASSWORD"),
    ],
)
def test_an_error_names_the_variable(export, name, value, named):
    export(**{name: value})
    with pytest.raises(InvalidArgument, match=f"PAXOS_RSM_{named}"):
        Client()
