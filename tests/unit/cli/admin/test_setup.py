"""How ``paxos-rsm setup`` treats its arguments, at the first run and at later ones.

``refused`` runs a command that must exit with ``code`` (default: 128, bad usage), and returns its error.
"""

import json
from pathlib import Path
from zipfile import ZipFile

import pytest

from tests.unit.cli.helpers import refused, run

THREE = "db1=127.0.0.1 db2=127.0.0.2 db3=127.0.0.3"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    """Runs each test in an empty directory."""
    monkeypatch.chdir(tmp_path)


def set_up(line=""):
    """Runs ``paxos-rsm setup LINE``, which must succeed. Returns its output."""
    result = run("setup", *line.split())
    assert result.exit_code == 0, result.output
    return result.stdout


def machines():
    """Returns the hosts of each machine that setup has recorded, by name."""
    return json.loads(Path("paxos/setup.json").read_text())["machines"]


def settings(name):
    """Returns the settings file that setup has written for a machine."""
    return Path(f"paxos/{name}/paxos-rsm.default").read_text()


def founders():
    """Returns the machines whose folders permit founding the cluster."""
    return [name for name in machines() if Path(f"paxos/{name}/new-cluster").exists()]


def certificates():
    """Returns the content of each certificate, by name."""
    return {file.stem: file.read_bytes() for file in Path("paxos/certs").glob("*.crt")}


def test_machines_get_names():
    """An IP address gets the next free name n1, n2, ... A host name names its machine."""
    output = set_up("127.0.0.1 n1=[::1] db.example far=127.0.0.4,far.example")
    assert machines() == {
        "n2": ["127.0.0.1"],
        "n1": ["::1"],
        "db.example": ["db.example"],
        "far": ["127.0.0.4", "far.example"],
    }
    assert "sh paxos/far/install.sh root@127.0.0.4 dist/*.whl\n" in output

    # A second run with known machines suggests no `member` command.
    before = machines()
    assert "member" not in set_up("far 127.0.0.1 ::1")
    assert machines() == before, "the order does not rename them"


@pytest.mark.parametrize("again", ["", THREE])
def test_a_later_run_renews_all_certificates_and_nothing_else(again):
    set_up(f"{THREE} --user app --peer-port 7")
    old, old_settings = certificates(), settings("db2")
    assert "member" not in set_up(again)
    new = certificates()
    assert {name for name in old if old[name] == new[name]} == {"ca"}
    assert new.keys() == {"ca", "db1", "db2", "db3", "root", "backup", "prometheus", "app"}
    assert Path("paxos/db2/db2.crt").read_bytes() == new["db2"]
    assert settings("db2") == old_settings


@pytest.mark.slow
@pytest.mark.parametrize("again", ["db4=127.0.0.4", f"{THREE} db4=127.0.0.4"])
def test_a_fourth_machine_joins(again):
    set_up(THREE)

    # With a fourth machine, no folder founds the cluster.
    assert "  paxos-rsm member add db4 --peer-urls https://127.0.0.4:2380\n" in set_up(again)
    assert "127.0.0.4:2379" in Path("paxos/prometheus/targets.json").read_text()
    set_up()
    assert founders() == []

    # --new starts over, but keeps the CA. --existing withdraws the permission.
    authority = certificates()["ca"]
    set_up("--new db1=127.0.0.1")
    assert founders() == ["db1"]
    assert (list(machines()), certificates()["ca"]) == (["db1"], authority)
    set_up("--existing")
    assert founders() == []


def test_only_a_new_plan_permits_founding_and_the_settings_never_do():
    set_up(THREE)
    assert founders() == ["db1", "db2", "db3"]
    assert "STATE=existing\n" in settings("db1")

    Path("paxos/db1/new-cluster").unlink()  # as its installation does
    set_up(THREE)
    assert founders() == ["db2", "db3"]


def test_a_machine_gets_a_new_address_or_is_replaced_by_another():
    set_up(THREE)
    assert "member update db2 --peer-urls https://127.0.0.7:2380\n" in set_up("db2=127.0.0.7")
    assert "add --remove db3" in refused("setup", "db4=127.0.0.3", code=1)
    assert "member remove db3\n  paxos-rsm member add db4 " in set_up("db4=127.0.0.3 --remove db3")
    assert list(machines()) == ["db1", "db2", "db4"]


def test_a_new_cluster_still_renews_the_certificates_of_the_users():
    set_up(f"{THREE} --user app,web --peer-port 7")
    old = certificates()
    set_up(f"--new {THREE}")
    assert all(certificates()[user] != old[user] for user in ("app", "web"))
    assert "127.0.0.1:7" in settings("db1")


def test_an_even_number_of_machines_gets_a_note():
    """A space after the comma makes a second machine."""
    output = set_up("db1=127.0.0.1, db1.example db2=127.0.0.2 db3=127.0.0.3")
    assert "4 machines (db1, db1.example, db2, db3) survive no more failures than 3" in output
    assert "Note" not in set_up(f"--new {THREE}")


