"""Generate the entries of docs/settings.md and docs/sql.md from the catalog.

A page lists the objects of a section in a comment, `<!-- KIND: NAME ... -->`. The generator
replaces the text from there to the next `<!-- end -->`. The descriptions come from pg_settings and
from COMMENT statements. test/reference rewrites the pages, and test/t/012_manual.py checks them.
"""
import os
import re
import textwrap

DOCS = os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "..", "docs")
PAGES = ("settings.md", "sql.md")

_SECTION = re.compile(r"(<!-- (\w+):([\w\s]+)-->\n).*?(?=<!-- end -->)", re.S)
_CHANGED_BY = {"postmaster": "restart", "sighup": "reload", "user": "session",
               "superuser": "session (superuser)"}
_UNITS = {"ms": (("min", 60000), ("s", 1000)), "min": (("d", 1440),),
          "kB": (("GB", 1024 ** 2), ("MB", 1024)), "MB": (("TB", 1024 ** 2), ("GB", 1024))}

# The roles in an ACL other than the owner.
_GRANTEES = """coalesce((
    SELECT string_agg(CASE grantee WHEN 0 THEN 'everyone' ELSE grantee::regrole::text END, ', ')
    FROM aclexplode(%s) WHERE grantee <> %s), 'superusers')"""
_CALLERS = _GRANTEES % ("coalesce(proacl, acldefault('f', proowner))", "proowner")
_READERS = _GRANTEES % ("relacl", "relowner")
_FUNCTIONS = "FROM pg_proc WHERE pronamespace = 'nodedb'::regnamespace"
_RELATIONS = "FROM pg_class WHERE relnamespace = 'nodedb'::regnamespace AND relkind IN ('r', 'v')"


def _wrap(text, indent=""):
    return textwrap.fill(text, 100, subsequent_indent=indent, break_on_hyphens=False)


def _amount(number, unit):
    """Format a number in the largest unit that divides it."""
    if not unit or int(number) <= 0:
        return number
    larger, factor = next((pair for pair in _UNITS[unit] if int(number) % pair[1] == 0), (unit, 1))
    return "%d %s" % (int(number) // factor, larger)


def _setting(query, name):
    (kind, default, unit, low, high, values, context, purpose, advice), = query("""
        SELECT vartype, boot_val, unit, min_val, max_val, array_to_string(enumvals, '`, `'),
               context, short_desc, extra_desc
        FROM pg_settings WHERE name = 'nodedb.%s'""" % name)
    if kind == "integer":
        default = _amount(default, unit)
        allowed = ", from %s to %s" % (_amount(low, unit), _amount(high, unit))
        if unit:
            kind = "%s (in %s if you give no unit)" % ("size" if "B" in unit else "duration", unit)
    else:
        default = "`%s`" % default if default else "empty"
        allowed = " (`%s`)" % values if values else ""
    facts = "Type: %s%s. Default: %s. Changed by: %s." % (
        kind.replace("bool", "boolean"), allowed, default, _CHANGED_BY[context])
    text = " ".join(filter(None, (purpose, advice)))
    return "### nodedb.%s\n\n%s\n\n%s" % (name, _wrap(text), _wrap(facts))


def _function(query, name):
    overloads = query("""
        SELECT pg_get_function_arguments(oid), pg_get_function_result(oid),
               obj_description(oid, 'pg_proc'), %s
        %s AND proname = '%s' ORDER BY oid""" % (_CALLERS, _FUNCTIONS, name))
    signatures = []
    for arguments, result, _, _ in overloads:
        call = "nodedb.%s(%s)" % (name, re.sub(r"::\w+(\[\])?", "", arguments))
        signatures.append(_wrap("%s RETURNS %s" % (call, result) if result else "CALL " + call,
                                "  "))
    (text,) = {"%s Executable by: %s." % (row[2], row[3]) for row in overloads}
    return "### %s\n\n```text\n%s\n```\n\n%s" % (name, "\n".join(signatures), _wrap(text))


def _view(query, name):
    (oid, comment, readers), = query("SELECT oid, obj_description(oid, 'pg_class'), %s %s"
                                     " AND relname = '%s'" % (_READERS, _RELATIONS, name))
    columns = query("""
        SELECT attname, replace(format_type(atttypid, NULL), ' with time zone', 'tz'),
               coalesce(col_description(attrelid, attnum), '')
        FROM pg_attribute WHERE attrelid = %s AND attnum > 0 ORDER BY attnum""" % oid)
    return "### %s\n\n%s\n\n| Column | Type | Description |\n|---|---|---|\n%s" % (
        name, _wrap("%s Readable by: %s." % (comment, readers)),
        "\n".join("| `%s` | %s | %s |" % tuple(column) for column in columns))


def _internal(query, listed):
    """Tabulate the functions and relations that no section lists."""
    groups = {}
    for name, roles in query("SELECT proname || '()', %s %s UNION SELECT relname, %s %s"
                             % (_CALLERS, _FUNCTIONS, _READERS, _RELATIONS)):
        if name.rstrip("()") not in listed:
            kind = "Functions" if name.endswith("()") else "Tables and views"
            groups.setdefault((kind, roles), []).append("`%s`" % name)
    return "| Kind | Available to | Names |\n|---|---|---|\n" + "\n".join(
        "| %s | %s | %s |" % (*key, ", ".join(sorted(groups[key]))) for key in sorted(groups))


def read(page):
    with open(os.path.join(DOCS, page), encoding="utf-8") as file:
        return file.read()


def listed_names(page):
    """Return the names that the page's sections list."""
    return [name for match in _SECTION.finditer(read(page)) if match[2] != "internal"
            for name in match[3].split()]


def generate(page, query):
    """Return the page with current entries. query(sql) must return the rows of a query."""
    def section(match):
        if match[2] == "internal":
            entries = [_internal(query, listed_names(page))]
        else:
            entry = {"settings": _setting, "functions": _function, "views": _view}[match[2]]
            entries = [entry(query, name) for name in match[3].split()]
        return "%s\n%s\n\n" % (match[1], "\n\n".join(entries))

    return _SECTION.sub(section, read(page))
