"""The manual's commands for Kubernetes work with the real kubeadm and API server, on simulated machines."""

import json
import re
import shutil
from contextlib import ExitStack, closing

import pytest
import yaml

from paxos_rsm._version import RELEASE
from paxos_rsm.testing.local.errors import FaultUnavailable
from tests.etcd.real_etcd import HOW_TO_INSTALL, etcd_path, etcd_version
from tests.integration.deployment.namespaces import Network
from tests.integration.waiting import eventually
from tests.kubernetes.nodes import ENGINE, KUBECONFIG, SUBNET, Node
from tests.kubernetes.programs import kubernetes_version
from tests.manual import ROOT, blocks

pytestmark = [pytest.mark.integration, pytest.mark.timeout(900)]

PAGE = "docs/operate/kubernetes-and-patroni.md"


def here(text):
    """Replaces the page's addresses by those of the test, where the switch has the first one."""
    return re.sub(r"10\.0\.0\.(\d)", lambda found: f"{SUBNET}.{int(found[1]) + 1}", text)


(
    STATIC_POD, ADD_USER, EXTERNAL, BACKUP,
    STOP_KUBERNETES, STOP_STORE, RESTORE, START,
    UPLOAD, CHANGE_IMAGE,
) = (here(block.text) for block in blocks(PAGE, end="## Patroni"))  # fmt: skip
RECOMMENDED = " ".join(
    re.findall(
        r"^\| `(--\S+ .+?)`",
        (ROOT / PAGE).read_text(encoding="utf-8"),
        re.MULTILINE,
    )
).split()
"""The flags in the table of settings."""


@pytest.fixture
def new_node(tmp_path):
    """Returns a function that creates a simulated machine with this name."""
    with ExitStack() as stack:
        try:
            network = stack.enter_context(closing(Network(tmp_path, SUBNET)))
        except FaultUnavailable as error:
            pytest.skip(str(error))
        yield lambda name: stack.enter_context(closing(Node(name, network, tmp_path)))


@pytest.fixture
def nodes(new_node):
    """Three machines for the control plane."""
    return [new_node(name) for name in ("n1", "n2", "n3")]


def configure(node, *documents):
    """Writes kubeadm.yaml."""
    versioned = [{"apiVersion": "kubeadm.k8s.io/v1beta4", **each} for each in documents]
    node.path("kubeadm.yaml").write_text(yaml.safe_dump_all(versioned))


def registration(node):
    return {"nodeRegistration": {"name": node.name, "criSocket": ENGINE}}


def configure_first(node, store):
    """Writes kubeadm.yaml for the first node. ``store`` is the YAML of its etcd section."""
    configure(
        node,
        {"kind": "InitConfiguration", "localAPIEndpoint": {"advertiseAddress": node.address}}
        | registration(node),
        {
            "kind": "ClusterConfiguration",
            "kubernetesVersion": kubernetes_version(),
            "controlPlaneEndpoint": f"{node.address}:6443",
            "encryptionAlgorithm": "ECDSA-P256",
        }
        | yaml.safe_load(store),
    )


def with_etcd():
    """Returns the settings for a static pod with the installed etcd. Skips the test if there is none."""
    if etcd_path() is None:
        pytest.skip(f"etcd is not installed; {HOW_TO_INSTALL}")
    major, minor, patch = etcd_version()
    return f"etcd: {{local: {{imageTag: {major}.{minor}.{patch}-0}}}}"


def phases(node, command, *names):
    """Runs these phases of ``kubeadm COMMAND``."""
    for name in names:
        node.type(f"kubeadm {command} phase {name} --config kubeadm.yaml")


def init(first, store):
    """Runs the phases of ``kubeadm init`` that need no kubelet and no image."""
    first.runs_api_server = True
    configure_first(first, store)
    phases(first, "init", "certs all", "kubeconfig all", "etcd local", "control-plane all")
    first.wait_for_probes("kube-apiserver")
    eventually(first.publish, "mirror pods")
    phases(first, "init", "upload-config all", "bootstrap-token")


