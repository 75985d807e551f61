"""Lifecycle documents. The cases in e2e/expiry test what the rules delete."""

from raw import request
from support import BUCKET, client, main, refused

STATUS = "<Status>Enabled</Status>"
EXPIRE = "<Expiration><Days>1</Days></Expiration>"


def rule(scope: str = "<Filter/>", action: str = EXPIRE, status: str = STATUS) -> str:
    return f"<Rule>{status}{scope}{action}</Rule>"


def store(rules: str) -> str | bytes:
    document = f"<LifecycleConfiguration>{rules}</LifecycleConfiguration>"
    return request("PUT", f"/{BUCKET}?lifecycle=", document.encode())


def an_unknown_element_refuses_all_rules() -> None:
    s3 = client()
    assert store(rule("<Prefix><![CDATA[a&]]><!-- -->b </Prefix>")) == b""
    stored = [{"Status": "Enabled", "Prefix": "a&b ", "Expiration": {"Days": 1}}]
    filters = [
        "<Tag><Key>k</Key><Value>v</Value></Tag>",
        "<And><Prefix>a</Prefix><ObjectSizeLessThan>9</ObjectSizeLessThan></And>",
        "<ObjectSizeGreaterThan>9</ObjectSizeGreaterThan>",
        "<prefix>a</prefix>",
        "<Prefix><Value>a</Value></Prefix>",
        "<Prefix/><Prefix>a</Prefix>",
        "<Prefix value='a'/>",
        "logs/",
        "<![CDATA[logs/]]>",
    ]
    days = ["0", "-1", "1,000", "1 000", "1e3", "1.5", "1y", "", "4294967297"]
    for bad in [
        *(rule(f"<Filter>{it}</Filter>") for it in filters),
        *(rule(action=f"<Expiration><Days>{it}</Days></Expiration>") for it in days),
        "<Filter><Prefix>a</Prefix></Filter>",
        rule(""),
        rule("<Filter/><Prefix>a</Prefix>"),
        rule(status="<Status>disabled</Status>"),
        rule(action=""),
        rule(action="<Expiration><Date>2040-01-01T00:00:00Z</Date></Expiration>"),
        rule(action=f"{EXPIRE}<Transition><Days>1</Days></Transition>"),
        rule(f"<Prefix>{'a' * 1000}</Prefix>") * 30,
    ]:
        code = store(rule() + bad)
        assert code in ("NotImplemented", "MalformedXML", "InvalidArgument", "InvalidRequest"), (bad, code)
        assert s3.get_bucket_lifecycle_configuration(Bucket=BUCKET)["Rules"] == stored, bad
    with refused("AccessDenied"):
        client(key="daemon").delete_bucket_lifecycle(Bucket=BUCKET)
    for _ in range(2):
        s3.delete_bucket_lifecycle(Bucket=BUCKET)
    with refused("NoSuchLifecycleConfiguration"):
        s3.get_bucket_lifecycle_configuration(Bucket=BUCKET)


main(globals())
