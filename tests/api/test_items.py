"""The comparison finds each kind of break, and accepts compatible changes."""

import re
import tempfile
import unittest
from pathlib import Path

from items import breaks, public_items

# Each case is a module. `«old|new»` marks what differs between its two versions.
BREAKING = {
    "field": "pub struct S { pub a: u8, «|pub b: u8» }",
    "private_field": "pub struct S { pub a: u8, «|b: u8» }",
    "tuple_field": "pub struct S(pub u8, «|u8»);",
    "field_type": "#[non_exhaustive] pub struct S { pub a: Vec<«u8|u16»> }",
    "non_exhaustive": "«|#[non_exhaustive]» pub struct S { pub a: u8 }",
    "variant": "pub enum E { A, «|B» }",
    "hidden_variant": "pub enum E { A, «|#[doc(hidden)] B» }",
    "variant_field": "#[non_exhaustive] pub enum E { A { a: u8, «|b: u8» } }",
    "discriminant": "pub enum E { A = «1|2» }",
    "argument": "pub struct S; impl S { pub fn f(&«|mut» self) {} }",
    "result": "pub fn f() -> «u8|u16» { 0 }",
    "bound": "pub fn f(_: impl Clone «|+ Send») {}",
    "asynchronous": "pub «|async» fn f() {}",
    "hidden": "#[doc(hidden)] «pub|» fn f() {}",
    "derive": "«#[derive(Clone)]|» pub struct S;",
    "auto_trait": "pub struct S(«u8|*const u8»);",
    "required_method": "pub trait T { «|fn f(&self);» }",
    "array_length": "pub const ALL: [u8; «1|2»] = [0; «1|2»];",
    "re_export": "mod m { pub struct S { «|pub a: u8» } } pub use m::S;",
    "foreign_re_export": "pub use std::«io|fmt»::Error;",
    "new_exhaustive_type": "«|pub enum E { A }»",
    "behind_a_feature": '«|#[cfg(feature = "internal")]» pub fn f() {}',
}
COMPATIBLE = {
    "field": "#[non_exhaustive] pub struct S { pub a: u8, «|pub b: u8» }",
    "private_field": "pub struct S { a: u8, «|b: u8» }",
    "variant": "#[non_exhaustive] pub enum E { A, «|B» }",
    "method": "pub struct S; impl S { «|pub fn f() {}» }",
    "provided_method": "pub trait T { «|fn f(&self) {}» }",
    "derive": "«|#[derive(Clone)]» pub struct S;",
    "spelling": "use std::fmt::Debug; pub fn f(«a|b»: impl «|std::fmt::»Debug) {}",
    "moved": "mod «a|b» { pub struct S; } pub use «a|b»::S; pub fn f(_: S) {}",
    "value": "pub const MAX: u8 = «1|2»;",
    "internal": '#[cfg(feature = "internal")] pub fn f(«|_: u8») {}',
}


def compare(cases):
    source = "\n".join(f"pub mod {name} {{ {code} }}" for name, code in cases.items())
    versions = []
    with tempfile.TemporaryDirectory() as work:
        root = Path(work, "lib.rs")
        for side in (r"\1", r"\2"):
            root.write_text(re.sub(r"«(.*?)\|(.*?)»", side, source))
            versions.append(public_items("cairn_sample", root, []))
    return breaks(*versions)


class Comparison(unittest.TestCase):
    def test_every_break_is_found(self):
        self.assertEqual({it.split("::")[1] for it in compare(BREAKING)}, set(BREAKING))

    def test_compatible_changes_pass(self):
        self.assertEqual(compare(COMPATIBLE), [])
