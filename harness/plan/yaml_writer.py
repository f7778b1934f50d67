"""Write YAML that `yaml_source` reads back as the same data, whatever text it contains."""

from __future__ import annotations

import re
from typing import Any

import yaml

# Outside of double quotes, PyYAML writes a newline as an empty line, which is hard to read. It
# writes the others unescaped, and may read them as other line breaks.
_LINE_BREAK = re.compile("[\n\x85\u2028\u2029]")
# Python puts these in place of the bytes of an argument that are not UTF-8. No file can hold them.
_SURROGATE = re.compile("[\ud800-\udfff]")


class QuotedString(str):
    """A string that is quoted in YAML, so that it stays a string when variables expand."""


class FlowMapping(dict[str, Any]):
    """A mapping that is written in YAML flow style, with braces."""


class _Dumper(yaml.SafeDumper):
    """A subclass, so that its representers do not affect other users of PyYAML."""

    def represent_text(self, text: str) -> yaml.Node:
        style = "'" if isinstance(text, QuotedString) else None
        if _LINE_BREAK.search(text):
            style = '"'
        return self.represent_scalar("tag:yaml.org,2002:str", _SURROGATE.sub("\ufffd", text), style)

    def represent_flow_mapping(self, mapping: FlowMapping) -> yaml.Node:
        return self.represent_mapping("tag:yaml.org,2002:map", mapping, flow_style=True)


_Dumper.add_representer(str, _Dumper.represent_text)
_Dumper.add_representer(QuotedString, _Dumper.represent_text)
_Dumper.add_representer(FlowMapping, _Dumper.represent_flow_mapping)


def format_yaml(data: Any, *, width: float, flow_style: bool | None = False) -> str:
    r"""Format data as a YAML document. The caller must escape any `${` that is not a variable.

    Args:
        data: Mappings, lists and scalars.
        width: The length at which lines are wrapped.
        flow_style: Whether to use brackets. None uses them for collections that contain no others.

    >>> format_yaml({"a": ["no", "x\x85y"]}, width=80, flow_style=True)
    '{a: [\'no\', "x\\Ny"]}\n'
    """
    return yaml.dump(
        data,
        None,
        _Dumper,
        default_flow_style=flow_style,
        sort_keys=False,
        allow_unicode=True,
        width=width,
    )
