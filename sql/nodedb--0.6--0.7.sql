-- nodedb 0.6 to 0.7. Once 0.7 is released, this file never changes again.
-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION nodedb UPDATE TO '0.7'" to load this file. \quit
