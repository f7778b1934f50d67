"""Locations in the checkout that the tests of apps/ use."""

from __future__ import annotations

from tests.support.paths import ROOT

DATA = ROOT / "apps" / "tests" / "data"
