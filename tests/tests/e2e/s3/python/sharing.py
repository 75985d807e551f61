"""CORS, form uploads, and presigned URLs of Signature Version 2."""

import json
import os

import s3fs
from raw import HOST, send, signed, start
from support import (
    BUCKET,
    ENDPOINT,
    MIB,
    Upload,
    client,
    content,
    dfs,
    get,
    head,
    issue_key,
    keys,
    main,
    outcome,
    put,
    run,
)
from urllib3 import encode_multipart_formdata

ORIGIN = "http://app.localhost"
ALLOWED = "Access-Control-Allow-Origin"
RULES = [
    {
        "ID": "app",
        "AllowedOrigins": ["http://*.localhost"],
        "AllowedMethods": ["GET", "PUT"],
        "AllowedHeaders": ["Content-Type", "x-amz-*"],
        "ExposeHeaders": ["ETag"],
        "MaxAgeSeconds": 60,
    },
    {"AllowedOrigins": ["*"], "AllowedMethods": ["HEAD"]},
]


def preflight(method="PUT", names="", origin=ORIGIN, bucket=BUCKET):
    asked = {"Access-Control-Request-Method": method, "Access-Control-Request-Headers": names}
    return start("OPTIONS", f"/{bucket}/k", {"Origin": origin} | asked).getresponse()


def set_rules(s3, rules):
    return outcome(s3.put_bucket_cors, Bucket=BUCKET, CORSConfiguration={"CORSRules": rules})


def cors_rules_answer_preflights_and_mark_responses(writer=None):
    s3, writer = client(), writer or client(key="4242")
    put(s3, "k")
    assert preflight().status == preflight(bucket="missing").status == 403
    assert set_rules(s3, RULES) == "ok"
    for fault in [{"AllowedMethods": ["PATCH"]}, {"AllowedOrigins": ["*.*"]}, {"ExposeHeaders": ["*"]}]:
        assert set_rules(s3, [RULES[0] | fault]) == "InvalidRequest"
    assert s3.get_bucket_cors(Bucket=BUCKET)["CORSRules"] == RULES

    allowed = preflight(names="content-type,X-Amz-Date").headers
    assert (allowed[ALLOWED], allowed["Access-Control-Max-Age"]) == (ORIGIN, "60")
    assert allowed["Access-Control-Allow-Headers"] == "content-type, x-amz-date"
    anyone = preflight("HEAD").headers
    assert (anyone[ALLOWED], anyone["Access-Control-Allow-Credentials"]) == ("*", None)
    for denied in [preflight("DELETE"), preflight(names="range"), preflight(origin=f"{ORIGIN}.test")]:
        assert (denied.status, denied.headers[ALLOWED]) == (403, None)
    for request, status, origin in [
        (signed("GET", f"/{BUCKET}/k", origin=ORIGIN), 200, ORIGIN),
        (signed("GET", "/missing", origin=ORIGIN, host=f"{BUCKET}.localhost"), 404, ORIGIN),
        (("GET", f"/{BUCKET}/k", {"Origin": ORIGIN}), 403, ORIGIN),
        (signed("GET", f"/{BUCKET}/k", origin="null"), 200, None),
        (signed("GET", f"/{BUCKET}/k"), 200, None),
    ]:
        reply = start(*request).getresponse()
        assert (reply.status, reply.headers[ALLOWED], reply.headers["Vary"]) == (status, origin, "Origin")

    dfs("chmod", "777", f"/buckets/{BUCKET}")
    put(writer, "theirs")
    assert set_rules(writer, RULES) == "AccessDenied"
    for action in [writer.get_bucket_cors, writer.delete_bucket_cors]:
        assert outcome(action, Bucket=BUCKET) == "AccessDenied"
    s3.delete_bucket_cors(Bucket=BUCKET)
    assert preflight().status == 403


def cors_rules_of_a_private_bucket_apply_with_tokens():
    cors_rules_answer_preflights_and_mark_responses(client(0, *issue_key("nobody").values()))


def form(s3, key="k", fields=None, conditions=(), seconds=600):
    conditions = [*conditions, *({name: value} for name, value in (fields or {}).items())]
    return s3.generate_presigned_post(BUCKET, key, fields, conditions, seconds)["fields"]


