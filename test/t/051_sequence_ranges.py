#!/usr/bin/env python3
"""The tests of 050_sequences.py, with per-node ranges instead of ordered sequences."""
import importlib

from harness import main, setup

importlib.import_module("050_sequences")
# With this scope, every sequence without CYCLE uses per-node ranges.
setup(scope="database")

main()
