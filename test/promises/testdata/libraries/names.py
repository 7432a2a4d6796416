"""Print the public names of the package kvorum, and the ways to call them. A compatible change only adds lines."""

import inspect
from collections.abc import Callable, Iterator
from typing import Any

import kvorum


def calls(function: Callable[..., Any]) -> Iterator[str]:
    parameters = [p for p in inspect.signature(function).parameters.values() if p.name != "self"]
    positional = [p for p in parameters if p.kind in (p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD)]
    yield "is a coroutine function" if inspect.iscoroutinefunction(function) else "is a function"
    for position, p in enumerate(positional, 1):
        yield f"takes {p.name} at position {position}"
    for p in parameters:
        if p.kind in (p.POSITIONAL_OR_KEYWORD, p.KEYWORD_ONLY):
            yield f"takes the keyword {p.name}"
        if p.kind == p.VAR_KEYWORD:
            yield "takes any keyword"
        if isinstance(p.default, (int, float, str)):
            yield f"has the default {p.default!r} for {p.name}"
    if not any(p.kind == p.KEYWORD_ONLY and p.default is p.empty for p in parameters):
        for count in range(sum(p.default is p.empty for p in positional), len(positional) + 1):
            yield f"can be called with {count} arguments"


def describe(name: str, kind: type) -> Iterator[str]:
    for base in kind.__mro__:
        if base.__module__ == "builtins" or base.__name__ in kvorum.__all__:
            yield f"{name} is a {base.__name__}"
    if hasattr(kind, "_fields"):
        yield f"{name} unpacks into {kind._fields}"
    attributes = {*dir(kind), *(field for base in kind.__mro__ for field in inspect.get_annotations(base))}
    if issubclass(kind, kvorum.Error):
        attributes |= set(vars(kind(0, "")))
    for attribute in attributes:
        value = getattr(kind, attribute, None)
        if attribute.startswith("_") and attribute not in ("__init__", "__enter__", "__exit__"):
            continue
        yield f"{name}.{attribute} exists"
        if inspect.isfunction(value):
            yield from (f"{name}.{attribute} {line}" for line in calls(value))


for exported in kvorum.__all__:
    print(f"{exported} exists")
    if isinstance(found := getattr(kvorum, exported), type):
        print(*describe(exported, found), sep="\n")