def posting(fields, data=b"new", bucket=BUCKET):
    """The arguments for `start` and `send`."""
    body, kind = encode_multipart_formdata([*fields.items(), ("file", ("dir/ü.txt", data)), ("submit", "")])
    return "POST", f"/{bucket}", {"Content-Type": kind}, body


def a_form_stores_its_file_and_fields():
    tags = "<Tagging><TagSet><Tag><Key>a b</Key><Value>c</Value></Tag></TagSet></Tagging>"
    stored = {"Content-Type": "text/plain", "x-amz-meta-a": "b", "acl": "private", "tagging": tags}
    for s3, signature in [(client(), "signature"), (client(signature_version="s3v4"), "x-amz-signature")]:
        for size in [0, 5, MIB, 3 * MIB + 1]:
            for conditions in [[], [["content-length-range", size, size]]]:
                fields = form(s3, "in/${filename}", stored, conditions) | {"x-ignore-this": "1"}
                assert signature in fields
                reply = start(*posting(fields, content(size, size))).getresponse()
                assert reply.status == 204, reply.read()
                assert get(s3, "in/ü.txt") == content(size, size)
        found = head(s3, "in/ü.txt")
        assert (found["ContentType"], found["Metadata"]) == ("text/plain", {"a": "b"})
        assert reply.headers["ETag"] == found["ETag"]
        assert reply.headers["Location"] == f"{ENDPOINT}/{BUCKET}/in/%C3%BC.txt"
        assert s3.get_object_tagging(Bucket=BUCKET, Key="in/ü.txt")["TagSet"] == [
            {"Key": "a b", "Value": "c"}
        ]
        assert b"<Key>a&amp;b</Key>" in send(*posting(form(s3, "a&b", {"success_action_status": "201"})))
        reply = start(*posting(form(s3, "k", {"success_action_redirect": f"{ORIGIN}/?a=1"}))).getresponse()
        assert reply.status == 303
        assert reply.headers["Location"].startswith(f"{ORIGIN}/?a=1&bucket={BUCKET}&key=k&etag=%22")


def a_refused_form_leaves_the_old_object():
    put(client(), "k", b"old")
    client().create_bucket(Bucket="other")
    for s3 in [client(), client(signature_version="s3v4")]:
        plain, images = form(s3), form(s3, conditions=[["starts-with", "$Content-Type", "image/"]])
        for fields, code in [
            ({"key": "k"}, "AccessDenied"),
            (plain | {"key": "other"}, "AccessDenied"),
            (plain | {"Key": "other"}, "MalformedPOSTRequest"),
            (plain | {"x-amz-meta-a": "b"}, "AccessDenied"),
            (plain | {"x-ignore-a": "b" * 40_000}, "MaxPostPreDataLengthExceededError"),
            (images, "AccessDenied"),
            (images | {"Content-Type": "image/png,text/html"}, "AccessDenied"),
            (images | {"policy": plain["policy"]}, "SignatureDoesNotMatch"),
            (form(s3, "in/${filename}") | {"key": "in/../k"}, "InvalidArgument"),
            (form(s3, seconds=-5), "AccessDenied"),
            (form(s3, conditions=[["ends-with", "$key", "k"]]), "InvalidPolicyDocument"),
            (form(s3, fields={"acl": "public-read"}), "NotImplemented"),
            (form(s3, fields={"x-amz-copy-source": f"{BUCKET}/k"}), "NotImplemented"),
            (form(s3, fields={"x-amz-checksum-crc32": "y/Q5Jg=="}), "BadDigest"),
            (form(client(key="4242")), "AccessDenied"),
        ]:
            assert (answer := send(*posting(fields))) == code, (answer, fields)
        assert send(*posting(plain, bucket="other")) == "AccessDenied"
        for size in [1000, 2 * MIB]:
            exact = form(s3, conditions=[["content-length-range", size, size]])
            assert send(*posting(exact, bytes(size + 1))) == "EntityTooLarge"
            assert send(*posting(exact, bytes(size - 1))) == "EntityTooSmall"
            *request, body = posting(plain, bytes(size))
            assert send(*request, body[:-500]) == "MalformedPOSTRequest"
        assert (keys(s3), get(s3, "k")) == (["k"], b"old")