def join(first, node):
    """Runs the phases of ``kubeadm join --control-plane`` that add a learner, start it, and promote it."""
    node.path("etc/kubernetes/pki/etcd").mkdir(parents=True)
    for pattern in ("super-admin.conf", "pki/*ca.*", "pki/sa.*", "pki/etcd/ca.*"):
        for file in first.path("etc/kubernetes").glob(pattern):
            shutil.copy(file, node.folder / file.relative_to(first.folder))
    joining = {
        "kind": "JoinConfiguration",
        "controlPlane": {"localAPIEndpoint": {"advertiseAddress": node.address}},
        "discovery": {"file": {"kubeConfigPath": KUBECONFIG}},
    }
    configure(node, joining | registration(node))
    prepare = (f"control-plane-prepare {each}" for each in ("certs", "kubeconfig", "control-plane"))
    phases(node, "join", *prepare, "etcd-join")
    assert node.publish()
    # A kubelet would request this file, from which kubeadm reads the name of the node.
    node.type(
        f"kubeadm init phase kubeconfig kubelet --node-name {node.name} "
        f"--apiserver-advertise-address {first.address} --kubernetes-version {kubernetes_version()}"
    )


def upgrade(node):
    """Runs the phase of ``kubeadm upgrade`` that replaces the static pods, and renews their certificates."""
    assert node.publish()
    node.type("kubeadm upgrade node phase control-plane", node.publish)


def on_all(nodes, *steps):
    """Runs each step on all nodes before the next step."""
    for step in steps:
        for node in nodes:
            node.type(step.replace("--name n1", f"--name {node.name}"))


def back_up(nodes):
    """Saves a backup at the first node, and copies it to the others."""
    nodes[0].type(BACKUP)
    for node in nodes[1:]:
        shutil.copy(nodes[0].path("backup.db"), node.folder)


def wait_for_control_plane(nodes):
    for node in nodes:
        node.wait_for_probes("etcd")
    nodes[0].wait_for_probes("kube-apiserver")


def ours(node, command):
    """Runs ``paxos-rsm`` with the variables of the page."""
    return node.type(BACKUP.replace("snapshot save backup.db", command))


def voters(node):
    """Returns the names of the voting members."""
    members = json.loads(ours(node, "member list -w json"))["members"]
    return sorted(each["name"] for each in members if not each.get("isLearner"))


def create(node, name):
    """Creates a config map. Returns its resource version."""
    return int(node.type(f"kubectl create configmap {name} -o jsonpath={{.metadata.resourceVersion}}"))


def config_maps(node):
    """Returns all config maps, by name."""
    listed = json.loads(node.type("kubectl get configmaps -o json"))
    return {each["metadata"]["name"]: each for each in listed["items"]}


def test_kubeadm_founds_a_cluster_with_our_image_which_is_then_restored(nodes):
    first, *others = nodes
    flags = [
        {"name": name[2:], "value": value}
        for name, value in zip(RECOMMENDED[::2], RECOMMENDED[1::2], strict=True)
    ]
    init(first, f"{STATIC_POD}    extraArgs: {json.dumps(flags)}")
    for node in others:
        join(first, node)
    wait_for_control_plane(nodes)
    assert voters(first) == ["n1", "n2", "n3"]
    assert "a test restore succeeded" in ours(first, "backup --to backups")

    # A restore loses what was created after the backup, and raises the revision.
    create(first, "before")
    saved = config_maps(first)
    back_up(nodes)
    seen = create(first, "after")
    on_all(nodes, STOP_KUBERNETES, STOP_STORE, RESTORE, START)
    wait_for_control_plane(nodes)
    assert config_maps(first) == saved
    assert create(first, "later") > 10**15
    # A client that has seen the lost object must list again.
    watch = f"/api/v1/namespaces/default/configmaps?watch=1&resourceVersion={seen}&timeoutSeconds=60"
    assert json.loads(first.type(f"kubectl get --raw '{watch}'"))["object"]["reason"] == "Expired"

    # kubeadm can remove a member.
    others[-1].type("kubeadm reset phase remove-etcd-member")
    assert voters(first) == ["n1", "n2"]


