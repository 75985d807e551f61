"""Altered, foreign, revoked and misused tokens on both HDFS ports."""

import unittest

import rig
from hadoop_support import BLOCK, Site
from hadoop_wire import (
    BLOCK_CHECKSUM,
    ERROR,
    ERROR_ACCESS_TOKEN,
    READ_BLOCK,
    SUCCESS,
    TRANSFER_BLOCK,
    WRITE_BLOCK,
    Refused,
    Rpc,
    read_token,
)

READS, WRITES = (READ_BLOCK, BLOCK_CHECKSUM), (WRITE_BLOCK, TRANSFER_BLOCK)


def altered(data):
    return data[:-1] + bytes([data[-1] ^ 1])


class Misuse(unittest.TestCase):
    def new_site(self):
        return self.enterContext(Site(has_kdc=False, protection=["authentication", "privacy"]))

    def setUp(self):
        self.site = self.new_site()
        self.token = read_token(self.site.token_file())
        self.rpc = Rpc(self.site.rpc, self.token)
        self.writable = self.rpc.new_block("/user/ada/file", BLOCK)
        self.assertEqual(self.writable.status(WRITE_BLOCK), SUCCESS)
        self.assertEqual(self.writable.write(0, b"x" * 512), SUCCESS)
        self.readable = self.rpc.first_block("/user/ada/file")

    def test_a_block_token_opens_only_its_block_in_its_mode(self):
        self.assertEqual(self.writable.write(512, bytes(BLOCK - 512)), SUCCESS)
        self.assertEqual(self.writable.write(BLOCK, b"x"), ERROR)
        self.assertEqual(self.readable.status(READ_BLOCK, name={4: 513}), ERROR_ACCESS_TOKEN)
        other = self.rpc.new_block("/user/ada/other", BLOCK)
        abroad = self.new_site()
        foreign = Rpc(abroad.rpc, read_token(abroad.token_file())).new_block("/user/ada/file", BLOCK)
        unsealed = {1: {1: "root", 2: 0, 3: "", 250: {1: 0, 2: 0}}}
        for block, allowed, denied in ((self.readable, READS, WRITES), (self.writable, WRITES, READS)):
            forged = [{1: altered(block.token[1])}, {2: altered(block.token[2])}, {2: b""}, foreign.token]
            for token in forged:
                self.assertNotEqual(block.handshake(block.token | token), SUCCESS)
            for operation in denied:
                self.assertEqual(block.status(operation), ERROR_ACCESS_TOKEN)
            for operation in allowed:
                self.assertEqual(block.status(operation), SUCCESS)
                for token in (*forged, unsealed, other.token):
                    self.assertEqual(block.status(operation, token=token), ERROR_ACCESS_TOKEN)
                for name in ({1: other.name[1]}, {2: 513}, {3: 99}):
                    self.assertEqual(block.status(operation, name=name), ERROR_ACCESS_TOKEN)

    def test_revocation_ends_block_tokens_while_the_user_has_the_file_open(self):
        (first,) = self.site.tokens()
        second = Rpc(self.site.rpc, read_token(self.site.token_file())).first_block("/user/ada/file")
        self.assertEqual(self.readable.status(READ_BLOCK), SUCCESS)
        self.site.dfs("token", "revoke", first["id"])
        self.assertEqual(self.writable.write(512, b"x"), ERROR)
        for operation in WRITES:
            self.assertEqual(self.writable.status(operation), ERROR_ACCESS_TOKEN)
        rig.eventually(
            lambda: [it.status(READ_BLOCK) for it in (second, self.readable)] == [SUCCESS, ERROR_ACCESS_TOKEN]
        )
        self.assertRaises((Refused, OSError), self.rpc.first_block, "/user/ada/file")

    def test_another_user_gets_no_token_for_a_block_or_a_lease(self):
        bob = Rpc(self.site.rpc, read_token(self.site.token_file("bob")))
        for mode in ("700", "755"):
            self.site.dfs("chmod", mode, "/user/ada")
            self.assertRaisesRegex(Refused, "AccessControl", bob.first_block, "/user/ada/file")
            for method, request in {
                "updateBlockForPipeline": {1: self.writable.name, 2: "wire"},
                "getAdditionalDatanode": {1: "/", 2: self.writable.name},
                "addBlock": {1: "/user/ada/file", 2: "wire"},
                "complete": {1: "/user/ada/file", 2: "wire"},
            }.items():
                self.assertRaisesRegex(Refused, "AccessControl|LeaseExpired", bob.call, method, request)

    def test_a_delegation_token_proves_only_its_own_user(self):
        address, token = self.site.rpc, self.token
        for change in ({1: altered(token[1])}, {1: b"?"}, {2: altered(token[2])}):
            self.assertRaisesRegex(
                Refused, "InvalidToken: Authentication failed$", Rpc, address, token | change
            )
        self.assertRaisesRegex(Refused, "hdfs_protection", Rpc, address, token, qop="auth-int")
        self.assertRaisesRegex(
            Refused, "AuthorizationException", Rpc(address, token, user="root").first_block, "/"
        )
        bob = read_token(self.site.token_file("bob"))
        renamed = Rpc(address, bob | {1: bob[1].replace(b"bob", b"ada")})
        self.assertRaisesRegex(Refused, "user=bob", renamed.first_block, "/user/ada/file")

    def test_a_datanode_authenticates_no_client(self):
        (node,) = self.site.datanodes
        address = f"127.0.0.1:{node.rpc}"
        node.stop()
        node.config.write_text(
            node.config.read_text().replace("[gateway]", f'[gateway]\nhdfs_rpc = "{address}"')
        )
        node.start()
        rig.await_port(node.rpc, node.process, node.log)
        self.assertRaisesRegex(Refused, "connect to a namenode", Rpc, address, self.token)
