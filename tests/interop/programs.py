"""Finds the programs of others, and installs those that are missing.

``make test-interop`` sets ``INTEROP_INSTALL``. Without it nothing is installed. Packages from PyPI and npm stay in
``build/interop`` between runs. Debian's packages need root. :class:`Unavailable` says what is missing and why. Tests
that need it are skipped, and the end of the output lists them.
"""

import fcntl
import os
import platform
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

__all__ = [
    "GRPCIO_NEW",
    "GRPCIO_OLD",
    "ROOT",
    "Unavailable",
    "command",
    "connect_modules",
    "connect_python",
    "debian_image",
    "dynamo",
    "etcdctl35",
    "go_client",
    "google_python",
    "grpcio",
    "grpcurl",
    "java_client",
    "node_modules",
    "old_node_modules",
    "oldest_protobuf",
    "patroni",
    "postgresql",
    "released_suite",
    "rust_etcd_python",
    "web_python",
    "wheels",
]

ROOT = Path(__file__).resolve().parents[2]
KEPT = ROOT / "build" / "interop"

GRPCIO_NEW, GRPCIO_OLD = "1.86.0", "1.76.0"
"""Two releases, a year apart."""
PATRONI = "patroni[etcd3,raft,psycopg2-binary]==4.1.5"
DYNAMO = "ai-dynamo-runtime==1.6.1"
GOOGLE = ("google-api-core==2.46.2", "googleapis-common-protos==1.76.0", "grpcio-status==1.86.1")
NODE_PACKAGES = ("@grpc/grpc-js@1.14.7", "@grpc/proto-loader@0.8.1", "etcd3@1.1.2")
OLD_GRPC_JS = "@grpc/grpc-js@1.10.11"
"""Unlike the release above, it ends a request only while the flow-control window is open."""
RUST_ETCD_CLIENT = "etcd-client-py==0.5.1"
CONNECT_PYTHON = ("connectrpc==0.13.0", "protobuf-py==0.7.0", "pyqwest==0.16.0")
CONNECT_PACKAGES = (
    *(f"@connectrpc/{name}@2.1.2" for name in ("connect", "connect-node", "connect-web")),
    "@bufbuild/protobuf@2.17.0",
    "esbuild@0.28.2",
)
"""Later releases of Connect need Node.js 22."""
GOPATH = Path("/usr/share/gocode")
JARS = Path("/usr/share/java")
JAVA_PACKAGES = {
    "libgrpc-java": "grpc-api grpc-context grpc-core grpc-netty",
    "libguava-java": "guava",
    "libnetty-java": "netty-buffer netty-codec netty-codec-http netty-codec-http2 netty-common netty-handler "
    "netty-handler-proxy netty-resolver netty-transport",
    "libperfmark-java": "perfmark-api",
}
"""The libraries that grpc-java needs, by Debian package."""
INSTALL_TIMEOUT_S = 300.0

DEBIAN_PACKAGES = {
    "caddy": "caddy",
    "curl": "curl",
    "etcdctl": "etcd-client",
    "go": "golang-go",
    "h2load": "nghttp2-client",
    "haproxy": "haproxy",
    "ip": "iproute2",
    "java": "default-jdk-headless",
    "javac": "default-jdk-headless",
    "mmdebstrap": "mmdebstrap",
    "nghttp": "nghttp2-client",
    "nft": "nftables",
    "nginx": "nginx",
    "node": "nodejs",
    "npm": "npm",
    "pg_ctl": "postgresql",
    "prometheus": "prometheus",
    "ssh-keygen": "openssh-client",
    "systemd-nspawn": "systemd-container",
}


class Unavailable(Exception):
    """A program is missing and could not be installed."""


_installing: list[None] = []


@contextmanager
def _one_at_a_time() -> Iterator[None]:
    """Keeps parallel test processes from installing at once. One process may enter it again."""
    KEPT.mkdir(parents=True, exist_ok=True)
    with (KEPT / "lock").open("w") as lock:
        if not _installing:
            fcntl.flock(lock, fcntl.LOCK_EX)
        _installing.append(None)
        try:
            yield
        finally:
            _installing.pop()