def test_a_cluster_moves_from_etcd_and_is_then_upgraded(nodes):
    first, *others = nodes
    init(first, with_etcd())
    for node in others:
        join(first, node)
    create(first, "before")
    saved = config_maps(first)

    configure_first(first, STATIC_POD)
    first.type(UPLOAD)
    on_all(nodes, STOP_KUBERNETES)
    back_up(nodes)
    on_all(nodes, STOP_STORE, RESTORE, CHANGE_IMAGE, START)
    wait_for_control_plane(nodes)
    assert config_maps(first) == saved
    create(first, "after")

    # The upgrade writes a manifest whose --initial-cluster names only this member.
    major, minor, _ = RELEASE.split(".")
    later = f"{major}.{int(minor) + 1}.0"
    first.type(
        "kubectl -n kube-system get configmap kubeadm-config -o yaml"
        f" | sed 's/imageTag: {RELEASE}/imageTag: {later}/' | kubectl replace -f -"
    )
    for node in nodes:
        upgrade(node)
        assert node.container("etcd")["image"] == f"registry.example/paxos-rsm/etcd:{later}"
    wait_for_control_plane(nodes)
    assert voters(first) == ["n1", "n2", "n3"]
    assert sorted(config_maps(first)) == ["after", "before"]


def test_a_changed_image_alone_does_not_start_an_empty_store(new_node):
    node = new_node("n1")
    configure_first(node, with_etcd())
    phases(node, "init", "certs all", "etcd local")
    eventually(node.path("var/lib/etcd/member/snap/db").exists, "etcd's data")
    configure_first(node, STATIC_POD)
    phases(node, "init", "etcd local")
    assert "/var/lib/etcd has the data of an etcd" in node.last_words("etcd")


def test_kubernetes_uses_external_servers_with_tls_and_access_control(nodes, new_node):
    first, servers = nodes[0], [new_node(name) for name in ("db1", "db2", "db3")]
    first.type(f"paxos-rsm cert {' '.join(each.address for each in servers)} --user root --user kubernetes")
    certs = first.path("certs")
    members = ",".join(f"{each.name}=https://{each.address}:2380" for each in servers)
    for each in servers:
        flags = [f"--name={each.name}", f"--initial-cluster={members}", *RECOMMENDED]
        for port, kind, prefix in ((2379, "client", ""), (2380, "peer", "peer-")):
            flags += [
                f"--listen-{kind}-urls=https://{each.address}:{port}",
                f"--{prefix}cert-file={certs / each.address}.crt",
                f"--{prefix}key-file={certs / each.address}.key",
                f"--{prefix}trusted-ca-file={certs}/ca.crt",
            ]
        each.start("paxos-rsm", "server", *flags)

    # Enables access control, and adds the user of Kubernetes.
    as_root = (
        f"export PAXOS_RSM_ENDPOINTS=https://{servers[0].address}:2379 "
        "PAXOS_RSM_DIAL_TIMEOUT=1m PAXOS_RSM_COMMAND_TIMEOUT=1m "
        "PAXOS_RSM_CACERT=certs/ca.crt PAXOS_RSM_CERT=certs/root.crt PAXOS_RSM_KEY=certs/root.key\n"
    )
    first.type(as_root + "paxos-rsm user add root --no-password; paxos-rsm auth enable")

    first.type(as_root + ADD_USER)
    shutil.copytree(certs, first.path("etc/kubernetes/pki/paxos"))

    # The API server stores its objects there, and kubeadm starts no etcd.
    init(first, EXTERNAL)
    create(first, "outside")
    assert "etcd" not in first.manifests
    assert "/default/outside" in first.type(
        as_root + "paxos-rsm get /registry/configmaps --prefix --keys-only"
    )
