"""Users and roles for the tests of the web page, and the ways in which they log in."""

import base64
import json
from http.client import HTTPConnection, HTTPSConnection

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from paxos_rsm.store.key_ranges import prefix_end

PASSWORD = "secret"
PERMISSIONS = {
    "ann": {"ann/": "READWRITE", "shared/": "READ", "drop/": "WRITE"},
    "bob": {"shared/": "READ"},
}


def encoded(data):
    return base64.b64encode(data).decode()


def post(address, method, token="", tls=None, **request):
    connection = HTTPSConnection(address, context=tls) if tls else HTTPConnection(address)
    try:
        connection.request(
            "POST", f"/v3/{method}", json.dumps(request), {"Authorization": token} if token else {}
        )
        response = connection.getresponse()
        answer = json.load(response)
    finally:
        connection.close()
    assert response.status == 200, answer
    return answer


def enable_access_control(call):
    for key in (b"ann/diary", b"shared/menu", b"shared/menu", b"private/plan"):
        call("kv/put", key=encoded(key), value=encoded(b"text of " + key))
    for name in ("root", *PERMISSIONS):
        call("auth/user/add", name=name, password=PASSWORD)
        call("auth/role/add", name=name)
        call("auth/user/grant", user=name, role=name)
        for prefix, kind in PERMISSIONS.get(name, {}).items():
            key, end = encoded(prefix.encode()), encoded(prefix_end(prefix.encode()))
            call("auth/role/grant", name=name, perm={"key": key, "range_end": end, "permType": kind})
    call("auth/enable")


def signing_option(folder, *, only_verifies=False):
    """Creates a key pair, and returns the value of ``--auth-token`` that the manual gives."""
    key = ec.generate_private_key(ec.SECP256R1())
    private, public = folder / "jwt.key", folder / "jwt.pub"
    private.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    public.write_bytes(key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo))
    option = f"jwt,sign-method=ES256,pub-key={public},ttl=10m"
    return option if only_verifies else f"{option},priv-key={private}"


def submit_login(stage, name):
    stage.shows("Log in", "#login")
    stage.browser.type("#login [name=name]", name)
    stage.browser.type("#login [name=password]", PASSWORD)
    stage.click("Log in", "#login")


def log_in(stage, name):
    submit_login(stage, name)
    stage.shows(f"Log out {name}", "header")
