/*
 * text.h: parses the text that the program receives from users and servers. These functions do no
 * I/O, so that test/fuzz/fuzz_cli_text.c can call them.
 */
#ifndef NODEDB_CLI_TEXT_H
#define NODEDB_CLI_TEXT_H

#include <stddef.h>
#include <stdint.h>

/* Parse a decimal number of at most nine digits. Returns -1 for any other text. */
extern int text_number(const char *text);

/* Parse an ISO 8601 time with a UTC offset into microseconds since 1970. Negative if invalid. */
extern int64_t text_time_us(const char *text);

/* Remove the white space around a text, in place. */
extern char *text_trim(char *text);

/*
 * If a file begins with the byte order mark of UTF-16, as those from PowerShell do, reduce its ASCII
 * characters to one byte each, in place. Returns the new length.
 */
extern size_t text_from_utf16(char *bytes, size_t length);

/*
 * Remove a byte order mark, white space and quotes around a join token, in place. Returns NULL if
 * the rest is not one word of printable ASCII characters. The server checks the token's format.
 */
extern char *text_token(char *text);

/* Cut the host out of host:port or [host]:port, in place. */
extern char *text_host(char *address);

/*
 * Cut the CREATE DATABASE command out of the hint with which join_cluster() refuses a home database
 * that has the wrong encoding or locale, in place. Returns NULL for any other hint.
 */
extern char *text_create_database(char *hint);

/*
 * Convert a list of names to the text of an SQL array, which the caller owns. As in PostgreSQL's
 * settings, commas separate the names, white space around them is ignored, and a name can be in
 * double quotes. Case is preserved. Returns NULL if the list is malformed or there is no memory.
 */
extern char *text_name_array(const char *list);

/* Replace control characters with "?" in place, so that the text stays on one line. */
extern char *text_one_line(char *text);

#endif
