"""Signatures, the encodings of bodies, and keys."""

import base64
import os
import zlib

from cairn_rig import eventually
from raw import Signer, request, send, sha256
from support import (
    BUCKET,
    MIB,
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
)

SIGNED = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
SIGNED_TRAILER = f"{SIGNED}-TRAILER"
UNSIGNED_TRAILER = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"


def crc32(data):
    return base64.b64encode(zlib.crc32(data).to_bytes(4)).decode()


def put_chunked(mode, data, chunk, crc=None, length=None, damage=lambda body: body):
    headers = {"content-encoding": "aws-chunked,gzip", "x-amz-decoded-content-length": length or len(data)}
    if mode != SIGNED:
        headers["x-amz-trailer"] = "x-amz-checksum-crc32"
    signer, body = Signer("PUT", f"/{BUCKET}/k", mode, headers), b""
    for piece in [*(data[at : at + chunk] for at in range(0, len(data), chunk)), b""]:
        body += b"%x" % len(piece)
        if mode != UNSIGNED_TRAILER:
            body += b";chunk-signature=" + signer.sign("-PAYLOAD", signer.last, sha256(b""), sha256(piece))
        body += b"\r\n" + (piece + b"\r\n" if piece else b"")
    if mode != SIGNED:
        trailer = f"x-amz-checksum-crc32:{crc or crc32(data)}".encode()
        body += trailer + b"\r\n"
        if mode == SIGNED_TRAILER:
            signature = signer.sign("-TRAILER", signer.last, sha256(trailer + b"\n"))
            body += b"x-amz-trailer-signature:" + signature + b"\r\n"
    return send("PUT", f"/{BUCKET}/k", signer.headers, damage(body + b"\r\n"))


def every_kind_of_body_is_decoded_and_verified():
    s3, target = client(), f"/{BUCKET}/k"
    for size, chunk in [(0, 1), (20_000, 8192), (2 * MIB + 1, 65536), (2 * MIB + 2, 3 * MIB)]:
        for mode in [SIGNED, SIGNED_TRAILER, UNSIGNED_TRAILER]:
            data = content(f"{size} {mode}", size)
            assert put_chunked(mode, data, chunk) == b"", (size, mode)
            assert (get(s3, "k"), head(s3, "k")["ContentEncoding"]) == (data, "gzip")
    assert head(s3, "k", ChecksumMode="ENABLED")["ChecksumCRC32"] == crc32(data)

    put(s3, "k", b"old")
    for size in [1000, MIB + 1000]:
        data = content(size, size - 3) + b"end"

        def flip(body):
            return body.replace(b"end\r\n0", b"END\r\n0")

        def cut(body):
            return body[: body.index(b"end\r\n0") + 5]

        def without_trailer(body):
            return body[: body.rindex(b"x-amz-checksum")] + b"\r\n"

        for mode in [SIGNED_TRAILER, UNSIGNED_TRAILER]:
            assert put_chunked(mode, data, 65536, crc="AAAAAA==") == "BadDigest"
            assert put_chunked(mode, data, 65536, damage=without_trailer) == "InvalidRequest"
        for mode in [SIGNED, SIGNED_TRAILER, UNSIGNED_TRAILER]:
            flipped = "BadDigest" if mode == UNSIGNED_TRAILER else "SignatureDoesNotMatch"
            assert put_chunked(mode, data, 65536, damage=flip) == flipped
            assert put_chunked(mode, data, 65536, damage=cut) == "IncompleteBody"
            assert put_chunked(mode, data, 65536, length=size + 1) == "IncompleteBody"
            assert put_chunked(mode, data, 65536, length=size - 1) == "IncompleteBody"
        other_trailer = put_chunked(
            SIGNED_TRAILER, data, 65536, damage=lambda it: it.replace(b"crc32:", b"crc32:A")
        )
        assert other_trailer == "SignatureDoesNotMatch"
        assert request("PUT", target, data, payload=sha256(b"other")) == "XAmzContentSHA256Mismatch"
        assert request("PUT", target, data, content_md5="A" * 22 + "==") == "BadDigest"
        assert request("PUT", target, data, x_amz_checksum_crc32="AAAAAA==") == "BadDigest"
    assert request("PUT", target, content_md5="short") == "InvalidDigest"
    assert request("PUT", target, payload="UNSIGNED-PAYLOAD", content_length=6 << 30) == "EntityTooLarge"
    delete = b"<Delete><Object><Key>k</Key></Object></Delete>"
    assert request("POST", f"/{BUCKET}?delete=", delete, content_md5="A" * 22 + "==") == "BadDigest"
    assert request("POST", f"/{BUCKET}?delete=", b"<Delete>" * 50_000) == "MalformedXML"
    assert request("GET", "/k", host=f"{BUCKET}.localhost") == b"old"


