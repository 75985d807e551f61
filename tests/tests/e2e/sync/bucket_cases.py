"""What S3 shows of a mirrored bucket."""

import json
import re
import subprocess

from cairn_rig import free_port
from rig import Case, Cluster, attempt, changes, dfs, summary

CORS = (
    "<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod>"
    "<AllowedOrigin>https://example.com</AllowedOrigin></CORSRule></CORSConfiguration>"
)


def s3(cluster, path, *options):
    superuser = f"000:{cluster.env['AWS_SECRET_ACCESS_KEY']}"
    signature = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", superuser]
    unsigned = ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    url = f"{cluster.env['AWS_ENDPOINT_URL']}/{path}"
    return subprocess.check_output(["curl", "-s", url, *signature, *unsigned, *options], text=True)


def view(cluster, bucket):
    listing = s3(cluster, bucket)
    shown = [re.findall("<Contents>.*</Contents>", listing)]
    for key in re.findall("<Key>(.*?)</Key>", listing):
        headers = s3(cluster, f"{bucket}/{key}", "-I", "-H", "x-amz-checksum-mode: ENABLED")
        shown += sorted(re.findall("(?m)^(?:x-amz-(?:meta|checksum|tag)|etag|content|last).*", headers))
    shown += re.findall("<CORSRule>.*", s3(cluster, f"{bucket}?cors="))
    return shown + re.findall("<CreationDate>.*?<", s3(cluster, ""))


class Buckets(Case):
    def clusters(self):
        self.act_as_superuser()
        self.a, self.b = (Cluster(name, f"--s3={free_port()}") for name in "ab")
        self.a.dfs("mkdir", "-p", "/buckets/west")
        self.put("west/a/b/c", "hello", "x-amz-tagging: k=v", "x-amz-checksum-crc32: NhCmhg==")
        self.put("west/a/empty", "")
        self.put("west/marker/", "")
        self.put("west/marker/key", "x")
        self.put("west?cors=", CORS)
        return self.a, self.b

    def put(self, path, body, *headers):
        options = [it for header in (*headers, "x-amz-meta-key: 1234") for it in ("-H", header)]
        self.assertEqual(s3(self.a, path, "-X", "PUT", "-d", body, *options), "")

    def test_a_bucket_looks_the_same_after_a_switch(self):
        a, b = self.clusters()
        pair = [a.url("/buckets/west"), b.url("/buckets/east")]
        dfs("mirror", "init", *pair)
        dfs("mirror", "run", *pair)
        self.assertEqual(view(b, "east"), view(a, "west"))
        self.put("west/a/b/d", "new")
        s3(a, "west/marker/", "-X", "DELETE")
        a.dfs("mv", "/buckets/west/a/b/c", "/buckets/west/a/c")
        expected = view(a, "west")
        self.assertRegex(json.dumps(expected), "NhCmhg==.*1234.*example.com")
        dfs("mirror", "demote", pair[0])
        dfs("mirror", "run", *pair)
        self.assertIn("nothing is missing", dfs("mirror", "promote", pair[1]))
        self.assertEqual(changes(summary("mirror", "run", *reversed(pair))), {})
        self.assertEqual([view(a, "west"), view(b, "east")], [expected] * 2)
        dfs("sync", pair[1], a.url("/buckets/synced"))
        a.dfs("cp", "-a", "/buckets/synced", "/buckets/copied")
        self.assertIn("x-amz-meta-key: 1234", s3(a, "copied/a/c", "-I"))
        a.dfs("chmod", "777", "/buckets")
        attempt("--user=1234", "sync", pair[1], a.url("/buckets/users"))
        self.assertIn("x-amz-meta-key: 1234", s3(a, "users/a/c", "-I"))

    def test_rules_that_a_rename_has_ended_are_not_carried(self):
        a, b = self.clusters()
        pair = [a.url("/buckets"), b.url("/buckets")]
        dfs("mirror", "init", *pair)
        dfs("mirror", "run", *pair)
        self.assertIn("example.com", s3(b, "west?cors="))
        a.dfs("mv", "/buckets/west", "/buckets/other")
        dfs("mirror", "run", *pair)
        self.assertIn("NoSuchCORS", s3(b, "other?cors="))
