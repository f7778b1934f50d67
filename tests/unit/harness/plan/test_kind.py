"""A plan's kind selects subclasses of the harness's standard classes."""

from __future__ import annotations

from collections import OrderedDict

import pytest

from weaklink.harness.plan.kind import load_class


def test_field_selects_a_subclass_or_the_standard_class() -> None:
    assert load_class("collections:OrderedDict", dict) is OrderedDict
    assert load_class(None, dict) is dict


def test_unrelated_class_is_an_error() -> None:
    with pytest.raises(TypeError, match="collections:deque is not a subclass of dict"):
        load_class("collections:deque", dict)