def test_a_damaged_plan_or_a_missing_ca_is_an_error():
    set_up(THREE)
    Path("paxos/setup.json").write_text("[")
    assert "setup.json is damaged" in refused("setup", code=1)
    Path("paxos/certs/ca.crt").unlink()
    assert "ca.crt is missing" in refused("setup", code=1)


def test_mistakes_write_nothing():
    for line, code, words in (
        ("", 128, "give the addresses of the machines"),
        ("127.0.0.1,127.0.0.2,127.0.0.3", 128, "with spaces between machines"),
        ("a=127.0.0.1,b=127.0.0.2", 128, "with spaces between machines"),
        ("a=", 128, "is not one machine"),
        ("a=127.0.0.1 a=127.0.0.2", 128, "a is given twice"),
        ("127.0.0.1 127.0.0.1", 1, "both have the address"),
        ("https://127.0.0.1:2380", 128, "without https:// and port"),
        ("127.0.0." + "256", 1, "is not an IP address"),
        ("a=127.0.0.1,127.0.0." + "256", 1, "is not an IP address"),
        ("::1 [0:0::1]", 1, "both have the address ::1"),
        ("[::1]:2380", 128, "'[::1]:2380' is not a host"),
        ("a=::1%x;id", 1, "has a zone"),
        ("0::0", 1, "cannot connect to ::"),
        ("db=127.0.0.1 DB=127.0.0.2", 1, "the same host name"),
        ("a" * 64 + "=127.0.0.1", 1, "up to 63 letters"),
        ("admin.env=127.0.0.1", 1, "that of a user or a folder"),
        ("127.0.0.1 --days 999999", 128, "--days"),
        ("0.0.0.0", 1, "cannot connect to 0.0.0.0"),
        ("../a=127.0.0.1", 1, "cannot name a machine"),
        ("root=127.0.0.1", 1, "that of a user or a folder"),
        ("app=127.0.0.1 --user app", 1, "that of a user or a folder"),
        ("127.0.0.1 --user ca", 1, "the CA's files"),
        ("127.0.0.1 --peer-port 2379", 1, "cannot share the port"),
        ("127.0.0.1 --remove db9", 1, "no machine 'db9'"),
    ):
        assert words in refused("setup", *line.split(), code=code), line
    assert not list(Path().iterdir())


def wheel(version, declared, module="shop.py"):
    """Writes a wheel that declares these replicated objects as entry points. Returns its file name."""
    name = f"shop-{version}-py3-none-any.whl"
    with ZipFile(name, "w") as made:
        made.writestr(module, "")
        made.writestr(f"shop-{version}.dist-info/entry_points.txt", f"[paxos_rsm.objects]\n{declared}")
    return name


def test_a_package_is_remembered_until_another_replaces_it():
    first = wheel(1, "shop = shop:Inventory\ncarts/ = shop:Cart")
    set_up(f"{THREE} --package {first}")

    # A later run uses the stored copy of the wheel.
    Path(first).unlink()
    set_up("db4=127.0.0.4")
    assert "PAXOS_RSM_OBJECT=carts/=shop:Cart,shop=shop:Inventory\n" in settings("db4")

    # A new wheel replaces it, with a note about the object that it lacks.
    second = wheel(2, "shop = shop:Inventory")
    assert "lacks carts/" in set_up(f"--package {second}")
    assert [each.name for each in Path("paxos/db4/package").iterdir()] == [second]

    # Without the stored copy, setup asks for the wheel.
    Path("paxos", second).unlink()
    assert "--package" in refused("setup", code=1)


def test_a_package_without_valid_objects_is_refused_before_any_file_is_written():
    Path("text.whl").write_text("text")
    for file, words in (
        ("text.whl", "not a wheel"),
        (wheel(1, ""), "no object"),
        (wheel(2, "a = b"), "'a=b'"),
    ):
        assert words in refused("setup", "127.0.0.1", "--package", file, code=1)
    assert not Path("paxos").exists()


def test_only_the_backup_job_of_a_state_machine_gets_the_package_and_the_class():
    def job():
        packages = [each.name for each in Path("paxos/backup").glob("package/*")]
        return packages, "BACKUP_MACHINE=shop:Shop\n" in Path(
            "paxos/backup/paxos-rsm-backup.default"
        ).read_text()

    set_up(f"127.0.0.1 --package {wheel(1, 'a = shop:A')}")
    assert job() == ([], False)
    for flags, package in (("--machine shop:Shop", wheel(2, "")), ("", wheel(3, ""))):
        set_up(f"{flags} --package {package}")
        assert job() == ([Path(package).name], True)


