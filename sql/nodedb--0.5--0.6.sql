-- nodedb 0.5 to 0.6. Once 0.6 is released, this file never changes again.
-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION nodedb UPDATE TO '0.6'" to load this file. \quit
