"""AssumeRoleWithWebIdentity, and what boto3 and a browser do with its keys."""

import json
import os
import time
import unittest

import boto3
import rig
import urllib3
from s3_clients import anonymous, connect, outcome

ROLE = "arn:aws:iam::000000000000:role/any"


class WebIdentity(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.issuer = rig.Issuer()
        cls.cluster = rig.Cluster(issuer=cls.issuer)
        cls.cluster.dfs("mkdir", "-m", "1777", "/buckets")
        token = rig.directory("jwt") / "token"
        token.write_text(cls.issuer.jwt("ada") + "\n")
        os.environ.update(
            AWS_ENDPOINT_URL=cls.cluster.s3,
            AWS_CA_BUNDLE=str(cls.cluster.ca),
            AWS_WEB_IDENTITY_TOKEN_FILE=str(token),
            AWS_ROLE_ARN=ROLE,
        )
        cls.session = boto3.Session()
        cls.s3 = cls.session.client("s3")
        cls.s3.create_bucket(Bucket="inbox")
        cls.sts = anonymous(cls.cluster, service="sts", node=1)

    def assume(self, jwt, **more):
        reply = self.sts.assume_role_with_web_identity(
            RoleArn=ROLE, RoleSessionName="test", WebIdentityToken=jwt, **more
        )
        return reply["Credentials"]

    def test_a_brief_jwt_yields_a_key_for_the_requested_time(self):
        for seconds, more in [
            (3600, {}),
            (900, {"DurationSeconds": 900}),
            (43_200, {"DurationSeconds": 43_200}),
        ]:
            before = time.time()
            key = self.assume(self.issuer.jwt("bob", 120), **more)
            self.assertTrue(before - 5 < key["Expiration"].timestamp() - seconds < time.time() + 5)
            self.assertEqual(self.assume(self.issuer.jwt("bob"), **more)["AccessKeyId"], key["AccessKeyId"])

    def test_a_key_acts_as_its_user_until_it_is_revoked(self):
        key = self.assume(self.issuer.jwt("eve"))
        eve = connect(
            self.cluster, boto3.Session(key["AccessKeyId"], key["SecretAccessKey"], key["SessionToken"])
        )
        eve.create_bucket(Bucket="eve")
        self.assertEqual(outcome(eve.list_objects, Bucket="inbox"), "AccessDenied")
        self.cluster.dfs("token", "revoke", key["AccessKeyId"])
        self.assertIn(outcome(eve.list_objects, Bucket="eve"), ["AccessDenied", "InvalidAccessKeyId"])

    def test_bad_requests_get_no_key(self):
        good = self.issuer.jwt("ada")
        for jwt in ["none", good[:-8], self.issuer.jwt("ada", -3600), self.issuer.jwt("ada", aud="other")]:
            with self.assertRaisesRegex(
                self.sts.exceptions.InvalidIdentityTokenException, ": the login was refused$"
            ):
                self.assume(jwt)
        for more in [{"DurationSeconds": 43_201}, {"Policy": "{}"}, {"jwt": "x" * 40_000}]:
            self.assertEqual(outcome(self.assume, **{"jwt": good} | more), "ValidationError")
        self.assertEqual(outcome(self.sts.get_caller_identity), "InvalidAction")

    def test_links_and_forms_carry_the_session_token(self):
        http = urllib3.PoolManager(ca_certs=str(self.cluster.ca))
        for version in ["s3", "s3v4"]:
            s3 = connect(self.cluster, self.session, signature_version=version)
            post = s3.generate_presigned_post("inbox", version)
            link = s3.generate_presigned_url("get_object", {"Bucket": "inbox", "Key": version})
            self.assertIn("x-amz-security-token", post["fields"])
            self.assertIn("x-amz-security-token", link.lower())
            http.request("POST", post["url"], fields=post["fields"] | {"file": ("a", b"sent")})
            self.assertEqual(http.request("GET", link).data, b"sent")

    def test_a_browser_uploads_from_another_origin(self):
        s3, port, where = self.s3, rig.free_port(), {"Bucket": "inbox", "Key": "page"}
        [recipe] = rig.recipes("s3-sharing.md", "Allow pages of another origin", "python")
        recipe = recipe.replace("https://app.example.org", f"http://127.0.0.1:{port}")
        rig.run(rig.TOOLS["python"], "-c", f"import boto3\ns3 = boto3.client('s3')\n{recipe}")
        settings = rig.TOOLS | {
            "port": port,
            "put": s3.generate_presigned_url("put_object", where | {"ContentType": "text/csv"}),
            "get": s3.generate_presigned_url("get_object", where),
            "post": s3.generate_presigned_post(
                "inbox", "in/${filename}", Conditions=[["content-length-range", 1, 2_000_000]]
            ),
        }
        seen = json.loads(rig.run("node", rig.HERE / "s3_upload.mjs", json.dumps(settings)).stdout)
        self.assertEqual(seen["127.0.0.1"], [s3.head_object(**where)["ETag"], "127.0.0.1", 204, 400])
        self.assertEqual(seen["localhost"], ["blocked"] * 4)
        self.assertEqual(s3.head_object(Bucket="inbox", Key="in/größe.bin")["ContentLength"], 2_000_000)