def test_a_state_machine_is_remembered_and_prometheus_gets_no_certificate():
    output = set_up(
        f"db1=127.0.0.1 db2=[::1] --machine shop:Shop --package {wheel(1, '')} --metrics-port 9000"
    )
    assert "every certificate can write" in output
    for each in (output, set_up(f"db3=db3.example --package {wheel(2, '')}"), set_up()):
        assert each.count("Warning") == each.count("Warning: every caller is an administrator") == 1
    assert (
        "service" not in settings("db1").partition("# END")[0].lower() + Path("paxos/setup.json").read_text()
    )
    assert not list(Path("paxos").rglob("callers*"))
    for name, host in {"db1": "127.0.0.1", "db2": "[::1]", "db3": "0.0.0.0"}.items():
        assert "PAXOS_RSM_MACHINE=shop:Shop\n" in settings(name)
        assert f"PAXOS_RSM_LISTEN_METRICS_URLS=http://{host}:9000\n" in settings(name).replace("'", "")
    (job,) = json.loads(Path("paxos/prometheus/targets.json").read_text())
    assert job["targets"] == ["127.0.0.1:9000", "[::1]:9000", "db3.example:9000"]
    scraping = Path("paxos/prometheus/prometheus.yml").read_text()
    assert [word for word in ("https", "tls_config", "targets.json") if word in scraping] == ["targets.json"]
    assert not list(Path("paxos").rglob("prometheus.key"))
    assert "declares objects" in refused("setup", "--package", wheel(3, "a = shop:A"), code=1)


@pytest.mark.parametrize("module", ["shop/till.py", "shop/till/__init__.py", "shop/till.abi3.so"])
def test_a_state_machine_outside_the_package_gets_a_warning(module):
    assert "lacks" not in set_up(f"127.0.0.1 --machine shop.till:Till --package {wheel(1, '', module)}")
    assert "lacks the module" in set_up("--machine shop.til:Till")


def test_a_service_port_gets_a_separate_ca_whose_key_stays_off_the_servers():
    output = set_up(f"{THREE} --machine shop:Shop --package {wheel(1, '')} --service-port 9000")
    assert "paxos-rsm cert --to paxos/callers --user" in output
    authority = Path("paxos/callers/ca.crt").read_bytes()
    assert "Warning" not in output + set_up("db4=db4.example")
    assert Path("paxos/db4/callers.crt").read_bytes() == authority != certificates()["ca"]
    assert [file.name for file in Path("paxos/db4").glob("*.key")] == ["db4.key"]
    assert "PAXOS_RSM_LISTEN_SERVICE_URLS=https://0.0.0.0:9000\n" in settings("db4")
    assert "PAXOS_RSM_SERVICE_TRUSTED_CA_FILE=/etc/paxos-rsm/callers.crt\n" in settings("db4")

    Path("paxos/callers/ca.crt").unlink()
    assert "callers/ca.crt is missing" in refused("setup", code=1)


def test_the_origins_of_a_service_are_checked_remembered_and_removed():
    set_up(f"{THREE} --machine shop:Shop --package {wheel(1, '')}")
    assert "needs --service-port" in refused("setup", "--service-cors=https://a.example", code=1)
    for origin in ("*", "a.example", "https://a.example/"):
        assert "each origin" in refused("setup", "--service-port", "9000", "--service-cors", origin, code=1)
    set_up("--service-port 9000 --service-cors https://a.example,http://b:8000")
    set_up("db4=db4.example")
    assert "PAXOS_RSM_SERVICE_CORS=https://a.example,http://b:8000\n" in settings("db4")
    set_up("--service-cors=")
    assert "CORS" not in settings("db4")
    assert "service_cors" not in Path("paxos/setup.json").read_text()


def test_a_port_that_the_unit_cannot_open_gets_a_warning():
    assert "privileged" not in set_up(f"{THREE} --client-port 1024")
    assert "privileged port 443" in set_up("--client-port 443")


def test_a_change_from_the_store_to_a_state_machine_warns():
    set_up(THREE)
    assert "http://" not in settings("db1")

    output = set_up(f"--machine shop:Shop --package {wheel(1, '')}")
    assert "certificate of Prometheus can still write" in output
    assert "refuse to start" in output
    assert not list(Path("paxos/prometheus").glob("*.key"))


def test_a_state_machine_with_wrong_flags_is_refused_before_any_file_is_written():
    for address in ("127.0.0.1", "db1=127.0.0.1", "db1:2379", "::1", ""):
        assert "names a class" in refused("setup", "--machine", address)
    for line, words in {
        "--machine shop:Shop": "needs --package",
        f"--machine shop:Shop --package {wheel(1, 'a = shop:A')}": "declares objects",
        f"--machine shop:Shop --package {wheel(2, '')} --peer-port 2381": "another --metrics-port",
        "--metrics-port 9000": "needs --machine",
        "--service-port 9000": "needs --machine",
        f"--machine shop:Shop --package {wheel(2, '')} --service-port 2381": "another --service-port",
        f"callers=::1 --machine shop:Shop --package {wheel(2, '')} --service-port 9000": "user or a folder",
    }.items():
        assert words in refused("setup", "127.0.0.1", *line.split(), code=1)
    assert not Path("paxos").exists()
