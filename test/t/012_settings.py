#!/usr/bin/env python3
"""Every setting takes effect from postgresql.conf. The list comes from pg_settings and from
the source, so a new setting is covered without a change here."""
import re

from harness import Cluster, equal, main, setup, test
import reference

# A value that is valid and differs from the current one. A string cannot be varied blindly, but
# pg_settings.source shows whether its line was taken.
OTHER_VALUES = """
    SELECT name, CASE vartype
        WHEN 'bool' THEN CASE setting WHEN 'on' THEN 'off' ELSE 'on' END
        WHEN 'integer' THEN (setting::bigint + CASE setting WHEN max_val THEN -1 ELSE 1 END)::text
        WHEN 'enum' THEN (array_remove(enumvals, setting))[1]
        ELSE setting END
    FROM pg_settings WHERE name LIKE 'nodedb.%'"""

setup(nodes=1)


def settings_in_source() -> set[str]:
    return {"nodedb." + name for name, context, _ in reference.defined_settings()
            if context != "PGC_INTERNAL"}


@test
def all_settings_are_taken_from_the_configuration_file(c: Cluster) -> None:
    node = c.new_server()
    wanted = dict(c.execute(node, OTHER_VALUES))
    hidden = settings_in_source() - set(wanted)
    for name in hidden:  # pg_settings does not show developer and deprecated settings
        wanted[name] = c.value(node, "SELECT current_setting($1)", name)
    lines = "\n".join("%s = '%s'" % pair for pair in wanted.items())
    c.servers[node].configure(lines)
    c.restart(node)
    equal(re.findall("invalid configuration parameter.*", c.log(node)), [])
    taken = dict(c.execute(node, "SELECT name, setting FROM pg_settings "
                                 "WHERE name LIKE 'nodedb.%' AND source = 'configuration file'"))
    equal({name for name in set(wanted) - hidden if taken.get(name) != wanted[name]}, set())


main()
