"""Settings, addresses and durations, written by operators and users."""

from base64 import encodebytes
from contextlib import suppress
from functools import partial
from os import fsdecode, fsencode
from pathlib import Path
from tempfile import NamedTemporaryFile

from paxos_rsm import config
from paxos_rsm.cli.value_types import parse_duration_s
from paxos_rsm.client.transport.endpoints import parse_endpoints
from paxos_rsm.config import sources
from paxos_rsm.errors import ConfigError, InvalidArgument
from paxos_rsm.net.addresses import parse_address
from paxos_rsm.net.tls.tls import _lists_in
from paxos_rsm.server.etcd.autocompaction import AutoCompaction, CompactionMode, parse_retention
from paxos_rsm.util.units import parse_whole
from tests.campaigns.fuzz import values
from tests.campaigns.fuzz.target import Target, codec, require


def _address(rng):
    host = rng.choice(("127.0.0.1", "localhost", "n1.example", "[::1]", "[::1%lo]", "h_1"))
    return f"{host}:{values.number(rng, 1, 65535)}"


def _make_address(rng):
    address = _address(rng)
    return address, fsencode(rng.choice(("", "http://")) + address)


def _make_lists(rng):
    lists = [b"\x30\x81\x80" + rng.randbytes(0x80) for _ in range(rng.randint(1, 3))]
    as_text = b"-----BEGIN X509 CRL-----\n%b-----END X509 CRL-----\n"
    return lists, b"".join(rng.choice((each, as_text % encodebytes(each))) for each in lists)


def _read_lists(data):
    with NamedTemporaryFile(buffering=0) as file:
        file.write(data)
        return list(_lists_in(file.name))


def _cluster(rng):
    return {f"n{at}": f"http://h{at}:{values.number(rng, 1, 65535)}" for at in range(rng.randint(1, 5))}


def _check_cluster(members):
    for name, url in members.items():
        config.member_id_of(name, url, "token")


def _make_retention(rng):
    minutes, seconds = rng.randint(1, 99), rng.randint(0, 59)
    return (minutes * 60 + seconds) * 1000, f"{minutes}m{seconds}s".encode()


def _parse_retention(data):
    retention = parse_retention(CompactionMode.PERIODIC, fsdecode(data))
    if retention:
        AutoCompaction(CompactionMode.PERIODIC, retention)
    return retention


def _make_duration(rng):
    ms = rng.randint(1, 100_000)
    return ms / 1_000, f"{ms}ms".encode()


def _parse_duration(data):
    seconds = parse_duration_s(fsdecode(data))
    require(0 < seconds < float("inf"), f"{seconds} seconds")
    return seconds


def _make_size(rng):
    count = rng.randint(1, 100_000)
    return count * 1024, f"{count}KiB".encode()


def _parse_size(data):
    return parse_whole(fsdecode(data), "bytes")


_file = NamedTemporaryFile(suffix=".toml")  # noqa: SIM115 (needed until the process ends)
_yaml_file = NamedTemporaryFile(suffix=".yml")  # noqa: SIM115
_variables_file = NamedTemporaryFile(suffix=".env")  # noqa: SIM115


def _make_file(rng):
    rows = {
        "name": "n1",
        "heartbeat-interval": rng.randint(20, 90),
        "listen-client-urls": ["http://127.0.0.1:1"],
    }
    chosen = {key: value for key, value in rows.items() if rng.random() < 0.8}
    known = {key: value for key, value in chosen.items() if key in sources._BY_KEY}
    wanted = {sources._BY_KEY[key].field: v for key, v in known.items()}
    lines = [f"{key} = {value!r}".replace("'", '"') for key, value in known.items()]
    return wanted, "\n".join(lines).encode()


def _parse_file(data, file=_file):
    path = Path(file.name)
    path.write_bytes(data)
    given = sources.read_sources({}, {}, path).values
    with suppress(ConfigError):
        config.load_config({}, {}, path, warn=id)
    return {each.setting.field: each.value for each in given if isinstance(each.setting, config.Option)}


def _make_yaml(rng):
    name, file = rng.choice(["n1", "010", "no"]), f"{rng.randrange(100)}.pem"
    text = f"name: {name}\nlog-outputs: [stderr]\nwal-dir:\npeer-transport-security:\n  cert-file: {file}\n"
    return {"name": name, "log_outputs": ["stderr"], "peer_cert_file": file}, text.encode()


def _make_variables(rng):
    name = f"n{rng.randrange(100)}"
    text = f'# A member.\n[member]\nexport PAXOS_RSM_NAME="{name}"\nPAXOS_RSM_CORS=a,\\\nb\nPYTHONPATH=/srv\n'
    return {"name": name, "cors": "a,b"}, text.encode()


def _make_environment(rng):
    option = rng.choice(config.OPTIONS)
    value = rng.choice(
        (str(option.default), "http://127.0.0.1:7", "n1=http://127.0.0.1:2380", "5", "-1", "1e3")
    )
    return None, f"{option.env}={value}".encode()


def _parse_environment(data):
    name, _, value = fsdecode(data).partition("=")
    config.load_config({}, {name: value} if name != sources.CONFIG_FILE_VARIABLE else {})


_OF_SETTINGS = {"is_proto": False, "repeats_input": True, "blows_up": False}
_setting = partial(Target, **_OF_SETTINGS)

TARGETS = (
    codec(
        "setting-initial-cluster",
        _cluster,
        lambda members: fsencode(",".join([f"{name}={url}" for name, url in members.items()])),
        lambda data: config.parse_initial_cluster(fsdecode(data)),
        (ConfigError,),
        check=_check_cluster,
        **_OF_SETTINGS,
    ),
    _setting("setting-file", _make_file, _parse_file, (ConfigError,)),
    _setting("setting-yaml", _make_yaml, partial(_parse_file, file=_yaml_file), (ConfigError,)),
    _setting(
        "setting-variables", _make_variables, partial(_parse_file, file=_variables_file), (ConfigError,)
    ),
    _setting("setting-environment", _make_environment, _parse_environment, (ConfigError,)),
    _setting("setting-retention", _make_retention, _parse_retention, (ConfigError,)),
    codec(
        "client-endpoints",
        lambda rng: list(dict.fromkeys(_address(rng) for _ in range(rng.randint(1, 4)))),
        lambda endpoints: fsencode(",".join(endpoints)),
        lambda data: parse_endpoints(fsdecode(data)),
        (InvalidArgument,),
        **_OF_SETTINGS,
    ),
    _setting("address", _make_address, lambda data: parse_address(fsdecode(data)), (ValueError,), fsencode),
    _setting("revocation-lists", _make_lists, _read_lists, (ValueError, ConfigError)),
    _setting("setting-size", _make_size, _parse_size, (ValueError,)),
    _setting("cli-duration", _make_duration, _parse_duration, (ValueError,)),
)
