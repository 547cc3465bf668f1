"""Edge values of every base type of PostgreSQL, contrib, PostGIS and pgvector.

A sample is a literal, or an SQL expression if it begins with "=". Many values have no literal,
because their type cannot read what it prints.
"""

# What the samples of enums and reg* types refer to.
OBJECTS = """
    CREATE ROLE "odd role";
    CREATE SCHEMA "odd.schema";
    CREATE TABLE "odd.schema"."a ""b" (id serial PRIMARY KEY);
    CREATE TYPE mood AS ENUM ('', 'NULL', 'sad, "so"', 'é');
    ALTER TYPE mood ADD VALUE 'first' BEFORE '';
    CREATE FUNCTION twice(mood, mood) RETURNS bool IMMUTABLE RETURN true;
    CREATE FUNCTION twice(int[]) RETURNS bool IMMUTABLE RETURN true;
    CREATE OPERATOR === (LEFTARG = mood, RIGHTARG = mood, FUNCTION = twice);
    CREATE OPERATOR === (RIGHTARG = int[], FUNCTION = twice);
    CREATE COLLATION "odd.schema".plain FROM "C";
    CREATE TEXT SEARCH CONFIGURATION "odd.schema".english (COPY = simple);
    CREATE TEXT SEARCH DICTIONARY "odd.schema".simple (TEMPLATE = simple)"""

# A sample that contains this is too large for an index.
LARGE = "/* large */"
NOISE = LARGE + "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 400) i)"
STRINGS = ["", " a ", "NULL", '"(,)\\{}', "é\t\n€", "=chr(1)", "=repeat('ab', 9000)" + LARGE,
           "=" + NOISE]
FLOATS = ["0", "-0", "NaN", "=-'NaN'::float8", "Infinity", "-Infinity", "0.1", "1e-45"]
FUNCTIONS = ["='twice(mood, mood)'::regprocedure", "='twice(int[])'::regprocedure",
             "='abs(int8)'::regprocedure"]
OPERATORS = ["='===(mood, mood)'::regoperator", "='===(NONE, int[])'::regoperator",
             "='+(int4, int8)'::regoperator"]
NUMBERS = ["0", "4000000000", "4000000001"]
SNAPSHOTS = ["10:20:10,14,15", "1:1:", "9223372036854775807:9223372036854775807:"]
TIMESTAMPS = ["infinity", "-infinity", "4714-11-25 00:00 BC", "294276-12-30 23:59:59.999999",
              "2000-01-01", "1883-11-18 12:03:57.000001"]
SHAPES = ["POINT(1 2)", "POINT EMPTY", "POINT ZM (0.1 0.2 0.3 0.4)", "GEOMETRYCOLLECTION EMPTY",
          "SRID=4326;LINESTRING(0 0, 1e-300 1)", "POLYGON((0 0, 0 1, 1 1, 0 0))",
          "=ST_Point(1 / 7::float8, 1 / 13::float8)",
          "=ST_Segmentize('LINESTRING(0 0, 50 50)'::geometry, 0.05)" + LARGE]

