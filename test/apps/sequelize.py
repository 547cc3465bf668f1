"""Sequelize: creates and migrates its tables, and uses them through a pool of six connections.

Sequelize looks up the OIDs of enums, ranges and hstore once, and uses them for the whole pool.
"""
import checks
import prerequisites

EXPECTED = {"checks passed": 7}


def install():
    return prerequisites.node_modules()


def run(site, node_modules):
    checks.run_script(site, ["node"], "sequelize_checks.js", NODE_PATH=node_modules)
