/*
 * lane_peers.c: publishes the state of the connections to other nodes (lane_peers.h).
 *
 * Invariant: a node's channels end within a tick of its connection. A removal, a replaced key or a
 * new certificate therefore affects them just as it affects that connection.
 */
#include "lane_peers.h"

#include "scale/remote/lanes.h"
#include "state/member/cluster_version.h"
#include "transport/detour.h"
#include "worker.h"

static uint32 last_epoch = 0;
static uint32 transport_number = 0;

static void set_route(LanePeer *peer, const ChannelRoute *route)
{
	if (route->connection == peer->route.connection)
		return;
	(void) pg_atomic_exchange_u32(&peer->channel_epoch, 0);
	peer->route = *route;
	pg_atomic_write_u64(&peer->retry_ms, 0);
	if (route->connection != 0)
		(void) pg_atomic_exchange_u32(&peer->channel_epoch, ++last_epoch);
}

static bool is_connected(NdNodeId node)
{
	return rw.transport != NULL && rw.transport->ops->connected(rw.transport, node);
}

static void forget_disconnected_peers(void)
{
	for (LanePeer *peer = lane_peers; peer < lane_peers + RAFT_MEMBERS_MAX; peer++)
	{
		if (pg_atomic_read_u32(&peer->stream_epoch) == 0 ||
			(transport_number == rw.transport_number &&
			 is_connected(pg_atomic_read_u32(&peer->node))))
			continue;
		pg_atomic_write_u32(&peer->stream_epoch, 0);
		set_route(peer, &(ChannelRoute){0});
		pg_atomic_write_u32(&peer->node, 0);
	}
	transport_number = rw.transport_number;
}

static void publish_peer(NdNodeId node)
{
	LanePeer *peer = lanes_find_peer(node);
	ChannelRoute route;

	if (peer == NULL)
	{
		if ((peer = lanes_find_peer(0)) == NULL)
			return;
		pg_atomic_write_u32(&peer->stream_epoch, ++last_epoch);
		pg_atomic_write_u32(&peer->node, node);
	}
	route = peer->route;
	if (cluster_runs_0_7() && rw.transport->ops->via(rw.transport, node) == 0)
		channel_update_route(detour_links(rw.transport), node, &route);
	else
		route.connection = 0;
	set_route(peer, &route);
}

void lane_peers_publish(void)
{
	forget_disconnected_peers();
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (is_connected(nodedb_shared->members[i].node))
			publish_peer(nodedb_shared->members[i].node);
}
