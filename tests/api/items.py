"""Lists a crate's public items from rustdoc's JSON, and finds the breaks between two such lists."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

# Maps each path that a program can name to a description of what the program may rely on.
Items = dict[str, str]

# The JSON format is unstable. rust-toolchain.toml pins it, and test_items.py notices a change.
UNSTABLE = {**os.environ, "RUSTC_BOOTSTRAP": "1", "CARGO_PKG_VERSION": ""}
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


def public_items(name: str, root: Path, flags: list[str]) -> Items:
    """Documents the crate with the given root file. Hidden items count, because programs can use them."""
    command = ["rustdoc", str(root), "--crate-name", name, "--crate-type=lib", "--edition=2024", *flags]
    command += ["-Zunstable-options", "--output-format=json", "--document-hidden-items", "--cap-lints=allow"]
    return Crate(json.loads(subprocess.check_output([*command, "-o", "-"], env=UNSTABLE))).items


def breaks(released: Items, current: Items) -> list[str]:
    """Describes each released item that differs, and each new type that could never grow."""
    found = []
    for path, before in released.items():
        if path not in current:
            found.append(f"{path} was removed")
        elif current[path] != before:
            found.append(f"{path} changed\n  from {before}\n  to   {current[path]}")
    for path, now in current.items():
        if path not in released and now.startswith(("struct of exactly", "enum of exactly")):
            found.append(f"{path} is new, and must be #[non_exhaustive]")
    return sorted(found)


class Crate:
    """Walks from the root module through public modules and re-exports."""

    def __init__(self, document: Any) -> None:
        self.index = {int(key): item for key, item in document["index"].items()}
        self.paths = {int(key): item["path"] for key, item in document["paths"].items()}
        self.items: Items = {}
        root = self.index[document["root"]]
        self.visit(root["name"], root)

    def visit(self, path: str, item: Any) -> None:
        [(kind, inner)] = item["inner"].items()
        if kind == "module":
            self.visit_all(path, inner["items"])
        elif kind == "use":
            if inner["is_glob"]:
                raise SystemExit(f"{path}: re-export items by name, so that they can be compared")
            if inner["id"] in self.index:
                self.visit(path, self.index[inner["id"]])
            else:
                self.items[path] = f"use {self.name(inner['id'])}"
        elif kind in ("struct", "enum", "variant"):
            self.visit_type(path, kind, inner, "non_exhaustive" in item["attrs"])
        elif kind == "trait":
            required = sorted(self.index[it]["name"] for it in inner["items"] if self.is_required(it))
            self.items[path] = self.text({**inner, "items": required, "implementations": None})
            self.visit_all(path, inner["items"])
            self.visit_impls(path, inner["implementations"])
        elif kind == "function":
            signature = {**inner["sig"], "inputs": [type_ for _name, type_ in inner["sig"]["inputs"]]}
            self.items[f"{path}()"] = self.text([inner["header"], inner["generics"], signature])
        elif kind in ("constant", "assoc_const", "static"):
            self.items[path] = f"{kind} {self.text(inner['type'])}"
        else:
            self.items[path] = self.text(inner)

    def visit_all(self, parent: str, ids: list[int]) -> None:
        for item in (self.index[it] for it in ids):
            self.visit(f"{parent}::{item['name'] or item['inner']['use']['name']}", item)

    def visit_type(self, path: str, kind: str, inner: Any, can_grow: bool) -> None:
        if kind == "enum":
            members = inner["variants"]
        elif isinstance(inner["kind"], str):
            members = []
        elif "tuple" in inner["kind"]:
            members = [it for it in inner["kind"]["tuple"] if it is not None]
            can_grow |= None in inner["kind"]["tuple"]
        else:
            [shape] = inner["kind"].values()
            members = shape["fields"]
            can_grow |= shape["has_stripped_fields"]
        names = ", ".join(sorted(self.index[it]["name"] for it in members))
        description = kind if can_grow else f"{kind} of exactly [{names}]"
        number = (inner.get("discriminant") or {}).get("value")
        self.items[path] = f"{description} {number or self.text(inner.get('generics'))}".strip()
        self.visit_all(path, members)
        self.visit_impls(path, inner.get("impls", []))

    def visit_impls(self, path: str, ids: list[int]) -> None:
        for impl in (self.index[it]["inner"]["impl"] for it in ids):
            trait = impl["trait"]
            if trait is None:
                self.visit_all(path, impl["items"])
            elif not (impl["blanket_impl"] or impl["is_negative"] or trait["path"] in UNSTABLE_TRAITS):
                name = f"{path}: impl {self.text(trait)} for {self.text(impl['for'])}"
                self.items[name] = self.text(impl["generics"])
                self.visit_all(name, [it for it in impl["items"] if "assoc_type" in self.index[it]["inner"]])

    def is_required(self, member: int) -> bool:
        [(kind, inner)] = self.index[member]["inner"].items()
        return not inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]

    def name(self, item: int) -> str:
        """Omits the modules of Cairn's types, so that a type can move between files."""
        path = self.paths[item]
        return "::".join([path[0], path[-1]] if path[0].startswith("cairn_") else path)

    def text(self, node: Any) -> str:
        """Renders a type or signature, independently of rustdoc's ids and of how names were imported."""
        if isinstance(node, list):
            return f"({', '.join(map(self.text, node))})" if node else ""
        if not isinstance(node, dict):
            return str(node or "")
        if "id" in node:
            name = self.name(node["id"]) if node["id"] in self.paths else node["path"]
            return name + self.text(node["args"])
        if str(node.get("name")).startswith("impl "):
            return "impl"  # The argument itself has the bounds.
        implied = ("resolved_path", "primitive", "generic", "type", "angle_bracketed", "args")
        parts = ((key, self.text(value)) for key, value in node.items())
        return " ".join(text if key in implied else f"{key}[{text}]" for key, text in parts if text)
