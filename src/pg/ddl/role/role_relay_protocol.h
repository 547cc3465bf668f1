/*
 * role_relay_protocol.h: the messages between a session in another database and its role worker.
 *
 * Each request starts with its kind and with worker_session_describe(). The worker answers
 * with notices and errors in the client protocol's format, and with one of the replies below.
 * Strings are not converted, because shared catalogs store them in the session's encoding too.
 */
#ifndef NODEDB_ROLE_RELAY_PROTOCOL_H
#define NODEDB_ROLE_RELAY_PROTOCOL_H

#include "compat.h"

#define RELAY_QUEUE_BYTES 16384

typedef enum RelayMessage
{
	/* Requests. "Levels" is the number of the worker's subtransactions that survive. */
	RELAY_RESERVE = 'b', /* a hash and a mode for each key; the reply has ddl_roles_query() */
	RELAY_RECORD =
		'r', /* levels, nested, needed, made and lost roles, all roles, renamed database, record */
	RELAY_COMMIT = 'c',	   /* levels */
	RELAY_EXECUTE = 'x',   /* needed roles, record; the worker runs it and commits */
	RELAY_COMMITTED = 'k', /* only after RELAY_YOUR_TURN */

	/* Replies. */
	RELAY_DONE = 'd',
	RELAY_YOUR_TURN = 't' /* the entry is committed, and the session must commit now */
} RelayMessage;

#endif