@cache
def command(name: str) -> str:
    """Returns the path of a command. Installs its Debian package if necessary. Raises Unavailable."""
    path = _which(name)
    if path is None:
        _debian_install(DEBIAN_PACKAGES[name])
        path = _which(name)
    if path is None:
        raise Unavailable(f"{name} is not in the package {DEBIAN_PACKAGES[name]}")
    return path


def _which(name: str) -> str | None:
    # Servers are in sbin, which only root has on the path.
    return shutil.which(name, path=os.pathsep.join([os.environ.get("PATH", ""), "/usr/sbin"]))


@_one_at_a_time()
def _debian_install(package: str) -> None:
    if os.geteuid() != 0 or shutil.which("apt-get") is None:
        raise Unavailable(f"install the package {package}: apt-get install -y {package}")
    # At run level 1 Debian starts none of the services that it installs.
    environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive", "RUNLEVEL": "1"}
    _run(["apt-get", "install", "-y", package], environment)


def _run(arguments: list[str], environment: dict[str, str] | None = None, folder: Path = ROOT) -> str:
    if not os.environ.get("INTEROP_INSTALL"):
        raise Unavailable("not installed yet: make test-interop does that")
    try:
        ended = subprocess.run(
            arguments,
            cwd=folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=INSTALL_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise Unavailable(f"{' '.join(arguments)} took more than {INSTALL_TIMEOUT_S:g} s") from None
    if ended.returncode:
        last = ended.stdout.strip().splitlines()[-1:] or ["it said nothing"]
        raise Unavailable(f"{' '.join(arguments)} failed: {last[0]}")
    return ended.stdout


@cache
def grpcio(version: str) -> str:
    """Returns a Python with this version of grpcio. Raises Unavailable."""
    return _python_with(f"grpcio-{version}", f"grpcio=={version}", f"grpcio-tools=={version}")


@_one_at_a_time()
def oldest_protobuf() -> Path:
    """Returns a folder for PYTHONPATH with the oldest supported protobuf and its generator. Raises Unavailable."""
    (version,) = re.findall(r"protobuf>=([\d.]+)", " ".join(_requirements()))
    # In a folder of another name, the library would count as part of a service's code.
    folder = KEPT / f"protobuf-{version}" / "site-packages"
    packages = f"protobuf=={version}", f"grpcio-tools=={GRPCIO_OLD}"
    if not folder.exists():
        _run([sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--target", str(folder), *packages])
    return folder


def grpcurl() -> str:
    """Returns the path of grpcurl, which Debian lacks. Raises Unavailable."""
    path = _which("grpcurl")
    if path is None:
        raise Unavailable("put grpcurl on the PATH; conda-forge has it")
    return path


@cache
def patroni(user: str | None = None) -> str:
    """Returns a Python with Patroni that ``user`` can run. None: the present user. Raises Unavailable."""
    if user is None or _can_run(user, os.path.realpath(sys.executable), "os"):
        python = _python_with("patroni-and-raft", PATRONI)
    else:  # our interpreter may be in the home directory of root
        python = _python_with("patroni-on-debian", PATRONI, base=_debian_python())
    if user is not None and not _can_run(user, python, "patroni"):
        raise Unavailable(f"the user {user} cannot run {python}: use a checkout that all users can read")
    return python


def _can_run(user: str, python: str, module: str) -> bool:
    """Whether another user can start a Python and import a module."""
    try:
        ended = subprocess.run([python, "-Ic", f"import {module}"], user=user, cwd="/", capture_output=True)
    except PermissionError:
        return False
    return ended.returncode == 0


def _debian_python() -> str:
    """Returns the system's Python, which all users can run. Raises Unavailable."""
    python = "/usr/bin/python3"
    if (
        not os.path.exists(python)
        or subprocess.run([python, "-c", "import ensurepip"], capture_output=True).returncode
    ):
        _debian_install("python3-venv")
    return python


@cache
def dynamo() -> str:
    """Returns a Python with NVIDIA Dynamo's runtime. Raises Unavailable."""
    return _python_with("dynamo", DYNAMO)


@cache
def rust_etcd_python() -> str:
    """Returns a Python with bindings for Rust's etcd client. Raises Unavailable."""
    return _python_with("rust-etcd-client", RUST_ETCD_CLIENT)


@cache
def connect_python() -> str:
    """Returns a Python with Connect's client. Raises Unavailable."""
    return _python_with("connect", *CONNECT_PYTHON)


@cache
def google_python() -> str:
    """Returns a Python with Google's client library and common protos, which can also run our servers.

    Raises Unavailable.
    """
    return _python_with("google", *GOOGLE, *_requirements())


@cache
def web_python() -> str:
    """Returns a Python with web frameworks and their servers. Raises Unavailable."""
    servers = ("gunicorn[gevent]", "uvicorn", "hypercorn", "celery")
    packages = ("aiohttp", "django", "fastapi", "flask", "ipykernel", *servers, *_requirements("objects"))
    return _python_with("web", *packages)


@cache
@_one_at_a_time()
def released_suite(package: str, version: str, *needed: str) -> tuple[str, Path]:
    """Returns a Python with a package, and the source of the same release with its tests. Raises Unavailable."""
    release = f"{package}=={version}"
    python = _python_with(f"{package}-{version}", release, "pytest", *needed)
    folder = Path(python).parents[1]
    if not list(folder.glob("*/setup.cfg")):
        options = ["--no-deps", "--no-binary", package, "--dest", str(folder)]
        _run([python, "-m", "pip", "download", "-q", *options, release])
        _run(["tar", "-xzf", *map(str, folder.glob("*.tar.gz")), "-C", str(folder)])
    (settings,) = folder.glob("*/setup.cfg")
    return python, settings.parent


@_one_at_a_time()
def wheels(*extras: str) -> Path:
    """Returns a folder with the wheels that our package needs under Debian's Python. Raises Unavailable."""
    python, folder = _debian_python(), KEPT / "wheels"
    needed, ready = _requirements(*extras), folder / "ready"
    if not ready.exists() or ready.read_text() != str(needed):
        _run([python, "-m", "venv", "--clear", str(folder)])
        _run([str(folder / "bin" / "pip"), "download", "-q", "--dest", str(folder), *needed])
        ready.write_text(str(needed))
    return folder


@_one_at_a_time()
def debian_image(*packages: str) -> Path:
    """Returns the root folder of a Debian system, in this machine's release and from its mirror. Raises Unavailable."""
    release = platform.freedesktop_os_release().get("VERSION_CODENAME", "")
    folder = KEPT / "debian"
    ready = folder / "ready"
    wanted = " ".join([release, *packages])
    if not ready.exists() or ready.read_text() != wanted:
        build = [command("mmdebstrap"), "--mode=root", "--variant=apt", "--dpkgopt=force-unsafe-io"]
        fields = "Created-By: Packages", "Origin: Debian", f"Codename: {release}"
        mirrors = _run(["apt-get", "indextargets", "--format", "$(REPO_URI)", *fields]).split()
        if not mirrors:
            raise Unavailable("apt knows no mirror of Debian; this needs Debian, and apt-get update")
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(0o700)  # its programs with the set-user-ID bit get no updates
        build += [f"--include={','.join(packages)}", release, str(folder / "root"), mirrors[0]]
        _run(["unshare", "--mount", *build])  # so that a killed build leaves no mount
        ready.write_text(wanted)
    return folder / "root"


def _requirements(*extras: str) -> list[str]:
    """Returns what our package and its extras need."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    found: list[str] = project["dependencies"]
    return found + [each for extra in extras for each in project["optional-dependencies"][extra]]


@cache
def postgresql() -> Path:
    """Returns the directory with the programs of PostgreSQL. Raises Unavailable."""
    versions = Path("/usr/lib/postgresql")  # Debian puts only some of them on the path
    if not _which("pg_ctl") and not versions.exists():
        _debian_install(DEBIAN_PACKAGES["pg_ctl"])
    found = sorted(versions.glob("*/bin/pg_ctl"), key=lambda each: float(each.parts[-3]))
    return (found[-1] if found else Path(command("pg_ctl")).resolve()).parent


@_one_at_a_time()
def _python_with(name: str, *packages: str, base: str = sys.executable) -> str:
    folder = KEPT / name
    python, ready = folder / "bin" / "python", folder / "ready"
    if not ready.exists():
        _run([base, "-m", "venv", "--clear", str(folder)])
        _run([str(python), "-m", "pip", "install", "-q", *packages])
        ready.touch()
    return str(python)


@cache
def node_modules() -> Path:
    """Returns the directory with ``@grpc/grpc-js`` and ``etcd3``. Raises Unavailable."""
    return _node_with("node-with-etcd3", *NODE_PACKAGES)


@cache
def old_node_modules() -> Path:
    """Returns the directory with an old ``@grpc/grpc-js``. Raises Unavailable."""
    return _node_with("node-with-old-grpc", OLD_GRPC_JS)


@cache
def connect_modules() -> Path:
    """Returns the directory with Connect for Node.js and for the web, and a bundler. Raises Unavailable."""
    return _node_with("node-with-connect", *CONNECT_PACKAGES)


@_one_at_a_time()
def _node_with(name: str, *packages: str) -> Path:
    command("node")
    folder = KEPT / name
    ready = folder / "ready"
    if not ready.exists():
        folder.mkdir(parents=True, exist_ok=True)
        _run([command("npm"), "install", "--no-audit", "--no-fund", "--prefix", str(folder), *packages])
        ready.touch()
    return folder / "node_modules"


@cache
@_one_at_a_time()
def go_client(name: str = "client") -> str:
    """Compiles ``NAME.go`` with Debian's grpc-go. Returns its path. Raises Unavailable."""
    go = command("go")
    if not (GOPATH / "src" / "google.golang.org" / "grpc").exists():
        _debian_install("golang-google-grpc-dev")
    KEPT.mkdir(parents=True, exist_ok=True)
    binary = KEPT / f"{name}-go"
    environment = {
        **os.environ,
        "GO111MODULE": "off",
        "GOPATH": str(GOPATH),
        "GOCACHE": str(KEPT / "go-cache"),
        "GOFLAGS": "",
    }
    _run([go, "build", "-o", str(binary), f"tests/interop/{name}.go"], environment)
    return str(binary)


@cache
@_one_at_a_time()
def java_client(name: str) -> tuple[str, ...]:
    """Compiles ``NAME.java`` with Debian's grpc-java. Returns the command that runs it. Raises Unavailable."""
    classes = KEPT / "java"
    paths = [classes]
    for package, libraries in JAVA_PACKAGES.items():
        jars = [JARS / f"{library}.jar" for library in libraries.split()]
        if not all(jar.exists() for jar in jars):
            _debian_install(package)
        paths += jars
    class_path = os.pathsep.join(map(str, paths))
    _run([command("javac"), "-cp", class_path, "-d", str(classes), f"tests/interop/{name}.java"])
    # The optimizing compiler would cost a short run more CPU time than it saves.
    return command("java"), "-XX:TieredStopAtLevel=1", "-cp", class_path, name


@cache
@_one_at_a_time()
def etcdctl35() -> str:
    """Returns etcdctl 3.5, from ``ETCDCTL35`` or from Debian unstable. Raises Unavailable."""
    path = os.environ.get("ETCDCTL35") or str(KEPT / "etcd" / "usr" / "bin" / "etcdctl")
    if shutil.which(path) is None and not os.environ.get("ETCDCTL35"):
        if shutil.which("apt-get") is None:
            raise Unavailable("name an etcdctl of version 3.5: make test-interop ETCDCTL35=path")
        _unpack_from_unstable("etcd-client", KEPT / "etcd")
    if shutil.which(path) is None:
        raise Unavailable(f"{path} is not there: make test-interop ETCDCTL35=path")
    return path


def _unpack_from_unstable(package: str, folder: Path) -> None:
    """Unpacks a Debian package without installing it. The package lists are separate from those of the system."""
    (folder / "lists" / "partial").mkdir(parents=True, exist_ok=True)
    keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
    mirrors = _run(["apt-get", "indextargets", "--format", "$(REPO_URI)", "Created-By: Packages"]).split()
    source = f"deb [signed-by={keyring}] {mirrors[0]} sid main"
    (folder / "sources.list").write_text(source + "\n")
    options = ["Dir::Etc::sourcelist=" + str(folder / "sources.list"), "Dir::Etc::sourceparts=/dev/null"]
    options += ["Dir::State::lists=" + str(folder / "lists"), "APT::Sandbox::User=root"]
    apt_get = ["apt-get", "-qq", *(part for option in options for part in ("-o", option))]
    _run([*apt_get, "update"])
    _run([*apt_get, "download", package], folder=folder)
    for archive in folder.glob(f"{package}_*.deb"):
        _run(["dpkg", "-x", str(archive), str(folder)])
