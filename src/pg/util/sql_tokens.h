/*
 * sql_tokens.h: the numbers that PostgreSQL's core scanner returns, as parser/scanner.h guarantees.
 */
#ifndef NODEDB_SQL_TOKENS_H
#define NODEDB_SQL_TOKENS_H

#define TOKEN_IDENTIFIER 258
#define TOKEN_STRING 261
#define TOKEN_LAST_OPERATOR 274 /* the keywords follow it */

#endif
