"""Servers with ordinary defects, and a runner that measures how many the standard test finds."""