# The samples of each type, by the extension that has the type.
SAMPLES = {
    None: {
        "bool": ["t", "f"],
        '"char"': ["", "a", "=(-128)", "=1"],
        "name": STRINGS,
        "text": STRINGS,
        "varchar": STRINGS,
        "bpchar": STRINGS,
        "refcursor": STRINGS[:5],
        "bytea": ["", "\\x00", "\\x00ff5c", "=convert_to(%s, 'UTF8')" % NOISE],
        "int2": ["-32768", "0", "32767"],
        "int4": ["-2147483648", "0", "2147483647"],
        "int8": ["-9223372036854775808", "0", "9223372036854775807"],
        "float4": FLOATS + ["3.4028235e38"],
        "float8": FLOATS + ["5e-324", "1.7976931348623157e308"],
        "numeric": ["0", "0.000", "1.0", "1.00", "NaN", "Infinity", "-Infinity", "1e-300",
                    "-9e300"],
        "money": ["=(-92233720368547758.08)", "=0", "=92233720368547758.07"],
        "date": ["infinity", "-infinity", "4714-11-24 BC", "5874897-12-31", "2000-02-29"],
        "time": ["00:00", "24:00", "23:59:59.999999"],
        "timetz": ["24:00-15:59", "00:00+15:59:59", "='12:00+00'::timetz AT TIME ZONE 'UTC-16'"],
        "timestamp": TIMESTAMPS,
        "timestamptz": TIMESTAMPS,
        "interval": ["0", "1 day", "24 hours", "-1 mon 1 day -1 us", "178000000 years",
                     "='-9223372036854775807 us'::interval - '1 us'"],
        "bit varying": ["", "0", "1", "101010101"],
        '"bit"': ["", "1", "00000000"],
        "uuid": ["00000000-0000-0000-0000-000000000000", "ffffffff-ffff-ffff-ffff-ffffffffffff"],
        "inet": ["0.0.0.0/0", "10.0.0.1/8", "::", "::ffff:1.2.3.4/120"],
        "cidr": ["0.0.0.0/0", "10/8", "2001:db8::/32"],
        "macaddr": ["00:00:00:00:00:00", "ff:ff:ff:ff:ff:ff"],
        "macaddr8": ["00:00:00:00:00:00:00:00", "ff:ff:ff:ff:ff:ff"],
        "json": ["null", ' {"a": 1, "a" : 1.0e2} ', '"\\u0000"', "=to_json(%s)" % NOISE],
        "jsonb": ["null", "{}", '[1.00, {"": [[]]}, "é"]', "=to_jsonb(%s)" % NOISE],
        "jsonpath": ["$", 'strict $.a[*] ? (@ like_regex "x" flag "i")', "(1).type()",
                     "1 + (2 + 3)"],
        "xml": ["", "text", '<?xml version="1.0"?><a/>', "<!DOCTYPE a><a/>",
                "=xmlelement(name note, chr(1))"],
        "tsvector": ["", "a:1A,16383 'b c'", "=array_to_tsvector(ARRAY['\\', ''''])"],
        "tsquery": ["a & (b & c)", "!!a:*AB", "a <0> (b <-> c)", "a | (b | c)"],
        "point": ["(0,-0)", "(NaN,Infinity)", "(1e-300,0.1)"],
        "line": ["{1,-1,0}", "{NaN,1,Infinity}"],
        "lseg": ["[(0,0),(0,0)]", "[(NaN,1),(0.1,-Infinity)]"],
        "box": ["(0,0),(0,0)", "(NaN,1),(0.1,-Infinity)"],
        "path": ["[(0,0)]", "((0,0),(0.1,NaN))"],
        "polygon": ["((0,0))", "((0,0),(0.1,1),(Infinity,2))"],
        "circle": ["<(0,0),0>", "<(0.1,NaN),Infinity>"],
        "oid": ["0", "16384", "4294967295"],
        "tid": ["(0,0)", "(4294967295,65535)"],
        "xid": ["0", "4294967295"],
        "xid8": ["0", "18446744073709551615"],
        "cid": ["0", "4294967295"],
        "pg_lsn": ["0/0", "FFFFFFFF/FFFFFFFF"],
        "pg_snapshot": SNAPSHOTS,
        "txid_snapshot": SNAPSHOTS,
        "int2vector": ["", "1 -32768"],
        "oidvector": ["", "0 4294967295"],
        "pg_node_tree": ["=(SELECT proargdefaults FROM pg_proc WHERE proname = 'make_interval')"],
        "int4range": ["empty", "(,)", "[1,1]", "[-2147483648,2147483647)"],
        "int8range": ["empty", "(,5]", "(1,2)"],
        "numrange": ["empty", "[1.0,1.00]", "(-Infinity,NaN]"],
        "daterange": ["empty", "[-infinity,infinity]", "(2000-01-01,)"],
        "tsrange": ["empty", "[-infinity,infinity]", "(2000-01-01,)"],
        "tstzrange": ["empty", "[-infinity,infinity]", "(2000-01-01,)"],
        "int4multirange": ["{}", "{(,)}", "{[1,2),[3,)}"],
        "int8multirange": ["{}", "{(,1),[3,4]}"],
        "nummultirange": ["{}", "{(,1.0),(1.00,2]}"],
        "datemultirange": ["{}", "{(,2000-01-01),[2001-01-01,infinity]}"],
        "tsmultirange": ["{}", "{(,2000-01-01),(2000-01-01,infinity]}"],
        "tstzmultirange": ["{}", "{(,2000-01-01),(2000-01-01,infinity]}"],
        "mood": ["", "NULL", 'sad, "so"', "é", "first"],
        "aclitem": ['"odd role"=r*w/postgres', "=makeaclitem(0, 10, 'USAGE', false)",
                    'pg_monitor=a*r*w*d*D*x*t*X*U*C*T*c*s*A*/"odd role"'],
        "regclass": NUMBERS + ["pg_class", "information_schema.tables", '"odd.schema"."a ""b"',
                               '"odd.schema"."a ""b_pkey"', '"odd.schema"."a ""b_id_seq"'],
        "regtype": NUMBERS + ["int[]", '"char"', "mood[]", '"odd.schema"."a ""b"', "pg_am[]"],
        "regproc": NUMBERS + FUNCTIONS,
        "regprocedure": NUMBERS + FUNCTIONS,
        "regoper": NUMBERS + OPERATORS,
        "regoperator": NUMBERS + OPERATORS,
        "regrole": NUMBERS + ['"odd role"', "pg_monitor"],
        "regnamespace": NUMBERS + ['"odd.schema"', "pg_catalog"],
        "regcollation": NUMBERS + ['"odd.schema".plain', '"C"'],
        "regconfig": NUMBERS + ['"odd.schema".english', "english"],
        "regdictionary": NUMBERS + ['"odd.schema".simple', "simple"],
    },
    "citext": {"citext": STRINGS + ["Ab", "aB"]},
    "cube": {"cube": ["()", "(0)", "(NaN,-0),(0.1,Infinity)", "=cube(1, 1)"]},
    "hstore": {"hstore": ["", 'a=>NULL, ""=>"NULL"', "=hstore('k', repeat('v', 9000))" + LARGE,
                          "=hstore('k', %s)" % NOISE]},
    "intarray": {"query_int": ["1", "1&(2&3)", "!(1|2)"]},
    "isn": {"ean13": ["0220356483481", "9780393040029!"], "isbn": ["0-393-04002-X"],
            "isbn13": ["9780393040029", "9791234567896"], "ismn": ["M-345-24680-5"],
            "ismn13": ["9790345246805"], "issn": ["1436-4522", "9771436452015"],
            "issn13": ["9771436452015"], "upc": ["220356483481"]},
    "ltree": {"ltree": ["", "a", "a.b_1.c"], "lquery": ["*", "*{1,}.a*@%|b.!c{2}"],
              "ltxtquery": ["a", "a & (b & !c*@)"]},
    "seg": {"seg": ["1.2345678", "~1.50", "<1 .. >2", "5(+-)0.3", "=seg_inter('1', '2')"]},
    "postgis": {
        "geometry": SHAPES + ["=ST_Point('NaN', 'NaN')", "=postgis_addbbox('POINT(1 2)')",
                              "=postgis_dropbbox('LINESTRING(0 0, 1 1, 2 0)')",
                              "SRID=999000;CIRCULARSTRING(0 0, 1 1, 2 0)"],
        "geography": SHAPES,
        "box2d": ["BOX(0 0,1 1)", "=ST_Point(1 / 7::float8, 1 / 13::float8)"],
        "box3d": ["BOX3D(0 0 0,1 1 1)", "=ST_Point(1 / 7::float8, 1 / 13::float8, 4326)"],
        "spheroid": ['SPHEROID["GRS_1980",6378137,298.257222101]'],
    },
    "postgis_raster": {"raster": [
        "=ST_MakeEmptyRaster(0, 0, 0, 0, 1)",
        "=ST_AddBand(ST_MakeEmptyRaster(90, 90, 0.1, 0.2, 1), '32BF'::text, 0.1, 0)" + LARGE]},
    "vector": {
        "vector": ["[0]", "[-0,1e-45,3.4028235e38]", "=array_fill(0.1, '{3000}')" + LARGE],
        "halfvec": ["[0]", "[-0,6e-8,65504]"],
        "sparsevec": ["{}/1", "{1:0.1,1000000000:-1e-45}/1000000000"],
    },
}

# These types leave some of their bytes uninitialized, so two evaluations can differ.
UNINITIALIZED = {"box2d", "box3d", "spheroid"}

# These extensions add no base types except internal ones.
OTHER_EXTENSIONS = ["btree_gist", "pg_trgm"]

# A pattern for the base types that only an index or the planner's statistics can contain.
INTERNAL_TYPES = (r"pg_brin_.*|pg_ndistinct|pg_dependencies|pg_mcv_list|gtsvector|gbtreekey.*|"
                  r"ghstore|gtrgm|intbig_gkey|ltree_gist|box2df|gidx")