every_kind_of_body_is_decoded_and_verified_over_https = every_kind_of_body_is_decoded_and_verified


def a_presigned_url_permits_only_what_it_says():
    s3 = client(signature_version="s3v4")

    def url(operation, seconds=600, signer=s3):
        return signer.generate_presigned_url(operation, {"Bucket": BUCKET, "Key": "k"}, ExpiresIn=seconds)

    put(s3, "secret", b"secret")
    assert send("PUT", url("put_object"), body=b"sent") == b""
    assert send("PUT", url("put_object"), {"x-amz-copy-source": f"{BUCKET}/secret"}) == "AccessDenied"
    assert send("PUT", url("put_object") + f"&x-amz-copy-source={BUCKET}/secret") == "SignatureDoesNotMatch"
    assert send("GET", url("get_object")) == b"sent"
    assert send("DELETE", url("get_object")) == "SignatureDoesNotMatch"
    assert send("GET", url("get_object").replace("/k?", "/secret?")) == "SignatureDoesNotMatch"
    assert send("GET", url("get_object", 604_801)) == "AuthorizationQueryParametersError"
    assert send("GET", f"/{BUCKET}/k", {"Authorization": "AWS root:AAAA"}) == "InvalidRequest"
    assert send("GET", f"/{BUCKET}/k") == "AccessDenied"
    for crc, expected in [(crc32(b""), b""), (crc32(b"other"), "BadDigest")]:
        summing = client(signature_version="s3v4", region_name="RegionOne")

        def add_checksum(request, crc=crc, **_):
            request.params["x-amz-checksum-crc32"] = crc

        summing.meta.events.register("before-sign.s3", add_checksum)
        assert send("PUT", url("put_object", signer=summing), body=b"sent") == expected
    brief = url("get_object", 1)
    (answer,) = eventually(lambda: {send("GET", brief)} - {b"sent"}, "the URL expires")
    assert answer == "AccessDenied"


def s3_keys_act_as_their_users_until_they_are_revoked():
    key, secret = issue_key("s3-ada").values()
    assert len(key) >= 3
    ada = client(key=key, secret=secret, signature_version="s3v4")
    assert outcome(keys, ada) == "AccessDenied"
    dfs("chown", "s3-ada", f"/buckets/{BUCKET}")
    data = content(1, 9 * MIB)
    with open("file", "wb") as file:
        file.write(data)
    ada.upload_file("file", BUCKET, "d/parts")
    ada.copy_object(Bucket=BUCKET, Key="copy", CopySource=f"{BUCKET}/d/parts")
    ada.put_object_tagging(Bucket=BUCKET, Key="copy", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    assert (get(ada, "copy"), keys(ada)) == (data, ["copy", "d/parts"])
    assert "s3-ada" in dfs("ls", "-l", f"/buckets/{BUCKET}/copy")
    assert (
        outcome(keys, client(key=key, secret=os.environ["AWS_SECRET_ACCESS_KEY"])) == "SignatureDoesNotMatch"
    )

    # An ordinary token is not an S3 key.
    dfs("token", "issue", "s3-ada")
    for other in [str(int(key) + 1), "s3-ada"]:
        assert outcome(keys, client(key=other, secret=secret)) == "InvalidAccessKeyId"
    url = ada.generate_presigned_url("get_object", {"Bucket": BUCKET, "Key": "copy"})
    assert send("GET", url) == data
    dfs("token", "revoke", key)
    assert {send("GET", url), outcome(put, ada, "late")} <= {"AccessDenied", "InvalidAccessKeyId"}


main(globals())
