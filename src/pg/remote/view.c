/*
 * view.c: tells a branch which snapshot to read under (view.h).
 */
#include "remote/view.h"

#include "libpq/pqformat.h"

void remote_view_encode(StringInfo request, NdGroupId group, Snapshot snapshot)
{
	pq_sendbyte(request, 0); /* a new strong read at the place */
}
