"""Run Kinto's published functional tests, whose server URL is a constant, against BASE_URL."""

import os
import unittest

import functional

functional.SERVER_URL = f"{os.environ['BASE_URL']}/v1"
unittest.main(functional)
