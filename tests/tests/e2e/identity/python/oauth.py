"""`dfs login` against a scripted issuer that is strict, slow and unreliable."""

import base64
import hashlib
import json
import re
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl

import rig
from rig import DFS, run

SECRET = "client-secret"
signer = rig.Issuer()


class Request(BaseHTTPRequestHandler):
    def do_GET(self):
        form = dict(parse_qsl(self.rfile.read(int(self.headers.get("content-length", 0))).decode()))
        reply = {"error": "invalid_client"}
        if not form or self.headers.get("authorization") == self.server.authorization:
            reply = self.server.answer(self.path, form)
        if reply != "reset":
            self.send_response(503 if reply == "busy" else 400 if "error" in reply else 200)
            self.end_headers()
            self.wfile.write(json.dumps(reply).encode())

    do_POST = do_GET

    def log_message(self, *_):
        pass


class StrictIssuer(ThreadingHTTPServer):
    """Demands PKCE, denies offline access, and accepts each refresh token once.

    It lists a way to send the secret that it refuses, and sends numbers as text.
    """

    def __init__(self, authorization):
        super().__init__(("127.0.0.1", 0), Request)
        self.url, self.authorization = f"http://127.0.0.1:{self.server_port}", authorization
        self.faults, self.serial, self.revoked = [], 0, None
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def answer(self, path, form):
        if path == "/token":
            return self.grant(form, self.faults.pop(0) if self.faults else None)
        if path == "/revoke":
            self.revoked = form["token"]
            return {}
        if path == "/device":
            if "code_challenge" not in form:
                return {"error": "invalid_request"}
            if "offline_access" in form["scope"]:
                return {"error": "invalid_scope"}
            return {
                "device_code": form["code_challenge"],
                "user_code": "U",
                "verification_url": self.url,
                "expires_in": "600",
                "interval": 0,
            }
        return {
            "issuer": self.url,
            "jwks_uri": f"{signer.url}/jwks",
            "token_endpoint": f"{self.url}/token",
            "device_authorization_endpoint": f"{self.url}/device",
            "revocation_endpoint": f"{self.url}/revoke",
            "scopes_supported": ["openid", "offline_access"],
            "token_endpoint_auth_methods_supported": ["client_secret_basic", "client_secret_post"],
        }

    def grant(self, form, fault):
        if fault in ("busy", "reset"):
            return fault
        if "device_code" in form:
            digest = hashlib.sha256(form["code_verifier"].encode()).digest()
            is_valid = base64.urlsafe_b64encode(digest).decode() == form["device_code"] + "="
        else:
            is_valid = form["refresh_token"] == str(self.serial) and "openid" in form["scope"]
        if not is_valid:
            return {"error": "invalid_grant"}
        self.serial += 1
        time.sleep(6 if fault == "slow" else 0)
        reply = {"access_token": "opaque", "expires_in": "3599", "refresh_token": str(self.serial)}
        return reply if fault == "no ID token" else reply | {"id_token": signer.jwt("ada", iss=self.url)}


class OAuth(unittest.TestCase):
    def outlast_faults(self, authorization, settings):
        issuer = StrictIssuer(authorization)
        cluster = rig.Cluster(issuer=issuer, datanodes=0, oidc=settings)
        env = cluster.client()
        issuer.faults = ["busy", "reset"]
        run(DFS, "login", env=env)
        (stored,) = Path(env["HOME"]).rglob("*.toml")
        self.assertNotIn(SECRET, stored.read_text())

        def refresh(*faults, commands=1):
            issuer.faults = list(faults)
            stored.write_text(re.sub(r"renew_at_ms = \d+", "renew_at_ms = 0", stored.read_text()))
            with ThreadPoolExecutor(commands) as pool:
                return "".join(pool.map(lambda _: run(DFS, "whoami", env=env).stderr, range(commands)))

        self.assertEqual(refresh("slow", commands=4), "")
        self.assertIn("no ID token", refresh("no ID token"))
        self.assertIn("503", refresh("busy"))
        self.assertEqual(refresh(), "")
        run(DFS, "logout", env=env)
        self.assertEqual((issuer.serial, issuer.revoked), (4, "4"))

    def test_a_public_client(self):
        self.outlast_faults(None, "")

    def test_a_client_with_a_secret(self):
        path = rig.WORK / "secret"
        path.write_text(f"\ufeff{SECRET}\r\n")
        path.chmod(0o600)
        basic = base64.b64encode(f"cairn:{SECRET}".encode()).decode()
        self.outlast_faults(f"Basic {basic}", f'client_secret_file = "{path}"')
