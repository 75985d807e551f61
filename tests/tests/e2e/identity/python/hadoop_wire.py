"""A minimal HDFS client for requests that real ones never make. It signs and encrypts nothing."""

import base64
import hashlib
import io
import os
import re
import socket
import struct

WRITE_BLOCK, READ_BLOCK, BLOCK_CHECKSUM, TRANSFER_BLOCK = 80, 81, 85, 86
SUCCESS, ERROR, ERROR_ACCESS_TOKEN = 0, 1, 5
CONTEXT_CALL, SASL_CALL = -3, -33


class Refused(Exception):
    pass


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def read_varint(stream):
    if not (byte := stream.read(1)):
        raise Refused("the connection was closed")
    return byte[0] if byte[0] < 128 else byte[0] & 127 | read_varint(stream) << 7


def delimited(value):
    """Text, bytes or a protobuf message, which is a dictionary by field number, after its length."""
    if isinstance(value, dict):
        value = b"".join(
            varint(tag << 3) + varint(it) if isinstance(it, int) else varint(tag << 3 | 2) + delimited(it)
            for tag, it in value.items()
        )
    value = value.encode() if isinstance(value, str) else value
    return varint(len(value)) + value


def decode(data):
    """The first value of each field."""
    stream, fields = io.BytesIO(data), {}
    while stream.tell() < len(data):
        key, value = read_varint(stream), read_varint(stream)
        fields.setdefault(key >> 3, stream.read(value) if key & 7 else value)
    return fields


def read_message(stream):
    return decode(stream.read(read_varint(stream)))


def read_token(path):
    """The identifier and the password of the first token in a Hadoop credentials file."""
    stream = io.BytesIO(path.read_bytes())
    assert stream.read(6)[:5] == b"HDTS\0"
    _alias, identifier, password = (stream.read(stream.read(1)[0]) for _ in range(3))
    return {1: identifier, 2: password}


def digest_response(challenge, token, qop="auth"):
    offer = dict(re.findall(r'(\w+)="(.*?)"', challenge.decode()))
    name, password = (base64.b64encode(token[field]).decode() for field in (1, 2))
    secret = hashlib.md5(f"{name}:{offer['realm']}:{password}".encode()).digest()
    key = hashlib.md5(secret + f":{offer['nonce']}:c".encode()).hexdigest()
    request = hashlib.md5(b"AUTHENTICATE:u" + (b"" if qop == "auth" else b":" + b"0" * 32)).hexdigest()
    digest = hashlib.md5(f"{key}:{offer['nonce']}:00000001:c:{qop}:{request}".encode()).hexdigest()
    return f'username="{name}",cnonce=c,digest-uri=u,qop={qop},cipher=3des,response={digest}'


class Connection:
    def __init__(self, address):
        host, port = address.rsplit(":", 1)
        with socket.create_connection((host, int(port)), 60) as peer:
            self.stream = peer.makefile("rwb")

    def send(self, data):
        self.stream.write(data)
        self.stream.flush()


class Rpc(Connection):
    def __init__(self, address, token, qop="auth", user=""):
        super().__init__(address)
        self.send(b"hrpc\x09\0\xdf")
        self._request(SASL_CALL, {2: 1})
        method = decode(self._response()[4])
        self._request(SASL_CALL, {2: 2, 3: digest_response(method[5], token, qop), 4: method})
        self._response()
        self._request(CONTEXT_CALL, {2: {1: user}})

    def call(self, method, request):
        self._request(0, {1: method, 2: "org.apache.hadoop.hdfs.protocol.ClientProtocol"}, request)
        return self._response()

    def first_block(self, path):
        return Block(decode(self.call("getBlockLocations", {1: path, 2: 0, 3: 1})[1])[2])

    def new_block(self, path, size):
        self.call("create", {1: path, 2: {1: 0o600}, 3: "wire", 4: 1, 5: 1, 6: 1, 7: size})
        return Block(self.call("addBlock", {1: path, 2: "wire"})[1])

    def _request(self, call, *messages):
        body = b"".join(map(delimited, ({3: call << 1 ^ call >> 31, 4: os.urandom(16)}, *messages)))
        self.send(struct.pack(">I", len(body)) + body)

    def _response(self):
        self.stream.read(4)
        header = read_message(self.stream)
        if header[2] != SUCCESS:
            raise Refused(f"{header[4].decode()}: {header[5].decode()}")
        return read_message(self.stream)


class Block:
    """A located block. Each operation takes a new connection."""

    def __init__(self, encoded):
        located = decode(encoded)
        self.name, self.token = decode(located[1]), decode(located[5])
        self.address = decode(decode(located[3])[1])[3].decode()

    def handshake(self, token):
        """Returns its status."""
        self.connection = peer = Connection(self.address)
        peer.send(b"\xde\xad\xbe\xef" + delimited({1: 0}))
        peer.send(delimited({1: 0, 2: digest_response(read_message(peer.stream)[2], token)}))
        return read_message(peer.stream)[1]

    def status(self, operation, name=None, token=None):
        """Connects with the genuine token, then starts an operation with the given fields replaced."""
        assert self.handshake(self.token) == SUCCESS
        base = {1: self.name | (name or {}), 2: self.token | (token or {})}
        request = {
            READ_BLOCK: {1: {1: base}, 2: 0, 3: 1},
            WRITE_BLOCK: {1: {1: base}, 4: 6, 9: {1: 0, 2: 512}},
            BLOCK_CHECKSUM: {1: base},
            TRANSFER_BLOCK: {1: {1: base}},
        }[operation]
        self.connection.send(struct.pack(">HB", 28, operation) + delimited(request))
        return read_message(self.connection.stream)[1]

    def write(self, offset, data):
        """Sends a packet without checksums after WRITE_BLOCK, and returns its status."""
        header = struct.pack("<BqBqBi", 0x09, offset, 0x11, offset, 0x25, len(data))
        self.connection.send(struct.pack(">IH", 4 + len(data), len(header)) + header + data)
        return read_message(self.connection.stream)[2][0]
