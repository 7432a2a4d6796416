"""Reads each file with an independent parser, and prints one line of JSON for it: null if the parser rejects it.

usage: read.py ini|toml|json|yaml|changed FILE...
"""
import configparser
import json
import sys
import tomllib

import yaml


class TextLoader(yaml.SafeLoader):
    """Resolves aliases and merges, but leaves scalars as they were typed."""


for tag in "bool", "int", "float", "timestamp":
    TextLoader.add_constructor("tag:yaml.org,2002:" + tag, TextLoader.construct_scalar)


def flatten(value, path=()):
    if isinstance(value, list):
        value = dict(enumerate(value))
    if isinstance(value, dict) and value:
        keys = {}
        for name, child in value.items():
            keys |= flatten(child, (*path, "" if name is None else str(name)))
        return keys
    if value is None or value == {}:
        value = ""
    return {"/".join(path): value if isinstance(value, str) else json.dumps(value)}


def read_ini(text):
    parser = configparser.ConfigParser(allow_no_value=True)
    parser.read_string(text)
    return {f"{title}/{name}": value or "" for title, section in parser.items() for name, value in section.items()}


def changed(old, new, path=()):
    """Yields the paths at which two parsed documents differ, also in type."""
    if isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        old, new = dict(enumerate(old)), dict(enumerate(new))
    if isinstance(old, dict) and isinstance(new, dict):
        for name in new:
            if name in old:
                yield from changed(old[name], new[name], (*path, str(name)))
            else:
                yield "/".join((*path, str(name)))
    elif repr(old) != repr(new):
        yield "/".join(path)


def read_changes(text):
    """Compares a document with its export, which must be readable."""
    applied, exported = text.split("\0")
    old = yaml.safe_load(applied)
    try:
        new = json.loads(exported) if exported.startswith("{") else yaml.safe_load(exported)
    except Exception as error:
        return {"unreadable": str(error)}
    return dict.fromkeys(changed(old, new), "")


read = {
    "ini": read_ini,
    "toml": lambda text: flatten(tomllib.loads(text, parse_float=str)),
    "json": lambda text: flatten(json.loads(text, parse_float=str, parse_int=str)),
    "yaml": lambda text: flatten(yaml.load(text, TextLoader)),
    "changed": read_changes,
}[sys.argv[1]]

for name in sys.argv[2:]:
    with open(name, encoding="utf-8", newline="") as file:
        content = file.read()
    try:
        result = read(content)
    except Exception:
        result = None
    # Half of a surrogate pair becomes "?". Go would read its escape as U+FFFD, which hides the difference.
    sys.stdout.buffer.write(json.dumps(result, ensure_ascii=False).encode(errors="replace") + b"\n")
