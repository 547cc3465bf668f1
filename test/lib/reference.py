"""Generate the entries of docs/settings.md, docs/sql.md and docs/cli.md.

A page lists the objects of a section in a comment, `<!-- KIND: NAME ... -->`. The generator
replaces the text from there to the next `<!-- end -->`. The descriptions come from pg_settings,
from COMMENT statements and from `nodedb --help`. test/reference rewrites the pages, and
test/t/012_manual.py checks them.

The kind decides how much the page says about each object:

    settings, functions, views, commands      the whole description
    setting_rows, function_rows, view_rows    a table row with the first sentence
    setting_names                             only the name
    options                                   the options that the commands share
    internal                                  the names of the SQL objects that no section lists
"""
import collections
import functools
import os
import re
import textwrap

from cli import nodedb

DOCS = os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "..", "docs")
PAGES = ("settings.md", "sql.md", "cli.md")

_SECTION = re.compile(r"(<!-- (\w+):([\w\s-]+?)-->\n).*?(?=<!-- end -->)", re.S)
_CHANGED_BY = {"postmaster": "restart", "sighup": "reload", "user": "session",
               "superuser": "superuser"}
_UNITS = {"s": (("d", 86400), ("h", 3600), ("min", 60)),
          "ms": (("min", 60000), ("s", 1000)), "min": (("d", 1440),),
          "kB": (("GB", 1024 ** 2), ("MB", 1024)), "MB": (("TB", 1024 ** 2), ("GB", 1024))}

# The roles in an ACL other than the owner.
_GRANTEES = """coalesce((
    SELECT string_agg(CASE grantee WHEN 0 THEN 'everyone' ELSE grantee::regrole::text END, ', ')
    FROM aclexplode(%s) WHERE grantee <> %s), 'superusers')"""
_CALLERS = _GRANTEES % ("coalesce(proacl, acldefault('f', proowner))", "proowner")
_READERS = _GRANTEES % ("relacl", "relowner")
_FUNCTIONS = "FROM pg_proc WHERE pronamespace = 'nodedb'::regnamespace"
_RELATIONS = "FROM pg_class WHERE relnamespace = 'nodedb'::regnamespace AND relkind IN ('r', 'v')"


def defined_settings():
    """Return the name, the context and "is hidden" of each row of the table in guc.c."""
    with open(os.path.join(DOCS, "..", "src", "pg", "guc.c"), encoding="utf-8") as file:
        rows = re.findall(r'^\t{"nodedb\.(\w+)", (\w+), (\w+)', file.read(), re.M)
    return [(name, context, flag == "HIDDEN") for name, context, flag in rows]


def _wrap(text, indent=""):
    return textwrap.fill(text, 100, subsequent_indent=indent, break_on_hyphens=False)