def default_presigned_urls_work():
    s3, key = client(), "a b+c&ü~(1)/%41.txt"

    def url(operation, seconds=600, **more):
        return s3.generate_presigned_url(operation, {"Bucket": BUCKET, "Key": key} | more, seconds)

    typed = url("put_object", ContentType="text/plain", Metadata={"a": "b c"})
    assert send("PUT", typed, {"Content-Type": "text/plain"}, b"sent") == b""
    assert head(s3, key)["Metadata"] == {"a": "b c"}
    s3cmd = [os.environ["S3CMD"], f"--host={HOST}", f"--host-bucket={HOST}"]
    for link in [
        url("get_object"),
        url("get_object", ResponseContentDisposition='attachment; filename="a b"', VersionId="null"),
        s3fs.S3FileSystem().url(f"{BUCKET}/{key}"),
        run(*s3cmd, "signurl", f"s3://{BUCKET}/{key}", "+31536000").strip(),
    ]:
        assert "AWSAccessKeyId=" in link
        assert send("GET", link) == b"sent", link
    assert (
        send("GET", url("get_object").replace(f"/{BUCKET}", ""), {"Host": f"{BUCKET}.localhost"}) == b"sent"
    )
    assert send("PUT", url("upload_part", UploadId=Upload(s3, key).id, PartNumber=1), body=b"part") == b""
    assert b"<Tagging" in send("GET", url("get_object_tagging"))
    for operation in ["list_objects", "list_objects_v2"]:
        listing = {"ClientMethod": operation, "Params": {"Bucket": BUCKET}}
        assert send("GET", s3.generate_presigned_url(**listing)) == "AccessDenied"
        assert b"<Contents>" in send(
            "GET", client(signature_version="s3v4").generate_presigned_url(**listing)
        )

    assert send("GET", url("get_object", -5)) == "AccessDenied"
    for request in [
        ("DELETE", url("get_object")),
        ("GET", url("get_object").replace(".txt", ".bak")),
        ("GET", url("get_object").replace("Expires=", "Expires=1")),
        ("GET", url("get_object") + "&attributes"),
        ("GET", url("get_object") + "&response-content-type=text/html"),
        ("PUT", typed, {"Content-Type": "text/html"}),
        ("PUT", url("put_object"), {"x-amz-copy-source": f"{BUCKET}/other"}),
        ("PUT", url("put_object") + f"&X-Amz-Copy-Source={BUCKET}/other"),
    ]:
        assert send(*request) == "SignatureDoesNotMatch", request


def a_replacement_admits_no_new_reader():
    s3, other = client(), client(key="2001")
    dfs("chmod", "755", f"/buckets/{BUCKET}")
    put(s3, "source", b"open")

    def multipart(key, **more):
        upload = Upload(s3, key, **more)
        upload.complete([upload.send(1, b"new")])

    def copy(key, source="source", **more):
        s3.copy_object(Bucket=BUCKET, Key=key, CopySource=f"{BUCKET}/{source}", **more)

    writers = [lambda key, **more: put(s3, key, b"new", **more), multipart, copy]
    writers.append(lambda key, **more: copy(key, key, MetadataDirective="REPLACE", **more))
    for write in writers:
        put(s3, "k", b"old")
        dfs("chmod", "600", f"/buckets/{BUCKET}/k")
        dfs("setfacl", "-m", "u:2003:r", f"/buckets/{BUCKET}/k")
        before = dfs("getfacl", f"/buckets/{BUCKET}/k")
        write("k")
        assert (outcome(get, other, "k"), dfs("getfacl", f"/buckets/{BUCKET}/k")) == ("AccessDenied", before)
        dfs("chmod", "644", f"/buckets/{BUCKET}/k")
        assert outcome(get, other, "k") == "ok"
        write("k", ACL="private")
        assert outcome(get, other, "k") == outcome(get, client(key="2003"), "k") == "AccessDenied"

    s3.put_object_acl(Bucket=BUCKET, Key="source", ACL="private")
    assert outcome(get, other, "source") == "AccessDenied"
    assert outcome(s3.put_bucket_acl, Bucket=BUCKET, ACL="private") == "InvalidRequest"


def nothing_is_published_by_default():
    s3 = client()
    put(s3, "k")
    dfs("chmod", "-R", "777", "/buckets")
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    policy = json.dumps({"Statement": statement | {"Resource": f"arn:aws:s3:::{BUCKET}/*"}})
    assert outcome(s3.put_bucket_policy, Bucket=BUCKET, Policy=policy) == "AccessDenied"
    assert send("GET", f"/{BUCKET}/k") == "AccessDenied"


main(globals())
