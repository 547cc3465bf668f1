#!/usr/bin/env python3
"""With two data groups, a cluster-wide slot's SQL functions work on all nodes as on one server."""
from harness import main, setup
from sql_consumers import CONF

setup(nodes=2, init_options="data_groups => 2", conf=CONF)

main()
