"""own_sql: rules for the SQL that nodedb itself runs."""
import glob
import re

SQL_TOKEN = re.compile(r"--[^\n]*|\bE'(?:[^'\\]|\\.|'')*'|('(?:[^']|'')*')")
C_TOKEN = re.compile(r"/\*.*?\*/|'(?:[^'\\]|\\.)*'|\"((?:[^\"\\]|\\.)*)\"", re.S)
# Within a C string: a literal that follows a keyword, an operator or a comma, and has no E.
LITERAL_IN_C = re.compile(r"(?:[A-Z~=,] |\()'[^']*\\\\[^']*'")


def read(path):
    with open(path, encoding="utf-8") as file:
        return file.read()


def backslashes_are_escaped():
    """With standard_conforming_strings off, '\\d' means something else. E'\\\\d' does not."""
    for path in glob.glob("sql/nodedb--*.sql"):
        for command in re.split(r"\n(?=CREATE |DO )", read(path)):
            if "SET standard_conforming_strings = on" not in command:
                yield from ("%s: %s needs an E" % (path, literal)
                            for literal in SQL_TOKEN.findall(command) if "\\" in literal)
    for path in glob.glob("src/**/*.[ch]", recursive=True):
        for string in C_TOKEN.findall(read(path)):
            yield from ("%s: %s needs an E" % (path, literal)
                        for literal in LITERAL_IN_C.findall(string))
