#!/usr/bin/env python3
"""With one data group, a cluster-wide slot's SQL functions work on all nodes as on one server."""
from harness import main, setup
from sql_consumers import CONF

setup(nodes=3, conf=CONF)

main()