def _amount(number, unit):
    """Format a number in the largest unit that divides it."""
    if not unit or int(number) <= 0:
        return number
    larger, factor = next((pair for pair in _UNITS[unit] if int(number) % pair[1] == 0), (unit, 1))
    return "%d %s" % (int(number) // factor, larger)


def _sentences(text):
    return re.split(r"(?<=\.) ", text)


def _table(header, rows):
    lines = ["| %s |" % " | ".join(cells) for cells in (header, *rows)]
    return "\n".join([lines[0], "|---" * len(header) + "|", *lines[1:]])


def _setting_facts(query, name):
    """Return a setting's purpose, advice, default, allowed values and "Changed by"."""
    (kind, default, unit, low, high, values, context, purpose, advice), = query("""
        SELECT vartype, boot_val, unit, min_val, max_val, array_to_string(enumvals, '`, `'),
               context, short_desc, extra_desc
        FROM pg_settings WHERE name = 'nodedb.%s'""" % name)
    if kind == "integer":
        default = _amount(default, unit)
        allowed = "Range: %s to %s." % (_amount(low, unit), _amount(high, unit))
    else:
        default = "`%s`" % default if default else "empty"
        allowed = "Values: `%s`." % values if values else ""
    return purpose, advice or "", default, allowed, _CHANGED_BY[context]


def _setting(query, name):
    purpose, advice, default, allowed, changed_by = _setting_facts(query, name)
    facts = ["Default: %s." % default, allowed, "Changed by: %s." % changed_by]
    return "### nodedb.%s\n\n%s\n\n%s" % (
        name, _wrap(purpose + " " + advice), _wrap(" ".join(filter(None, facts))))


def _setting_row(query, name):
    """Of the advice, keep only the sentences that explain the special values 0 and -1."""
    purpose, advice, default, allowed, changed_by = _setting_facts(query, name)
    notes = [sentence for sentence in _sentences(advice) if re.match(r"(With )?(0|-1)\b", sentence)]
    if allowed.startswith("Values"):
        notes.append(allowed)
    return "`nodedb.%s`" % name, default, changed_by, " ".join([purpose, *notes])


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


def _function_row(query, name):
    (inputs, comment, callers), = query("""
        SELECT DISTINCT array_to_string(proargnames[1:pronargs], ', '),
                        obj_description(oid, 'pg_proc'), %s
        %s AND proname = '%s'""" % (_CALLERS, _FUNCTIONS, name))
    return "`%s(%s)`" % (name, inputs or ""), _sentences(comment)[0], callers


def _view_facts(query, name):
    """Return a relation's comment and readers, and the name, type and comment of each column."""
    (oid, comment, readers), = query("SELECT oid, obj_description(oid, 'pg_class'), %s %s"
                                     " AND relname = '%s'" % (_READERS, _RELATIONS, name))
    columns = query("""
        SELECT attname, replace(format_type(atttypid, NULL), ' with time zone', 'tz'),
               coalesce(col_description(attrelid, attnum), '')
        FROM pg_attribute WHERE attrelid = %s AND attnum > 0 ORDER BY attnum""" % oid)
    return comment, readers, [("`%s`" % column, kind, text) for column, kind, text in columns]


def _view(query, name):
    comment, readers, columns = _view_facts(query, name)
    return "### %s\n\n%s\n\n%s" % (name, _wrap("%s Readable by: %s." % (comment, readers)),
                                   _table(("Column", "Type", "Description"), columns))


def _view_row(query, name):
    """Columns without a comment are internal."""
    comment, readers, columns = _view_facts(query, name)
    return ("`%s`" % name, _sentences(comment)[0],
            ", ".join(column for column, _, text in columns if text), readers)


@functools.cache
def _help(*command):
    return nodedb(None, *command, "--help").stdout


def command_names():
    """Return the commands of the nodedb program."""
    return re.findall(r"^  (\S+)", _help().split("Commands:")[1].split("\n\n")[0], re.M)


def _frequent_options():
    """Return the help lines of the options that more than three commands have, but not all."""
    counts = collections.Counter(line for name in command_names()
                                 for line in _help(name).split("\n") if re.match(r" +-", line))
    return [line for line, count in counts.items() if count > 3 and line not in _help()]


def _shared_options():
    options, notes = _help().split("Options of all commands:\n")[1].split("\n\n")
    return "```text\n%s\n\nIf a command's usage line names them:\n%s\n\n%s```" % (
        options, "\n".join(_frequent_options()), notes)


def _command(_, name):
    """Return a command's help, without the lines that _shared_options() has."""
    lines, frequent = _help(name).split("\n"), _frequent_options()
    shared = {*_help().split("\n"), *frequent, "Options:"}
    title, usage, *rest = [line for line in lines if line not in shared]
    named = "".join("[%s] " % re.search(r"--\S+", line)[0] for line in frequent if line in lines)
    return "%s.\n\n```text\n%s\n```" % (
        title.split(": ", 1)[1].capitalize(),
        "\n".join([usage.strip().replace("[OPTION]", named + "[OPTION]"), *rest]))


def _internal(query, listed):
    """Tabulate the functions and relations that no section lists."""
    groups = {}
    for name, roles in query("SELECT proname || '()', %s %s UNION SELECT relname, %s %s"
                             % (_CALLERS, _FUNCTIONS, _READERS, _RELATIONS)):
        if name.rstrip("()") not in listed:
            kind = "Functions" if name.endswith("()") else "Tables and views"
            groups.setdefault((kind, roles), []).append("`%s`" % name)
    return _table(("Kind", "Available to", "Names"),
                  [(*key, ", ".join(sorted(groups[key]))) for key in sorted(groups)])


_ENTRIES = {"settings": _setting, "functions": _function, "views": _view, "commands": _command}
_TABLES = {
    "setting_rows": (_setting_row, ("Setting", "Default", "Changed by", "Purpose")),
    "function_rows": (_function_row, ("Function", "Purpose", "Executable by")),
    "view_rows": (_view_row, ("View", "Contents", "Columns", "Readable by")),
}


def read(page):
    with open(os.path.join(DOCS, page), encoding="utf-8") as file:
        return file.read()


def listed_names(page):
    """Return the names that the page's sections list."""
    return [name for match in _SECTION.finditer(read(page))
            if match[2] not in ("internal", "options") for name in match[3].split()]


def generate(page, query):
    """Return the page with current entries. query(sql) must return the rows of a query."""
    def section(match):
        kind, names = match[2], match[3].split()
        if kind == "internal":
            text = _internal(query, listed_names(page))
        elif kind == "options":
            text = _shared_options()
        elif kind == "setting_names":
            text = _wrap(", ".join("`nodedb.%s`" % name for name in names))
        elif kind in _TABLES:
            row, header = _TABLES[kind]
            text = _table(header, [row(query, name) for name in names])
        else:
            text = "\n\n".join(_ENTRIES[kind](query, name) for name in names)
        return "%s\n%s\n\n" % (match[1], text)

    return _SECTION.sub(section, read(page))
