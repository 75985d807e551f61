"""Requests that race with each other."""

import threading
from functools import partial

from botocore.exceptions import BotoCoreError, ClientError
from support import (
    BUCKET,
    client,
    dfs,
    get,
    insist,
    is_outage,
    kill_namenode,
    leader,
    main,
    outcome,
    put,
    together,
)

WRITERS = 32


def conditional_writers_have_one_winner_while_the_leader_dies():
    gateways = [client(index) for index in range(3)]

    def through_any(writer, action):
        turns = iter(range(writer, 1 << 30))
        return insist(lambda: action(gateways[next(turns) % 3]))

    def attempt(writer, key, body, **condition):
        """True if the write won, False if it lost, None if that is not known."""
        try:
            put(gateways[writer % 3], key, body, **condition)
        except (BotoCoreError, ClientError) as error:
            if is_outage(error):
                return None
            assert error.response["Error"]["Code"] == "PreconditionFailed", error
            return False
        return True

    def create(writer, key, start, victim):
        start.wait()
        if victim is not None and writer == WRITERS // 2:
            kill_namenode(victim)
        return attempt(writer, key, b"%d" % writer, IfNoneMatch="*")

    for number in range(6):
        key, start = f"race/{number}", threading.Barrier(WRITERS)
        victim = leader() if number == 3 else None
        results = together([partial(create, writer, key, start, victim) for writer in range(WRITERS)])
        assert results.count(True) <= 1, results
        if results.count(None) < WRITERS:
            winner = int(through_any(0, partial(get, key=key)))
            assert results[winner] or (results[winner] is None and True not in results), (winner, results)

    # The counter lists its increments, so a writer can tell whether one with an open outcome counted.
    def read(s3):
        found = s3.get_object(Bucket=BUCKET, Key="counter")
        return found["Body"].read(), found["ETag"]

    def count(writer, victim):
        for turn in range(2):
            mark, gateway, result = b"%d.%d" % (writer, turn), writer, False
            while not result:
                counted, etag = through_any(gateway, read)
                if mark in counted.split():
                    break
                result = attempt(gateway, "counter", counted + b" " + mark, IfMatch=etag)
                gateway += result is None
            if result and len(counted.split()) == WRITERS // 2:
                kill_namenode(victim)
                killed.set()

    killed = threading.Event()
    through_any(0, partial(put, key="counter"))
    victim = leader()
    together([partial(count, writer, victim) for writer in range(WRITERS)])
    marks = [b"%d.%d" % (writer, turn) for writer in range(WRITERS) for turn in range(2)]
    assert killed.is_set()
    assert sorted(through_any(0, read)[0].split()) == sorted(marks)


def deletes_lose_no_object_of_the_same_prefix():
    s3 = client()

    def churn(key, size):
        for turn in range(40):
            body = bytes([turn]) * size
            put(s3, key, body)
            assert get(s3, key) == body
            s3.delete_object(Bucket=BUCKET, Key=key)

    sizes = {"a/b/c/1": 1, "a/b/c/2": 1, "a/b/3": 0, "a/b/c/large": (1 << 20) + 1}
    together([partial(churn, key, size) for key, size in sizes.items()])
    assert dfs("ls", f"/buckets/{BUCKET}") == ""


def a_bucket_is_not_removed_under_a_new_object():
    s3 = client()
    for number in range(60):
        bucket = f"race-{number}"
        s3.create_bucket(Bucket=bucket)
        write = [s3.create_multipart_upload, s3.put_object][number % 2]
        actions = [
            partial(outcome, write, Bucket=bucket, Key="k"),
            partial(outcome, s3.delete_bucket, Bucket=bucket),
        ]
        results = together(actions)
        allowed = [["ok", "BucketNotEmpty"], ["NoSuchBucket", "ok"]]
        if write == s3.create_multipart_upload:
            allowed.append(["ok", "ok"])
        assert results in allowed, results


main(globals())
